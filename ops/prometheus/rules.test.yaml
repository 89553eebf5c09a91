# Run with `promtool test rules ops/prometheus/rules.test.yaml`. Series have one sample per minute.
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'abide_build_info{job="abide", instance="a"}', values: 1x4 stale}
      - {series: 'abide_build_info{job="abide", instance="b"}', values: 1x9 stale}
    alert_rule_test:
      - {alertname: AbideClusterAway, eval_time: 11m, exp_alerts: []}
      - alertname: AbideClusterAway
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations:
              summary: "No node of abide answers scrapes."
              runbook: ops/manual/src/operate/alerts.md#abideclusteraway

  - interval: 1m
    input_series:
      - {series: 'abide_node_unreachable{job="abide", member="n2"}', values: 0x9 1x80}
    alert_rule_test:
      - {alertname: AbideNodeAway, eval_time: 11m, exp_alerts: []}
      - alertname: AbideNodeAway
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, member: n2}
            exp_annotations:
              summary: "n2 is unreachable."
              runbook: ops/manual/src/operate/alerts.md#abidenodeaway

  - interval: 1m
    input_series:
      - {series: 'abide_ready{job="abide", instance="a"}', values: 1x9 0x80}
    alert_rule_test:
      - {alertname: AbideNodeNotReady, eval_time: 11m, exp_alerts: []}
      - alertname: AbideNodeNotReady
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a}
            exp_annotations:
              summary: "a is not ready."
              runbook: ops/manual/src/operate/alerts.md#abidenodenotready

  - interval: 1m
    input_series:
      - {series: 'abide_partition_available{job="abide", instance="a", partition="p0"}', values: 0x90}
      - {series: 'abide_partition_available{job="abide", instance="b", partition="p0"}', values: 1x9 0x80}
    alert_rule_test:
      - {alertname: AbidePartitionWithoutLeader, eval_time: 10m, exp_alerts: []}
      - alertname: AbidePartitionWithoutLeader
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations:
              summary: "Partitions without a leader: 1."
              runbook: ops/manual/src/operate/alerts.md#abidepartitionwithoutleader

  - interval: 1m
    input_series:
      - {series: 'abide_partition_voters{job="abide", partition="p0"}', values: 3x90}
      - {series: 'abide_partition_voters_reachable{job="abide", partition="p0"}', values: 3x9 2x80}
      - {series: 'abide_partition_voters{job="abide", partition="p1"}', values: 1x90}
      - {series: 'abide_partition_voters_reachable{job="abide", partition="p1"}', values: 1x90}
      - {series: 'abide_partition_voters{job="abide", partition="p2"}', values: 5x90}
      - {series: 'abide_partition_voters_reachable{job="abide", partition="p2"}', values: 4x90}
    alert_rule_test:
      - {alertname: AbideOneNodeFromStandstill, eval_time: 14m, exp_alerts: []}
      - alertname: AbideOneNodeFromStandstill
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations:
              summary: "Partitions that stop if another node fails: 1."
              runbook: ops/manual/src/operate/alerts.md#abideonenodefromstandstill

  - interval: 1m
    input_series:
      - {series: 'abide_follower_lag_entries{job="abide", partition="p0"}', values: 0 50000 9000x7 20000x80}
    alert_rule_test:
      - {alertname: AbideReplicaLag, eval_time: 14m, exp_alerts: []}
      - alertname: AbideReplicaLag
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, partition: p0}
            exp_annotations:
              summary: "A replica of p0 is 20000 entries behind."
              runbook: ops/manual/src/operate/alerts.md#abidereplicalag

  - interval: 1m
    input_series:
      - {series: 'abide_replica_divergence_total{job="abide", instance="a", partition="p0"}', values: 0x9 1x80}
    alert_rule_test:
      - {alertname: AbideReplicaDiverged, eval_time: 9m, exp_alerts: []}
      - alertname: AbideReplicaDiverged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide, instance: a, partition: p0}
            exp_annotations:
              summary: "The state of p0 on a differed from other replicas."
              runbook: ops/manual/src/operate/alerts.md#abidereplicadiverged

  - interval: 1m
    input_series:
      - {series: 'abide_clock_off_seconds{job="abide", instance="a"}', values: 0x9 -600x80}
    alert_rule_test:
      - {alertname: AbideClockOff, eval_time: 11m, exp_alerts: []}
      - alertname: AbideClockOff
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a}
            exp_annotations:
              summary: "The clock of a is off by 10m 0s."
              runbook: ops/manual/src/operate/alerts.md#abideclockoff

  - interval: 1m
    input_series:
      - {series: 'abide_logs_ahead_seconds{job="abide", instance="a"}', values: 1x9 600x80}
    alert_rule_test:
      - {alertname: AbideLogTimeAhead, eval_time: 11m, exp_alerts: []}
      - alertname: AbideLogTimeAhead
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "Log time is 10m 0s ahead of the time of day."
              runbook: ops/manual/src/operate/alerts.md#abidelogtimeahead

  - interval: 1m
    input_series:
      - {series: 'abide_disk_slow{job="abide", instance="a"}', values: 0 0 1 0x6 1x80}
    alert_rule_test:
      - {alertname: AbideSlowDisk, eval_time: 15m, exp_alerts: []}
      - alertname: AbideSlowDisk
        eval_time: 19m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a}
            exp_annotations:
              summary: "The disk of a is slow."
              runbook: ops/manual/src/operate/alerts.md#abideslowdisk

  - interval: 1m
    input_series:
      - {series: 'abide_disk_free_bytes{job="abide", instance="a"}', values: 10000-50x90}
      - {series: 'abide_disk_reserve_bytes{job="abide", instance="a"}', values: 100x90}
      - {series: 'abide_disk_free_bytes{job="abide", instance="b"}', values: 10000-5x90}
      - {series: 'abide_disk_reserve_bytes{job="abide", instance="b"}', values: 100x90}
    alert_rule_test:
      - {alertname: AbideDiskFilling, eval_time: 30m, exp_alerts: []}
      - alertname: AbideDiskFilling
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a}
            exp_annotations:
              summary: "The disk of a will be full within six hours."
              runbook: ops/manual/src/operate/alerts.md#abidediskfilling

  - interval: 1m
    input_series:
      - {series: 'abide_disk_free_bytes{job="abide", instance="a"}', values: 300x9 150x80}
      - {series: 'abide_disk_reserve_bytes{job="abide", instance="a"}', values: 100x90}
    alert_rule_test:
      - {alertname: AbideDiskAlmostFull, eval_time: 10m, exp_alerts: []}
      - alertname: AbideDiskAlmostFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide, instance: a}
            exp_annotations:
              summary: "The disk of a is almost full."
              runbook: ops/manual/src/operate/alerts.md#abidediskalmostfull

  - interval: 1m
    input_series:
      - {series: 'abide_certificate_expiry_timestamp_seconds{job="abide", instance="a", certificate="peer"}', values: 1210170x90}
    alert_rule_test:
      - {alertname: AbideCertificateEnding, eval_time: 14m, exp_alerts: []}
      - alertname: AbideCertificateEnding
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a, certificate: peer}
            exp_annotations:
              summary: "The peer certificate of a has less than 14 days left."
              runbook: ops/manual/src/operate/alerts.md#abidecertificateending

  - interval: 1m
    input_series:
      - {series: 'abide_process_open_files{job="abide", instance="a"}', values: 700x9 900x80}
      - {series: 'abide_process_open_files_max{job="abide", instance="a"}', values: 1000x90}
    alert_rule_test:
      - {alertname: AbideOpenFiles, eval_time: 14m, exp_alerts: []}
      - alertname: AbideOpenFiles
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a}
            exp_annotations:
              summary: "a uses 90% of its open files."
              runbook: ops/manual/src/operate/alerts.md#abideopenfiles

  - interval: 1m
    input_series:
      - {series: 'abide_build_info{job="abide", instance="a"}', values: 1x90}
      - {series: 'abide_build_info{job="abide", instance="b"}', values: 1x90}
      - {series: 'abide_snapshots_total{job="abide", instance="b"}', values: 0x90}
    alert_rule_test:
      - {alertname: AbideSnapshotsMissing, eval_time: 29m, exp_alerts: []}
      - alertname: AbideSnapshotsMissing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a}
            exp_annotations:
              summary: "a saves no snapshots."
              runbook: ops/manual/src/operate/alerts.md#abidesnapshotsmissing

  - interval: 1m
    input_series:
      - {series: 'abide_snapshot_cut_age_seconds{job="abide", instance="a"}', values: 0+60x90}
      - {series: 'abide_snapshot_interval_seconds{job="abide", instance="a"}', values: 600x90}
      - {series: 'abide_snapshot_cut_age_seconds{job="manual"}', values: 0+60x90}
      - {series: 'abide_snapshot_interval_seconds{job="manual"}', values: 0x90}
    alert_rule_test:
      - {alertname: AbideSnapshotOld, eval_time: 35m, exp_alerts: []}
      - alertname: AbideSnapshotOld
        eval_time: 36m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations:
              summary: "No consistent backup was saved in the last three intervals."
              runbook: ops/manual/src/operate/alerts.md#abidesnapshotold

  - interval: 1m
    input_series:
      - {series: 'abide_snapshot_check_age_seconds{job="abide", instance="a"}', values: 43000x9 44000x80}
      - {series: 'abide_snapshot_interval_seconds{job="abide", instance="a"}', values: 600x90}
      - {series: 'abide_snapshot_check_age_seconds{job="manual"}', values: 90000x90}
      - {series: 'abide_snapshot_interval_seconds{job="manual"}', values: 0x90}
    alert_rule_test:
      - {alertname: AbideSnapshotCheckOld, eval_time: 24m, exp_alerts: []}
      - alertname: AbideSnapshotCheckOld
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "The full check of a snapshot is overdue."
              runbook: ops/manual/src/operate/alerts.md#abidesnapshotcheckold

  - interval: 1m
    input_series:
      - {series: 'abide_backup_lag_seconds{job="abide", instance="a"}', values: 2x9 62+60x20}
      - {series: 'abide_backup_gaps_total{job="abide", instance="a"}', values: 0x19 1x10}
    alert_rule_test:
      - {alertname: AbideBackupLag, eval_time: 11m, exp_alerts: []}
      - alertname: AbideBackupLag
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations:
              summary: "The continuous backup lacks more than the last minute."
              runbook: ops/manual/src/operate/alerts.md#abidebackuplag
      - {alertname: AbideBackupGap, eval_time: 19m, exp_alerts: []}
      - alertname: AbideBackupGap
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "The continuous backup has a gap."
              runbook: ops/manual/src/operate/alerts.md#abidebackupgap

  - interval: 1m
    input_series:
      - {series: 'abide_snapshot_damaged_total{job="abide", instance="a"}', values: 0x9 2x80}
    alert_rule_test:
      - {alertname: AbideSnapshotDamaged, eval_time: 9m, exp_alerts: []}
      - alertname: AbideSnapshotDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations:
              summary: "The snapshot store has damaged or lost an object."
              runbook: ops/manual/src/operate/alerts.md#abidesnapshotdamaged

  - interval: 1m
    input_series:
      - {series: 'abide_deadlocks{job="abide", instance="a"}', values: 0x9 1x80}
      - {series: 'abide_deadlocks{job="abide", instance="b"}', values: 0x9 2x80}
    alert_rule_test:
      - {alertname: AbideDeadlock, eval_time: 11m, exp_alerts: []}
      - alertname: AbideDeadlock
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "Invocations wait for each other. Cycles: at least 2."
              runbook: ops/manual/src/operate/alerts.md#abidedeadlock

  - interval: 1m
    input_series:
      - {series: 'abide_prepared_turns_overdue{job="abide", instance="a"}', values: 0x9 1x80}
      - {series: 'abide_prepared_turns_overdue{job="abide", instance="b"}', values: 0x9 2x80}
    alert_rule_test:
      - {alertname: AbideTurnPrepared, eval_time: 11m, exp_alerts: []}
      - alertname: AbideTurnPrepared
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "Turns hold their keys and wait for their commit. Turns: 3."
              runbook: ops/manual/src/operate/alerts.md#abideturnprepared

  - interval: 1m
    input_series:
      - {series: 'abide_unique_duplicates{job="abide", instance="a"}', values: 0x9 1x80}
      - {series: 'abide_unique_duplicates{job="abide", instance="b"}', values: 0x9 2x80}
    alert_rule_test:
      - {alertname: AbideUniqueDuplicates, eval_time: 19m, exp_alerts: []}
      - alertname: AbideUniqueDuplicates
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "Objects share values of unique fields. Values: 3."
              runbook: ops/manual/src/operate/alerts.md#abideuniqueduplicates

  - interval: 1m
    input_series:
      - {series: 'abide_index_rejections_total{job="abide", reason="not_ready"}', values: 0x9 1+1x80}
      - {series: 'abide_index_rejections_total{job="abide", reason="invalid"}', values: 0+1x90}
    alert_rule_test:
      - {alertname: AbideIndexNotReady, eval_time: 24m, exp_alerts: []}
      - alertname: AbideIndexNotReady
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "Queries fail because their index is not ready."
              runbook: ops/manual/src/operate/alerts.md#abideindexnotready

  - interval: 1m
    input_series:
      - {series: 'abide_invocations_completed_total{job="abide", service="Mail", handler="send", outcome="failure"}', values: 0+60x90}
      - {series: 'abide_invocations_completed_total{job="abide", service="Mail", handler="send", outcome="success"}', values: 0+60x90}
      - {series: 'abide_invocations_completed_total{job="abide", service="Mail", handler="list", outcome="failure"}', values: 0+6x90}
      - {series: 'abide_invocations_completed_total{job="abide", service="Mail", handler="list", outcome="success"}', values: 0+60x90}
      - {series: 'abide_handler_faults_total{job="abide", service="Mail", handler="send"}', values: 0+60x90}
      - {series: 'abide_handler_faults_total{job="abide", service="Mail", handler="list"}', values: 0+6x90}
    alert_rule_test:
      - {alertname: AbideHandlerFailing, eval_time: 5m, exp_alerts: []}
      - alertname: AbideHandlerFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations:
              summary: "50% of the invocations of Mail/send fail."
              runbook: ops/manual/src/operate/alerts.md#abidehandlerfailing

  - interval: 1m
    input_series:
      - {series: 'abide_projection_lag_seconds{job="abide", instance="a", service="Cart"}', values: 0x9 120x80}
      - {series: 'abide_projection_lag_seconds{job="abide", instance="b", service="Cart"}', values: 0x90}
      - {series: 'abide_projection_partitions{job="abide", instance="a", service="Cart"}', values: 1x90}
      - {series: 'abide_projection_partitions{job="abide", instance="b", service="Cart"}', values: 1x9 0x80}
      - {series: 'abide_partition_available{job="abide", instance="a", partition="meta"}', values: 1x90}
      - {series: 'abide_partition_available{job="abide", instance="a", partition="p0"}', values: 1x90}
      - {series: 'abide_partition_available{job="abide", instance="a", partition="p1"}', values: 1x90}
      - {series: 'abide_partition_available{job="abide", instance="b", partition="p1"}', values: 1x90}
    alert_rule_test:
      - {alertname: AbideProjectionBehind, eval_time: 14m, exp_alerts: []}
      - alertname: AbideProjectionBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Cart}
            exp_annotations:
              summary: "The projection of Cart is 2m 0s behind."
              runbook: ops/manual/src/operate/alerts.md#abideprojectionbehind
      - {alertname: AbideProjectionUnattended, eval_time: 19m, exp_alerts: []}
      - alertname: AbideProjectionUnattended
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Cart}
            exp_annotations:
              summary: "Partitions in which no node projects Cart: 1."
              runbook: ops/manual/src/operate/alerts.md#abideprojectionunattended

  - interval: 1m
    input_series:
      - {series: 'abide_subscription_halted_partitions{job="abide", instance="a", subscription="sub_1"}', values: 0x9 2x80}
      - {series: 'abide_subscription_lag_records{job="abide", instance="a", subscription="sub_1"}', values: 0x9 6000x80}
      - {series: 'abide_subscription_lag_records{job="abide", instance="b", subscription="sub_1"}', values: 6000x90}
    alert_rule_test:
      - {alertname: AbideSubscriptionHalted, eval_time: 11m, exp_alerts: []}
      - alertname: AbideSubscriptionHalted
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subscription: sub_1}
            exp_annotations:
              summary: "Topic partitions that sub_1 does not read: 2."
              runbook: ops/manual/src/operate/alerts.md#abidesubscriptionhalted
      - {alertname: AbideSubscriptionBehind, eval_time: 24m, exp_alerts: []}
      - alertname: AbideSubscriptionBehind
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subscription: sub_1}
            exp_annotations:
              summary: "sub_1 is 12000 records behind."
              runbook: ops/manual/src/operate/alerts.md#abidesubscriptionbehind

  - interval: 1m
    input_series:
      - {series: 'abide_host_blocked_threads{job="abide", instance="a", service="Mail", handler="send"}', values: 0x9 1x80}
      - {series: 'abide_host_blocked_threads{job="abide", instance="b", service="Mail", handler="send"}', values: 0x9 1x80}
    alert_rule_test:
      - {alertname: AbideThreadBlocked, eval_time: 10m, exp_alerts: []}
      - alertname: AbideThreadBlocked
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations:
              summary: "Code of Mail/send blocks threads: 2."
              runbook: ops/manual/src/operate/alerts.md#abidethreadblocked

  - interval: 1m
    input_series:
      - {series: 'abide_host_silent_steps{job="abide", instance="a", service="Mail", handler="send"}', values: 0x9 1x80}
    alert_rule_test:
      - {alertname: AbideStepSilent, eval_time: 14m, exp_alerts: []}
      - alertname: AbideStepSilent
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations:
              summary: "Steps of Mail/send make no progress: 1."
              runbook: ops/manual/src/operate/alerts.md#abidestepsilent

  - interval: 1m
    input_series:
      - {series: 'abide_partition_term{job="abide", instance="a", partition="p0"}', values: 1x9 2+1x80}
    alert_rule_test:
      - {alertname: AbideFrequentElections, eval_time: 19m, exp_alerts: []}
      - alertname: AbideFrequentElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "A partition has changed its leader 11 times in 15 minutes."
              runbook: ops/manual/src/operate/alerts.md#abidefrequentelections

  - interval: 1m
    input_series:
      - {series: 'abide_holds{job="abide", instance="a", cause="quarantined"}', values: 0x9 1x80}
      - {series: 'abide_holds{job="abide", instance="b", cause="quarantined"}', values: 0x9 1x80}
      - {series: 'abide_holds{job="abide", instance="a", cause="paused"}', values: 0x9 1x80}
    alert_rule_test:
      - {alertname: AbideCodeHeld, eval_time: 10m, exp_alerts: []}
      - alertname: AbideCodeHeld
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide, cause: quarantined}
            exp_annotations:
              summary: "Code is quarantined, and its calls fail. Holds: 1."
              runbook: ops/manual/src/operate/alerts.md#abidecodeheld

  - interval: 1m
    input_series:
      - {series: 'abide_holds{job="abide", instance="a", cause="paused"}', values: 0x9 1x80}
      - {series: 'abide_holds{job="abide", instance="b", cause="paused"}', values: 0x9 1x80}
    alert_rule_test:
      - {alertname: AbideCodePaused, eval_time: 24m, exp_alerts: []}
      - alertname: AbideCodePaused
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "Code is still paused. Holds: 1."
              runbook: ops/manual/src/operate/alerts.md#abidecodepaused

  # Faults count, and refusals do not. A single fault of an idle handler raises nothing.
  - interval: 1m
    input_series:
      - {series: 'abide_invocations_completed_total{job="abide", instance="a", service="Mail", handler="send", outcome="success"}', values: 0+60x9 585+45x20}
      - {series: 'abide_invocations_completed_total{job="abide", instance="a", service="Mail", handler="send", outcome="failure"}', values: 0x9 15+15x20}
      - {series: 'abide_handler_faults_total{job="abide", instance="a", service="Mail", handler="send"}', values: 0x9 15+15x20}
      - {series: 'abide_invocations_completed_total{job="abide", instance="a", service="Mail", handler="check", outcome="failure"}', values: 0+60x30}
      - {series: 'abide_handler_faults_total{job="abide", instance="a", service="Mail", handler="check"}', values: 0x30}
      - {series: 'abide_invocations_completed_total{job="abide", instance="a", service="Mail", handler="rare", outcome="failure"}', values: 0x13 1x16}
      - {series: 'abide_handler_faults_total{job="abide", instance="a", service="Mail", handler="rare"}', values: 0x13 1x16}
    alert_rule_test:
      - {alertname: AbideHandlerFailing, eval_time: 18m, exp_alerts: []}
      - alertname: AbideHandlerFailing
        eval_time: 19m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations:
              summary: "25% of the invocations of Mail/send fail."
              runbook: ops/manual/src/operate/alerts.md#abidehandlerfailing

  # A constant backlog fires, even if one scrape misses it. One that drains does not, and neither does a long but fast one.
  - interval: 1m
    input_series:
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="encode", waits_for="slot"}', values: 50x6 0 50x22}
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="encode", waits_for="key"}', values: 0x30}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="encode"}', values: 0+60x6 0 480+60x22}
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="import", waits_for="permit"}', values: 900-10x30}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="import"}', values: 0+60x30}
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="view", waits_for="key"}', values: 900x30}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="view"}', values: 20x30}
    alert_rule_test:
      - {alertname: AbideQueueGrowing, eval_time: 8m, exp_alerts: []}
      - alertname: AbideQueueGrowing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Video, handler: encode, waits_for: slot}
            exp_annotations:
              summary: "Invocations of Video/encode queue for a slot, and the oldest invocation has waited 15m 0s."
              runbook: ops/manual/src/operate/alerts.md#abidequeuegrowing

  # From minute 10 on, encode serves 70% of 2 jobs per second, and scale 85% of 8. At minute 17, scale moves to another node.
  - interval: 15s
    input_series:
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="encode", waits_for="slot"}', values: 0x39 0+9x80}
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="encode", waits_for="key"}', values: 0x120}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="encode"}', values: 0x39 0+4.5x80}
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="scale", waits_for="key"}', values: 0x39 0+18x27 0x52}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="scale"}', values: 0x39 0+2.25x27 0x52}
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="b", service="Video", handler="scale", waits_for="key"}', values: 0x68 522+18x51}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="b", service="Video", handler="scale"}', values: 0x68 65.25+2.25x51}
    alert_rule_test:
      - {alertname: AbideQueueGrowing, eval_time: 18m, exp_alerts: []}
      - alertname: AbideQueueGrowing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Video, handler: encode, waits_for: slot}
            exp_annotations:
              summary: "Invocations of Video/encode queue for a slot, and the oldest invocation has waited 3m 0s."
              runbook: ops/manual/src/operate/alerts.md#abidequeuegrowing
          - exp_labels: {severity: warning, job: abide, service: Video, handler: scale, waits_for: key}
            exp_annotations:
              summary: "Invocations of Video/scale queue for a key, and the oldest invocation has waited 1m 30s."
              runbook: ops/manual/src/operate/alerts.md#abidequeuegrowing
      - alertname: AbideQueueGrowing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Video, handler: encode, waits_for: slot}
            exp_annotations:
              summary: "Invocations of Video/encode queue for a slot, and the oldest invocation has waited 6m 0s."
              runbook: ops/manual/src/operate/alerts.md#abidequeuegrowing
          - exp_labels: {severity: warning, job: abide, service: Video, handler: scale, waits_for: key}
            exp_annotations:
              summary: "Invocations of Video/scale queue for a key, and the oldest invocation has waited 3m 0s."
              runbook: ops/manual/src/operate/alerts.md#abidequeuegrowing

  # No backlog here grows steadily in both size and age.
  - interval: 15s
    input_series:
      # A burst arrives for six minutes, and drains in the next six.
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="import", waits_for="slot"}', values: 0x39 0+30x23 720-30x24 0x31}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="import"}', values: 0x39 0+7.5x48 0x31}
      # A queue stays short.
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="view", waits_for="slot"}', values: 0x39 40x80}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="view"}', values: 0x39 45x80}
      # Traffic rises, and an autoscaler keeps the wait short.
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="crop", waits_for="slot"}', values: 0x39 0+20x80}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="crop"}', values: 0x39 10x80}
      # A few slow jobs meet.
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="render", waits_for="slot"}', values: 0x39 1x9 2x9 3x9 4x9 5x9 0x30}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="render"}', values: 0x39 0+5x49 0x30}
      # A rollout every two minutes hides a steady queue from one scrape, and leaves it longer for a while.
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Video", handler="list", waits_for="slot"}', values: 0x39 0 90 80 70 60 50 40 40 0 90 80 70 60 50 40 40 0 90 80 70 60 50 40 40 0 90 80 70 60 50 40 40 0 90 80 70 60 50 40 40 40x40}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Video", handler="list"}', values: 0x39 0 70 60 50 40 30 20 20 0 70 60 50 40 30 20 20 0 70 60 50 40 30 20 20 0 70 60 50 40 30 20 20 0 70 60 50 40 30 20 20 20x40}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertname="AbideQueueGrowing", alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}

  # Retries that succeed raise nothing.
  - interval: 1m
    input_series:
      - {series: 'abide_handler_paused_invocations{job="abide", instance="a", service="Mail", handler="send"}', values: _x10 3x20}
      - {series: 'abide_handler_dead_letters{job="abide", instance="a", service="Mail", handler="send"}', values: _x10 2x20}
      - {series: 'abide_handler_dead_letters{job="abide", instance="b", service="Mail", handler="send"}', values: _x10 2x20}
      - {series: 'abide_handler_failing_invocations{job="abide", instance="a", service="Mail", handler="send"}', values: _x10 7x20}
      - {series: 'abide_handler_failing_invocations{job="abide", instance="a", service="Mail", handler="list"}', values: 0x11 1 0x18}
    alert_rule_test:
      - {alertname: AbideInvocationsPaused, eval_time: 14m, exp_alerts: []}
      - alertname: AbideInvocationsPaused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations:
              summary: "Paused invocations of Mail/send: 3."
              runbook: ops/manual/src/operate/alerts.md#abideinvocationspaused
      - {alertname: AbideDeadLetters, eval_time: 14m, exp_alerts: []}
      - alertname: AbideDeadLetters
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations:
              summary: "Dead letters of Mail/send: 4."
              runbook: ops/manual/src/operate/alerts.md#abidedeadletters
      - {alertname: AbideInvocationsRetrying, eval_time: 14m, exp_alerts: []}
      - alertname: AbideInvocationsRetrying
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations:
              summary: "Invocations of Mail/send keep failing and retrying."
              runbook: ops/manual/src/operate/alerts.md#abideinvocationsretrying

  # A limit that rejects half of the requests does its job.
  - interval: 1m
    input_series:
      - {series: 'abide_ingress_requests_total{job="abide", instance="a", service="Mail", handler="send"}', values: 0+60x30}
      - {series: 'abide_handler_rejected_requests_total{job="abide", instance="a", service="Mail", handler="send", status="503"}', values: _x10 30+30x20}
      - {series: 'abide_ingress_requests_total{job="abide", instance="a", service="Mail", handler="list"}', values: 0+60x30}
      - {series: 'abide_handler_rejected_requests_total{job="abide", instance="a", service="Mail", handler="list", status="429"}', values: _x10 60+60x20}
      - {series: 'abide_ingress_requests_total{job="abide", instance="a", service="Mail", handler="read"}', values: 0+60x30}
      - {series: 'abide_handler_rejected_requests_total{job="abide", instance="a", service="Mail", handler="read", status="401"}', values: _x10 60+60x20}
      - {series: 'abide_ingress_requests_total{job="abide", instance="a", service="Mail", handler="busy"}', values: 0+60x30}
      - {series: 'abide_handler_rejected_requests_total{job="abide", instance="a", service="Mail", handler="busy", status="429"}', values: 0+30x30}
    alert_rule_test:
      - {alertname: AbideRequestsRejected, eval_time: 14m, exp_alerts: []}
      - alertname: AbideRequestsRejected
        eval_time: 19m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send, status: "503"}
            exp_annotations:
              summary: "50% of the requests to Mail/send get 503."
              runbook: ops/manual/src/operate/alerts.md#abiderequestsrejected
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: list, status: "429"}
            exp_annotations:
              summary: "100% of the requests to Mail/list get 429."
              runbook: ops/manual/src/operate/alerts.md#abiderequestsrejected
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: read, status: "401"}
            exp_annotations:
              summary: "100% of the requests to Mail/read get 401."
              runbook: ops/manual/src/operate/alerts.md#abiderequestsrejected

  # A burst drains through a full inner queue, and a few requests have expired tokens.
  - interval: 15s
    input_series:
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Mail", handler="send", waits_for="key"}', values: 6000-50x80}
      - {series: 'abide_handler_backlog_invocations{job="abide", instance="a", service="Mail", handler="send", waits_for="slot"}', values: 98x80}
      - {series: 'abide_handler_backlog_age_seconds{job="abide", instance="a", service="Mail", handler="send"}', values: 0+15x80}
      - {series: 'abide_ingress_requests_total{job="abide", instance="a", service="Mail", handler="read"}', values: 0+0.25x80}
      - {series: 'abide_handler_rejected_requests_total{job="abide", instance="a", service="Mail", handler="read", status="401"}', values: 0+0.25x80}
    alert_rule_test:
      - {alertname: AbideQueueGrowing, eval_time: 10m, exp_alerts: []}
      - {alertname: AbideRequestsRejected, eval_time: 10m, exp_alerts: []}

  # Failovers count, and planned moves do not. A single node has a new term after each restart.
  - interval: 1m
    input_series:
      - {series: 'abide_partition_term{job="abide", instance="a", partition="p0"}', values: 1x9 2+1x20}
      - {series: 'abide_partition_voters{job="abide", instance="a", partition="p0"}', values: 3x30}
      - {series: 'abide_partition_failovers_total{job="abide", instance="a", partition="p0"}', values: 0x9 1+1x20}
      - {series: 'abide_partition_term{job="planned", instance="a", partition="p0"}', values: 1x9 2+1x20}
      - {series: 'abide_partition_voters{job="planned", instance="a", partition="p0"}', values: 3x30}
      - {series: 'abide_partition_failovers_total{job="planned", instance="a", partition="p0"}', values: 0x30}
      - {series: 'abide_partition_term{job="single", instance="a", partition="p0"}', values: 1x9 2+1x20}
      - {series: 'abide_partition_voters{job="single", instance="a", partition="p0"}', values: 1x30}
      - {series: 'abide_partition_failovers_total{job="single", instance="a", partition="p0"}', values: 0x30}
    alert_rule_test:
      - {alertname: AbideFrequentElections, eval_time: 19m, exp_alerts: []}
      - alertname: AbideFrequentElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations:
              summary: "A partition has changed its leader 11 times in 15 minutes."
              runbook: ops/manual/src/operate/alerts.md#abidefrequentelections
          - exp_labels: {severity: warning, job: single}
            exp_annotations:
              summary: "A partition has changed its leader 11 times in 15 minutes."
              runbook: ops/manual/src/operate/alerts.md#abidefrequentelections
