select id, target, target_service_name, target_service_key, target_handler_name, target_service_ty, status, completion_result, completion_failure, created_at, scheduled_start_at, running_at, completed_at, modified_at, retry_count, last_start_at, next_retry_at, last_failure, last_failure_error_code, pinned_deployment_id, last_attempt_deployment_id, invoked_by, invoked_by_id, invoked_by_target, invoked_by_subscription_id, restarted_from, idempotency_key, trace_id, scope, journal_size, client, labels, last_attempt_server, cast(completion_retention as bigint) as completion_retention_ms, cast(journal_retention as bigint) as journal_retention_ms from sys_invocation where id in ('inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um')
select id, completion_result, completion_failure from sys_invocation where id in ('inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um')
select id, blocked_by, waits_for_rule from sys_invocation where id in ('inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um')
select id, scheduled_start_at from sys_invocation where id in ('inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um')
select cast(partition_key as varchar) as key from sys_invocation_status where id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um'
select id, created_at from sys_invocation_status where partition_key = 11400714819323198485 and restarted_from = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um'
select retries from sys_invocation where id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um'
select target_service_name as service, status, count(*) as count from sys_invocation group by target_service_name, status
select path, scope, messages, size, closed, modified_at from sys_stream where service_name = 'Counter' order by modified_at desc limit 200
select id, target, status, created_at, modified_at, retry_count, next_retry_at, scheduled_start_at, last_failure, completion_result, completion_failure from sys_invocation limit 200
select id, target, status, created_at, modified_at, retry_count, next_retry_at, scheduled_start_at, last_failure, completion_result, completion_failure from sys_invocation where status in ('backing-off', 'paused') and target_service_name = 'Counter' limit 50
select id, target, status, created_at, modified_at, retry_count, next_retry_at, scheduled_start_at, last_failure, completion_result, completion_failure from sys_invocation where created_at >= cast('1970-01-01T00:00:00.001Z' as timestamp) limit 50
select index, entry_type, name, appended_at, raw_length, invoked_target, entry_lite_json from sys_journal where id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um' and index >= 0 order by index limit 1001
select after_journal_entry_index, appended_at, event_type, event_json from sys_journal_events where id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um' limit 1000
select sum(raw_length) as bytes from sys_journal where id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um'
select entry_json from sys_journal where id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um' and index = 1 and raw_length < 1000
select entry_json from sys_journal where id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um' and index = 0 and raw_length < 4000000
select invocation_id from sys_keyed_service_status where service_name = 'Counter' and service_key = 'k1' and scope is null
select id, sequence_number from sys_inbox where service_name = 'Counter' and service_key = 'k1' and scope is null order by sequence_number limit 101
select deployment, status, count(*) as count, min(created_at) as oldest from (select coalesce(pinned_deployment_id, last_attempt_deployment_id) as deployment, status, created_at from sys_invocation where status <> 'completed') where deployment is not null group by deployment, status
select service_id as name, count(*) as instances, sum(case when date_part('epoch', now()) - date_part('epoch', last_heartbeat_at) > 20 then 1 else 0 end) as silent, max(registered_at) as latest from sys_instances group by service_id order by service_id
select id, ip, port, region, zone, metadata, registered_at, date_part('epoch', now()) - date_part('epoch', last_heartbeat_at) as silence from sys_instances where service_id = 'payments' order by id
select distinct service_key, scope from state where service_name = 'Counter' and starts_with(service_key, '') limit 1001
select service_key as key, scope, count(*) as entries, sum(value_length) as size from state where service_name = 'Counter' and service_key in ('k1', 'k1') and coalesce(scope, '') in ('', 'acme') group by service_key, scope
select distinct service_key, scope from state where service_name = 'Counter' and starts_with(service_key, 'k') and scope = 'acme' limit 1001
select target_service_key as key, scope, max(modified_at) as active_at, count(case when true then 1 end) as "all", count(case when status <> 'completed' then 1 end) as "unfinished", count(case when completion_result = 'success' then 1 end) as "succeeded", count(case when completion_result = 'failure' then 1 end) as "failed" from sys_invocation where target_service_name = 'Counter' and starts_with(target_service_key, 'k') and scope = 'acme' group by target_service_key, scope order by active_at desc limit 1000
select target_service_key as key, scope, id, target, status, created_at, modified_at, scheduled_start_at, last_failure, completion_result, completion_failure from sys_invocation where target_service_name = 'Signup' and starts_with(target_service_key, '') and target_handler_name = 'run' and created_at >= cast('1970-01-01T00:00:00.001Z' as timestamp) and created_at < cast('1970-01-01T00:00:00.002Z' as timestamp) and true order by created_at desc limit 1001
select count(case when true then 1 end) as "all", count(case when status <> 'completed' then 1 end) as "unfinished", count(case when completion_result = 'success' then 1 end) as "succeeded", count(case when completion_result = 'failure' then 1 end) as "failed" from sys_invocation where target_service_name = 'Signup' and starts_with(target_service_key, '') and target_handler_name = 'run' and created_at >= cast('1970-01-01T00:00:00.001Z' as timestamp) and created_at < cast('1970-01-01T00:00:00.002Z' as timestamp)
select p.partition_id from partitions p join sys_invocation_status i on i.partition_key >= p.start_key and i.partition_key <= p.end_key where i.id = 'inv_1fRrKOs7UFeY0Fejl81pnw156WX6MXT4um'
select plain_node_id, trimmed_lsn, committed_lsn, tail_lsn, unreachable from log_replicas where log_id = 3
select epoch, base_lsn, end_lsn, replica_set, write_quorum from log_segments where log_id = 3 order by epoch desc limit 5
select pattern, concurrency, rate, paused, closed_until, num_waiting, description, disabled, version, last_modified from sys_rules order by pattern
select scope, l1, l2, usage, concurrency_limit, rule_pattern, num_waiters from sys_user_limits order by num_waiters desc, usage desc limit 200
select table_name, column_name, data_type from information_schema.columns where table_schema = 'public' order by table_name, ordinal_position
select target_service_name as service, status, count(*) as invocations from sys_invocation group by target_service_name, status order by invocations desc
select id, target, retry_count, next_retry_at, last_failure from sys_invocation where status = 'backing-off' order by retry_count desc limit 100
select id, target, date_part('epoch', completed_at) - date_part('epoch', created_at) as seconds from sys_invocation where status = 'completed' order by seconds desc limit 20
select scope, service_name, service_key, count(*) as waiting from sys_inbox group by scope, service_name, service_key order by waiting desc limit 20
select scope, service_name, service_key, key, value_length from state order by value_length desc limit 20
select pinned_deployment_id, status, count(*) as invocations, min(created_at) as oldest from sys_invocation_status where status <> 'completed' group by pinned_deployment_id, status
