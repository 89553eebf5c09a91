# Run with `promtool test rules ops/prometheus/rules.test.yaml`. Series have one sample per minute.
rule_files: [rules.yaml]
tests:
  # Problems of the cluster. Each begins at minute 0, and is checked in the first minute of its alert.
  - interval: 1m
    input_series:
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="node-away", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="no-leader"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="bare-quorum"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="replica-lag"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="clock", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="log-time"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="slow-disk", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="certificate", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="snapshot-old"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="backup-lag"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="diverged", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="disk-filling", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="disk-full", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="open-files", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="backup-gap", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="snapshot-unchecked", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="snapshot-damaged", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="index-unready", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="subscription", detail="behind", subject="sub_1"}', values: 0+60x20}
    alert_rule_test:
      - alertname: AbideReplicaDiverged
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations: {summary: "The state of a replica has differed from the others.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidereplicadiverged"}
      - alertname: AbideDiskFilling
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subject: n2}
            exp_annotations: {summary: "The disk of n2 will be full within six hours.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidediskfilling"}
      - alertname: AbideDiskAlmostFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide, subject: n2}
            exp_annotations: {summary: "The disk of n2 is almost full.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidediskalmostfull"}
      - alertname: AbideOpenFiles
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subject: n2}
            exp_annotations: {summary: "n2 uses over 80% of its limit of open files.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideopenfiles"}
      - alertname: AbideBackupGap
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations: {summary: "The continuous backup has a gap.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidebackupgap"}
      - alertname: AbideSnapshotCheckOld
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations: {summary: "The full check of a snapshot is overdue.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidesnapshotcheckold"}
      - alertname: AbideSnapshotDamaged
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations: {summary: "The snapshot store has damaged or lost an object.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidesnapshotdamaged"}
      - alertname: AbideIndexNotReady
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations: {summary: "Queries fail because their index is not ready.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideindexnotready"}
      - alertname: AbideSubscriptionBehind
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subject: sub_1}
            exp_annotations: {summary: "sub_1 stays behind its topic.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidesubscriptionbehind"}
      - alertname: AbideNodeAway
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subject: n2}
            exp_annotations: {summary: "n2 is unreachable.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidenodeaway"}
      - alertname: AbidePartitionWithoutLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations: {summary: "Partitions have no leader.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidepartitionwithoutleader"}
      - alertname: AbideOneNodeFromStandstill
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations: {summary: "Partitions stop if another node fails.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideonenodefromstandstill"}
      - alertname: AbideReplicaLag
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations: {summary: "A replica stays behind its leader.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidereplicalag"}
      - alertname: AbideClockOff
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subject: n2}
            exp_annotations: {summary: "The clock of n2 is off.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideclockoff"}
      - alertname: AbideLogTimeAhead
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide}
            exp_annotations: {summary: "Log time is ahead of the time of day.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidelogtimeahead"}
      - alertname: AbideSlowDisk
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subject: n2}
            exp_annotations: {summary: "The disk of n2 is slow.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideslowdisk"}
      - alertname: AbideCertificateEnding
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, subject: n2}
            exp_annotations: {summary: "A certificate of n2 has less than 14 days left.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidecertificateending"}
      - alertname: AbideSnapshotOld
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations: {summary: "No consistent backup was saved in the last three intervals.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidesnapshotold"}
      - alertname: AbideBackupLag
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide}
            exp_annotations: {summary: "The continuous backup lacks the latest work.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidebackuplag"}
      - {alertname: AbideNodeAway, eval_time: 2m, exp_alerts: []}
      - {alertname: AbideOtherProblem, eval_time: 20m, exp_alerts: []}

  # Problems of the work, checked in the same way.
  - interval: 1m
    input_series:
      - {series: 'abide_problem_age_seconds{job="abide", kind="backlog", detail="key", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="paused", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="failing", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="deadlock", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="deadlock", detail="possible"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="prepared", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="duplicates", service="Cart"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="dead-letters", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="failure-rate", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="overdue", detail="stalled", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="schedule", detail="skipped", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="route", detail="500", handler="GET /cart"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="rejected", detail="401", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="projection", detail="behind", service="Cart"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="projection", detail="unattended", service="Order"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="subscription", detail="halted", service="Mail", handler="send", subject="sub_1"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="slow-call", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="silent", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="hold", detail="quarantined", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="hold", detail="paused", service="Cart"}', values: 0+60x20}
    alert_rule_test:
      - alertname: AbideQueueGrowing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send, detail: key}
            exp_annotations: {summary: "The queue for a key of Mail/send stands still or keeps growing.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidequeuegrowing"}
      - alertname: AbideInvocationsPaused
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Invocations of Mail/send are paused.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideinvocationspaused"}
      - alertname: AbideInvocationsRetrying
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Invocations of Mail/send keep failing and retrying.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideinvocationsretrying"}
      - alertname: AbideDeadlock
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Invocations of Mail/send are in a deadlock.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidedeadlock"}
      - alertname: AbideTurnPrepared
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Turns of Mail/send hold their keys and wait for their commit.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideturnprepared"}
      - alertname: AbideUniqueDuplicates
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Cart}
            exp_annotations: {summary: "Objects of Cart share values of a unique field.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideuniqueduplicates"}
      - alertname: AbideDeadLetters
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Mail/send has dead letters.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidedeadletters"}
      - alertname: AbideHandlerFailing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Mail/send has been failing for 7m 0s.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidehandlerfailing"}
      - alertname: AbideHandlerOverdue
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send, detail: stalled}
            exp_annotations: {summary: "Invocations of Mail/send take too long.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidehandleroverdue"}
      - alertname: AbideScheduleFailing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send, detail: skipped}
            exp_annotations: {summary: "Scheduled runs of Mail/send fail or are skipped.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideschedulefailing"}
      - alertname: AbideRouteFailing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, handler: "GET /cart", detail: "500"}
            exp_annotations: {summary: "Requests to GET /cart get 500 or a similar status.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideroutefailing"}
      - alertname: AbideRequestsRejected
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send, detail: "401"}
            exp_annotations: {summary: "Requests to Mail/send get 401.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abiderequestsrejected"}
      - alertname: AbideProjectionBehind
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Cart}
            exp_annotations: {summary: "The projection of Cart fails or is behind.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideprojectionbehind"}
      - alertname: AbideProjectionUnattended
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Order}
            exp_annotations: {summary: "In some partitions, no node projects Order.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideprojectionunattended"}
      - alertname: AbideSubscriptionHalted
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send, subject: sub_1}
            exp_annotations: {summary: "sub_1 does not read some partitions of its topic.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidesubscriptionhalted"}
      - alertname: AbideThreadBlocked
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Code of Mail/send blocks a thread.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidethreadblocked"}
      - alertname: AbideStepSilent
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Steps of Mail/send make no progress.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidestepsilent"}
      - alertname: AbideCodeHeld
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: abide, service: Mail, handler: send, detail: quarantined}
            exp_annotations: {summary: "Code of Mail/send is quarantined, and its calls fail.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidecodeheld"}
      - alertname: AbideCodePaused
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Cart}
            exp_annotations: {summary: "Code has been paused for 16m 0s.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidecodepaused"}
      - {alertname: AbideHandlerFailing, eval_time: 6m, exp_alerts: []}
      - {alertname: AbideCodePaused, eval_time: 15m, exp_alerts: []}
      - {alertname: AbideOtherProblem, eval_time: 20m, exp_alerts: []}

  # Problems without an alert of their own share one. Another detail of their kind raises nothing.
  - interval: 1m
    input_series:
      - {series: 'abide_problem_age_seconds{job="abide", kind="stale-schedule", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="snapshot-failing", subject="n2"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="projection", service="Cart"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", kind="cluster", detail="voters"}', values: 0+60x20}
    alert_rule_test:
      - alertname: AbideOtherProblem
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, kind: stale-schedule, service: Mail, handler: send}
            exp_annotations: {summary: "`abide status` has shown a problem of the kind stale-schedule for 7m 0s.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideotherproblem"}
          - exp_labels: {severity: warning, job: abide, kind: cluster, detail: snapshot-failing, subject: n2}
            exp_annotations: {summary: "`abide status` has shown a problem of the kind cluster for 7m 0s.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideotherproblem"}
          - exp_labels: {severity: warning, job: abide, kind: projection, service: Cart}
            exp_annotations: {summary: "`abide status` has shown a problem of the kind projection for 7m 0s.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideotherproblem"}
      - {alertname: AbideProjectionBehind, eval_time: 20m, exp_alerts: []}
      - {alertname: AbideSubscriptionHalted, eval_time: 20m, exp_alerts: []}

  # Two nodes give one alert with the higher age, although b has restarted and sees another severity.
  - interval: 1m
    input_series:
      - {series: 'abide_problem_age_seconds{job="abide", instance="a", kind="failure-rate", severity="warning", service="Mail", handler="send"}', values: 0+60x20}
      - {series: 'abide_problem_age_seconds{job="abide", instance="b", kind="failure-rate", severity="bad", service="Mail", handler="send"}', values: _x5 0+60x15}
    alert_rule_test:
      - alertname: AbideHandlerFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Mail/send has been failing for 12m 0s.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidehandlerfailing"}

  # An alert survives a missed scrape at minute 10, and ends two minutes after its problem.
  # Old work that is a problem in only one scrape raises nothing.
  - interval: 1m
    input_series:
      - {series: 'abide_problem_age_seconds{job="abide", kind="paused", service="Mail", handler="send"}', values: 0+60x9 stale 660+60x3 stale}
      - {series: 'abide_problem_age_seconds{job="abide", kind="failing", service="Mail", handler="send"}', values: _x5 3600 stale}
    alert_rule_test:
      - alertname: AbideInvocationsPaused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, service: Mail, handler: send}
            exp_annotations: {summary: "Invocations of Mail/send are paused.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideinvocationspaused"}
      - {alertname: AbideInvocationsPaused, eval_time: 17m, exp_alerts: []}
      - {alertname: AbideInvocationsRetrying, eval_time: 5m, exp_alerts: []}
      - {alertname: AbideInvocationsRetrying, eval_time: 6m, exp_alerts: []}

  # Prometheus itself judges the remaining alerts.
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
            exp_annotations: {summary: "No node of abide answers scrapes.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abideclusteraway"}

  - interval: 1m
    input_series:
      - {series: 'abide_ready{job="abide", instance="a"}', values: 1x9 0x80}
    alert_rule_test:
      - {alertname: AbideNodeNotReady, eval_time: 11m, exp_alerts: []}
      - alertname: AbideNodeNotReady
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: abide, instance: a}
            exp_annotations: {summary: "a is not ready.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidenodenotready"}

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
            exp_annotations: {summary: "A partition has changed its leader 11 times in 15 minutes.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidefrequentelections"}
          - exp_labels: {severity: warning, job: single}
            exp_annotations: {summary: "A partition has changed its leader 11 times in 15 minutes.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidefrequentelections"}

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
            exp_annotations: {summary: "a saves no snapshots.", runbook_url: "http://127.0.0.1:9070/ui/runbooks#abidesnapshotsmissing"}
