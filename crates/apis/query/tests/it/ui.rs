//! The queries that the web UI sends. `crates/apis/ui/web/test/queries.test.ts` records them.

use crate::sql;

#[tokio::test]
async fn every_query_of_the_web_ui_runs() {
    let sql = sql();
    let queries = include_str!("../../../ui/queries.sql").lines();
    assert!(queries.clone().count() > 10, "queries are missing");
    for query in queries {
        sql.rows(query).await;
    }
}
