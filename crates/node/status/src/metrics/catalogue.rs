//! The list of all metrics: name, type, labels and description.
//!
//! Nodes expose the descriptions as `# HELP`, and `docs/reference/metrics.md` has them in a table. Tests compare the
//! table, this list and the metrics of running nodes. Add new metrics here first.

use metrics::{describe_counter, describe_gauge, describe_histogram};

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only increases. Starts at 0 when the node starts.
    Counter,
    /// Increases and decreases.
    Gauge,
    /// Quantiles 0.5, 0.9, 0.99 and 1 of the last minute, and the total sum and count.
    Summary,
    /// The number of values up to each limit `le`, and their sum and count.
    Histogram,
}

impl Kind {
    /// Prometheus' name of the type.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Summary => "summary",
            Self::Histogram => "histogram",
        }
    }
}

/// One metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Family {
    /// The name.
    pub name: &'static str,
    /// The type.
    pub kind: Kind,
    /// The labels, in addition to `cluster_name` and `node_name`, which all metrics have.
    pub labels: &'static [&'static str],
    /// The description.
    pub help: &'static str,
    /// The condition under which nodes expose it. Empty if they always do.
    pub when: &'static str,
}

/// Registers all descriptions with the recorder.
pub(crate) fn describe() {
    for Family { name, kind, help, .. } in FAMILIES.iter().copied() {
        match kind {
            Kind::Counter => describe_counter!(name, help),
            Kind::Gauge => describe_gauge!(name, help),
            Kind::Summary | Kind::Histogram => describe_histogram!(name, help),
        }
    }
}

const fn counter(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Family {
    Family { name, kind: Kind::Counter, labels, help, when: "" }
}

const fn gauge(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Family {
    Family { kind: Kind::Gauge, ..counter(name, labels, help) }
}

const fn summary(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Family {
    Family { kind: Kind::Summary, ..counter(name, labels, help) }
}

const fn histogram(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Family {
    Family { kind: Kind::Histogram, ..counter(name, labels, help) }
}

impl Family {
    const fn when(self, when: &'static str) -> Self {
        Self { when, ..self }
    }
}

const INGRESS: &str = "role http-ingress";
const WORKER: &str = "role worker";
const INVOKED: &str = "after an invocation";
const LOG_SERVER: &str = "role log-server";
const METADATA: &str = "role metadata-server";
const KAFKA: &str = "while the node consumes a subscribed topic";
const SNAPSHOTS: &str = "after the first snapshot or restore on the node";
const TRACING: &str = "with a tracing endpoint";

/// All metrics, by area.
pub const FAMILIES: &[Family] = &[
    // The node and the cluster.
    gauge("abide_build_info", &["version"], "Always 1. The label is the version of the program."),
    gauge("abide_node_ready", &[], "1 while GET /health/ready answers 200."),
    counter("abide_log_messages_dropped_total", &[], "Messages for stdout or stderr that were lost, for example because the log collector had stopped reading."),
    counter("abide_panics_total", &[], "Tasks of this process that ended in a panic. The log has the location and the message."),
    gauge("abide_cluster_problems", &["severity"], "Problems of the cluster, as `abidectl status` lists them. Only the leader of the metadata servers counts them, or each server that reaches no leader. Other nodes report 0."),
    gauge("abide_cluster_problem", &["severity", "code", "advice"], "1 while the cluster has a problem with this code, on the same nodes. The last label is the next step.").when("after the first problem"),
    gauge("abide_cluster_tolerance", &["unit"], "Further nodes, or zones, that can fail. -1 if unknown: during the first ten seconds, or for zones if a node has no location. Only nodes with the role admin and the metadata leader know it."),
    gauge("abide_credential_expiry_timestamp_seconds", &["kind"], "When the certificate of this node, its authority, or the next token expires. 0 if there is none."),
    gauge("restate_num_partitions", &[], "Partitions of the cluster."),
    gauge("restate_num_active_partitions", &[], "Partition replicas on this node."),
    gauge("restate_num_active_partition_leaders", &[], "Partitions that this node leads. In a healthy cluster, the sum over all nodes is the number of partitions."),
    gauge("restate_failure_detector_nodes_total", &["state"], "Nodes by their state as this node sees them: alive, suspect, dead."),
    gauge("restate_failure_detector_lonely", &[], "1 while this node cannot reach any other node."),
    // Ingress.
    counter("restate_ingress_requests_total", &["status", "rpc_service", "rpc_type"], "Requests by status: admitted, then completed, invocation_error, request_error, ingress_error or rate-limited.").when(INGRESS),
    summary("restate_ingress_request_duration_seconds", &["rpc_service", "rpc_type"], "Time from the request headers to the response.").when(INGRESS),
    counter("restate_ingress_http_connection_created_total", &["status"], "Accepted client connections.").when(INGRESS),
    counter("restate_ingress_http_connection_dropped_total", &["status"], "Closed client connections: success, or incomplete if the connection broke.").when(INGRESS),
    gauge("abide_ingress_requests_in_progress", &[], "Requests in progress.").when(INGRESS),
    counter("abide_access_refused_total", &[], "Requests to the ingress and the admin API that need a token and lack a suitable one. With `access.mode = \"watch\"`, also those that only `required` would refuse."),
    counter("abide_ingestion_records_total", &[], "Records accepted durably over gRPC.").when(INGRESS),
    counter("abide_ingestion_repetitions_total", &[], "Records received again over gRPC and ignored.").when(INGRESS),
    counter("restate_invocation_client_requests_total", &["partition_id", "status"], "Requests from this node to partition leaders by result: success, not-leader, no-leader, overloaded, stopped. All except success are retried."),
    counter("abide_invocations_routed_total", &["leader"], "Calls and sends that this node has passed to a leader: local, or remote if it forwarded them. Retries count again."),
    // Invoker.
    counter("abide_handler_completions_total", &["service", "handler", "deployment", "outcome"], "Completed invocations by outcome: succeeded or failed. Cancelled and killed ones count as failed.").when(INVOKED),
    counter("abide_handler_failures_total", &["service", "handler", "deployment"], "Invocations that have failed, without those that were cancelled or killed.").when("after the first registration"),
    counter("abide_handler_cancellations_total", &["service", "handler", "deployment"], "Invocations that a cancellation or a kill has ended.").when(INVOKED),
    counter("abide_handler_failed_attempts_total", &["service", "handler", "deployment"], "Failed attempts.").when(INVOKED),
    counter("abide_handler_attempts_total", &["service", "handler", "deployment"], "Attempts that have reached their service.").when(INVOKED),
    counter("abide_handler_replays_total", &["service", "handler", "deployment"], "Attempts whose journal had more than the input.").when(INVOKED),
    counter("abide_handler_sent_bytes_total", &["service", "handler", "deployment"], "Bytes sent to the service.").when(INVOKED),
    counter("abide_handler_state_bytes_total", &["service", "handler", "deployment"], "Bytes of state sent with the start of attempts.").when(INVOKED),
    counter("abide_handler_replayed_bytes_total", &["service", "handler", "deployment"], "Bytes of journals sent in replays.").when(INVOKED),
    gauge("abide_handler_largest_journal_bytes", &["service", "handler", "deployment"], "Size of the largest journal since the node has started.").when(INVOKED),
    histogram("abide_handler_duration_seconds", &["service", "handler", "deployment"], "Time from when an invocation was due until it completed.").when(INVOKED),
    counter("restate_invoker_invocation_tasks_total", &["partition_id", "status", "transient"], "Attempts by status: started, completed, suspended, failed. `transient` is true if the attempt is retried.").when(WORKER),
    summary("restate_invoker_task_duration_seconds", &[], "Duration of attempts."),
    gauge("restate_invoker_concurrency_limit", &["invoker_id"], "Maximum number of concurrent attempts."),
    counter("restate_invoker_concurrency_slots_acquired", &["invoker_id"], "Concurrency slots that attempts acquired."),
    counter("restate_invoker_concurrency_slots_released", &["invoker_id"], "Concurrency slots that attempts released."),
    counter("restate_invoker_enqueue_total", &["partition_id"], "Invocations queued for an attempt, because they started or resumed.").when(WORKER),
    counter("restate_invoker_client_requests_total", &["type", "status_code"], "Requests to deployments by HTTP status; `none` without a response."),
    counter("restate_invoker_sent_bytes_total", &[], "Body bytes sent to deployments."),
    counter("restate_invoker_received_bytes_total", &[], "Body bytes received from deployments."),
    counter("abide_invoker_attempts_started_total", &[], "Started attempts."),
    counter("abide_invoker_attempts_failed_total", &[], "Failed attempts."),
    gauge("abide_invoker_attempts_running", &[], "Running attempts."),
    counter("abide_invoker_connections_opened_total", &["outcome"], "Connection attempts to deployments by outcome: opened, failed."),
    gauge("abide_invoker_connections", &[], "Open HTTP/2 connections to deployments."),
    gauge("abide_invoker_streams", &[], "Open HTTP/2 streams to deployments."),
    // Partitions.
    gauge("restate_partition_applied_lsn_lag", &["partition"], "Committed records that the replica on this node has not applied.").when(WORKER),
    gauge("abide_partition_applied_lsn", &["partition"], "LSN of the last record that the leader applied; 0 on other nodes.").when(WORKER),
    gauge("abide_partition_durable_lsn_lag", &["partition"], "Applied records that this node would have to apply again after a restart.").when(WORKER),
    gauge("restate_partition_time_since_last_status_update_seconds", &["partition"], "Time since the replica last reported its status. Rises when its task hangs.").when(WORKER),
    gauge("restate_partition_snapshot_age_seconds", &["partition"], "Age of the latest snapshot of a partition that this node leads; 0 without a snapshot.").when(WORKER),
    gauge("abide_partition_snapshot_overdue_seconds", &["partition"], "How long the snapshot of a partition that this node leads has been due, according to `snapshot-interval` and `snapshot-interval-num-records`; 0 if none is due.").when(WORKER),
    gauge("abide_partition_expiry_lag_seconds", &["partition"], "How long the oldest expired invocation of a partition that this node leads has waited for its deletion.").when(WORKER),
    counter("abide_partition_expired_invocations_total", &[], "Expired invocations that the leaders on this node have deleted.").when(WORKER),
    counter("abide_partition_expiry_rows_read_total", &[], "Rows that the leaders on this node have read to delete expired invocations.").when(WORKER),
    counter("abide_partition_counts_rows_read_total", &[], "Rows that leaders on this node have read to count and list their invocations.").when(WORKER),
    counter("abide_partition_snapshots_total", &[], "Snapshots that this node has stored.").when(SNAPSHOTS),
    counter("abide_partition_snapshot_failures_total", &[], "Failed snapshots and failed reads of the snapshot repository.").when(SNAPSHOTS),
    counter("abide_partition_snapshot_sent_bytes_total", &[], "Bytes uploaded for snapshots. Files that the repository already has are not uploaded again.").when(SNAPSHOTS),
    counter("abide_partition_restores_total", &[], "Partition stores that this node has restored from snapshots.").when(SNAPSHOTS),
    gauge("abide_backup_age_seconds", &[], "Age of the last scheduled backup that has succeeded, or else of the schedule; 0 without a schedule."),
    gauge("abide_backup_interval_seconds", &[], "Interval of scheduled backups; 0 without a schedule."),
    gauge("restate_partition_blocked_flare", &["partition", "reason"], "1 while a replica is blocked and needs an operator.").when(WORKER),
    counter("restate_partition_start_total", &[], "Replicas started on this node.").when(WORKER),
    counter("restate_partition_stop_total", &[], "Replicas stopped on this node.").when(WORKER),
    counter("abide_partition_takeovers_total", &["outcome"], "Leadership takeovers by this node: done, failed.").when(WORKER),
    summary("abide_partition_takeover_duration_seconds", &[], "Time from the start of an epoch until the new leader serves requests or fails.").when(WORKER),
    counter("abide_partition_rebuilds_total", &[], "Partition stores copied from another replica.").when(WORKER),
    counter("abide_partition_copied_bytes_total", &[], "Bytes that new or lagging replicas on this node have fetched from other nodes and from snapshots.").when(WORKER),
    counter("abide_partition_invocations_completed_total", &["partition"], "Completed invocations, counted by the leader.").when(WORKER),
    counter("abide_partition_commands_total", &[], "Commands that the leaders on this node have committed.").when(WORKER),
    summary("abide_partition_record_commands", &[], "Commands per record.").when(WORKER),
    summary("abide_partition_record_bytes", &[], "Bytes per record.").when(WORKER),
    summary("restate_partition_apply_command_duration_seconds", &[], "Time that a leader takes to apply a committed record.").when(WORKER),
    summary("restate_partition_record_committed_to_read_latency_seconds", &[], "Time from the proposal of a record until a follower reads it, by the clocks of both nodes.").when(WORKER),
    counter("restate_partition_handle_leader_action_total", &["action"], "Actions of leaders after they applied records.").when(WORKER),
    counter("restate_partition_shuffle_message_total", &[], "Messages sent to other partitions, including repetitions.").when(WORKER),
    gauge("restate_partition_shuffle_inflight", &[], "Messages to other partitions that are sent but not acknowledged.").when(WORKER),
    gauge("abide_outbox_messages", &[], "Messages to other partitions in memory that are not acknowledged. Each partition keeps only the first ones in memory.").when(WORKER),
    gauge("abide_timers_in_memory", &[], "Timers that leaders keep in memory, which are the next ones to fire.").when(WORKER),
    counter("abide_timers_fired_total", &[], "Fired timers.").when(WORKER),
    gauge("abide_invocations_invoked", &[], "Invocations on this node's leaders that run, wait for a slot or back off.").when(WORKER),
    gauge("abide_invocations_backing_off", &[], "Invocations that wait for their next attempt after a failure.").when(WORKER),
    gauge("abide_invocations_on_disk", &[], "Invocations that wait for a retry, a limit or a slot, and use no memory meanwhile.").when(WORKER),
    gauge("abide_invocations_blocked", &["reason"], "Invocations that wait for an attempt, by the [reason](scheduling.md#why-an-invocation-waits).").when(WORKER),
    gauge("abide_handler_open_failures", &["service", "handler", "state"], "Invocations on this node's leaders that are [incidents](../guide/incidents.md) and wait for a person: `failed` or `paused`.").when("while a handler has such invocations"),
    gauge("abide_service_backlog", &["service", "state"], "Invocations that [need their service](../guide/runners.md#scale-from-the-backlog): `ready` ones could start now, and the others are `retrying` or `running`.").when("while a service has such invocations"),
    counter("abide_calls_refused_total", &["reason"], "[Refused](scheduling.md#what-is-refused) calls: by a leader for their `key` or their `handler`, or by the ingress for a lack of `room`.").when("role worker or http-ingress"),
    counter("abide_stream_sends_rejected_total", &["code"], "Sends from handlers to streams that were rejected, by HTTP status. The handler does not see these errors.").when("after the first rejected send"),
    counter("restate_usage_leader_action_count_total", &["action"], "Same as restate_partition_handle_leader_action_total, for usage reports.").when(WORKER),
    counter("restate_usage_leader_journal_entry_count_total", &["entry"], "Journal entries that handlers created, by type.").when(WORKER),
    // Queues.
    gauge("abide_queue_length", &["queue"], "Items in the longest queue of this kind on this node.").when(WORKER),
    gauge("abide_queue_capacity", &["queue"], "Maximum number of items in a queue of this kind.").when(WORKER),
    gauge("abide_queue_bytes", &["queue"], "Bytes in the fullest queue of this kind on this node."),
    gauge("abide_queue_bytes_capacity", &["queue"], "Maximum number of bytes in a queue of this kind."),
    counter("abide_queue_refused_total", &["queue"], "Requests rejected because the queue was full."),
    // The log.
    summary("restate_bifrost_sequencer_append_duration_seconds", &[], "Time from the append of a record until a write quorum has stored it and the leader knows.").when(WORKER),
    counter("restate_bifrost_sequencer_committed_records_total", &[], "Records that the leaders on this node have committed.").when(WORKER),
    counter("restate_bifrost_sequencer_committed_records_bytes_total", &[], "Bytes of the records that the leaders on this node have committed.").when(WORKER),
    summary("abide_log_server_commit_seconds", &[], "Duration of a group commit, which is one synchronous write for all waiting records.").when(LOG_SERVER),
    summary("abide_log_server_commit_records", &[], "Records per group commit.").when(LOG_SERVER),
    counter("abide_log_server_commits_total", &[], "Group commits.").when(LOG_SERVER),
    counter("abide_log_server_commit_bytes_total", &[], "Bytes written by group commits.").when(LOG_SERVER),
    counter("abide_log_server_records_total", &[], "Stored records.").when(LOG_SERVER),
    counter("abide_log_server_refused_total", &["reason"], "Rejected appends by reason: disk-full, overloaded.").when(LOG_SERVER),
    counter("abide_log_server_reads_total", &["from"], "Reads by source: memory, disk.").when(LOG_SERVER),
    counter("abide_log_server_corrupt_records_total", &[], "Reads that found a record with an invalid checksum.").when(LOG_SERVER),
    counter("abide_log_server_checked_bytes_total", &[], "Bytes that the background check for damage has read.").when(LOG_SERVER),
    counter("abide_log_server_restored_records_total", &[], "Damaged records that were restored from other replicas.").when(LOG_SERVER),
    counter("abide_log_server_fences_total", &[], "Fences by new leaders.").when(LOG_SERVER),
    counter("abide_log_server_trims_total", &[], "Trims that removed records.").when(LOG_SERVER),
    counter("abide_log_server_journal_rotations_total", &[], "Write-ahead log files that were closed because they were full.").when(LOG_SERVER),
    gauge("abide_log_server_sealed_files", &[], "Full write-ahead log files, usually of 32 MiB, that are kept until their records are trimmed.").when(LOG_SERVER),
    counter("abide_log_server_copied_bytes_total", &[], "Bytes of records that were copied from write-ahead log files to the database.").when(LOG_SERVER),
    counter("abide_log_server_flushes_total", &["outcome"], "Flushes of the database after write-ahead log files were sealed or emptied: done, failed.").when(LOG_SERVER),
    gauge("abide_log_server_disk_full", &[], "1 while the log server rejects appends because the disk is nearly full.").when(LOG_SERVER),
    gauge("abide_log_server_disk_free_bytes", &[], "Free bytes on the disk of the log server.").when(LOG_SERVER),
    // The metadata plane.
    gauge("restate_metadata_server_replicated_leader_id", &[], "Node that leads the metadata servers; 0 if this server knows no leader.").when(METADATA),
    gauge("restate_metadata_server_replicated_term", &[], "Raft term of the metadata servers. Every election increases it.").when(METADATA),
    gauge("restate_metadata_server_replicated_applied_lsn", &[], "Index of the last entry that this metadata server applied.").when(METADATA),
    gauge("restate_metadata_server_replicated_committed_lsn", &[], "Index of the last entry in the log of this metadata server.").when(METADATA),
    gauge("abide_metadata_voters", &[], "Voting metadata servers that this server knows of.").when(METADATA),
    counter("abide_metadata_leader_changes_total", &[], "Leader changes of the metadata servers that this server observed.").when(METADATA),
    gauge("abide_metadata_version", &[], "Latest metadata version on this node."),
    // Kafka.
    counter("restate_kafka_ingress_requests_total", &["subscription", "topic", "partition"], "Kafka records accepted durably.").when(KAFKA),
    gauge("restate_kafka_ingress_consumer_lag", &["subscription", "topic", "partition"], "Kafka records that are not consumed yet. A node that does not know the number has no series.").when(KAFKA),
    counter("abide_kafka_ingress_lost_total", &["subscription", "topic", "partition"], "Offsets of a topic that were deleted before their records had run.").when(KAFKA),
    counter("abide_kafka_ingress_repetitions_total", &["subscription", "topic", "partition"], "Kafka records that were consumed again and ignored.").when(KAFKA),
    gauge("abide_kafka_ingress_blocked", &["subscription", "topic", "partition"], "1 while a Kafka record cannot be converted to an invocation.").when(KAFKA),
    // Tracing.
    counter("abide_telemetry_spans_sent_total", &[], "Exported spans.").when(TRACING),
    counter("abide_telemetry_spans_dropped_total", &[], "Spans dropped because the queue was full or the endpoint rejected them.").when(TRACING),
    // Memory and storage.
    gauge("restate_memory_pool_capacity_bytes", &["name"], "Capacity of a memory pool."),
    gauge("restate_memory_pool_usage_bytes", &["name"], "Used bytes of a memory pool."),
    gauge("abide_partition_store_overlay_bytes", &[], "Rows in memory that are not written to RocksDB yet.").when(WORKER),
    gauge("abide_partition_store_compacted_rows", &[], "Rows that compactions of the node's partitions have written since its start, rounded.").when(WORKER),
    gauge("abide_rocksdb_live_data_bytes", &["db"], "Estimated size of the live data, by database: partitions, log, metadata."),
    gauge("abide_rocksdb_sst_files_bytes", &["db"], "Total size of the database files."),
    gauge("abide_rocksdb_blob_files_bytes", &["db"], "Size of the files with values of 512 bytes or more."),
    gauge("abide_rocksdb_memtables_bytes", &["db"], "Memory used by memtables."),
    gauge("abide_rocksdb_block_cache_bytes", &["db"], "Memory used by cached blocks and filters."),
    gauge("abide_rocksdb_keys", &["db"], "Estimated number of keys."),
    gauge("abide_rocksdb_pending_compaction_bytes", &["db"], "Estimated bytes that compactions have to rewrite."),
    gauge("abide_rocksdb_running_compactions", &["db"], "Running compactions."),
    gauge("abide_rocksdb_running_flushes", &["db"], "Running flushes."),
    gauge("abide_rocksdb_write_stopped", &["db"], "1 while RocksDB blocks writes."),
    gauge("abide_rocksdb_delayed_write_rate_bytes", &["db"], "Bytes per second to which RocksDB limits writes; 0 without a limit."),
    gauge("abide_rocksdb_background_errors", &["db"], "Errors of flushes and compactions."),
    // The process.
    gauge("abide_process_resident_memory_bytes", &[], "Resident memory."),
    gauge("abide_process_virtual_memory_bytes", &[], "Virtual memory."),
    counter("abide_process_cpu_milliseconds_total", &[], "User and system CPU time."),
    gauge("abide_process_threads", &[], "Threads."),
    gauge("abide_process_open_files", &[], "Open file descriptors."),
    gauge("abide_process_open_files_max", &[], "Maximum number of open file descriptors."),
    gauge("abide_process_uptime_seconds", &[], "Time since the start."),
    gauge("abide_tokio_workers", &[], "Worker threads of the async runtime."),
    gauge("abide_tokio_tasks", &[], "Tasks that are not finished."),
    gauge("abide_tokio_queue_length", &[], "Tasks in the global run queue."),
    counter("abide_tokio_busy_milliseconds_total", &[], "Busy time, summed over all worker threads."),
    counter("abide_tokio_parks_total", &[], "Number of times that a worker thread went idle."),
];

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_follow_the_conventions() {
        let names: BTreeSet<_> = FAMILIES.iter().map(|family| family.name).collect();
        assert_eq!(names.len(), FAMILIES.len());
        for family in FAMILIES {
            assert!(family.help.ends_with('.'), "{}", family.name);
            let counts = family.kind == Kind::Counter;
            // These names come from the ecosystem's dashboards.
            let is_given = family.name.starts_with("restate_invoker_concurrency_slots_")
                || family.name == "restate_failure_detector_nodes_total";
            assert!(is_given || counts == family.name.ends_with("_total"), "{}", family.name);
        }
    }

    const INTRODUCTION: &str = "\
# Metrics

<!-- Generated from crates/node/status/src/metrics/catalogue.rs. UPDATE_EXPECT=1 updates this page. -->

`GET /metrics` on the node port and the admin port returns these metrics for Prometheus. `metrics.bind-address` adds a
separate port. All have the labels `cluster_name` and `node_name`. Summaries contain the quantiles 0.5, 0.9, 0.99 and 1 of
the last minute. Metrics with the prefix `restate_` have the same meaning as in Restate, so that its dashboards keep working.

The series of a deleted service stay until the node restarts. The ingress has series for 1,000 services, and a node for 300
pairs of a handler and a deployment. Further ones are added up under the name `(other)`.
";

    #[test]
    fn the_documentation_lists_every_metric() {
        let mut conditions = Vec::new();
        for family in FAMILIES {
            if !conditions.contains(&family.when) {
                conditions.push(family.when);
            }
        }
        let mut page = INTRODUCTION.to_owned();
        for condition in conditions {
            let heading = if condition.is_empty() { "On each node".to_owned() } else { format!("Only: {condition}") };
            page.push_str(&format!(
                "\n## {heading}\n\n| metric | type | labels | meaning |\n| --- | --- | --- | --- |\n"
            ));
            for Family { name, kind, labels, help, .. } in FAMILIES.iter().filter(|family| family.when == condition) {
                let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
                page.push_str(&format!("| `{name}` | {} | {} | {help} |\n", kind.name(), labels.join(", ")));
            }
        }
        expect_test::expect_file!["../../../../../docs/reference/metrics.md"].assert_eq(&page);
    }
}
