//! Queries that an index answers read few rows, and return the same as a scan.

use abide_partition_client::scan::AttemptInfo;
use abide_query::QueryOptions;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use abide_state_machine::{NAMES_COMPLETE, NAMES_INCOMPLETE};
use abide_types::PartitionId;
use serde_json::{Value, json};

use crate::fixture::{CREATED, PARTITIONS, Rows, Sql, sql_with, target};

/// 300 invocations with the keys `k0`, `k1` and so on. The last two have the same time. Only the first `complete`
/// partitions have names.
fn sql(complete: u16) -> Sql {
    let mut rows = Rows::default();
    for number in 0..300 {
        let key = format!("k{number}");
        let id = rows.invocation(number, &target("S", None, "h"), Status::Completed, |row| {
            row.idempotency_key = Some(key.clone());
            row.completed_at = CREATED;
            row.created_at = row.created_at.min(CREATED + 298_000);
        });
        if abide_types::partition_of(id.partition_key(), PARTITIONS).0 < complete {
            rows.put(id.partition_key(), keys::name(&key, &id), Vec::new());
        }
    }
    for partition in 0..PARTITIONS {
        let state = if partition < complete { NAMES_COMPLETE } else { NAMES_INCOMPLETE };
        rows.0.insert_row(PartitionId(partition), keys::table_start(Table::Name), state.into());
    }
    sql_with(rows, QueryOptions::default())
}

/// The column `k` of a query, and the number of partitions whose invocations were all read.
async fn ask(sql: &Sql, text: &str) -> (Value, usize) {
    sql.partitions.forget_scans();
    let rows = sql.rows(text).await;
    let scans = sql.partitions.scans().into_iter();
    let whole = scans.filter(|(_, scan)| scan.ranges[0].start == keys::table_start(Table::Invocation));
    (rows.iter().map(|row| row["k"].clone()).collect(), whole.count())
}

#[tokio::test]
async fn only_partitions_without_all_names_are_scanned_for_a_key() {
    let text = "select idempotency_key as k from sys_invocation where idempotency_key in ('k7', 'k8', 'k9', 'x', 'y') order by k";
    for complete in [0, 5, PARTITIONS] {
        let scanned = usize::from(PARTITIONS - complete);
        assert_eq!(ask(&sql(complete), text).await, (json!(["k7", "k8", "k9"]), scanned));
    }
}

#[tokio::test]
async fn the_ends_of_the_list_need_no_scan() {
    let sql = sql(0);
    let all = usize::from(PARTITIONS);
    let select = "select idempotency_key as k";
    for (rest, keys, scanned) in [
        ("from sys_invocation order by created_at limit 2", ["k0", "k1"], 0),
        ("from sys_invocation order by created_at desc, k limit 2 offset 1", ["k299", "k297"], 0),
        (", created_at from sys_invocation_status order by created_at desc, k limit 2", ["k298", "k299"], 0),
        ("from sys_invocation where idempotency_key like '%0' order by created_at desc limit 2", ["k290", "k280"], all),
        (
            ", length(idempotency_key) as created_at from sys_invocation order by created_at desc, k limit 2",
            ["k100", "k101"],
            all,
        ),
    ] {
        let text = format!("{select} {rest}");
        assert_eq!(ask(&sql, &text).await, (json!(keys), scanned), "{text}");
    }
}

/// Invocations of two services in all statuses. Those of the object fill one partition.
fn sql_with_a_large_partition() -> Sql {
    use Status::{Completed, Inboxed, Invoked, Paused, Scheduled, Suspended};
    let mut rows = Rows::default();
    let statuses = [Scheduled, Inboxed, Invoked, Suspended, Paused, Completed];
    for number in 0..9000 {
        let target = if number < 60 { target("S", None, "h") } else { target("O", Some("k"), "h") };
        let status = if number < 120 { statuses[number as usize % 6] } else { Completed };
        let id = rows.invocation(number, &target, status, |row| row.completed_at = CREATED);
        if status == Invoked && number % 4 == 0 {
            let attempt = AttemptInfo { started: 1, in_flight: number % 8 == 0, ..AttemptInfo::default() };
            rows.attempt(id, attempt);
        }
    }
    sql_with(rows, QueryOptions::default())
}

#[tokio::test]
async fn counts_of_a_large_partition_need_no_scan() {
    let sql = sql_with_a_large_partition();
    let all = usize::from(PARTITIONS);
    for table in ["sys_invocation", "sys_invocation_status"] {
        for (value, filter, group) in [
            ("count(*)", "status != ''", ""),
            ("count(*)", "status = 'completed'", ""),
            ("count(*)", "status != 'completed'", ""),
            ("count(*)", "status in ('pending', 'inboxed')", ""),
            ("count(*)", "target_service_name = 'O'", ""),
            ("status || count(*)", "status != ''", "group by status"),
            ("status || target_service_name || count(*)", "status like '%ed'", "group by status, target_service_name"),
            ("id", "status in ('backing-off', 'invoked')", ""),
        ] {
            let text = |more| format!("select {value} as k from {table} where {filter} {more} {group} order by k");
            let (counted, scanned) = ask(&sql, &text("")).await;
            assert_eq!(scanned, all - 1, "{}", text(""));
            // Another column and another status need the rows themselves.
            let (read, scanned) = ask(&sql, &text("or length(id) = 0")).await;
            assert!(all <= scanned, "{}", text(""));
            assert_eq!(counted, read, "{}", text(""));
            assert!(counted[0] != Value::Null && counted[0] != 0, "{counted}");
        }
    }
}

#[tokio::test]
async fn counts_that_could_include_expired_invocations_are_not_used() {
    let sql = sql_with_a_large_partition();
    sql.partitions.begin_expiry();
    let all = usize::from(PARTITIONS);
    assert_eq!(ask(&sql, "select count(*) as k from sys_invocation").await, (json!([9000]), all));
    let unfinished = "select count(*) as k from sys_invocation where status != 'completed'";
    assert_eq!(ask(&sql, unfinished).await, (json!([100]), all - 1));
}

#[tokio::test]
async fn a_target_is_looked_up_by_its_key() {
    let sql = crate::fixture::sql();
    let text = "select count(*) as k from sys_invocation where target = 'Counter/k1/add' and scope is null";
    assert_eq!(ask(&sql, text).await, (json!([2]), 0));
    assert_eq!(sql.partitions(text).await, 1);
}

#[tokio::test]
async fn only_queries_that_use_large_values_read_them() {
    let sql = crate::fixture::sql();
    for (text, value_bytes_max) in [
        ("select count(*) from sys_journal", Some(0)),
        ("select entry_type, entry_lite_json from sys_journal", Some(0)),
        ("select sum(raw_length) from sys_journal", Some(0)),
        ("select key from state order by value_length", Some(0)),
        ("select id, completion_result from sys_invocation", Some(0)),
        ("select completion_failure from sys_invocation", None),
        ("select entry_json from sys_journal", None),
        ("select raw from sys_journal where raw_length > 5", None),
        ("select raw from sys_journal where raw_length < 5 or index = 0", None),
        ("select raw from sys_journal where 5000 >= raw_length", Some(5000)),
        ("select value from state where value_length < 900", Some(900)),
    ] {
        sql.partitions.forget_scans();
        assert!(!sql.rows(text).await.is_empty(), "{text}");
        let scans = sql.partitions.scans();
        assert_eq!(scans.last().unwrap().1.value_bytes_max, value_bytes_max, "{text}");
    }
}
