//! Random queries return the same rows with indexes, rankings and thresholds as with a plain scan.

use std::time::{SystemTime, UNIX_EPOCH};

use abide_access::Visible;
use abide_partition_client::scan::AttemptInfo;
use abide_query::QueryOptions;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status};
use abide_types::{InvocationId, Timestamp};
use serde_json::Value;

use crate::fixture::{CREATED, Rows, Sql, YEARS_MS, sql_with, target};
use crate::grants::visible_to;

const INVOCATIONS: u128 = 1500;
const SEEDS: u64 = 4;
const QUERIES_A_SEED: usize = 30;

const CONDITIONS: [&str; 21] = [
    "true",
    "target_service_name = 'A'",
    "target_service_name in ('A', 'B')",
    "target_handler_name = 'rare'",
    "target = 'B/k3/usual'",
    "target in ('A/usual', 'B/k/1/rare')",
    "status = 'completed'",
    "status != 'completed'",
    "status in ('paused', 'completed')",
    "completion_result = 'failure'",
    "completion_result = 'success'",
    "completion_result is null",
    "completion_failure like '%7'",
    "(completion_result = 'failure' or status = 'paused')",
    "scope = 'acme'",
    "scope is null",
    "completed_at - created_at < interval '1 second'",
    "created_at < to_timestamp_millis(1795000000700)",
    "created_at <= to_timestamp_millis(1795000000900)",
    "created_at > to_timestamp_millis(1795000000300)",
    "created_at >= to_timestamp_millis(1795000000100)",
];
const KEYS: [&str; 12] = [
    "created_at desc",
    "created_at",
    "modified_at desc",
    "modified_at",
    "completed_at desc",
    "completed_at desc nulls last",
    "completed_at - created_at desc",
    "completed_at - created_at desc nulls last",
    "completed_at - coalesce(scheduled_start_at, created_at) desc",
    "coalesce(scheduled_start_at, created_at)",
    "greatest(created_at, scheduled_start_at)",
    "journal_size desc",
];
const GRANTS: [&str; 3] = ["viewer on A", "viewer on B/rare", "viewer in acme"];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % end
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }
}

/// Many have the same times. A fifth of the completed ones have expired, but are not deleted yet.
fn add_invocation(rows: &mut Rows, number: u128, random: &mut Random) -> InvocationId {
    use Status::{Completed, Inboxed, Invoked, Paused, Scheduled, Suspended};
    let handler = if random.one_in(12) { "rare" } else { "usual" };
    let key = random.pick(&["k1", "k2", "k3", "k/1", "k5", "k6", "k7", "k8"]);
    let target = if random.one_in(2) { target("A", None, handler) } else { target("B", Some(key), handler) };
    let status =
        if random.one_in(10) { random.pick(&[Scheduled, Inboxed, Invoked, Suspended, Paused]) } else { Completed };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let failure = number.is_multiple_of(2).then(|| state::AttemptFailure {
        failure: Some(state::Failure { code: 500, message: number.to_string(), ..Default::default() }),
        documented_code: "RT0007".to_owned(),
        ..Default::default()
    });
    let id = rows.invocation(number, &target, status, |row| {
        // A row keeps its last failure in later states.
        row.last_failure = failure.clone().map(Box::new);
        row.created_at = CREATED + random.below(1000);
        row.modified_at = row.created_at + random.below(3000);
        row.journal_length = random.below(5) as u32;
        if random.one_in(8) {
            row.execute_at = row.created_at + random.below(2000) - 500;
        }
        if status == Completed {
            row.completed_at = row.modified_at - random.below(2) * random.below(100);
            let retained_for = now.saturating_sub(row.completed_at);
            row.completion_retention_ms = if random.one_in(5) { retained_for / 2 } else { YEARS_MS };
        }
        // An attempt can store its outcome before it ends.
        if status == Completed || status == Invoked {
            let success = state::Outcome { outcome: Some(state::outcome::Outcome::Success("1".into())) };
            row.outcome =
                Some(if random.one_in(6) { state::Outcome::failed(500, &number.to_string()) } else { success });
        }
    });
    if status == Invoked {
        let next_retry_at = failure.is_some().then_some(Timestamp(CREATED));
        let started = (number % 5) as u64;
        rows.attempt(id, AttemptInfo { started, failure, next_retry_at, ..AttemptInfo::default() });
    }
    id
}

fn random_sql(random: &mut Random) -> Sql {
    let mut rows = Rows::default();
    for number in 0..INVOCATIONS {
        add_invocation(&mut rows, number, random);
    }
    let in_scope = abide_types::PartitionKey::of_scope("acme");
    for number in 0..100 {
        let row = state::Invocation {
            target: Some((&target("A", None, "usual")).into()),
            status: Status::Suspended.into(),
            created_at: CREATED + random.below(1000),
            modified_at: CREATED + random.below(4000),
            concurrency_scope: Some(Box::new(state::ConcurrencyScope { scope: "acme".to_owned(), limit_key: None })),
            ..Default::default()
        };
        let id = InvocationId::new(in_scope, [number; 16]);
        rows.put(in_scope, keys::invocation(&id), prost::Message::encode_to_vec(&row));
    }
    sql_with(rows, QueryOptions::default())
}

/// Neither a condition nor an order can be moved below a limit.
fn plain(table: &str) -> String {
    format!("(select * from {table} limit 1000000)")
}

/// Whether the last query has read all completed invocations of a partition.
fn has_scanned(sql: &Sql) -> bool {
    let start = keys::table_start(Table::Invocation);
    sql.partitions.scans().iter().any(|(_, scan)| scan.ranges[0].start == start && scan.has_status(Status::Completed))
}

/// Runs a query on a table and on its plain scan. Returns the rows, and whether the first has needed no scan.
async fn compare(sql: &Sql, table: &str, query: impl Fn(&str) -> String) -> (Vec<Value>, bool) {
    sql.partitions.forget_scans();
    let tuned = sql.rows(&query(table)).await;
    let is_tuned = !has_scanned(sql);
    assert_eq!(tuned, sql.rows(&query(&plain(table))).await, "{}", query(table));
    (tuned, is_tuned)
}

#[tokio::test]
async fn random_queries_return_the_rows_of_a_plain_scan() {
    let mut without_scan = 0;
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let random = &mut Random(seed);
        let mut sql = random_sql(random);
        for _ in 0..QUERIES_A_SEED {
            sql.visible = if random.one_in(3) { visible_to(random.pick(&GRANTS)).await } else { Visible::everything() };
            let table = random.pick(&["sys_invocation", "sys_invocation_status"]);
            let second = if random.one_in(3) { random.pick(&CONDITIONS) } else { "true" };
            let condition = format!("{} and {second}", random.pick(&CONDITIONS));
            let order = random.pick(&KEYS);
            let limit = random.pick(&["1", "3", "10", "7 offset 5", "60"]);
            // Without a second key, any of the rows with the same key are right.
            let key = order.trim_end_matches(" nulls last").trim_end_matches(" desc");
            let (columns, further) =
                if random.one_in(3) { (key, "") } else { ("id, status, completion_failure", ", id") };
            let query = |from: &str| {
                format!("select {columns} from {from} i where {condition} order by {order}{further} limit {limit}")
            };
            let (rows, is_tuned) = compare(&sql, table, query).await;
            without_scan += usize::from(is_tuned && !rows.is_empty());
        }
    }
    assert!(without_scan > QUERIES_A_SEED, "only {without_scan} queries have used an index");
}

#[tokio::test]
async fn conditions_on_attempts_read_no_completed_invocation() {
    let mut sql = random_sql(&mut Random(0));
    for visible in [Visible::everything(), visible_to(GRANTS[0]).await] {
        sql.visible = visible;
        for condition in [
            "retry_count > 1",
            "2 >= retry_count",
            "retry_count in (1, 4)",
            "next_retry_at < now()",
            "last_failure is not null",
            "last_failure not like '%2'",
            "last_failure_error_code = 'RT0007'",
        ] {
            let query = |from: &str| format!("select id, status from {from} i where {condition} order by id");
            let (rows, is_tuned) = compare(&sql, "sys_invocation", query).await;
            assert!(is_tuned && !rows.is_empty(), "{condition}");
        }
        sql.partitions.forget_scans();
        let attempted = sql.rows("select id, retry_count from sys_invocation_state order by id").await;
        assert!(!has_scanned(&sql));
        let all = plain("sys_invocation");
        let expected = format!("select id, retry_count from {all} i where retry_count > 0 order by id");
        assert_eq!(attempted, sql.rows(&expected).await);
    }
}

#[tokio::test]
async fn conditions_that_accept_no_attempt_find_completed_invocations() {
    let sql = random_sql(&mut Random(0));
    for condition in [
        "retry_count is null",
        "retry_count is distinct from 2",
        "coalesce(retry_count, 0) < 2",
        "(retry_count > 1 or journal_size = 1)",
        "(last_failure like '%2') is not true",
    ] {
        let query = |from: &str| format!("select id, status from {from} i where {condition} order by id");
        let (rows, _) = compare(&sql, "sys_invocation", query).await;
        assert!(rows.iter().any(|row| row["status"] == "completed"), "{condition}");
    }
}

#[tokio::test]
async fn the_first_unfinished_invocations_are_found_without_reading_the_others() {
    let sql = random_sql(&mut Random(0));
    let start = keys::table_start(Table::Invocation);
    for rest in
        ["order by modified_at desc", "where status <> 'completed' order by greatest(created_at, scheduled_start_at)"]
    {
        sql.partitions.forget_scans();
        assert_eq!(sql.rows(&format!("select id from sys_invocation {rest} limit 5")).await.len(), 5);
        assert!(sql.partitions.scans().iter().all(|(_, scan)| scan.ranges[0].start != start), "{rest}");
    }
}

#[tokio::test]
async fn each_ranked_order_needs_no_scan() {
    let sql = random_sql(&mut Random(0));
    for rest in [
        "order by created_at desc",
        "order by created_at",
        "where created_at < to_timestamp_millis(1795000000500) order by created_at desc",
        "where created_at >= to_timestamp_millis(1795000000500) order by created_at",
        "order by modified_at desc",
        "where completion_result = 'failure' order by created_at desc",
        "order by greatest(created_at, scheduled_start_at)",
        "where target_service_name = 'B' and target_handler_name = 'usual' order by created_at desc",
        "where completion_result = 'failure' order by completed_at desc",
        "where status = 'completed' order by completed_at - created_at desc",
        "where status = 'completed' order by completed_at - coalesce(scheduled_start_at, created_at) desc",
    ] {
        let query = |from: &str| format!("select id, target from {from} as i {rest}, id limit 5");
        let (rows, is_tuned) = compare(&sql, "sys_invocation", query).await;
        assert_eq!((rows.len(), is_tuned), (5, true), "{rest}");
    }
}
