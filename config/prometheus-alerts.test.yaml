# Each rule sees a healthy hour, in which it must not fire, followed by a fault.
rule_files: [prometheus-alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - series: up{job="milena",instance="a"}
        values: 1x59 0x60
      - series: kafka_server_kafkaserver_brokerstate{job="milena",instance="a"}
        values: 3x59 stale
    alert_rule_test:
      - {alertname: MilenaNodeDown, eval_time: 54m}
      - alertname: MilenaNodeDown
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", instance: "a"}
            exp_annotations: {summary: "a does not respond to scrapes"}
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="milena",instance="a"}
        values: 1x59 0x60
    alert_rule_test:
      - {alertname: MilenaNoActiveController, eval_time: 54m}
      - alertname: MilenaNoActiveController
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena"}
            exp_annotations: {summary: "No node of milena is the active controller"}
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_offlinepartitionscount{job="milena",instance="a"}
        values: 0x59 2x60
    alert_rule_test:
      - {alertname: MilenaOfflinePartitions, eval_time: 54m}
      - alertname: MilenaOfflinePartitions
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena"}
            exp_annotations: {summary: "Partitions of milena have no leader"}
  - interval: 1m
    input_series:
      - series: kafka_server_replicamanager_offlinereplicacount{job="milena",instance="a"}
        values: 0x59 1x60
    alert_rule_test:
      - {alertname: MilenaOfflineReplicas, eval_time: 54m}
      - alertname: MilenaOfflineReplicas
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", instance: "a"}
            exp_annotations: {summary: "Logs on a have failed or could not be opened"}
  - interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underminisrpartitioncount{job="milena",instance="a"}
        values: 0x59 1x60
    alert_rule_test:
      - {alertname: MilenaUnderMinIsr, eval_time: 54m}
      - alertname: MilenaUnderMinIsr
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", instance: "a"}
            exp_annotations: {summary: "Partitions led by a reject writes with acks=all"}
  - interval: 1m
    input_series:
      - series: kafka_controller_controllerstats_uncleanleaderelections_total{job="milena",instance="a"}
        values: 0x59 1x60
    alert_rule_test:
      - {alertname: MilenaUncleanLeaderElection, eval_time: 54m}
      - alertname: MilenaUncleanLeaderElection
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", instance: "a"}
            exp_annotations: {summary: "a elected a leader that may lack acknowledged records"}
  - interval: 1m
    input_series:
      - series: kafka_log_logmanager_offlinelogdirectorycount{job="milena",instance="a"}
        values: 0x59 1x60
    alert_rule_test:
      - {alertname: MilenaOfflineLogDirectory, eval_time: 54m}
      - alertname: MilenaOfflineLogDirectory
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", instance: "a"}
            exp_annotations: {summary: "A log directory of a has failed"}
  - interval: 1m
    input_series:
      - series: milena_damaged_ranges{job="milena",instance="a"}
        values: 0x59 1x60
    alert_rule_test:
      - {alertname: MilenaCorruptLog, eval_time: 54m}
      - alertname: MilenaCorruptLog
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", instance: "a"}
            exp_annotations: {summary: "a has corrupt records that were not repaired"}
  - interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underreplicatedpartitions{job="milena",instance="a"}
        values: 0x49 3x4 0x4 3x60
    alert_rule_test:
      - {alertname: MilenaUnderReplicatedPartitions, eval_time: 54m}
      - alertname: MilenaUnderReplicatedPartitions
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "Partitions led by a have replicas outside the ISR"}
  - interval: 1m
    input_series:
      - series: milena_log_dir_free_bytes{job="milena",instance="a",directory="/data"}
        values: 11x59 9x60
      - series: milena_log_dir_total_bytes{job="milena",instance="a",directory="/data"}
        values: 100x120
    alert_rule_test:
      - {alertname: MilenaDiskAlmostFull, eval_time: 54m}
      - alertname: MilenaDiskAlmostFull
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a", directory: "/data"}
            exp_annotations: {summary: "/data on a has less than 10% free space"}
  - interval: 1m
    input_series:
      - series: milena_partitions_with_hanging_transactions{job="milena",instance="a"}
        values: 0x59 1x60
    alert_rule_test:
      - {alertname: MilenaHangingTransaction, eval_time: 54m}
      - alertname: MilenaHangingTransaction
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "A hanging transaction blocks read_committed consumers on a"}
  - interval: 1m
    input_series:
      - series: milena_data_thread_busy_seconds_total{job="milena",instance="a",thread="0"}
        values: 0+30x59 1800+59x60
    alert_rule_test:
      - {alertname: MilenaDataThreadSaturated, eval_time: 54m}
      - alertname: MilenaDataThreadSaturated
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a", thread: "0"}
            exp_annotations: {summary: "Data thread 0 of a is more than 90% busy"}
  - interval: 1m
    input_series:
      - series: process_open_fds{job="milena",instance="a"}
        values: 80x59 95x60
      - series: process_max_fds{job="milena",instance="a"}
        values: 100x120
      - series: kafka_server_kafkaserver_brokerstate{job="milena",instance="a"}
        values: 3x120
    alert_rule_test:
      - {alertname: MilenaFileDescriptorsAlmostExhausted, eval_time: 54m}
      - alertname: MilenaFileDescriptorsAlmostExhausted
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "a uses more than 90% of its file descriptors"}
  - interval: 1m
    input_series:
      - series: kafka_server_brokertopicmetrics_remotecopyerrors_total{job="milena",instance="a"}
        values: 0x9 1x49 2+1x60
    alert_rule_test:
      - {alertname: MilenaRemoteUploadsFailing, eval_time: 54m}
      - alertname: MilenaRemoteUploadsFailing
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "a fails to upload segments to remote storage"}
  - interval: 1m
    input_series:
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="uncommitted"}
        values: 1x59 stale
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="falling-behind"}
        values: _x60 1x60
    alert_rule_test:
      - {alertname: MilenaConsumerGroupFallingBehind, eval_time: 54m}
      - alertname: MilenaConsumerGroupFallingBehind
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", consumer_group: "g"}
            exp_annotations: {summary: "The lag of group g keeps growing"}
  - interval: 1m
    input_series:
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="blocked"}
        values: 1x59 stale
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="stopped"}
        values: _x60 1x60
    alert_rule_test:
      - {alertname: MilenaConsumerGroupStuck, eval_time: 54m}
      - alertname: MilenaConsumerGroupStuck
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", consumer_group: "g"}
            exp_annotations: {summary: "Group g has stopped, stalled, rewound or passed the end of a log"}
  - interval: 1m
    input_series:
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="ok"}
        values: 1x59 stale
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="blocked"}
        values: _x60 1x60
    alert_rule_test:
      - {alertname: MilenaConsumerGroupBlocked, eval_time: 54m}
      - alertname: MilenaConsumerGroupBlocked
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", consumer_group: "g"}
            exp_annotations: {summary: "An open transaction blocks group g"}
  - interval: 1m
    input_series:
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="ok"}
        values: 1x59 stale
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="uncommitted"}
        values: _x60 1x60
    alert_rule_test:
      - {alertname: MilenaConsumerGroupLagUnknown, eval_time: 54m}
      - alertname: MilenaConsumerGroupLagUnknown
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", consumer_group: "g"}
            exp_annotations: {summary: "Group g has partitions without an offset, or whose lag cannot be measured"}
  - interval: 1m
    input_series:
      - series: milena_group_retention_used_ratio{job="milena",instance="a",consumer_group="g",topic="t",partition="0"}
        values: 0.5x59 0.9x60
    alert_rule_test:
      - {alertname: MilenaUnreadRecordsExpiring, eval_time: 54m}
      - alertname: MilenaUnreadRecordsExpiring
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", consumer_group: "g", topic: "t"}
            exp_annotations: {summary: "Retention is about to delete records of t that group g has not read"}
  - interval: 1m
    input_series:
      - series: milena_group_deleted_unread_records_total{job="milena",instance="a",consumer_group="g",topic="t"}
        values: 0x59 30x60
    alert_rule_test:
      - {alertname: MilenaUnreadRecordsDeleted, eval_time: 54m}
      - alertname: MilenaUnreadRecordsDeleted
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", consumer_group: "g"}
            exp_annotations: {summary: "Records were deleted before group g had read them"}
  - interval: 1m
    input_series:
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="stopped"}
        values: 1x59 stale
      - series: milena_group_partitions{job="milena",instance="a",consumer_group="g",verdict="deleted"}
        values: _x60 1x60
    alert_rule_test:
      - {alertname: MilenaUnreadRecordsDeleted, eval_time: 54m}
      - alertname: MilenaUnreadRecordsDeleted
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", consumer_group: "g"}
            exp_annotations: {summary: "Records were deleted before group g had read them"}
  - interval: 1m
    input_series:
      - series: milena_share_records_deleted_unread_total{job="milena",instance="a"}
        values: 0x59 30x60
    alert_rule_test:
      - {alertname: MilenaShareRecordsDeleted, eval_time: 54m}
      - alertname: MilenaShareRecordsDeleted
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", instance: "a"}
            exp_annotations: {summary: "Records were deleted before a share group had finished them; the log of a names the group"}
  - interval: 1m
    input_series:
      - series: milena_tier_backup_timestamp_seconds{job="milena",instance="a"}
        values: 0+60x59 3600x60
    alert_rule_test:
      - {alertname: MilenaRemoteBackupOutdated, eval_time: 80m}
      - alertname: MilenaRemoteBackupOutdated
        eval_time: 100m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "a has written no recent metadata backup to remote storage"}
  - interval: 1m
    input_series:
      - series: milena_tier_snapshot_timestamp_seconds{job="milena",instance="a"}
        values: 0+60x59 3600x120
    alert_rule_test:
      - {alertname: MilenaRemoteSnapshotsOutdated, eval_time: 125m}
      - alertname: MilenaRemoteSnapshotsOutdated
        eval_time: 145m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "a has not copied all of its compacted partitions to remote storage for an hour"}
  - interval: 1m
    input_series:
      - series: milena_tier_oldest_pending_timestamp_seconds{job="milena",instance="a"}
        values: 0x1500
    alert_rule_test:
      - {alertname: MilenaRemoteUploadsBehind, eval_time: 23h}
      - alertname: MilenaRemoteUploadsBehind
        eval_time: 25h
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "a has tiered records that are older than a day and not uploaded"}
  - interval: 1m
    input_series:
      - series: milena_schema_registry_up{job="milena",instance="a"}
        values: 1 0 1 1 0x5
    alert_rule_test:
      - {alertname: MilenaSchemaRegistryDown, eval_time: 5m}
      - alertname: MilenaSchemaRegistryDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", instance: "a"}
            exp_annotations: {summary: "The schema registry of a is unavailable or outdated"}
  - interval: 1m
    input_series:
      - series: milena_problem{job="milena",instance="a",kind="object-store",severity="critical",node_id="1"}
        values: 1x10
      - series: milena_problem{job="milena",instance="b",kind="object-store",severity="critical",node_id="1"}
        values: 1x10
      - series: milena_problem{job="milena",instance="a",kind="disk-failed",severity="critical",node_id="1"}
        values: 1x10
      - series: milena_problem{job="milena",instance="a",kind="certificate-expiring",severity="warning",node_id="1"}
        values: 1x10
      - series: milena_problem{job="milena",instance="a",kind="maintenance",severity="notice",node_id="1"}
        values: 1x10
    alert_rule_test:
      - {alertname: MilenaCriticalProblem, eval_time: 30s}
      - alertname: MilenaCriticalProblem
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: "milena", kind: object-store, node_id: "1"}
            exp_annotations: {summary: "milena has the problem object-store; `milena cluster health` shows the remedy"}
      - {alertname: MilenaProblem, eval_time: 4m}
      - alertname: MilenaProblem
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: "milena", kind: certificate-expiring, node_id: "1"}
            exp_annotations: {summary: "milena has the problem certificate-expiring; `milena cluster health` shows the remedy"}
