//! SQL queries over in-memory partitions: results, the partitions that are read, and rejected
//! queries.

#![allow(clippy::unwrap_used, reason = "tests")]

mod cli;
mod cluster;
mod extremes;
mod fixture;
mod grants;
mod indexes;
mod instances;
mod journals;
mod schedules;
mod scoped;
mod sizes;
mod tuned;
mod ui;

use std::time::Duration;

use abide_access::Visible;
use abide_query::{Format, QueryError, QueryOptions};
use abide_state_machine::keys;
use abide_types::PartitionKey;
use futures::StreamExt as _;
use serde_json::json;

use crate::fixture::{Rows, id_of, rows, sql, sql_with, target};

#[tokio::test]
async fn statuses_have_the_documented_names() {
    let sql = sql();
    let rows = sql.rows("select target, status, retry_count from sys_invocation order by created_at").await;
    let statuses: Vec<_> = rows.iter().map(|row| row["status"].as_str().unwrap()).collect();
    assert_eq!(
        statuses,
        ["completed", "completed", "running", "pending", "backing-off", "scheduled", "suspended", "paused"]
    );
    assert_eq!(rows[2], json!({"target": "Counter/k1/add", "status": "running", "retry_count": 1}));
    for (status, count) in [("running", 1), ("completed", 2), ("ready", 0), ("pending", 1)] {
        let text = format!("select count(*) from sys_invocation where status = '{status}'");
        assert_eq!(sql.count(&text).await, count, "{status}");
    }
    assert_eq!(sql.count("select count(1) from sys_invocation where status != 'completed'").await, 6);
    assert_eq!(sql.count("select count(1) from sys_invocation_status where status == 'invoked'").await, 2);
    assert_eq!(sql.count("select count(1) from sys_invocation where status in ('paused','running','x')").await, 2);
}

#[tokio::test]
async fn invocations_have_the_documented_columns() {
    let sql = sql();
    let failing = sql.rows("select * from sys_invocation where status = 'backing-off'").await;
    assert_eq!(failing[0]["last_failure"], "[500 Internal] temporary\nat line 1");
    assert_eq!(failing[0]["last_failure_error_code"], "RT0007");
    assert_eq!(failing[0]["last_failure_related_command_index"], 1);
    assert_eq!(failing[0]["last_failure_related_command_name"], "flaky run");
    assert_eq!(failing[0]["last_failure_related_command_type"], "Run");
    assert_eq!(failing[0]["journal_retention"], "PT86400S");
    assert_eq!(failing[0]["created_at"], "2026-11-18T11:06:45Z");
    assert_eq!(failing[0].get("completed_at"), None);
    let suspended = sql.rows("select * from sys_invocation where status = 'suspended'").await;
    assert_eq!(suspended[0]["suspended_waiting_for_completions"], json!([1]));
    assert_eq!(
        suspended[0]["suspended_waiting_future_json"],
        r#"{"Unknown":[{"Single":{"CompletionId":1}},{"Single":{"SignalIndex":1}}]}"#
    );
    let paused = sql.rows("select last_failure from sys_invocation where status = 'paused'").await;
    assert_eq!(paused[0]["last_failure"], "[500 Internal] gave up");
    let called = sql.rows("select invoked_by, invoked_by_target, invoked_by_service_name from sys_invocation where status = 'running'").await;
    assert_eq!(
        called[0],
        json!({"invoked_by": "service", "invoked_by_target": "Greeter/greet", "invoked_by_service_name": "Greeter"})
    );
    let ended = sql
        .rows("select completion_result, completion_failure from sys_invocation where completion_result = 'failure'")
        .await;
    assert_eq!(ended[0]["completion_failure"], "[409] killed");
    let known = sql.rows("select in_flight, retry_count from sys_invocation_state order by retry_count").await;
    assert_eq!(known, [json!({"in_flight": true, "retry_count": 1}), json!({"in_flight": false, "retry_count": 3})]);
}

#[tokio::test]
async fn objects_journals_and_promises_are_shown() {
    let sql = sql();
    let state = sql.rows("select service_key, key, value, value_utf8 from state order by service_key, key").await;
    assert_eq!(state[0], json!({"service_key": "k1", "key": "count", "value": "36", "value_utf8": "6"}));
    assert_eq!(state[1], json!({"service_key": "k1", "key": "raw", "value": "fffe"}));
    let inbox = sql.rows("select service_name, service_key, sequence_number from sys_inbox").await;
    assert_eq!(inbox, [json!({"service_name": "Counter", "service_key": "k1", "sequence_number": 9})]);
    assert_eq!(sql.rows("select invocation_id from sys_keyed_service_status").await.len(), 1);
    let promise = sql.rows("select completed, completion_failure from sys_promise").await;
    assert_eq!(promise, [json!({"completed": true, "completion_failure": "[500 Internal] bad"})]);
    let journal = sql.rows("select index, entry_type, name, raw_length, version, entry_json, entry_lite_json from sys_journal order by index").await;
    assert_eq!(journal[0]["entry_type"], "Command: Input");
    assert_eq!(journal[0]["entry_json"], r#"{"Command":{"Input":{"headers":[],"payload":[49],"name":""}}}"#);
    assert_eq!(journal[0]["entry_lite_json"], r#"{"Command":{"Input":{}}}"#);
    assert_eq!(journal[0]["name"], "");
    assert_eq!(journal[1]["entry_type"], "Notification: Run");
    assert_eq!(journal[1].get("name"), None);
    assert_eq!(
        journal[1]["entry_json"],
        r#"{"Notification":{"Completion":{"Run":{"completion_id":3,"result":{"Success":[50]}}}}}"#
    );
    assert_eq!(
        journal[1]["entry_lite_json"],
        r#"{"Notification":{"ty":{"Completion":"Run"},"id":{"CompletionId":3},"result":"Success"}}"#
    );
    let values = sql.rows("select value_utf8 from sys_journal order by index").await;
    assert_eq!(values, [json!({"value_utf8": "1"}), json!({"value_utf8": "2"})]);
    let events = sql.rows("select event_type, event_json, after_journal_entry_index from sys_journal_events").await;
    assert_eq!(
        events,
        [json!({"event_type": "Paused", "event_json": r#"{"ty":"Paused"}"#, "after_journal_entry_index": 1})]
    );
}

#[tokio::test]
async fn common_queries_run() {
    let sql = sql();
    for text in [
        "with c as (select status, count(*) as n from sys_invocation group by status) select * from c where n > 1",
        "select id from sys_invocation union select id from sys_journal",
        "select case when status = 'paused' then 1 else 0 end as is_paused from sys_invocation limit 3 offset 1",
        "select id from sys_invocation where created_at > now() - interval '1 hour'",
        "select id from sys_invocation where created_at > '2026-11-21T00:00:00Z'",
        "select upper(target), length(target), substr(target, 1, 3), cast(journal_size as bigint) from sys_invocation",
        "select date_trunc('hour', created_at) as hour, avg(journal_size) from sys_invocation group by 1",
        "select id from sys_deployment where array_has(services, 'x')",
        "select a.id from sys_invocation a inner join sys_invocation_status b on a.id = b.id where a.status <> 'completed'",
        "select table_name from information_schema.tables",
        "show tables",
        "describe sys_journal",
        "explain select * from sys_invocation where id is null",
        "set datafusion.execution.batch_size = 10",
        "select * from nodes",
        "select * from partitions",
        "select * from partition_state",
        "select * from log_segments",
        "select * from log_replicas",
        "select * from config",
    ] {
        sql.rows(text).await;
    }
    assert_eq!(sql.bytes("select id from sys_invocation limit 0", Format::Json).await.unwrap(), b"{\"rows\":[]}");
    assert_eq!(sql.rows("select id from sys_invocation limit 3").await.len(), 3);
}

#[tokio::test]
async fn a_result_can_be_polled_after_its_end() {
    let sql = sql();
    for format in [Format::Json, Format::Arrow] {
        let answer = sql.engine.query("select 1".to_owned(), format, Visible::everything()).await;
        let mut answer = answer.unwrap();
        while answer.next().await.is_some() {}
        assert!(answer.next().await.is_none(), "{format:?}");
    }
}

#[tokio::test]
async fn json_functions_read_columns() {
    let sql = sql();
    let rows = sql.rows(
        r#"select json_get_str('{"a":"b"}', 'a') as s, '{"a":{"b":3}}'->'a'->>'b' as arrows, json_get_int('[1,2]', 1) as i,
           json_contains('{"a":1}', 'b') as has, json_length('[1,2]') as n, json_get('{"a":"b"}', 'a') as t,
           json_get_bool('{"a":true}', 'a') as b, json_get_float('{"a":1.5}', 'a') as f, json_get('garbage', 'a') as bad"#,
    ).await;
    let expected = json!({"s": "b", "arrows": "3", "i": 2, "has": false, "n": 2, "t": "b", "b": true, "f": 1.5});
    assert_eq!(rows, [expected]);
    let rows = sql
        .rows(
            "select json_get_int(entry_json, 'Notification', 'Completion', 'Run', 'completion_id') as id
        from sys_journal where json_contains(entry_json, 'Notification')",
        )
        .await;
    assert_eq!(rows, [json!({"id": 3})]);
}

#[tokio::test]
async fn a_lookup_reads_only_the_partitions_that_match() {
    let sql = sql();
    let id = id_of(&target("Greeter", None, "greet"), 1);
    let other = id_of(&target("Counter", Some("k2"), "add"), 5);
    let key = PartitionKey::of_key("k1").0;
    for (text, partitions) in [
        ("select * from sys_invocation".to_owned(), 8),
        (format!("select * from sys_invocation where id = '{id}'"), 1),
        (format!("select * from sys_invocation inv where inv.id in ('{id}','{other}')"), 2),
        (format!("select * from sys_journal where id = '{id}' and index > 0"), 1),
        (format!("select * from sys_journal_events where id = '{id}'"), 1),
        (format!("select * from sys_invocation_state where id = '{id}'"), 1),
        (format!("select * from sys_invocation_status where partition_key = {key}"), 1),
        (format!("select * from state where partition_key = {key}"), 1),
        ("select * from state where service_name = 'Counter' and service_key = 'k1' and scope is null".to_owned(), 1),
        ("select * from state where service_key = 'k1' and scope is null".to_owned(), 1),
        ("select * from state where service_key = 'w' and scope = 'tenant'".to_owned(), 1),
        ("select * from state where scope in ('tenant')".to_owned(), 1),
        ("select * from sys_promise where service_name = 'Signup' and service_key in ('w') and scope is null".to_owned(), 1),
        ("select * from sys_inbox where service_key = 'k1' and service_name in ('Counter') and scope is null".to_owned(), 1),
        ("select * from sys_keyed_service_status where service_name = 'Counter' and (service_key = 'k1' or service_key = 'k1') and scope is null".to_owned(), 1),
        (format!("select * from sys_vqueues where id = '{}'", scoped::queue()), 1),
        (format!("select * from sys_vqueue_entry_status where vqueue_id = '{}'", scoped::queue()), 1),
        (format!("select * from sys_invocation where vqueue_id = '{}'", scoped::queue()), 1),
        (format!("select * from sys_vqueues where entry_id = '{id}'"), 1),
        ("select * from sys_invocation where scope = 'tenant'".to_owned(), 1),
        ("select * from sys_invocation where target_service_key = 'k1' and target_service_name = 'Counter' and scope is null".to_owned(), 1),
        (format!("select count(*) from (select * from sys_invocation where id = '{id}') where status = 'running'"), 1),
        (format!("select * from sys_invocation where id = '{id}' and id = '{other}'"), 0),
        ("select * from sys_deployment".to_owned(), 0),
    ] {
        let asked = sql.partitions(&text).await;
        assert!(asked <= partitions, "{text}: {asked}");
    }
    // Only the row of the invocation is scanned.
    sql.partitions(&format!("select target from sys_invocation where id = '{id}'")).await;
    let asked = sql.partitions.scans();
    assert_eq!(asked.len(), 1);
    assert_eq!(asked[0].1.ranges[0].start, keys::invocation(&id));
    assert!(!asked[0].1.attempts, "the target does not need information of the leader");
}

#[tokio::test]
async fn writes_are_rejected() {
    let sql = sql();
    for text in [
        "create table x as select 1",
        "drop table state",
        "create view v as select 1",
        "create external table t stored as csv location '/etc/passwd'",
        "delete from state",
        "update state set key = 'x'",
        "update state set nope = 'x'",
        "insert into state values (1)",
        "insert into sys_service select * from sys_service",
        "explain analyze insert into sys_service select * from sys_service",
        "copy state to '/tmp/x.csv'",
    ] {
        let answer = sql.ask(text).await;
        assert!(matches!(answer, Err(QueryError::ReadOnly)), "{text}: {answer:?}");
    }
}

#[tokio::test]
async fn invalid_queries_are_rejected_with_the_reason() {
    let sql = sql();
    for (text, message) in [
        ("selec 1", "found: selec"),
        ("", "No SQL statements were provided"),
        ("select * from nosuch", "Error during planning: table 'restate.public.nosuch' not found"),
        ("select nope from state", "No field named nope"),
        ("select nope(1)", "Invalid function 'nope'"),
        ("select 1; select 2", "single SQL statement"),
        ("select 1/0", "Divide by zero"),
        ("select * from sys_invocation where id = 'garbage'", "invalid invocation ID 'garbage'"),
        ("select cast('x' as int)", "Cannot cast string 'x'"),
        ("set x = 1", "could not find config namespace"),
    ] {
        match sql.ask(text).await {
            Err(QueryError::Refused(error)) => assert!(error.contains(message), "{text}: {error}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn deeply_nested_queries_are_rejected_but_long_lists_are_not() {
    // Planning takes half a minute in debug builds, and longer on a busy machine.
    let options = QueryOptions { timeout: Duration::from_mins(10), ..QueryOptions::default() };
    let sql = sql_with(rows(), options);
    for text in [
        format!("select 1{}", "+1".repeat(100_000)),
        format!("select {}1", "-(".repeat(10_000)),
        format!("select '{}'", "x".repeat(300_000)),
    ] {
        assert!(matches!(sql.ask(&text).await, Err(QueryError::Refused(_))));
    }
    let long = format!("select 1{} as n", "+1".repeat(1_900));
    assert_eq!(sql.rows(&long).await[0]["n"], 1_901);
    let or = format!("select id from sys_invocation where target = 'x'{}", " or target = 'y'".repeat(600));
    sql.rows(&or).await;
    let ids = (0..3000).map(|number| format!("'{}'", id_of(&target("Greeter", None, "greet"), number)));
    let ids = ids.collect::<Vec<_>>().join(",");
    assert_eq!(sql.rows(&format!("select id from sys_invocation where id in ({ids})")).await.len(), 5);
}

#[tokio::test]
async fn short_queries_cannot_build_long_values() {
    let sql = sql();
    let grow = |start: &str, expression: &str| {
        let open = format!("(select {expression} as s from ").repeat(20);
        let close = ") as t".repeat(20);
        format!("select length(s) from {open}{start}{close}")
    };
    let list = "array_to_string(make_array(s, s, s, s), ',')";
    for text in [
        grow("(values ('x')) as t(s)", "s || s || s || s"),
        grow("(select 'x' as s) as t", "s || s || s || s"),
        grow("(select id as s from sys_invocation) as t", "concat(s, s, s, s)"),
        grow("(values ('xx')) as t(s)", "replace(s, 'x', s)"),
        grow("(values ('x')) as t(s)", list),
        "with recursive t(s) as (select 'x' union all select s || s from t) select max(s) from t".to_owned(),
        "select array_agg(id) over (order by id) from sys_invocation".to_owned(),
        "select approx_percentile_cont(1, 0.5, 2147483647) from sys_invocation".to_owned(),
        format!("select '{}'", "x".repeat(20_000)),
    ] {
        let failed = sql.ask(&text).await;
        let failed = failed.err().unwrap_or_else(|| panic!("{text}")).to_string();
        let reasons = ["too large", "exceeds", "window function", "centroids"];
        let is_explained = reasons.iter().any(|reason| failed.contains(reason));
        assert!(is_explained, "{text}: {failed}");
    }
    let rows = sql.rows("select 'a' || 'b' || null as n, target || '/x' from sys_invocation limit 1");
    let rows = rows.await;
    assert!(rows[0]["n"].is_null(), "{rows:?}");
    assert!(rows[0].to_string().contains("/x\""), "{rows:?}");
}

#[tokio::test]
async fn no_operator_or_function_takes_long_for_one_batch() {
    let sql = sql();
    let open = "(select s || s || s || s as s from ".repeat(9);
    let close = ") as t".repeat(9);
    let long = format!("from {open}(select 'x' as s) as t{close}");
    let pattern = "x".repeat(2_000);
    for (text, reason) in [
        (format!("select strpos(s || 'y', s) {long}"), "too large"),
        (format!("select btrim(s, s) {long}"), "too large"),
        (format!("select levenshtein(s, s) {long}"), "too large"),
        ("select id ~ target from sys_invocation".to_owned(), "constant"),
        ("select id from sys_invocation where id like target".to_owned(), "constant"),
        (r"select id ~* '\w{200}' from sys_invocation".to_owned(), "fewer repetitions"),
        (r"select id similar to '(a{999}){99}' from sys_invocation".to_owned(), "fewer repetitions"),
        (format!("select id !~ '{pattern}' from sys_invocation"), "exceeds"),
        (format!("select id not like '{pattern}' from sys_invocation"), "exceeds"),
    ] {
        let failed = sql.ask(&text).await;
        let failed = failed.err().unwrap_or_else(|| panic!("{text}")).to_string();
        assert!(failed.contains(reason), "{text}: {failed}");
    }
    let found = sql.count(
        r"select count(*) from sys_invocation where target ~ '^Gre\w+/greet$' and target not ilike '%COUNT%'
          and 0 < strpos(target, 'eter') and target !~* '(a|b)x+'",
    );
    assert_eq!(found.await, 5);
    let found = sql.count(
        r"select count(*) from sys_invocation where target like 'Gre' || '%' and target like lower('%/GREET')
          and target !~ '^\w{8}-\w{4}-\w{4}-\w{4}-\w{12}$' and target !~ '[[:word:]]{200}'",
    );
    assert_eq!(found.await, 5);
}

/// Each join would compute for minutes.
#[tokio::test]
async fn a_join_ends_with_its_client() {
    let options = QueryOptions { concurrent_max: 1, ..QueryOptions::default() };
    let sql = sql_with(rows(), options);
    for condition in ["a.value + b.value = 0", "a.value % 1 = b.value % 1 and a.value + b.value = 0", "true"] {
        let text = format!(
            "select sum(a.value * b.value) from generate_series(1, 300000) a, generate_series(1, 300000) b where {condition}"
        );
        let answer = tokio::time::timeout(Duration::from_secs(1), sql.ask(&text)).await;
        assert!(answer.is_err(), "{condition}: {answer:?}");
        let next = async {
            while let Err(QueryError::Overloaded(_)) = sql.ask("select 1").await {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let ended = tokio::time::timeout(Duration::from_secs(10), next).await;
        assert!(ended.is_ok(), "{condition}");
    }
}

#[tokio::test]
async fn limits_on_time_concurrency_and_memory_are_enforced() {
    let slow = rows();
    slow.0.hold_scans();
    let options = QueryOptions { timeout: Duration::from_millis(300), concurrent_max: 1, ..QueryOptions::default() };
    let slow = sql_with(slow, options);
    let text = "select * from sys_invocation";
    let (first, second) = tokio::join!(slow.ask(text), async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        slow.ask(text).await
    });
    // The scan times out shortly before the query, unless the planning has used up the difference.
    match first.err().unwrap() {
        QueryError::Failed(reason) => assert!(reason.contains("has no leader"), "{reason}"),
        other => assert!(matches!(other, QueryError::TimedOut(_)), "{other}"),
    }
    assert!(matches!(second, Err(QueryError::Overloaded(1))));

    let mut large = Rows::default();
    for number in 0..200 {
        let key = format!("k{number}");
        let row = keys::state("Counter", &key, b"n");
        large.put(PartitionKey::of_key(&key), row, vec![b'x'; 50_000]);
    }
    let options = QueryOptions { memory_bytes: 2 << 20, ..QueryOptions::default() };
    let large = sql_with(large, options);
    match large.ask("select * from state order by value").await {
        Err(QueryError::Failed(error)) => assert!(error.contains("Resources exhausted"), "{error}"),
        other => panic!("{other:?}"),
    }
    assert_eq!(large.count("select count(*) from state").await, 200);
}
