//! The table of schedules.

use abide_state_machine::{keys, proto as state, schedule_id};
use abide_types::PartitionKey;
use prost::Message as _;
use serde_json::json;

use crate::fixture::{Rows, sql_with, target};

#[tokio::test]
async fn schedules_show_their_last_and_next_run() {
    let mut rows = Rows::default();
    for name in ["nightly", "hourly"] {
        let id = schedule_id(name);
        let schedule = state::Schedule {
            name: name.to_owned(),
            version: 2,
            definition: Some(state::ScheduleDefinition {
                times: Some(state::ScheduleTimes { cron: vec!["0 2 * * *".to_owned()], ..Default::default() }),
                service: "Reports".to_owned(),
                handler: "write".to_owned(),
                ..Default::default()
            }),
            runs: 3,
            next: 1_000_000,
            history: vec![state::ScheduleRun {
                nominal: 500_000,
                invocation: id.to_bytes().to_vec().into(),
                failure: Some(state::Failure { code: 500, message: "disk full".to_owned(), ..Default::default() }),
                ..Default::default()
            }],
            ..Default::default()
        };
        rows.put(PartitionKey::of_key(name), keys::schedule(&id), schedule.encode_to_vec());
    }
    let sql = sql_with(rows, Default::default());
    let found = sql.rows("select name, cron, runs, next_run_at, last_run_at, last_run_status, last_run_failure, problem from sys_schedules where name = 'nightly'");
    assert_eq!(
        found.await,
        [json!({
            "name": "nightly", "cron": ["0 2 * * *"], "runs": 3, "next_run_at": "1970-01-01T00:16:40Z",
            "last_run_at": "1970-01-01T00:08:20Z", "last_run_status": "failed",
            "last_run_failure": "[500 Internal] disk full",
        })]
    );
    assert_eq!(sql.count("select count(*) from sys_schedules").await, 2);
}

#[tokio::test]
async fn a_paused_run_is_the_problem_of_its_schedule() {
    let mut rows = Rows::default();
    let id = rows.invocation(1, &target("Bill", None, "run"), state::Status::Paused, |_| {});
    let run = state::ScheduleRun { invocation: id.to_bytes().to_vec().into(), running: true, ..Default::default() };
    let schedule = state::Schedule { name: "bill".to_owned(), history: vec![run], ..Default::default() };
    rows.put(PartitionKey::of_key("bill"), keys::schedule(&schedule_id("bill")), schedule.encode_to_vec());
    let sql = sql_with(rows, Default::default());
    let problem = format!("the run {id} is paused; run `abide invocations why {id}`");
    assert_eq!(sql.rows("select problem from sys_schedules").await, [json!({"problem": problem})]);
}
