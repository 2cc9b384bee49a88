# Prometheus alert rules for Milena. They assume one scrape job per cluster.
# See docs/operations/monitoring.md. Test them with: promtool test rules config/prometheus-alerts.test.yaml
groups:
  - name: milena
    rules:
      # The table of problems, without the kinds that have a rule below. Those rules also work with earlier releases.
      - alert: MilenaCriticalProblem
        expr: max by (job, kind, node_id, subject, runbook) (milena_problem{severity="critical", kind!~"offline|under-min-isr|disk-failed|log-damaged|transaction-hanging"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}; `milena cluster health` shows the remedy"
      - alert: MilenaProblem
        expr: max by (job, kind, node_id, subject, runbook) (milena_problem{severity="warning", kind!~"under-replicated|disk-nearly-full|uploads-stalled|log-damaged|schema-registry"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}; `milena cluster health` shows the remedy"
      - alert: MilenaNodeDown
        expr: up == 0 and on (job, instance) last_over_time(kafka_server_kafkaserver_brokerstate[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes"
      - alert: MilenaNoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} is the active controller"
      - alert: MilenaOfflinePartitions
        expr: sum by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions of {{ $labels.job }} have no leader"
      - alert: MilenaOfflineReplicas
        expr: kafka_server_replicamanager_offlinereplicacount > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Logs on {{ $labels.instance }} have failed or could not be opened"
      - alert: MilenaUnderMinIsr
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Partitions led by {{ $labels.instance }} reject writes with acks=all"
      - alert: MilenaUncleanLeaderElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} elected a leader that may lack acknowledged records"
      - alert: MilenaOfflineLogDirectory
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A log directory of {{ $labels.instance }} has failed"
      - alert: MilenaCorruptLog
        expr: milena_damaged_ranges > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has corrupt records that were not repaired"
      - alert: MilenaUnreadRecordsDeleted
        expr: sum by (job, consumer_group) (increase(milena_group_deleted_unread_records_total[1h])) > 0 or sum by (job, consumer_group) (milena_group_partitions{verdict="deleted"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records were deleted before group {{ $labels.consumer_group }} had read them"
      - alert: MilenaShareRecordsDeleted
        expr: increase(milena_share_records_deleted_unread_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records were deleted before a share group had finished them; the log of {{ $labels.instance }} names the group"
      - alert: MilenaUnderReplicatedPartitions
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Partitions led by {{ $labels.instance }} have replicas outside the ISR"
      - alert: MilenaDiskAlmostFull
        expr: milena_log_dir_free_bytes / milena_log_dir_total_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has less than 10% free space"
      - alert: MilenaHangingTransaction
        expr: milena_partitions_with_hanging_transactions > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A hanging transaction blocks read_committed consumers on {{ $labels.instance }}"
      - alert: MilenaDataThreadSaturated
        expr: rate(milena_data_thread_busy_seconds_total[5m]) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Data thread {{ $labels.thread }} of {{ $labels.instance }} is more than 90% busy"
      - alert: MilenaFileDescriptorsAlmostExhausted
        expr: process_open_fds / process_max_fds > 0.9 and on (job, instance) kafka_server_kafkaserver_brokerstate
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90% of its file descriptors"
      - alert: MilenaRemoteUploadsFailing
        expr: increase(kafka_server_brokertopicmetrics_remotecopyerrors_total{topic=""}[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails to upload segments to remote storage"
      - alert: MilenaRemoteBackupOutdated
        expr: time() - milena_tier_backup_timestamp_seconds > 900
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has written no recent metadata backup to remote storage"
      - alert: MilenaRemoteSnapshotsOutdated
        expr: time() - milena_tier_snapshot_timestamp_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not copied all of its compacted partitions to remote storage for an hour"
      - alert: MilenaRemoteUploadsBehind
        expr: time() - milena_tier_oldest_pending_timestamp_seconds > 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has tiered records that are older than a day and not uploaded"
      - alert: MilenaConsumerGroupFallingBehind
        expr: sum by (job, consumer_group) (milena_group_partitions{verdict="falling-behind"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of group {{ $labels.consumer_group }} keeps growing"
      - alert: MilenaConsumerGroupStuck
        expr: sum by (job, consumer_group) (milena_group_partitions{verdict=~"stopped|stalled|rewound|beyond-end"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumer_group }} has stopped, stalled, rewound or passed the end of a log"
      - alert: MilenaConsumerGroupBlocked
        expr: sum by (job, consumer_group) (milena_group_partitions{verdict="blocked"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "An open transaction blocks group {{ $labels.consumer_group }}"
      - alert: MilenaConsumerGroupLagUnknown
        expr: sum by (job, consumer_group) (milena_group_partitions{verdict=~"uncommitted|unknown"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumer_group }} has partitions without an offset, or whose lag cannot be measured"
      - alert: MilenaUnreadRecordsExpiring
        expr: max by (job, consumer_group, topic) (milena_group_retention_used_ratio) >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Retention is about to delete records of {{ $labels.topic }} that group {{ $labels.consumer_group }} has not read"
      - alert: MilenaSchemaRegistryDown
        expr: milena_schema_registry_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The schema registry of {{ $labels.instance }} is unavailable or outdated"
