//! Extreme times and durations in one row do not fail the queries of other users.

use abide_query::QueryOptions;
use abide_state_machine::proto::Status;
use serde_json::json;

use crate::fixture::{Rows, sql_with, target};

#[tokio::test]
async fn extreme_times_and_durations_work_in_every_expression() {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let mut rows = Rows::default();
    let greet = target("Greeter", None, "greet");
    let extremes = [1000 * YEAR_MS, 300_000 * YEAR_MS, u64::MAX / 2, u64::MAX];
    for (number, extreme) in (1..).zip(extremes) {
        rows.invocation(number, &greet, Status::Scheduled, |row| {
            row.execute_at = extreme;
            row.completion_retention_ms = extreme;
        });
    }
    let sql = sql_with(rows, QueryOptions::default());
    let text = "select distinct scheduled_start_at, completion_retention from sys_invocation";
    let shown = json!({
        "scheduled_start_at": "2262-01-01T00:00:00Z",
        "completion_retention": "PT6307200000S",
    });
    assert_eq!(sql.rows(text).await, [shown]);
    for expression in [
        "*",
        "scheduled_start_at - now()",
        "coalesce(scheduled_start_at, now())",
        "cast(scheduled_start_at as timestamp)",
        "cast(scheduled_start_at as varchar)",
        "date_trunc('day', scheduled_start_at)",
        "date_bin(interval '1 hour', scheduled_start_at)",
        "created_at + completion_retention",
    ] {
        let text = format!("select {expression} from sys_invocation");
        assert_eq!(sql.rows(&text).await.len(), extremes.len(), "{text}");
    }
}
