//! Tables about invocations with a scope and their queues.

use abide_partition_client::scan::AttemptInfo;
use abide_query::QueryOptions;
use abide_state_machine::keys;
use abide_state_machine::proto::{self as state, Status};
use abide_types::{ConcurrencyScope, PartitionKey, QueueId};
use prost::Message as _;
use serde_json::json;

use crate::fixture::{CREATED, Rows, YEARS_MS, id_of, rows, sql, sql_with, target};

fn concurrency_scope() -> ConcurrencyScope {
    ConcurrencyScope { scope: "tenant".to_owned(), limit_key: Some("a".to_owned()) }
}

pub(super) fn queue() -> QueueId {
    concurrency_scope().queue("Greeter")
}

/// Adds a running, a waiting and a completed invocation with a scope, and the state of a workflow.
fn scoped() -> Rows {
    let mut rows = rows();
    let greet = target("Greeter", None, "greet");
    let mut put = |number: u128, status: Status, change: &dyn Fn(&mut state::Invocation)| {
        let id = greet.scoped_id(Some("tenant"), None, number);
        let mut row = state::Invocation {
            target: Some((&greet).into()),
            status: status as i32,
            incarnation: number as u64,
            created_at: CREATED + number as u64,
            modified_at: CREATED + 500,
            completion_retention_ms: YEARS_MS,
            concurrency_scope: Some(Box::new(concurrency_scope().into())),
            ..Default::default()
        };
        change(&mut row);
        rows.put(id.partition_key(), keys::invocation(&id), row.encode_to_vec());
        id
    };
    let running = put(101, Status::Invoked, &|row| row.running_at = CREATED + 200);
    // Stored as invoked, but not attempted yet.
    let waiting = put(102, Status::Invoked, &|row| row.running_at = CREATED + 102);
    put(103, Status::Completed, &|row| {
        row.running_at = CREATED + 300;
        row.completed_at = CREATED + 400;
        row.outcome = Some(state::Outcome::failed(409, "canceled"));
    });
    rows.attempt(running, AttemptInfo { in_flight: true, started: 2, ..AttemptInfo::default() });
    rows.attempt(waiting, AttemptInfo::default());
    let concurrency_scope = state::ConcurrencyScope::from(concurrency_scope());
    let service = keys::service_in(Some(&concurrency_scope), "Signup");
    rows.put(PartitionKey::of_scope("tenant"), keys::state(&service, "w", b"n"), &b"1"[..]);
    rows.put(PartitionKey::of_key("w"), keys::state("Signup", "w", b"n"), &b"2"[..]);
    rows.put(PartitionKey::of_scope("shop"), keys::state("shop/Counter", "c", b"n"), &b"3"[..]);
    rows
}

#[tokio::test]
async fn queues_show_their_waiting_and_running_invocations() {
    let sql = sql_with(scoped(), QueryOptions::default());
    let queue = queue();
    let rows = sql
        .rows(&format!(
            "select stage, status, sequence_number, num_attempts, run_at from sys_vqueues where id = '{queue}' order by sequence_number"
        ))
        .await;
    assert_eq!(
        rows,
        [
            json!({"stage": "running", "status": "started", "sequence_number": 101, "num_attempts": 2}),
            json!({"stage": "inbox", "status": "new", "sequence_number": 102, "num_attempts": 0, "run_at": "2026-11-18T11:06:40.102Z"}),
            json!({"stage": "finished", "status": "cancelled", "sequence_number": 103, "num_attempts": 1}),
        ]
    );
    let rows = sql
        .rows("select id, is_active, queue_is_paused, service_name, scope, limit_key, num_inbox, num_running, num_finished from sys_vqueue_meta")
        .await;
    let expected = json!({
        "id": queue.to_string(), "is_active": true, "queue_is_paused": false, "service_name": "Greeter", "scope": "tenant",
        "limit_key": "a", "num_inbox": 1, "num_running": 1, "num_finished": 1,
    });
    assert_eq!(rows, [expected]);
    let waiting = sql
        .rows(&format!(
            "select created_at, inboxed_at, running_at from sys_invocation where vqueue_id = '{queue}' and status = 'pending'"
        ))
        .await;
    let since = "2026-11-18T11:06:40.102Z";
    assert_eq!(waiting, [json!({"created_at": since, "inboxed_at": since})]);
    let text = format!("select count(*) from sys_invocation where vqueue_id = '{queue}'");
    assert_eq!(sql.count(&text).await, 3);
    let rows = sql
        .rows("select e.canonical_id from sys_vqueue_entry_status e join sys_invocation_status i on e.canonical_id = i.canonical_id join sys_vqueues q on q.canonical_id = i.canonical_id where i.status = 'completed'")
        .await;
    let id = target("Greeter", None, "greet").scoped_id(Some("tenant"), None, 103);
    assert_eq!(rows, [json!({"canonical_id": format!("{id}_103")})]);
    let rows = sql.rows("select lock_name, acquired_by from sys_locks").await;
    let holder = id_of(&target("Counter", Some("k1"), "add"), 3);
    assert_eq!(rows, [json!({"lock_name": "Counter/k1", "acquired_by": holder.to_string()})]);
}

#[tokio::test]
async fn a_key_finds_rows_in_every_scope() {
    let sql = sql_with(scoped(), QueryOptions::default());
    for (filters, values) in [
        ("service_key = 'w'", "12"),
        ("service_key = 'w' and service_name = 'Signup'", "12"),
        ("service_key = 'w' and scope = 'tenant'", "1"),
        ("service_key = 'w' and scope is null", "2"),
        ("service_key = 'w' and scope = 'other'", ""),
        ("scope = 'tenant'", "1"),
        ("service_key = 'c' and service_name = 'Counter'", "3"),
    ] {
        let text = format!("select value_utf8 as v from state where {filters} order by value_utf8");
        let rows = sql.rows(&text).await;
        let found: String = rows.iter().filter_map(|row| row["v"].as_str()).collect();
        assert_eq!(found, values, "{filters}");
    }
}

#[tokio::test]
async fn filters_are_sent_to_the_leaders() {
    let sql = sql();
    sql.partitions(
        "select id from sys_invocation where status in ('running','ready') and target_service_name = 'Counter'",
    )
    .await;
    let asked = sql.partitions.scans();
    assert!(asked.iter().all(|(_, request)| request.statuses == [Status::Invoked]
        && request.services == ["Counter"]
        && request.attempts));
}
