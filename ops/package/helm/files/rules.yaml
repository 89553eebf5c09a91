# Recording and alert rules. The label `job` identifies a cluster, so scrape each cluster in its own job.
# Each alert ends in a comparison with its threshold. The tests remove it to check that a real cluster supplies the data.
groups:
  - name: abide
    rules:
      - record: job_handler:abide_invocations_completed:rate5m
        expr: sum by (job, service, handler) (rate(abide_invocations_completed_total{outcome!="cancelled"}[5m]))
      - record: job_handler:abide_invocations_failed:rate5m
        expr: sum by (job, service, handler) (rate(abide_invocations_completed_total{outcome="failure"}[5m]))
      - record: job_handler:abide_faults:rate5m
        expr: sum by (job, service, handler) (rate(abide_handler_faults_total[5m]))
      - record: job_handler:abide_failed_attempts:rate5m
        expr: sum by (job, service, handler) (rate(abide_handler_failed_attempts_total[5m]))
      - record: job_handler:abide_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (job, service, handler, le) (rate(abide_handler_duration_seconds_bucket[5m])))
      - record: job_handler_wait:abide_backlog_invocations:sum
        expr: sum by (job, service, handler, waits_for) (abide_handler_backlog_invocations)
      - record: job_handler:abide_backlog_age_seconds:max
        expr: max by (job, service, handler) (abide_handler_backlog_age_seconds)
      # While a leader moves, a scrape can miss its work or count it twice. The median ignores such scrapes.
      - record: job_handler_wait:abide_backlog_invocations:median1m
        expr: quantile_over_time(0.5, job_handler_wait:abide_backlog_invocations:sum[1m])
      # Fewer than five requests with 401 or 429 in three minutes do not count.
      - record: job_handler_status:abide_rejected_requests:ratio_rate3m
        expr: |-
          sum by (job, service, handler, status) (rate(abide_handler_rejected_requests_total[3m]))
          / on (job, service, handler) group_left () (sum by (job, service, handler) (rate(abide_ingress_requests_total[3m])) > 0)
          unless sum by (job, service, handler, status) (increase(abide_handler_rejected_requests_total{status!="503"}[3m])) < 5
      - record: job_handler:abide_ingress_request_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (job, service, handler, le) (rate(abide_ingress_request_seconds_bucket[5m])))
      - record: job_status:abide_invocations:sum
        expr: sum by (job, status) (abide_invocations)
      - record: job_partition:abide_spare_voters:max
        expr: max by (job, partition) (abide_partition_voters_reachable - floor((abide_partition_voters > 1) / 2) - 1)
      - record: job:abide_snapshot_interval_seconds:max
        expr: max by (job) (abide_snapshot_interval_seconds)
      # A single voter has no failovers, so every new term counts there.
      - record: job_partition:abide_lost_leaders:increase15m
        expr: |-
          sum by (job, partition) (increase(abide_partition_failovers_total[15m]))
            and on (job, partition) max_over_time(abide_partition_voters[15m]) > 1
          or max by (job, partition) (changes(abide_partition_term[15m]))
      - record: job_handler:abide_paused_invocations:sum
        expr: sum by (job, service, handler) (abide_handler_paused_invocations)
      - record: job_handler:abide_dead_letters:sum
        expr: sum by (job, service, handler) (abide_handler_dead_letters)
      - record: job_handler:abide_failing_invocations:sum
        expr: sum by (job, service, handler) (abide_handler_failing_invocations)
      # The age of a backlog, or 0 if it will be gone within six hours at its pace of the last four minutes. The pace covers all
      # queues of a handler, because one stays full while the one before it drains.
      - record: job_handler_wait:abide_stalled_backlog_age_seconds:max
        expr: |-
          max_over_time(job_handler:abide_backlog_age_seconds:max[1m])
            * on (job, service, handler) group_right () (job_handler_wait:abide_backlog_invocations:median1m > bool 0)
            * on (job, service, handler) group_left ()
            (sum by (job, service, handler) (predict_linear(job_handler_wait:abide_backlog_invocations:median1m[4m], 6 * 3600)) > bool 0)
      # This median sees every scrape, even if the rules run only once per minute. One wrong size would spoil three periods below.
      - record: job_handler:abide_backlog_invocations:median1m
        expr: quantile_over_time(0.5, sum by (job, service, handler) (abide_handler_backlog_invocations)[1m:15s])
      - record: job_handler:abide_backlog_invocations:delta150s
        expr: delta(job_handler:abide_backlog_invocations:median1m[150s])
      # The growth of the oldest wait in three periods of 150 s, or 0 unless the backlog has grown by five invocations in each.
      # A burst grows in fewer periods, and a busy healthy queue by fewer invocations.
      - record: job_handler:abide_steady_backlog_age_seconds:delta450s
        expr: |-
          delta(job_handler:abide_backlog_age_seconds:max[450s])
            and job_handler:abide_backlog_invocations:delta150s >= 5
            and job_handler:abide_backlog_invocations:delta150s offset 150s >= 5
            and job_handler:abide_backlog_invocations:delta150s offset 300s >= 5
          or 0 * job_handler:abide_backlog_age_seconds:max
      # The age of a backlog whose size and age grow steadily, or 0. Such an age may take an hour to reach five minutes.
      - record: job_handler_wait:abide_growing_backlog_age_seconds:max
        expr: |-
          max_over_time(job_handler:abide_backlog_age_seconds:max[1m])
            * on (job, service, handler) group_right () (job_handler_wait:abide_backlog_invocations:median1m > bool 0)
            * on (job, service, handler) group_left () (max_over_time(job_handler:abide_steady_backlog_age_seconds:delta450s[1m]) > bool 40)

      - alert: AbideClusterAway
        expr: (count by (job) (abide_build_info) or 0 * count by (job) (last_over_time(abide_build_info[1d]))) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers scrapes."
          runbook: ops/manual/src/operate/alerts.md#abideclusteraway

      - alert: AbideNodeAway
        expr: max by (job, member) (abide_node_unreachable) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is unreachable."
          runbook: ops/manual/src/operate/alerts.md#abidenodeaway

      - alert: AbideNodeNotReady
        expr: abide_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          runbook: ops/manual/src/operate/alerts.md#abidenodenotready

      - alert: AbidePartitionWithoutLeader
        expr: sum by (job) (1 - max by (job, partition) (abide_partition_available)) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions without a leader: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidepartitionwithoutleader

      - alert: AbideOneNodeFromStandstill
        expr: sum by (job) (job_partition:abide_spare_voters:max == bool 0) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Partitions that stop if another node fails: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abideonenodefromstandstill

      - alert: AbideFrequentElections
        expr: max by (job) (job_partition:abide_lost_leaders:increase15m) > 10
        labels: {severity: warning}
        annotations:
          summary: "A partition has changed its leader {{ $value | printf \"%.0f\" }} times in 15 minutes."
          runbook: ops/manual/src/operate/alerts.md#abidefrequentelections

      - alert: AbideReplicaLag
        expr: max by (job, partition) (abide_follower_lag_entries) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica of {{ $labels.partition }} is {{ $value }} entries behind."
          runbook: ops/manual/src/operate/alerts.md#abidereplicalag

      - alert: AbideReplicaDiverged
        expr: increase(abide_replica_divergence_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.partition }} on {{ $labels.instance }} differed from other replicas."
          runbook: ops/manual/src/operate/alerts.md#abidereplicadiverged

      - alert: AbideClockOff
        expr: abs(abide_clock_off_seconds) > 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}."
          runbook: ops/manual/src/operate/alerts.md#abideclockoff

      - alert: AbideLogTimeAhead
        expr: max by (job) (abide_logs_ahead_seconds) > 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Log time is {{ $value | humanizeDuration }} ahead of the time of day."
          runbook: ops/manual/src/operate/alerts.md#abidelogtimeahead

      - alert: AbideSlowDisk
        expr: avg_over_time(abide_disk_slow[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow."
          runbook: ops/manual/src/operate/alerts.md#abideslowdisk

      - alert: AbideDiskFilling
        expr: predict_linear(abide_disk_free_bytes[1h], 6 * 3600) - abide_disk_reserve_bytes < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within six hours."
          runbook: ops/manual/src/operate/alerts.md#abidediskfilling

      - alert: AbideDiskAlmostFull
        expr: abide_disk_free_bytes / abide_disk_reserve_bytes < 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is almost full."
          runbook: ops/manual/src/operate/alerts.md#abidediskalmostfull

      - alert: AbideCertificateEnding
        expr: (abide_certificate_expiry_timestamp_seconds - time()) / 86400 < 14
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 14 days left."
          runbook: ops/manual/src/operate/alerts.md#abidecertificateending

      - alert: AbideOpenFiles
        expr: abide_process_open_files / abide_process_open_files_max > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files."
          runbook: ops/manual/src/operate/alerts.md#abideopenfiles

      - alert: AbideSnapshotsMissing
        expr: (count by (job, instance) (abide_snapshots_total) or 0 * count by (job, instance) (abide_build_info)) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saves no snapshots."
          runbook: ops/manual/src/operate/alerts.md#abidesnapshotsmissing

      - alert: AbideSnapshotOld
        expr: max by (job) (abide_snapshot_cut_age_seconds) / clamp_min(job:abide_snapshot_interval_seconds:max > 0, 4) > 3
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No consistent backup was saved in the last three intervals."
          runbook: ops/manual/src/operate/alerts.md#abidesnapshotold

      - alert: AbideBackupLag
        expr: max by (job) (abide_backup_lag_seconds) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup lacks more than the last minute."
          runbook: ops/manual/src/operate/alerts.md#abidebackuplag

      - alert: AbideBackupGap
        expr: sum by (job) (increase(abide_backup_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup has a gap."
          runbook: ops/manual/src/operate/alerts.md#abidebackupgap

      - alert: AbideSnapshotCheckOld
        expr: |-
          max by (job) (abide_snapshot_check_age_seconds)
          / clamp_max(72 * (job:abide_snapshot_interval_seconds:max > 0) or job:abide_snapshot_interval_seconds:max + 172800, 172800) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The full check of a snapshot is overdue."
          runbook: ops/manual/src/operate/alerts.md#abidesnapshotcheckold

      - alert: AbideSnapshotDamaged
        expr: sum by (job) (increase(abide_snapshot_damaged_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The snapshot store has damaged or lost an object."
          runbook: ops/manual/src/operate/alerts.md#abidesnapshotdamaged

      - alert: AbideQueueGrowing
        expr: job_handler_wait:abide_stalled_backlog_age_seconds:max > 300 or job_handler_wait:abide_growing_backlog_age_seconds:max > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: >-
            Invocations of {{ $labels.service }}/{{ $labels.handler }} queue for a {{ $labels.waits_for }},
            and the oldest invocation has waited {{ $value | humanizeDuration }}.
          runbook: ops/manual/src/operate/alerts.md#abidequeuegrowing

      - alert: AbideInvocationsPaused
        expr: max_over_time(job_handler:abide_paused_invocations:sum[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Paused invocations of {{ $labels.service }}/{{ $labels.handler }}: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abideinvocationspaused

      - alert: AbideInvocationsRetrying
        expr: quantile_over_time(0.5, job_handler:abide_failing_invocations:sum[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Invocations of {{ $labels.service }}/{{ $labels.handler }} keep failing and retrying."
          runbook: ops/manual/src/operate/alerts.md#abideinvocationsretrying

      - alert: AbideDeadlock
        expr: max by (job) (abide_deadlocks) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Invocations wait for each other. Cycles: at least {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidedeadlock

      - alert: AbideTurnPrepared
        expr: sum by (job) (abide_prepared_turns_overdue) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Turns hold their keys and wait for their commit. Turns: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abideturnprepared

      - alert: AbideUniqueDuplicates
        expr: sum by (job) (abide_unique_duplicates) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Objects share values of unique fields. Values: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abideuniqueduplicates

      - alert: AbideIndexNotReady
        expr: sum by (job) (rate(abide_index_rejections_total{reason="not_ready"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queries fail because their index is not ready."
          runbook: ops/manual/src/operate/alerts.md#abideindexnotready

      - alert: AbideDeadLetters
        expr: max_over_time(job_handler:abide_dead_letters:sum[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Dead letters of {{ $labels.service }}/{{ $labels.handler }}: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidedeadletters

      - alert: AbideHandlerFailing
        expr: job_handler:abide_faults:rate5m / (job_handler:abide_invocations_completed:rate5m > 0) > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the invocations of {{ $labels.service }}/{{ $labels.handler }} fail."
          runbook: ops/manual/src/operate/alerts.md#abidehandlerfailing

      # Expired tokens and rate limits reject some requests of a healthy program.
      - alert: AbideRequestsRejected
        expr: |-
          job_handler_status:abide_rejected_requests:ratio_rate3m{status="503"} > 0.2
          or job_handler_status:abide_rejected_requests:ratio_rate3m{status=~"401|429"} > 0.9
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.service }}/{{ $labels.handler }} get {{ $labels.status }}."
          runbook: ops/manual/src/operate/alerts.md#abiderequestsrejected

      - alert: AbideProjectionBehind
        expr: max by (job, service) (abide_projection_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The projection of {{ $labels.service }} is {{ $value | humanizeDuration }} behind."
          runbook: ops/manual/src/operate/alerts.md#abideprojectionbehind

      - alert: AbideProjectionUnattended
        expr: count by (job) (max by (job, partition) (abide_partition_available{partition!="meta"})) - on (job) group_right sum by (job, service) (abide_projection_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Partitions in which no node projects {{ $labels.service }}: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abideprojectionunattended

      - alert: AbideSubscriptionHalted
        expr: sum by (job, subscription) (abide_subscription_halted_partitions) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Topic partitions that {{ $labels.subscription }} does not read: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidesubscriptionhalted

      - alert: AbideSubscriptionBehind
        expr: sum by (job, subscription) (abide_subscription_lag_records) > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subscription }} is {{ $value }} records behind."
          runbook: ops/manual/src/operate/alerts.md#abidesubscriptionbehind

      - alert: AbideThreadBlocked
        expr: sum by (job, service, handler) (abide_host_blocked_threads) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Code of {{ $labels.service }}/{{ $labels.handler }} blocks threads: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidethreadblocked

      - alert: AbideStepSilent
        expr: sum by (job, service, handler) (abide_host_silent_steps) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Steps of {{ $labels.service }}/{{ $labels.handler }} make no progress: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidestepsilent

      - alert: AbideCodeHeld
        expr: max by (job, cause) (abide_holds{cause!="paused"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Code is {{ $labels.cause }}, and its calls fail. Holds: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidecodeheld

      - alert: AbideCodePaused
        expr: max by (job) (abide_holds{cause="paused"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Code is still paused. Holds: {{ $value }}."
          runbook: ops/manual/src/operate/alerts.md#abidecodepaused
