//! The catalogue of all metrics of a node's process.

use MetricKind::{Counter, Gauge, Histogram};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

impl MetricKind {
    /// Returns the type's name in the Prometheus text format.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricDoc {
    pub name: &'static str,
    pub kind: MetricKind,
    pub labels: &'static [&'static str],
    pub unit: &'static str,
    pub help: &'static str,
}

const fn doc(
    name: &'static str,
    kind: MetricKind,
    labels: &'static [&'static str],
    unit: &'static str,
    help: &'static str,
) -> MetricDoc {
    MetricDoc { name, kind, labels, unit, help }
}

const HANDLER: &[&str] = &["service", "handler"];
const LISTENER: &[&str] = &["door"];
const PARTITION: &[&str] = &["partition"];
const PEER: &[&str] = &["peer"];
const ROUTE: &[&str] = &["route"];

/// The list of problems. The admin API adds it to the page, because a recorder cannot remove the series of a solved one.
pub const PROBLEM_AGE: MetricDoc = doc(
    "abide_problem_age_seconds",
    Gauge,
    &["kind", "detail", "severity", "service", "handler", "subject"],
    "seconds",
    "Time since the onset of each problem in the cluster, as this node sees it. Notes and solved problems have no series.",
);

/// All metrics of the process, including those that `abide-host` and `abide-peer` record.
#[rustfmt::skip]
pub const INVENTORY: &[MetricDoc] = &[
    doc("abide_build_info", Gauge, &["version", "commit"], "", "Always 1. The labels identify the build; `commit` is empty if it is unknown."),
    doc("abide_release_info", Gauge, &["release"], "", "Always 1. The label is the name that the program gives to its release, or empty."),
    doc("abide_ready", Gauge, &[], "", "1 while `GET /ready` returns 200."),
    PROBLEM_AGE,
    doc("abide_node_info", Gauge, &["member"], "", "Always 1. The label is the name of this node."),
    doc("abide_node_unreachable", Gauge, &["member"], "", "1 while this node has no contact with the member. Removed members count as 0."),
    doc("abide_node_round_trip_seconds", Gauge, &["member"], "seconds", "The shortest round trip to the node within 5 s. It keeps its value while the node is unreachable."),
    doc("abide_certificate_expiry_timestamp_seconds", Gauge, &["certificate"], "seconds", "Unix time at which a certificate in use expires: ingress, admin, peer or peer-ca."),
    doc("abide_start_seconds", Gauge, &["step"], "seconds", "Duration of each step of the last start: databases (check and open), logs (read), replay (apply the entries after the last checkpoint)."),
    doc("abide_process_resident_bytes", Gauge, &[], "bytes", "Resident memory of the process."),
    doc("abide_process_cpu_seconds", Gauge, &[], "seconds", "Processor time of the process since its start, user and system."),
    doc("abide_process_open_files", Gauge, &[], "files", "Open file descriptors of the process."),
    doc("abide_process_open_files_max", Gauge, &[], "files", "Soft limit on open file descriptors."),
    doc("abide_log_lines_dropped_total", Counter, &[], "lines", "Log lines that were dropped, because standard error was not read."),

    doc("abide_spans_exported_total", Counter, &[], "spans", "Spans that the collector accepted."),
    doc("abide_spans_dropped_total", Counter, &["reason"], "spans", "Spans that were not exported. Reasons: queue_full, export_failed, rejected."),

    doc("abide_door_connections", Gauge, LISTENER, "connections", "Open connections. The label names the listener: ingress or admin."),
    doc("abide_door_requests_in_flight", Gauge, LISTENER, "requests", "Requests that await a response."),
    doc("abide_door_rejections_total", Counter, &["door", "reason"], "requests", "Requests and connections that a listener rejected. Reasons: url, headers, body, body_time, body_budget, key, idempotency_key, connections, requests, head_time, malformed, host, origin, evicted, handshake, token, permission, watchers."),
    doc("abide_watchers", Gauge, &[], "clients", "Clients that watch a handler or an index, or read a stream, on this node."),
    doc("abide_watch_evaluations_total", Counter, &[], "evaluations", "Runs of watched handlers and streams. Equal watches share a run."),
    doc("abide_index_scans_total", Counter, &[], "scans", "Reads of one partition's index on this node. A query reads every partition, and a live query then only the changed ones."),
    doc("abide_index_rejections_total", Counter, &["reason"], "requests", "Queries and new indexes that this node refused. Reasons: invalid, value_bytes, hits, page_bytes, queries, permission, not_ready, definition."),
    doc("abide_subscription_lag_records", Gauge, &["subscription"], "records", "Unread records in the topic partitions that this node reads, when it last reached Kafka."),
    doc("abide_subscription_halted_partitions", Gauge, &["subscription"], "partitions", "Topic partitions of this node that fail or have stopped."),
    doc("abide_subscription_records_total", Counter, &["subscription"], "records", "Records that this node has turned into invocations or dead letters."),
    doc("abide_projection_lag_seconds", Gauge, &["service"], "seconds", "Longest time for which a partition that this node leads has not caught up with its projection. It restarts with each leadership."),
    doc("abide_projection_partitions", Gauge, &["service"], "partitions", "Partitions that this node copies. The sum over all nodes should equal the number of partitions."),
    doc("abide_projection_changes_total", Counter, &["service"], "changes", "Changes of objects, collections and entries that this node has copied."),
    doc("abide_projection_errors_total", Counter, &["service"], "errors", "Failed tries to update a projection."),
    doc("abide_projection_replaced_values_total", Counter, &["service"], "values", "Copied keys and values in which a character that Postgres refuses became U+FFFD."),
    doc("abide_ingress_requests_total", Counter, &["service", "handler", "class"], "requests", "Completed ingress requests by status class (2xx, 4xx, 5xx, other). Operations other than invocations have the service `restate`, and unbound services are `unknown`."),
    doc("abide_ingress_request_seconds", Histogram, HANDLER, "seconds", "Time from the complete request head to the response. For calls, it includes the wait for the result."),
    doc("abide_route_requests_total", Counter, &["route", "class"], "requests", "Completed requests to the program's own routes, by status class. A route is a method and a pattern, or `other`. Its series begin with its first request. An accepted socket has the class `other`."),
    doc("abide_route_request_seconds", Histogram, ROUTE, "seconds", "Time from the complete request to the head of a route's response."),
    doc("abide_route_requests_in_flight", Gauge, ROUTE, "requests", "Requests that await the response of a route."),
    doc("abide_route_sockets", Gauge, ROUTE, "connections", "Open WebSockets of a route."),
    doc("abide_quota_rejections_total", Counter, &["quota", "limit"], "requests", "Requests that a quota refused on this node. Limits: requests_per_second, stored_bytes."),
    doc("abide_quota_used_ratio", Gauge, &["quota", "limit"], "ratio", "Usage of a quota in the whole cluster, divided by its limit. The rate includes refused requests."),
    doc("abide_requests_rate_limited_total", Counter, HANDLER, "requests", "Client requests refused by the rate limit of their service, handler or key."),

    doc("abide_handler_faults_total", Counter, HANDLER, "invocations", "Invocations that ended with a fault, which is a code other than 4xx. The other failures are refusals."),
    doc("abide_handler_undecoded_arguments_total", Counter, HANDLER, "invocations", "Invocations of a native handler that were refused because their argument did not decode."),
    doc("abide_handler_unfinished_invocations", Gauge, HANDLER, "invocations", "Stored invocations that are due and have not ended, where this node leads."),
    doc("abide_handler_unfinished_age_seconds", Gauge, HANDLER, "seconds", "Time since the oldest of them was due. It is a lower bound, because a search every 5 s reads only those that have been unchanged longest."),
    doc("abide_schedule_runs", Gauge, &["service", "handler", "result"], "runs", "Runs of the handler's schedules since their creation, where this node leads: started, skipped, failed. Each series begins with its first run."),
    doc("abide_handler_failed_attempts_total", Counter, HANDLER, "attempts", "Attempts and steps that failed, whether or not a retry succeeds."),
    doc("abide_handler_failing_invocations", Gauge, HANDLER, "invocations", "Invocations that are retried after three failures in a row, or that wait for missing code, where this node leads. A wait that a step asks for does not count. An attempt stops counting after three minutes without a failure. The series begins with the first one."),
    doc("abide_handler_duration_seconds", Histogram, HANDLER, "seconds", "Time from an invocation's due time to its end, with its waits, retries and sleeps. The node that receives the call of a turn measures it, and the leader measures all others."),
    doc("abide_handler_backlog_invocations", Gauge, &["service", "handler", "waits_for"], "invocations", "Invocations that wait for a key, a slot or a permit, where this node leads. Delays, sleeps and retries are not waits. The count for keys lags by one second per 1,024 keys of a partition."),
    doc("abide_handler_backlog_age_seconds", Gauge, HANDLER, "seconds", "The longest current wait for a key, a slot or a permit, where this node leads. The search inspects 64 keys per second and partition."),
    doc("abide_handler_paused_invocations", Gauge, HANDLER, "invocations", "Paused invocations, where this node leads. The series begins with the first one."),
    doc("abide_handler_dead_letters", Gauge, HANDLER, "letters", "Dead letters, where this node leads. The series begins with the first one."),
    doc("abide_handler_rejected_requests_total", Counter, &["service", "handler", "status"], "requests", "Ingress requests that the node itself answered with 401, 429 or 503. The series begins with the first one. Health checks and names that never served a request do not count."),

    doc("abide_commands_proposed_total", Counter, &[], "commands", "Commands proposed to the logs."),
    doc("abide_commands_applied_total", Counter, &[], "commands", "Commands applied to the tables."),
    doc("abide_log_entries_proposed_total", Counter, &[], "entries", "Log entries proposed; each carries a batch of commands."),
    doc("abide_log_entry_commands", Histogram, &[], "commands", "Commands per log entry. Large batches make commands cheap."),
    doc("abide_log_fsync_commands", Histogram, &[], "commands", "Commands made durable by one fsync."),
    doc("abide_log_fsync_seconds", Histogram, &[], "seconds", "Duration of a log write, including its fsync."),
    doc("abide_disk_free_bytes", Gauge, &[], "bytes", "Free space on the file system of the data folder. Alarm: less than four times `abide_disk_reserve_bytes`."),
    doc("abide_disk_size_bytes", Gauge, &[], "bytes", "Size of the file system of the data folder."),
    doc("abide_disk_reserve_bytes", Gauge, &[], "bytes", "Free space below which the node transfers its leaderships or refuses new invocations with 507."),
    doc("abide_disk_slow", Gauge, &[], "", "1 while the log's disk is slow, and for ten seconds after it recovers. Leaderships move to other nodes meanwhile."),
    doc("abide_clock_off_seconds", Gauge, &[], "seconds", "Offset of the system clock from the majority of nodes, which the node corrects for. Positive means ahead, and offsets within 5 s count as 0. Alarm: anything but 0."),
    doc("abide_logs_ahead_seconds", Gauge, &[], "seconds", "Lead of log time over the time of day, caused by a wrong clock. The node's clock runs at half speed until the lead is gone. Alarm: more than 5."),
    doc("abide_commit_seconds", Histogram, &[], "seconds", "Time from a command's proposal to its application on this node."),
    doc("abide_apply_lag_entries", Gauge, PARTITION, "entries", "Committed log entries that are not applied yet."),
    doc("abide_overlay_bytes", Gauge, PARTITION, "bytes", "Applied changes in memory that are not checkpointed."),
    doc("abide_checkpoints_total", Counter, &[], "checkpoints", "Checkpoints written."),
    doc("abide_checkpoint_seconds", Histogram, &[], "seconds", "Time of one checkpoint, with its wait for earlier ones."),
    doc("abide_log_entries_trimmed_total", Counter, &[], "entries", "Log entries removed after a checkpoint, or skipped by a copy of the leader's tables."),
    doc("abide_timers_due", Gauge, PARTITION, "timers", "Timers that are due and have not fired."),
    doc("abide_timers_fired_total", Counter, &[], "timers", "Timers that fired."),
    doc("abide_timer_late_seconds", Histogram, &[], "seconds", "How long after its due time a timer fired."),
    doc("abide_outbox_messages", Gauge, PARTITION, "messages", "Messages that other partitions have not acknowledged yet."),
    doc("abide_limit_permits_held", Gauge, &["partition", "limit"], "permits", "Permits of a cluster-wide limit in use by all tenants, where this node leads. A permit of a rate limit counts until its period ends."),
    doc("abide_limit_permits_waiting", Gauge, &["partition", "limit"], "permits", "Requests of all tenants that wait for a permit of a cluster-wide limit, where this node leads."),
    doc("abide_mailboxes_crowded", Gauge, PARTITION, "mailboxes", "Mailboxes that are at least half full, where this node leads: `GET /now` names them."),
    doc("abide_mailboxes_full", Gauge, PARTITION, "mailboxes", "Mailboxes that refuse clients, where this node leads."),
    doc("abide_flow_memory_bytes", Gauge, &[], "bytes", "Arguments, state and journals loaded for running native flows of 64 KiB or more."),
    doc("abide_flows_waiting_for_memory", Gauge, &[], "flows", "Native flows that wait because the cluster setting `flow_memory_bytes` is reached."),
    doc("abide_dead_letters", Gauge, PARTITION, "letters", "One-way invocations that failed and wait for an operator: `GET /deadletters` lists them."),
    doc("abide_dead_letters_dropped", Gauge, PARTITION, "letters", "Dead letters of clients that were removed after their retention so far."),
    doc("abide_erasures_unfinished", Gauge, PARTITION, "erasures", "Erasures that the partition has begun and not finished, counted up to 2,000: `GET /now` names their services. Alarm: more than 0 for ten minutes."),
    doc("abide_partition_leader", Gauge, PARTITION, "", "1 where this node leads the partition."),
    doc("abide_partition_available", Gauge, PARTITION, "", "1 while this node reaches a leader with a quorum, and during the first 5 s of an election."),
    doc("abide_partition_voters", Gauge, PARTITION, "replicas", "Voters that the partition's last leader reported."),
    doc("abide_partition_voters_reachable", Gauge, PARTITION, "replicas", "Voters on nodes that this node reaches, including itself."),
    doc("abide_partition_term", Gauge, PARTITION, "", "The partition's term; it grows with every election."),
    doc("abide_partition_failovers_total", Counter, PARTITION, "elections", "Elections that this node won after the partition had lost its leader. Planned moves and partitions with one voter do not count."),
    doc("abide_log_entries", Gauge, PARTITION, "entries", "Entries in the partition's log."),
    doc("abide_follower_lag_entries", Gauge, PARTITION, "entries", "Entries that the slowest follower lacks, where this node leads."),
    doc("abide_replica_divergence_total", Counter, PARTITION, "findings", "Times a replica of this node differed from others in its group. A replica that a majority contradicts is rebuilt. Alarm: any increase."),
    doc("abide_raft_messages_dropped_total", Counter, &["reason"], "messages", "Messages from other replicas that were dropped as invalid or for lack of memory (full)."),
    doc("abide_invocations_completed_total", Counter, &["service", "handler", "outcome"], "invocations", "Invocations that ended; the outcome is success, failure or cancelled."),

    doc("abide_flow_seconds", Gauge, &["service", "handler", "part"], "seconds", "Cumulative time of flows from acceptance to completion, by activity. Each node samples at most 50 flows per second, so compare the parts, not the sums."),
    doc("abide_invocations", Gauge, &["partition", "status"], "invocations", "Unfinished invocations and retained `failed` ones, where this node leads. A count lags by one second per 1,024 keys with waiting invocations. Alarm: any `paused` invocation, because it needs an operator."),

    doc("abide_transactions_postponed", Gauge, PARTITION, "invocations", "The `backing-off` invocations that are transactions and only wait for a key, a hold or a unique value, where this node leads."),
    doc("abide_pending_oldest_age_seconds", Gauge, PARTITION, "seconds", "Time for which the oldest pending invocation has waited for its key, where this node leads. The search inspects 64 queues per second."),
    doc("abide_attempts_lent_total", Counter, &[], "attempts", "Flow attempts that this leader delegated to a node that has their code."),
    doc("abide_attempts_borrowed", Gauge, &[], "attempts", "Attempts that run here for other leaders."),

    doc("abide_backup_window_seconds", Gauge, &[], "seconds", "The window of the continuous backup; 0 if it is off."),
    doc("abide_backup_lag_seconds", Gauge, &[], "seconds", "Age of the oldest change that the continuous backup may lack; 0 if it is off. Alarm: more than a minute."),
    doc("abide_backup_restorable_seconds", Gauge, &[], "seconds", "Age of the oldest moment from which the continuous backup is unbroken. It grows to the window, and restarts after a gap."),
    doc("abide_backup_uploaded_bytes_total", Counter, &[], "bytes", "Segments of the log that this node has uploaded."),
    doc("abide_backup_gaps_total", Counter, &[], "gaps", "Times that this node had trimmed entries before their upload. Alarm: any increase."),
    doc("abide_snapshot_interval_seconds", Gauge, &[], "seconds", "The cluster setting `snapshot_interval`, or the longer time by which a continuous backup may postpone a cut; 0 if periodic snapshots are off."),
    doc("abide_snapshot_age_seconds", Gauge, PARTITION, "seconds", "Age of the newest snapshot of a partition, or how long this node has waited for the first one. Every node reports every partition once any node saves. Alarm: more than three intervals, or absent."),
    doc("abide_snapshot_cut_age_seconds", Gauge, &[], "seconds", "Age of the newest cut that the store has for every partition, which is the work that a restore without a continuous backup would lose. Alarm: more than three intervals."),
    doc("abide_snapshot_check_age_seconds", Gauge, PARTITION, "seconds", "Time since the snapshot of a partition was last read back in full without damage; 0 if this node does not lead it. Alarm: more than 72 intervals or two days."),
    doc("abide_snapshot_damaged_total", Counter, &[], "objects", "Parts and manifests that failed a full check. Alarm: any increase."),
    doc("abide_snapshots_total", Counter, &[], "snapshots", "Snapshots uploaded and verified."),
    doc("abide_snapshot_failures_total", Counter, &[], "attempts", "Failed snapshots and failed reads of the store."),
    doc("abide_snapshot_seconds", Histogram, &[], "seconds", "Duration of a snapshot, from reading the state to publishing it as the newest."),
    doc("abide_snapshot_uploaded_bytes_total", Counter, &[], "bytes", "Bytes of uploaded parts."),
    doc("abide_snapshot_parts_total", Counter, &["how"], "parts", "Parts of snapshots: uploaded, or reused because the store had them."),
    doc("abide_snapshots_removed_total", Counter, &[], "snapshots", "Snapshots removed because there are enough newer ones."),

    doc("abide_host_activations", Gauge, &["shard"], "objects", "Objects in memory."),
    doc("abide_host_activated_total", Counter, &[], "objects", "Objects loaded into memory."),
    doc("abide_host_passivated_total", Counter, &[], "objects", "Objects that left memory because they were idle."),
    doc("abide_host_evicted_total", Counter, &[], "objects", "Objects evicted early to make room for others."),
    doc("abide_host_blocked_threads", Gauge, &["service", "handler"], "threads", "Threads that have been in one call of user code for more than a second."),
    doc("abide_host_silent_steps", Gauge, &["service", "handler"], "flows", "Native flows whose running step has made no progress for a minute, outside of `cx.timeout`."),
    doc("abide_host_threads_replaced_total", Counter, &[], "threads", "Handler threads that were replaced because user code blocked them."),
    doc("abide_host_flow_interruptions_total", Counter, &[], "attempts", "Attempts whose running steps are repeated, because other code blocked their thread."),
    doc("abide_steps_cut_off_total", Counter, &["reason"], "steps", "Running steps that were dropped. Unless their flow was cancelled, they run again. After the loss of a leader, only those of deployments are known."),
    doc("abide_attempts_lost_total", Counter, &[], "attempts", "Due or running attempts of flows whose leader was lost. No node knows whether they ran a step, which would run again."),
    doc("abide_holds", Gauge, &["cause"], "holds", "Holds in the cluster, as this node knows them: paused, quarantined, stuck."),
    doc("abide_flows_waiting_for_slots", Gauge, &[], "attempts", "Attempts that wait for a slot of `limits.flows` or of a handler's `concurrency`."),
    doc("abide_host_mailbox_depth", Gauge, &["shard"], "calls", "Direct calls that wait for a handler thread."),
    doc("abide_host_local_queue_depth", Gauge, &["shard"], "calls", "Direct calls that wait for their object's state. Sampled during the scan for idle objects."),
    doc("abide_host_direct_calls_total", Counter, &["result"], "calls", "Direct calls by outcome: turn (ran, proposed), read (ran, no record), queued (placed in the mailbox), failed (its attempt failed), refused."),
    doc("abide_host_turn_seconds", Histogram, &["service", "handler"], "seconds", "Execution of one turn or read by user code. Flows have no series."),
    doc("abide_host_flows_active", Gauge, &["shard"], "flows", "Attempts of flows in memory."),
    doc("abide_host_flow_attempts_total", Counter, &[], "attempts", "Attempts of flows that were started."),
    doc("abide_host_entry_changes_total", Counter, &[], "entries", "Entries of maps and logs that handlers have written or removed, including those of repeated turns."),
    doc("abide_host_flow_suspensions_total", Counter, &[], "attempts", "Flow attempts that suspended while waiting."),
    doc("abide_host_attempt_failures_total", Counter, &["kind"], "attempts", "Attempts of turns and flows that ended without a result: panic, mismatch (journal or code), error, no-code (of the pinned version)."),
    doc("abide_host_speculation_rejected_total", Counter, &[], "activations", "Activations discarded because a turn ran on state that was never committed."),
    doc("abide_host_overload_rejections_total", Counter, &["bound"], "calls", "Direct calls refused at a limit: mailbox (of a thread), object, log (the partition's queue)."),

    doc("abide_peer_frames_sent_total", Counter, PEER, "frames", "One-way frames written to the node."),
    doc("abide_peer_bytes_sent_total", Counter, PEER, "bytes", "Bytes of frames written to the node."),
    doc("abide_peer_batches_sent_total", Counter, PEER, "messages", "Batches of frames written to the node."),
    doc("abide_peer_frames_received_total", Counter, PEER, "frames", "One-way frames delivered from the node."),
    doc("abide_peer_bytes_received_total", Counter, PEER, "bytes", "Bytes of frames delivered from the node."),
    doc("abide_peer_frames_dropped_total", Counter, &["peer", "reason"], "frames", "Frames that were not sent (full, not_connected, too_large, disconnected) or not delivered (old_boot, superseded, banned). Raft sends again."),
    doc("abide_peer_queue_bytes", Gauge, PEER, "bytes", "Bytes of frames that wait to be written."),
    doc("abide_peer_connected", Gauge, PEER, "connections", "1 while frames and requests can be sent to the node."),
    doc("abide_peer_inbound_connections", Gauge, &[], "connections", "Open connections that other nodes opened."),
    doc("abide_peer_connects_total", Counter, &["peer", "result"], "attempts", "Attempts to connect to the node, by `ok` and `failed`."),
    doc("abide_peer_asks_total", Counter, &["peer", "result"], "requests", "Requests to the node, by `ok`, `declined`, `not_sent`, `unknown` and `full` (too many pending requests)."),
    doc("abide_peer_requests_waiting", Gauge, PEER, "requests", "Requests awaiting a response from the node."),
    doc("abide_peer_handshakes_refused_total", Counter, &["reason"], "handshakes", "Incoming handshakes that this node refused."),
    doc("abide_peer_certificate_reload_failures_total", Counter, &[], "attempts", "Times that changed certificate files could not be used."),
];

/// Conventional names under which `/metrics` repeats a gauge: the alias, its type and the original.
pub(super) const ALIASES: &[(&str, MetricKind, &str)] = &[
    ("abide_flow_seconds_total", Counter, "abide_flow_seconds"),
    ("abide_process_cpu_seconds_total", Counter, "abide_process_cpu_seconds"),
    ("process_cpu_seconds_total", Counter, "abide_process_cpu_seconds"),
    ("process_resident_memory_bytes", Gauge, "abide_process_resident_bytes"),
    ("process_open_fds", Gauge, "abide_process_open_files"),
    ("process_max_fds", Gauge, "abide_process_open_files_max"),
];

/// [`INVENTORY`] as a Markdown page. `ops/manual/src/reference/metrics.md` is a copy.
#[must_use]
pub fn inventory_table() -> String {
    let mut out = String::from(
        "# Metrics\n\n\
         The admin port serves these metrics at `GET /metrics`, in the Prometheus text format. This page is generated.\n\n\
         Prometheus 3 stores whole bucket bounds as `le=\"1.0\"`, and earlier versions as `le=\"1\"`. Use `le=~\"1(\\\\.0)?\"` to match\n\
         both. `histogram_quantile` is not affected.\n\n\
         | name | kind | labels | unit | meaning |\n|---|---|---|---|---|\n",
    );
    for doc in INVENTORY {
        out.push_str(&format!(
            "| `{}` | {} | {} | {} | {} |\n",
            doc.name,
            doc.kind.word(),
            doc.labels.join(", "),
            doc.unit,
            doc.help
        ));
    }
    for (alias, kind, original) in ALIASES {
        let doc = INVENTORY.iter().find(|doc| doc.name == *original).expect("every alias names a metric");
        let kind = kind.word();
        let labels = doc.labels.join(", ");
        let unit = doc.unit;
        out.push_str(&format!("| `{alias}` | {kind} | {labels} | {unit} | Same values as `{original}`. |\n"));
    }
    out
}
