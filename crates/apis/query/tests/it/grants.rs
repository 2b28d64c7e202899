//! Queries of clients whose grants are limited.

use abide_access::{AccessControl, Grant, Mode, Tokens, Visible};
use abide_query::QueryError;

use crate::fixture::{Sql, sql};

/// The rows of the fixture for the owner of a token with one grant.
async fn sql_for(grant: &str) -> Sql {
    let mut sql = sql();
    sql.visible = visible_to(grant).await;
    sql
}

/// What the owner of a token with one grant may read.
pub(crate) async fn visible_to(grant: &str) -> Visible {
    let grant: Grant = grant.parse().unwrap();
    let mut tokens = Tokens::default();
    let secret = tokens.create("alice", [grant], 0, None).unwrap();
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let request = http::Request::builder().header("authorization", format!("Bearer {secret}"));
    let (request, ()) = request.body(()).unwrap().into_parts();
    let sender = access.identify(&request, abide_access::PortKind::Control, None, None).await;
    access.visible_to(&sender)
}

#[tokio::test]
async fn a_limited_client_reads_only_the_rows_of_its_service() {
    let all = sql();
    let sql = sql_for("viewer on Counter").await;
    let of_counter = "select count(*) from sys_invocation where target_service_name = 'Counter'";
    let count = all.count(of_counter).await;
    assert!(count > 0 && all.count("select count(*) from sys_invocation").await > count);
    assert_eq!(sql.count("select count(*) from sys_invocation").await, count);
    for hidden in [
        "select id from sys_invocation where target_service_name = 'Greeter'",
        "select id from sys_invocation_status where not target_service_name = 'Counter'",
        "select a.id from sys_invocation a join sys_invocation b on a.id = b.id where b.target_service_name <> 'Counter'",
        "select 1 from state where exists (select 1 from sys_invocation where target_handler_name = 'greet')",
        "with w as (select target_service_name s from sys_invocation union all select service_name from state) select s from w where s <> 'Counter'",
        "select j.id from sys_journal j left join sys_invocation i on i.id = j.id where i.id is null",
    ] {
        assert_eq!(sql.rows(hidden).await, [] as [serde_json::Value; 0], "{hidden}");
    }
    // The limit applies to visible rows.
    for limit in 1..=count {
        let text = format!("select target_service_name as s from sys_invocation limit {limit}");
        let rows = sql.rows(&text).await;
        assert_eq!(rows.len(), usize::try_from(limit).unwrap());
        assert!(rows.iter().all(|row| row["s"] == "Counter"), "{rows:?}");
    }
}

#[tokio::test]
async fn journals_follow_the_grants_for_their_invocations() {
    let count = "select count(*) from sys_journal";
    let all = sql().count(count).await;
    assert!(all > 0);
    for (grant, expected) in [
        ("viewer on Greeter", all),
        ("viewer on Greeter/greet", all),
        ("viewer on Greeter/other", 0),
        ("viewer on Counter", 0),
        ("operator", all),
    ] {
        assert_eq!(sql_for(grant).await.count(count).await, expected, "{grant}");
    }
}

#[tokio::test]
async fn joins_with_journals_and_events_follow_the_grants() {
    for (table, rows) in [("sys_journal", 2), ("sys_journal_events", 1)] {
        let count = format!("select count(*) from sys_invocation join {table} using (id) where status = 'completed'");
        for (grant, expected) in [("viewer on Greeter", rows), ("viewer on Counter", 0), ("operator", rows)] {
            assert_eq!(sql_for(grant).await.count(&count).await, expected, "{grant}: {table}");
        }
        assert_ne!(sql().rows(&format!("explain {count}")).await.len(), 0);
    }
}

/// A new table without a check fails here, because the fixture has rows for most tables.
#[tokio::test]
async fn no_table_shows_anything_to_a_client_without_a_suitable_grant() {
    let sql = sql_for("viewer on Missing").await;
    let tables =
        sql.rows("select table_name as name from information_schema.tables where table_schema = 'public'").await;
    assert!(tables.len() > 20);
    let mut refused = Vec::new();
    for table in tables {
        let name = table["name"].as_str().unwrap();
        match sql.ask(&format!("select * from {name}")).await {
            Ok(rows) => assert_eq!(rows, [] as [serde_json::Value; 0], "{name}"),
            Err(QueryError::Denied(denied)) => {
                let expected = "the token 'alice' needs the grant 'viewer'";
                assert_eq!(denied.to_string(), expected);
                refused.push(name.to_owned());
            }
            Err(error) => panic!("{name}: {error}"),
        }
    }
    refused.sort_unstable();
    assert_eq!(
        refused,
        ["config", "log_replicas", "log_segments", "nodes", "partition_state", "partitions", "sys_audit"]
    );
}

#[tokio::test]
async fn only_clients_that_register_deployments_read_their_credentials() {
    let guess = "select count(*) from sys_deployment where endpoint like '%secret'";
    for (grant, query, guessed) in
        [("developer", "code=secret", 1), ("viewer", "***", 0), ("developer on Counter", "***", 0)]
    {
        let sql = sql_for(grant).await;
        let rows = sql.rows("select endpoint from sys_deployment").await;
        assert_eq!(rows[0]["endpoint"], format!("http://endpoint/?{query}"));
        assert_eq!(sql.count(guess).await, guessed, "{grant}");
    }
}

#[tokio::test]
async fn callers_read_nothing() {
    let sql = sql_for("caller").await;
    assert_eq!(sql.count("select count(*) from sys_invocation").await, 0);
    assert!(!Visible::everything().is_limited());
}
