//! The queries that the official CLI sends.

use serde_json::json;

use crate::fixture::{id_of, sql, target};

#[tokio::test]
async fn invocations_are_listed_by_filter() {
    let sql = sql();
    let all = "status != 'completed' AND inv.target_service_name IN ('Greeter','Counter')";
    assert_eq!(
        sql.count(&format!("SELECT COUNT(1) FROM (SELECT * FROM sys_invocation inv LIMIT 50000 ) WHERE {all}")).await,
        6
    );
    for filter in [
        all,
        "status IN ('running','paused')",
        "status = 'completed' AND inv.completion_result = 'success'",
        "inv.target_handler_name IN ('add') AND inv.target_service_key IN ('k1')",
        "(inv.pinned_deployment_id IN ('d') OR inv.last_attempt_deployment_id IN ('d'))",
        "inv.target_service_name IN (select name from sys_service where ty = 'virtual_object')",
        "(inv.pinned_deployment_id IS NOT NULL AND inv.pinned_deployment_id NOT IN (select id from sys_deployment))",
    ] {
        for order in ["DESC", "ASC"] {
            sql.rows(&format!(
                "SELECT id FROM sys_invocation inv WHERE {filter} ORDER BY inv.created_at {order}, inv.id LIMIT 5"
            ))
            .await;
        }
        sql.count(&format!("SELECT COUNT(1) FROM (SELECT * FROM sys_invocation inv LIMIT 50000 ) WHERE {filter}"))
            .await;
    }
}

#[tokio::test]
async fn an_invocation_is_shown_with_its_journal() {
    let sql = sql();
    let id = id_of(&target("Greeter", None, "greet"), 1);
    let details = sql.rows(&format!(
        "SELECT inv.id, inv.target, inv.target_service_ty, inv.idempotency_key, inv.status, inv.created_at,
         inv.modified_at as state_modified_at, inv.pinned_deployment_id, inv.retry_count as num_retries,
         inv.last_failure as last_failure_message, inv.last_failure_related_entry_index as last_failure_entry_index,
         inv.last_failure_related_entry_name as last_failure_entry_name, inv.last_failure_related_entry_type as last_failure_entry_ty,
         inv.last_attempt_deployment_id, inv.last_attempt_server, inv.next_retry_at, inv.last_start_at,
         inv.invoked_by_id, inv.invoked_by_target, inv.trace_id, inv.completion_result, inv.completion_failure,
         dp.id IS NOT NULL as pinned_deployment_exists
         FROM sys_invocation inv LEFT JOIN sys_deployment dp ON dp.id = inv.pinned_deployment_id
         WHERE inv.id = '{id}' AND inv.id in ('{id}') ORDER BY inv.created_at DESC, inv.id"
    )).await;
    assert_eq!(details.len(), 1);
    assert_eq!(details[0]["pinned_deployment_exists"], false);
    for (names, count) in [("'promise_name'", 1), ("'version', 'entry_json', 'appended_at'", 3)] {
        let text = format!(
            "SELECT COUNT(*) FROM information_schema.columns WHERE table_name = 'sys_journal' AND column_name IN ({names})"
        );
        assert_eq!(sql.count(&text).await, count);
    }
    let journal = sql
        .rows(&format!(
        "SELECT sj.index, sj.entry_type, sj.completed, sj.invoked_id, sj.invoked_target, sj.sleep_wakeup_at, sj.name,
         sj.promise_name, sj.version, sj.entry_json, sj.appended_at
         FROM sys_journal sj WHERE sj.id = '{id}' ORDER BY index DESC LIMIT 100"
    ))
        .await;
    assert_eq!(journal.len(), 2);
}

#[tokio::test]
async fn invocations_are_counted_by_handler() {
    let sql = sql();
    let counts = sql
        .rows(
            "SELECT target_service_name, target_handler_name, 'pending' as status, COUNT(1) as num_invocations,
         MIN(created_at) as oldest_at, FIRST_VALUE(id ORDER BY created_at ASC) as oldest_invocation
         FROM sys_invocation_status WHERE status == 'inboxed' AND target_service_name IN ('Counter')
         GROUP BY target_service_name, target_handler_name",
        )
        .await;
    assert_eq!(counts[0]["num_invocations"], 1);
    let counts = sql
        .rows(
            "SELECT target_service_name, target_handler_name, status, COUNT(1) as num_invocations,
         MIN(created_at) as oldest_at, FIRST_VALUE(id ORDER BY created_at ASC) as oldest_invocation
         FROM sys_invocation WHERE target_service_name IN ('Counter','Greeter')
         GROUP BY target_service_name, target_handler_name, status ORDER BY target_handler_name",
        )
        .await;
    assert_eq!(counts.len(), 7);
}

#[tokio::test]
async fn locks_and_deployments_are_shown() {
    let sql = sql();
    let pending = sql
        .rows(
            "SELECT service_name, service_key, COUNT(1) as num_pending FROM sys_inbox WHERE service_name IN ('Counter')
         GROUP BY service_name, service_key ORDER BY num_pending DESC",
        )
        .await;
    assert_eq!(pending, [json!({"service_name": "Counter", "service_key": "k1", "num_pending": 1})]);
    let locked = sql.rows(
        "SELECT target_service_name as service_name, target_service_key as service_key, status as invocation_status,
         first_value(id) as invocation_holding_lock, first_value(target_handler_name) as invocation_method_holding_lock,
         first_value(created_at) as invocation_created_at, first_value(modified_at) as modified_at,
         first_value(pinned_deployment_id) as pinned_deployment_id, first_value(last_attempt_deployment_id) as last_attempt_deployment_id,
         first_value(last_failure) as last_failure_message, first_value(next_retry_at) as next_retry_at,
         first_value(last_start_at) as last_start_at, 0 as num_pending, sum(retry_count) as num_retries
         FROM sys_invocation WHERE status != 'pending' AND target_service_name IN ('Counter')
         GROUP BY target_service_name, target_service_key, status",
    ).await;
    assert_eq!(locked.len(), 2);
    sql.rows(
        "SELECT target_service_name as service, target_handler_name as handler, COUNT(1) AS inv_count
         FROM sys_invocation_status WHERE pinned_deployment_id = 'd' AND status != 'completed'
         GROUP BY pinned_deployment_id, target_service_name, target_handler_name",
    )
    .await;
    assert_eq!(sql.count("SELECT COUNT(1) AS inv_count FROM sys_invocation_status WHERE pinned_deployment_id = 'd' AND status != 'completed'").await, 0);
}

#[tokio::test]
async fn invocations_are_found_by_id_or_target() {
    let sql = sql();
    let id = id_of(&target("Greeter", None, "greet"), 1);
    for (query, count) in [
        (format!("id = '{id}'"), 0),
        ("target LIKE 'Counter/%'".to_owned(), 3),
        ("((target = 'Greeter/greet' AND target_service_ty = 'service') OR (target LIKE 'Greeter/greet/%' AND target_service_ty != 'service'))".to_owned(), 3),
        ("target LIKE 'Counter/k1/add'".to_owned(), 2),
    ] {
        let rows = sql.rows(&format!("SELECT id, target FROM sys_invocation_status WHERE {query} AND status != 'completed' LIMIT 500")).await;
        assert_eq!(rows.len(), count, "{query}");
    }
}

#[tokio::test]
async fn state_and_queues_are_shown() {
    let sql = sql();
    let state = sql.rows("select key, value from state where service_name = 'Counter' and service_key = 'k2' ;").await;
    assert_eq!(state, [json!({"key": "count", "value": "31"})]);
    assert_eq!(
        sql.rows("SELECT service_name, service_key, key, value FROM state WHERE service_name = 'Counter'").await.len(),
        3
    );
    for text in [
        "SELECT id, is_active, queue_is_paused, service_name, scope, limit_key, lock_name, created_at, last_enqueued_at,
         last_start_at, last_attempt_at, last_finish_at, num_inbox, num_running, num_suspended, num_paused, num_finished
         FROM sys_vqueue_meta WHERE id = 'vq_1' LIMIT 100",
        "SELECT entry_id, entry_kind, stage, status, has_lock, created_at, num_attempts, deployment FROM sys_vqueues WHERE id = 'vq_1' LIMIT 100",
        "SELECT pattern, concurrency, description, disabled, version, last_modified FROM sys_rules WHERE pattern = 'p' ORDER BY pattern",
        "select * from sys_scheduler", "select * from sys_user_limits", "select * from sys_vqueue_entry_status",
    ] {
        assert!(sql.rows(text).await.is_empty());
    }
}
