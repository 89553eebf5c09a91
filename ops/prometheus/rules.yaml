# Recording and alert rules. The label `job` identifies a cluster, so scrape each cluster in its own job.
# Each alert ends in a comparison with its threshold. The tests remove it to check that a real cluster supplies the data.
#
# The nodes decide what is a problem, and list it in `abide_problem_age_seconds`. An alert on that gauge only selects
# problems, and says how old they must be. Work can be older than its problem, so those alerts also wait for a minute.
# They keep firing through the restart of a single node.
#
# The runbooks are a page of the web UI. `abide monitoring rules --admin URL` prints this file with links to that address.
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
      - record: job_handler:abide_ingress_request_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (job, service, handler, le) (rate(abide_ingress_request_seconds_bucket[5m])))
      - record: job_status:abide_invocations:sum
        expr: sum by (job, status) (abide_invocations)
      - record: job_handler:abide_paused_invocations:sum
        expr: sum by (job, service, handler) (abide_handler_paused_invocations)
      - record: job_handler:abide_dead_letters:sum
        expr: sum by (job, service, handler) (abide_handler_dead_letters)
      - record: job_handler:abide_failing_invocations:sum
        expr: sum by (job, service, handler) (abide_handler_failing_invocations)
      # A single voter has no failovers, so every new term counts there.
      - record: job_partition:abide_lost_leaders:increase15m
        expr: |-
          sum by (job, partition) (increase(abide_partition_failovers_total[15m]))
            and on (job, partition) max_over_time(abide_partition_voters[15m]) > 1
          or max by (job, partition) (changes(abide_partition_term[15m]))

      - alert: AbideClusterAway
        expr: (count by (job) (abide_build_info) or 0 * count by (job) (last_over_time(abide_build_info[1d]))) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers scrapes."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideclusteraway

      - alert: AbideNodeAway
        expr: max by (job, subject) (abide_problem_age_seconds{kind="cluster", detail="node-away"}) > 120
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} is unreachable."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidenodeaway

      - alert: AbideNodeNotReady
        expr: abide_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidenodenotready

      - alert: AbidePartitionWithoutLeader
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="no-leader"}) > 60
        labels: {severity: critical}
        annotations:
          summary: "Partitions have no leader."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidepartitionwithoutleader

      - alert: AbideOneNodeFromStandstill
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="bare-quorum"}) > 300
        labels: {severity: critical}
        annotations:
          summary: "Partitions stop if another node fails."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideonenodefromstandstill

      - alert: AbideFrequentElections
        expr: max by (job) (job_partition:abide_lost_leaders:increase15m) > 10
        labels: {severity: warning}
        annotations:
          summary: "A partition has changed its leader {{ $value | printf \"%.0f\" }} times in 15 minutes."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidefrequentelections

      - alert: AbideReplicaLag
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="replica-lag"}) > 300
        labels: {severity: warning}
        annotations:
          summary: "A replica stays behind its leader."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidereplicalag

      - alert: AbideReplicaDiverged
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="diverged"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "The state of a replica has differed from the others."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidereplicadiverged

      - alert: AbideClockOff
        expr: max by (job, subject) (abide_problem_age_seconds{kind="cluster", detail="clock"}) > 120
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.subject }} is off."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideclockoff

      - alert: AbideLogTimeAhead
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="log-time"}) > 120
        labels: {severity: warning}
        annotations:
          summary: "Log time is ahead of the time of day."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidelogtimeahead

      - alert: AbideSlowDisk
        expr: max by (job, subject) (abide_problem_age_seconds{kind="cluster", detail="slow-disk"}) > 300
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.subject }} is slow."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideslowdisk

      - alert: AbideDiskFilling
        expr: max by (job, subject) (abide_problem_age_seconds{kind="cluster", detail="disk-filling"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.subject }} will be full within six hours."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidediskfilling

      - alert: AbideDiskAlmostFull
        expr: max by (job, subject) (abide_problem_age_seconds{kind="cluster", detail="disk-full"}) > 60
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.subject }} is almost full."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidediskalmostfull

      - alert: AbideCertificateEnding
        expr: max by (job, subject) (abide_problem_age_seconds{kind="cluster", detail="certificate"}) > 300
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.subject }} has less than 14 days left."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidecertificateending

      - alert: AbideOpenFiles
        expr: max by (job, subject) (abide_problem_age_seconds{kind="cluster", detail="open-files"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} uses over 80% of its limit of open files."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideopenfiles

      - alert: AbideSnapshotsMissing
        expr: (count by (job, instance) (abide_snapshots_total) or 0 * count by (job, instance) (abide_build_info)) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saves no snapshots."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidesnapshotsmissing

      - alert: AbideSnapshotOld
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="snapshot-old"}) > 300
        labels: {severity: critical}
        annotations:
          summary: "No consistent backup was saved in the last three intervals."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidesnapshotold

      - alert: AbideBackupLag
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="backup-lag"}) > 150
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup lacks the latest work."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidebackuplag

      - alert: AbideBackupGap
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="backup-gap"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup has a gap."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidebackupgap

      - alert: AbideSnapshotCheckOld
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="snapshot-unchecked"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The full check of a snapshot is overdue."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidesnapshotcheckold

      - alert: AbideSnapshotDamaged
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="snapshot-damaged"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "The snapshot store has damaged or lost an object."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidesnapshotdamaged

      - alert: AbideQueueGrowing
        expr: max by (job, service, handler, detail) (abide_problem_age_seconds{kind="backlog"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The queue for a {{ $labels.detail }} of {{ $labels.service }}/{{ $labels.handler }} stands still or keeps growing."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidequeuegrowing

      - alert: AbideInvocationsPaused
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="paused"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Invocations of {{ $labels.service }}/{{ $labels.handler }} are paused."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideinvocationspaused

      - alert: AbideInvocationsRetrying
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind=~"failing|version"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Invocations of {{ $labels.service }}/{{ $labels.handler }} keep failing and retrying."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideinvocationsretrying

      - alert: AbideDeadlock
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="deadlock", detail=""}) > 60
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Invocations of {{ $labels.service }}/{{ $labels.handler }} are in a deadlock."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidedeadlock

      - alert: AbideTurnPrepared
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="prepared"}) > 60
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Turns of {{ $labels.service }}/{{ $labels.handler }} hold their keys and wait for their commit."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideturnprepared

      - alert: AbideUniqueDuplicates
        expr: max by (job, service) (abide_problem_age_seconds{kind="duplicates"}) > 540
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Objects of {{ $labels.service }} share values of a unique field."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideuniqueduplicates

      - alert: AbideIndexNotReady
        expr: max by (job) (abide_problem_age_seconds{kind="cluster", detail="index-unready"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Queries fail because their index is not ready."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideindexnotready

      - alert: AbideDeadLetters
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="dead-letters"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }}/{{ $labels.handler }} has dead letters."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidedeadletters

      - alert: AbideHandlerFailing
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="failure-rate"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }}/{{ $labels.handler }} has been failing for {{ $value | humanizeDuration }}."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidehandlerfailing

      - alert: AbideHandlerOverdue
        expr: max by (job, service, handler, detail) (abide_problem_age_seconds{kind="overdue"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Invocations of {{ $labels.service }}/{{ $labels.handler }} take too long."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidehandleroverdue

      - alert: AbideScheduleFailing
        expr: max by (job, service, handler, detail) (abide_problem_age_seconds{kind="schedule"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled runs of {{ $labels.service }}/{{ $labels.handler }} fail or are skipped."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideschedulefailing

      - alert: AbideRouteFailing
        expr: max by (job, handler, detail) (abide_problem_age_seconds{kind="route"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.handler }} get {{ $labels.detail }} or a similar status."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideroutefailing

      - alert: AbideRequestsRejected
        expr: max by (job, service, handler, detail) (abide_problem_age_seconds{kind="rejected"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.service }}/{{ $labels.handler }} get {{ $labels.detail }}."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abiderequestsrejected

      - alert: AbideProjectionBehind
        expr: max by (job, service) (abide_problem_age_seconds{kind="projection", detail="behind"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The projection of {{ $labels.service }} fails or is behind."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideprojectionbehind

      - alert: AbideProjectionUnattended
        expr: max by (job, service) (abide_problem_age_seconds{kind="projection", detail="unattended"}) > 540
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "In some partitions, no node projects {{ $labels.service }}."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideprojectionunattended

      - alert: AbideSubscriptionHalted
        expr: max by (job, subject, service, handler) (abide_problem_age_seconds{kind="subscription", detail="halted"}) > 60
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} does not read some partitions of its topic."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidesubscriptionhalted

      - alert: AbideSubscriptionBehind
        expr: max by (job, subject) (abide_problem_age_seconds{kind="subscription", detail="behind"}) > 900
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} stays behind its topic."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidesubscriptionbehind

      - alert: AbideThreadBlocked
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="slow-call"}) > 60
        labels: {severity: warning}
        annotations:
          summary: "Code of {{ $labels.service }}/{{ $labels.handler }} blocks a thread."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidethreadblocked

      - alert: AbideStepSilent
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="silent"}) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Steps of {{ $labels.service }}/{{ $labels.handler }} make no progress."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidestepsilent

      - alert: AbideCodeHeld
        expr: max by (job, service, handler, detail) (abide_problem_age_seconds{kind="hold", detail=~"quarantined|stuck"}) > 60
        labels: {severity: critical}
        annotations:
          summary: "Code of {{ $labels.service }}{{ with $labels.handler }}/{{ . }}{{ end }} is {{ $labels.detail }}, and its calls fail."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidecodeheld

      - alert: AbideCodePaused
        expr: max by (job, service, handler) (abide_problem_age_seconds{kind="hold", detail="paused"}) > 900
        labels: {severity: warning}
        annotations:
          summary: "Code has been paused for {{ $value | humanizeDuration }}."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abidecodepaused

      - alert: AbideOtherProblem
        expr: |-
          max by (job, kind, detail, service, handler, subject) (
            abide_problem_age_seconds{kind=~"closed-limit|erasure|index|stale-schedule|state-without-code|work-without-code"}
            or abide_problem_age_seconds{kind="cluster", detail=~"|no-key|no-store|snapshot-failing"}
            or abide_problem_age_seconds{kind="projection", detail=""}
          ) > 300
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "`abide status` has shown a problem of the kind {{ $labels.kind }} for {{ $value | humanizeDuration }}."
          runbook_url: http://127.0.0.1:9070/ui/runbooks#abideotherproblem
