# Alerts for Abide. `critical` needs an immediate response, `warning` can wait for working hours. Summary metrics cover
# about one minute.
groups:
  - name: abide
    rules:
      - alert: AbideNodeDown
        expr: up{job="abide"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "Run `abidectl status` on another node to check whether the node is down."

      - alert: AbideCriticalProblem
        expr: max by (cluster_name, code, advice) (abide_cluster_problem{severity="critical"}) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "cluster {{ $labels.cluster_name }} has the critical problem {{ $labels.code }}"
          description: "Next step: {{ $labels.advice }}. `abidectl status` has the details."

      - alert: AbideProblem
        expr: max by (cluster_name, code, advice) (abide_cluster_problem{severity="warning"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "cluster {{ $labels.cluster_name }} has the problem {{ $labels.code }}"
          description: "Next step: {{ $labels.advice }}. `abidectl status` has the details."

      - alert: AbideSurroundingsFail
        expr: max by (cluster_name, code, advice) (abide_cluster_problem{severity="warning",code=~"link-broken|clock-.*|too-many-clients|deployment-unreachable|subscription-failing"}) > 0
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "work in cluster {{ $labels.cluster_name }} may wait because of {{ $labels.code }}"
          description: "Next step: {{ $labels.advice }}. `abidectl status` has the details."

      # While a partition changes its leader, its counts are missing for a moment.
      - alert: AbideOpenFailures
        expr: max by (cluster_name, service, handler, state) (max_over_time(abide_handler_open_failures[1m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }}/{{ $labels.handler }} has {{ $labels.state }} invocations in cluster {{ $labels.cluster_name }}"
          description: "Run `abide incidents --service {{ $labels.service }}` to see the causes and the repairs."

      - alert: AbideToleranceFell
        expr: >-
          max by (cluster_name, unit) (abide_cluster_tolerance)
          < max by (cluster_name, unit) (max_over_time(abide_cluster_tolerance[1d]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "cluster {{ $labels.cluster_name }} survives the failure of fewer {{ $labels.unit }} than during the last day"
          description: "Run `abidectl status` to see the cause, before you stop another node."

      - alert: AbideCredentialExpires
        expr: max by (cluster_name, code, advice) (abide_cluster_problem{code=~"certificate-expires|token-expires"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "a credential of cluster {{ $labels.cluster_name }} expires soon"
          description: "Next step: {{ $labels.advice }}. `abidectl status` has its name and the time."

      - alert: AbidePanicked
        expr: increase(abide_panics_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "tasks of {{ $labels.node_name }} panicked"
          description: "The log of the node contains the location and the message. This is a bug in Abide: report it."

      - alert: AbidePartitionsWithoutLeader
        expr: max by (cluster_name) (restate_num_partitions) - sum by (cluster_name) (restate_num_active_partition_leaders) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.cluster_name }} have no leader"
          description: "Requests to these partitions wait. Nodes that cannot be scraped count as nodes without leaders."

      - alert: AbidePartitionBlocked
        expr: max by (cluster_name, node_name, partition, reason) (restate_partition_blocked_flare) > 0
        labels: {severity: critical}
        annotations:
          summary: "partition {{ $labels.partition }} has stopped on {{ $labels.node_name }}: {{ $labels.reason }}"
          description: "Other replicas take over. The log of the node contains the cause."

      - alert: AbideNodeNotReady
        expr: abide_node_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_name }} is not ready"
          description: "`GET /health/ready` on the node port returns the reason."

      - alert: AbideNodeLonely
        expr: restate_failure_detector_lonely > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_name }} cannot reach any other node"

      - alert: AbideMetadataWithoutLeader
        expr: max by (cluster_name) (restate_metadata_server_replicated_leader_id) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the metadata servers of {{ $labels.cluster_name }} have no leader"
          description: "Partitions with a leader keep working, but failed leaders cannot be replaced."

      - alert: AbideMetadataElections
        expr: max by (cluster_name) (increase(abide_metadata_leader_changes_total[10m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "the metadata servers of {{ $labels.cluster_name }} changed their leader {{ $value }} times in ten minutes"
          description: "Check for slow disks, packet loss and CPU throttling."

      - alert: AbideDiskFull
        expr: abide_log_server_disk_full > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_name }} rejects writes because its disk is almost full"
          description: "The node recovers automatically when space is available."

      - alert: AbideDiskFillsUp
        expr: predict_linear(abide_log_server_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.node_name }} will be full within four hours"

      - alert: AbideReplicaLag
        expr: max by (cluster_name, node_name) (restate_partition_applied_lsn_lag) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "replicas of {{ $labels.node_name }} are {{ $value }} records behind"

      - alert: AbideReplicaSilent
        expr: max by (cluster_name, node_name) (restate_partition_time_since_last_status_update_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a replica on {{ $labels.node_name }} has not reported its status for {{ $value }} seconds"

      - alert: AbideExpiryLags
        expr: max by (cluster_name, partition) (abide_partition_expiry_lag_seconds) > 600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "partition {{ $labels.partition }} of {{ $labels.cluster_name }} deletes expired invocations {{ $value | humanizeDuration }} late"
          description: "They use disk space until then. A lag that falls after a stop, a restore or an upgrade is normal."

      - alert: AbideSnapshotsOverdue
        expr: max by (cluster_name, partition) (abide_partition_snapshot_overdue_seconds) > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the snapshot of partition {{ $labels.partition }} of {{ $labels.cluster_name }} is overdue by {{ $value | humanizeDuration }}"
          description: "Run `abidectl snapshots list` for the cause. Logs are not trimmed until the snapshot succeeds. If `snapshot-interval` is longer than half an hour, raise the limit of this alert."

      - alert: AbideBackupTooOld
        expr: min by (cluster_name) (abide_backup_age_seconds) > 2 * max by (cluster_name) (abide_backup_interval_seconds) + 600
        labels: {severity: warning}
        annotations:
          summary: "the last good backup of {{ $labels.cluster_name }} is {{ $value | humanizeDuration }} old"
          description: "Run `abidectl backup schedule` for the cause. Older backups are kept until a new one succeeds."

      - alert: AbideAppendsSlow
        expr: max by (cluster_name, node_name) (restate_bifrost_sequencer_append_duration_seconds{quantile="0.99"}) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "records of {{ $labels.node_name }} wait {{ $value }} s for a write quorum"
          description: "Compare abide_log_server_commit_seconds of all nodes to find a slow disk."

      - alert: AbideCorruptRecords
        expr: sum by (cluster_name, node_name) (increase(abide_log_server_corrupt_records_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_name }} has read corrupt records"
          description: "Abide reads these records from other replicas. Replace the disk."

      - alert: AbideFlushFailed
        expr: sum by (cluster_name, node_name) (increase(abide_log_server_flushes_total{outcome="failed"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "the log database of {{ $labels.node_name }} cannot be flushed"

      - alert: AbideRocksDbStopped
        expr: max by (cluster_name, node_name, db) (abide_rocksdb_write_stopped) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "RocksDB blocks writes on {{ $labels.node_name }} ({{ $labels.db }})"

      - alert: AbideQueueRefuses
        expr: sum by (cluster_name, node_name, queue) (rate(abide_queue_refused_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the queue {{ $labels.queue }} of {{ $labels.node_name }} is frequently full"

      - alert: AbideIngressErrors
        expr: >-
          sum by (cluster_name) (rate(restate_ingress_requests_total{status="ingress_error"}[5m]))
          / sum by (cluster_name) (rate(restate_ingress_requests_total{status="admitted"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.cluster_name }} fail"

      - alert: AbideInvokerSaturated
        expr: abide_invoker_attempts_running / on (cluster_name, node_name) restate_invoker_concurrency_limit > 0.95
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_name }} has reached its limit of concurrent invocations"
          description: "Further invocations wait. Raise worker.invoker.concurrent-invocations-limit, or add nodes."

      - alert: AbideAttemptsFail
        expr: >-
          sum by (cluster_name) (rate(abide_invoker_attempts_failed_total[5m]))
          / sum by (cluster_name) (rate(abide_invoker_attempts_started_total[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "more than half of the attempts of {{ $labels.cluster_name }} fail"
          description: "A service is unavailable or returns errors: `abidectl sql \"select target, last_failure from sys_invocation where last_failure is not null\"`."

      - alert: AbideKafkaBlocked
        expr: max by (cluster_name, subscription, topic, partition) (abide_kafka_ingress_blocked) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a record of {{ $labels.topic }} cannot be processed and blocks its partition"

      - alert: AbideKafkaRecordsLost
        # A new series can have counted before its first scrape.
        expr: >-
          increase(abide_kafka_ingress_lost_total[1h]) > 0
          or (abide_kafka_ingress_lost_total > 0 unless abide_kafka_ingress_lost_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "records of {{ $labels.topic }} were deleted before they had run"

      - alert: AbideKafkaLag
        expr: sum by (cluster_name, subscription, topic) (restate_kafka_ingress_consumer_lag) > 100000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records of {{ $labels.topic }} have not been read yet"

      - alert: AbideFilesRunOut
        expr: abide_process_open_files / abide_process_open_files_max > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_name }} uses more than 80 % of its file descriptors"
