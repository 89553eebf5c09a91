//! The parameters of a run: topology, workload and fault rates.

use std::time::Duration;

use abide::testing::cluster::{ClusterPlan, Pace, PartitionBuilds, Rule, TAIL_BYTES, WireCanary};
use abide_partition::EXPIRY_PAUSE_MS;

use crate::app::basket::Build;
use crate::canary::Canary;
use crate::lasting::LastingFault;
use crate::moves::MovePlan;
use crate::rng::Rng;
use crate::transactions::TransactionLoad;

/// The offset of a clock that is set wrong.
pub(crate) const WRONG_CLOCK_MS: u64 = 7_200_000;
/// The largest offset of a clock that counts as correct.
const SKEW_MS_MAX: u64 = 500;
const SHORT_TAIL_BYTES: u64 = 32 << 10;
const ALWAYS: u64 = 10_000;

/// Fields without a unit are chances in 10,000. Times are upper bounds for random values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    pub(crate) canary: Option<Canary>,
    /// Whether the run has the workload of `mixed`, which the model does not interpret.
    pub(crate) is_mixed: bool,
    pub(crate) storm_ms: u64,
    /// The time within which the cluster must recover after the storm.
    pub(crate) calm_ms: u64,

    pub(crate) node_count: usize,
    pub(crate) partition_count: u32,
    pub(crate) driver_count: usize,
    pub(crate) join_gap_ms: u64,
    /// Whether each join, and the storm, waits until the earlier nodes have their replicas.
    pub(crate) settles: bool,
    overlay_bytes: usize,
    tail_bytes: u64,
    checkpoint_ms: u64,
    expiry_pause_ms: u64,
    /// The time after which waiting flows and idle objects leave memory.
    idle_ms: u64,
    leader_timeout_ms: u64,

    // Tallied requests, see `clients`.
    pub(crate) client_count: u64,
    pub(crate) think_ms: u64,
    pub(crate) kinds: &'static [RequestKind],
    pub(crate) reuse_kinds: &'static [Reuse],
    pub(crate) workflows: u64,
    pub(crate) reuses: u64,
    pub(crate) large_requests: u64,
    pub(crate) request_bytes: u64,
    /// The size of the state before a second node joins.
    pub(crate) state_bytes: usize,
    pub(crate) nap_ms: u64,

    // Other requests, see `workload`.
    pub(crate) worker_count: u64,
    pub(crate) activities: &'static [Activity],
    pub(crate) watcher_count: usize,
    /// The time after which a watcher moves to another node.
    pub(crate) watch_ms: u64,
    /// Without this load, the nodes declare no index.
    pub(crate) indexes: Option<IndexLoad>,
    pub(crate) transactions: Option<TransactionLoad>,
    /// Whether the flows of the service `Errand` that workers start have `eager_steps`.
    pub(crate) has_eager_steps: bool,
    /// Whether counters, accounts and tallies run as turns of a deployment.
    pub(crate) has_deployed_turns: bool,
    /// Whether an operator pauses and resumes handlers.
    pub(crate) pauses_handlers: bool,
    /// Whether visitors join rooms, see `rooms`.
    pub(crate) has_rooms: bool,
    /// Whether flows wait in `cx.until`.
    pub(crate) has_key_waits: bool,
    /// Whether the nodes run projections.
    pub(crate) projects: bool,
    /// Whether the run produces more dead letters than a partition keeps.
    pub(crate) floods: bool,
    pub(crate) backs_up: bool,
    /// The possible times between the uploads of two cuts.
    pub(crate) upload_gaps_ms: &'static [u64],
    pub(crate) handler_failure: u64,

    // Per round of the storm.
    pub(crate) kill: u64,
    pub(crate) pause: u64,
    pub(crate) cut: u64,
    pub(crate) slow: u64,
    pub(crate) transfer: u64,
    /// Leadership moves away and back while handlers block.
    pub(crate) swing: u64,
    pub(crate) clock_jump: u64,
    /// A node restarts with a wrong clock and becomes leader.
    pub(crate) wrong_clock: u64,
    /// All messages between partitions are lost for a while.
    pub(crate) exchange_outage: u64,
    pub(crate) late_record: u64,
    pub(crate) disk_loss: u64,
    pub(crate) member_change: u64,
    /// A node restarts with the other build.
    pub(crate) deploy: u64,
    /// Replaces these restarts with planned operations. Without it, the nodes have no builds.
    pub(crate) moves: Option<MovePlan>,
    pub(crate) lasting_fault: Option<LastingFault>,

    /// The first snapshot for a joining node is interrupted.
    pub(crate) cut_snapshot: u64,
    /// The connection of a forwarded request breaks.
    pub(crate) broken_request: u64,
    /// A message within a frame is lost, duplicated or delayed.
    pub(crate) message_fault: u64,
    pub(crate) log_failure: u64,
    pub(crate) state_failure: u64,
    pub(crate) skew_ms: u64,
    sync_ms: u64,
    block_ms: u64,
    link_bytes_per_ms: u64,
}

/// The use of indexes, see `queries`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IndexLoad {
    pub(crate) has_plain_queries: bool,
    /// The number of live queries.
    pub(crate) subscriber_count: usize,
    /// Whether one partition has so many tickets that a backfill takes two chunks.
    pub(crate) has_long_backfills: bool,
}

impl IndexLoad {
    fn draw(seed: u64) -> Option<Self> {
        let mut rng = Rng::stream(seed, "indexes");
        rng.chance(2_000).then(|| Self {
            has_plain_queries: true,
            subscriber_count: rng.pick(&[1, 2, 3]),
            has_long_backfills: rng.chance(4_000),
        })
    }
}

/// The path by which a request reaches the object that tallies it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestKind {
    Turn,
    Message,
    Flow,
    /// A turn of another object sends it.
    PassedOn,
    /// A turn of a stateless service sends it.
    Relayed,
    /// A flow sleeps and then calls.
    Nap,
    /// The client sends a `Nap` and attaches to it.
    Attach,
}

/// The kind of request in a series that reuses one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reuse {
    Call,
    Send,
    /// A send without an idempotency key.
    PlainSend,
    Run,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Activity {
    Count,
    Read,
    Pay,
    Poke,
    Flow,
    Workflow,
    Order,
    Edit,
    Letter,
    Schedule,
    /// Flows that take permits.
    Visit,
    /// A write to collections.
    Record,
    /// Streaming steps, and changes that trim or drop collections.
    Feed,
}

impl Scenario {
    /// Three nodes and busy clients, without faults.
    fn quiet(seed: u64) -> Self {
        use Activity::{Count, Edit, Flow, Letter, Order, Pay, Poke, Read, Schedule, Workflow};
        use RequestKind::{Attach, Message, Nap, PassedOn, Relayed, Turn};
        Self {
            seed,
            storm_ms: 3_000,
            calm_ms: 10_000,
            node_count: 3,
            partition_count: 2,
            driver_count: 1,
            join_gap_ms: 200,
            settles: true,
            overlay_bytes: 64 << 10,
            tail_bytes: TAIL_BYTES,
            checkpoint_ms: 5_000,
            idle_ms: 30_000,
            leader_timeout_ms: 30_000,
            client_count: 8,
            think_ms: 50,
            kinds: &[Turn, Message, RequestKind::Flow, PassedOn, Relayed, Nap, Attach],
            reuse_kinds: &[Reuse::Call, Reuse::Send, Reuse::PlainSend, Reuse::Run],
            workflows: 800,
            large_requests: 100,
            request_bytes: 15_000,
            nap_ms: 100,
            activities: &[Count, Read, Pay, Poke, Flow, Flow, Workflow, Order, Order, Order, Edit, Letter, Schedule],
            upload_gaps_ms: &[0, 100, 2_000, 10_000],
            sync_ms: 1,
            link_bytes_per_ms: 100_000,
            ..Self::default()
        }
    }

    /// Draws a scenario in which each class of faults is on with a probability of one half.
    pub(crate) fn draw(seed: u64) -> Self {
        use Activity::{Count, Edit, Feed, Flow, Letter, Order, Pay, Poke, Read, Record, Schedule, Visit, Workflow};
        let mut rates = Rng::stream(seed, "rates");
        let mut class = |most: u64| if rates.chance(5_000) { rates.range(most / 3, most) } else { 0 };
        let mut rng = Rng::stream(seed, "scenario");
        let is_bulky = rng.chance(1_000);
        Self {
            storm_ms: rng.range(5_000, 15_000),
            calm_ms: 120_000,
            node_count: rng.pick(&[1, 1, 2, 3, 3, 3, 3, 4, 5]),
            partition_count: rng.pick(&[1, 2, 2, 3]),
            driver_count: Rng::stream(seed, "drivers").pick(&[1, 2, 3]),
            join_gap_ms: rng.pick(&[200, 200, 4_000]),
            settles: rng.chance(5_000),
            overlay_bytes: rng.pick(&[16 << 10, 64 << 10, 1 << 20]),
            tail_bytes: rng.pick(&[4 << 10, SHORT_TAIL_BYTES, TAIL_BYTES]),
            checkpoint_ms: rng.pick(&[200, 1_000, 5_000]),
            expiry_pause_ms: Rng::stream(seed, "expiries").pick(&[0, EXPIRY_PAUSE_MS]),
            idle_ms: rng.pick(&[20, 300, 30_000]),
            leader_timeout_ms: if rng.chance(5_000) { 30_000 } else { rng.range(100, 3_000) },
            client_count: rng.range(1, 4),
            think_ms: rng.range(100, 700),
            reuses: rng.range(500, 3_000),
            large_requests: if is_bulky { 1_000 } else { 100 },
            request_bytes: if is_bulky { 1_500_000 } else { 15_000 },
            state_bytes: if is_bulky { 1 << 20 } else { 0 },
            nap_ms: 500,
            worker_count: rng.range(1, 5),
            activities: &[
                Count, Read, Pay, Poke, Flow, Flow, Workflow, Order, Order, Order, Edit, Letter, Schedule, Visit,
                Record, Feed, Feed,
            ],
            watcher_count: Rng::stream(seed, "watchers").pick(&[0, 1, 2, 3]),
            watch_ms: Rng::stream(seed, "watches").pick(&[2_000, 10_000]),
            indexes: IndexLoad::draw(seed),
            transactions: TransactionLoad::draw(seed),
            projects: Rng::stream(seed, "projections").chance(1_000),
            has_eager_steps: Rng::stream(seed, "eager steps").chance(3_333),
            has_deployed_turns: Rng::stream(seed, "deployed turns").chance(2_500),
            pauses_handlers: Rng::stream(seed, "pauses").chance(7_000),
            floods: rng.chance(200),
            backs_up: !is_bulky && rng.chance(6_000),
            handler_failure: class(2_500),
            kill: class(8_000),
            pause: class(2_000),
            cut: class(8_000),
            slow: class(3_000),
            transfer: class(8_000),
            swing: class(3_000),
            clock_jump: class(3_000),
            exchange_outage: class(3_000),
            disk_loss: class(6_000),
            member_change: class(6_000),
            cut_snapshot: if is_bulky { class(ALWAYS) } else { 0 },
            broken_request: class(3_000),
            message_fault: class(2_000),
            log_failure: class(80),
            state_failure: class(400),
            skew_ms: rng.pick(&[0, 0, SKEW_MS_MAX, SKEW_MS_MAX, 30_000, WRONG_CLOCK_MS]),
            sync_ms: rng.pick(&[0, 2, 8, 40]),
            block_ms: class(3_000),
            late_record: class(ALWAYS),
            deploy: class(ALWAYS),
            ..Self::quiet(seed)
        }
    }

    /// Like [`Scenario::draw`], with correct clocks and without the faults that need the model or a second build.
    pub(crate) fn draw_mixed(seed: u64) -> Self {
        let drawn = Self::draw(seed);
        let skew_ms = if drawn.clocks_agree() { drawn.skew_ms } else { 0 };
        Self { is_mixed: true, skew_ms, indexes: None, late_record: 0, deploy: 0, ..drawn }
    }

    /// Draws a scenario with planned operations and two builds. Its faults, if any, are those of [`Scenario::draw`].
    pub(crate) fn draw_planned(seed: u64) -> Self {
        let plan = MovePlan::draw(seed);
        let drawn = Self::draw(seed);
        let Self { storm_ms, calm_ms, partition_count, driver_count, idle_ms, .. } = drawn;
        let quiet = Self { client_count: 2, think_ms: 300, ..Self::quiet(seed) };
        let healthy = Self { storm_ms, calm_ms, partition_count, driver_count, idle_ms, ..quiet };
        let base = if plan.has_faults { drawn } else { healthy };
        let sizes: &[usize] = if plan.has_faults { &[1, 2, 3, 3, 3, 3, 4, 5, 5] } else { &[1, 3, 3, 3] };
        let node_count = Rng::stream(seed, "planned nodes").pick(sizes);
        let planned = Self { moves: Some(plan), deploy: ALWAYS, node_count, ..base };
        if !plan.is_forward_only {
            return planned;
        }
        // Old code may return if the voters change, because the new ones may all have it.
        Self { node_count: 3, settles: true, disk_loss: 0, member_change: 0, ..planned }
    }

    /// Draws a scenario with one lasting fault. Each node has one driver, because the drivers of a real one share their syncs.
    pub(crate) fn draw_lasting(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "lasting");
        Self {
            lasting_fault: Some(LastingFault::draw(seed)),
            storm_ms: rng.range(6_000, 9_000),
            calm_ms: 120_000,
            node_count: rng.pick(&[3, 3, 3, 4, 5]),
            partition_count: rng.pick(&[3, 4]),
            client_count: 1,
            think_ms: 600,
            ..Self::quiet(seed)
        }
    }

    /// Returns a scenario that exposes `canary` quickly. The canary is not active yet.
    pub(crate) fn aim(seed: u64, canary: Canary) -> Self {
        use Activity::{Count, Flow, Order, Pay, Poke, Read, Record, Schedule, Visit, Workflow};
        let quiet = Self::quiet(seed);
        let cluster =
            Self { client_count: 0, worker_count: 4, think_ms: 200, checkpoint_ms: 200, calm_ms: 60_000, ..quiet };
        let single = Self { node_count: 1, ..cluster };
        let watched = Self { worker_count: 0, watcher_count: 3, think_ms: 30, ..cluster };
        let subscribed = Self {
            indexes: Some(IndexLoad { subscriber_count: 4, ..IndexLoad::default() }),
            watcher_count: 0,
            partition_count: 1,
            storm_ms: 500,
            ..watched
        };
        let transacting = Self {
            transactions: Some(TransactionLoad::aim(canary)),
            worker_count: 0,
            partition_count: 3,
            think_ms: 20,
            storm_ms: 1_000,
            sync_ms: 8,
            ..single
        };
        match canary {
            Canary::Rule(rule) => quiet.aim_at_rule(seed, rule),
            Canary::Wire(WireCanary::EarlyAcks) => Self { activities: &[Pay], ..cluster },
            // Only a node without a replica polls for changes.
            Canary::Wire(WireCanary::LostChanges) => {
                Self { node_count: 5, watch_ms: 3_000, storm_ms: 1_000, calm_ms: 5_000, think_ms: 200, ..watched }
            }
            Canary::StaleWatch => Self { watch_ms: 100, storm_ms: 1_500, ..watched },
            Canary::ExpirySkipsIndex => {
                Self { indexes: Some(IndexLoad::default()), activities: &[Poke], worker_count: 1, ..single }
            }
            Canary::StaleQuery => {
                Self { indexes: Some(IndexLoad { has_plain_queries: true, ..IndexLoad::default() }), ..subscribed }
            }
            Canary::IgnorePosition | Canary::SkipSweep | Canary::LoseTrims => {
                Self { projects: true, worker_count: 0, think_ms: 50, storm_ms: 5_000, calm_ms: 10_000, ..single }
            }
            Canary::OmitPassStart => Self {
                partition_count: 1,
                skew_ms: abide_model::limits::FEED_MARK_RETENTION_MS,
                ..Self::aim(seed, Canary::SkipSweep)
            },
            Canary::StaleLiveQuery => Self { watch_ms: 200, ..subscribed },
            Canary::LoseIndexChanges => {
                Self { node_count: 5, watch_ms: 2_000, calm_ms: 3_000, think_ms: 100, ..subscribed }
            }
            Canary::IgnoreLimit | Canary::LoseReleases | Canary::SwapWaiters => {
                Self { activities: &[Visit], partition_count: 1, storm_ms: 500, ..single }
            }
            Canary::KillPrepared
            | Canary::SplitSums
            | Canary::IgnorePrepared
            | Canary::UnsortedParts
            | Canary::CacheSums
            | Canary::KeepClaims => transacting,
            Canary::WrongOwner => Self::aim(seed, Canary::PartialSave),
            Canary::OmitPrepared => Self { backs_up: true, calm_ms: 5_000, ..transacting },
            Canary::DropEntries => Self { activities: &[Record], storm_ms: 1_000, ..single },
            Canary::DropFields | Canary::CompareTexts | Canary::MisplaceReads => {
                Self { deploy: ALWAYS, worker_count: 0, storm_ms: 4_000, ..single }
            }
            Canary::Wire(wire) => quiet.aim_at_retries(wire),
            Canary::SkipFsync | Canary::CutLog => Self { kill: ALWAYS, checkpoint_ms: 60_000, ..single },
            Canary::TrimUndurable => Self { kill: ALWAYS, tail_bytes: 0, ..single },
            Canary::DropTaken => Self { activities: &[Pay], ..single },
            Canary::DropCompletions | Canary::DropExpiries | Canary::EarlyTimers => single,
            Canary::DropPromises => Self { activities: &[Workflow], ..single },
            Canary::DropLetters => Self { activities: &[Poke], ..single },
            Canary::SwapFifo => Self { activities: &[Flow, Poke], worker_count: 16, storm_ms: 1_500, ..single },
            Canary::FireTwice => Self { activities: &[Schedule, Count], think_ms: 1_000, storm_ms: 6_000, ..single },
            Canary::IgnoreFence => Self { activities: &[Flow], handler_failure: 3_000, late_record: ALWAYS, ..single },
            Canary::ReuseIds => Self { activities: &[Workflow], late_record: ALWAYS, storm_ms: 8_000, ..single },
            Canary::SkipSave => Self { activities: &[Flow], has_eager_steps: true, storm_ms: 1_000, ..cluster },
            Canary::IgnorePause | Canary::QueueHeld => {
                Self { pauses_handlers: true, client_count: 4, worker_count: 0, ..single }
            }
            Canary::BlameKills => Self { kill: ALWAYS, worker_count: 0, storm_ms: 500, ..single },
            Canary::IgnoreAbort => Self { activities: &[Flow, Order], ..single },
            Canary::SendBeforePersist | Canary::AckBeforeQuorum => Self { activities: &[Count], ..cluster },
            Canary::PartialSnapshot => Self { activities: &[Pay], tail_bytes: 0, join_gap_ms: 2_000, ..cluster },
            Canary::RepeatMessages => Self { activities: &[Pay], transfer: ALWAYS, ..cluster },
            Canary::SilentCuts => {
                Self { activities: &[Pay], think_ms: 100, storm_ms: 6_000, transfer: ALWAYS, backs_up: true, ..cluster }
            }
            Canary::RestoreEarly | Canary::RestoreLate | Canary::LoseErasures => {
                Self { node_count: 1, storm_ms: 6_000, kill: 0, skew_ms: 0, ..Self::draw_mixed(seed) }
            }
            Canary::AmnesiacVote => Self { activities: &[Count], disk_loss: ALWAYS, ..cluster },
            Canary::StaleRead => Self { activities: &[Count, Read, Read], cut: ALWAYS, ..cluster },
            Canary::BlindPointer => Self { upload_gaps_ms: &[0], ..Self::aim(seed, Canary::PointerFirst) },
            Canary::PointerFirst | Canary::BlindUpload | Canary::ExpireParts | Canary::PartialSave => {
                Self { activities: &[Pay], worker_count: 1, backs_up: true, storm_ms: 8_000, ..single }
            }
        }
    }

    fn aim_at_retries(self, canary: WireCanary) -> Self {
        let retries = Self { broken_request: 3_000, storm_ms: 4_000, ..self };
        let reuse_kinds: &[Reuse] = match canary {
            WireCanary::StaleResults => &[Reuse::Call],
            WireCanary::ForeignRuns => &[Reuse::Run],
            WireCanary::UncheckedSends => &[Reuse::Send, Reuse::PlainSend],
            _ => return Self { kinds: &[RequestKind::Turn], client_count: 3, workflows: 0, ..retries },
        };
        Self { reuses: ALWAYS, reuse_kinds, ..retries }
    }

    fn aim_at_rule(self, seed: u64, rule: Rule) -> Self {
        use RequestKind::{Message, Relayed, Turn};
        let joining = Self { state_bytes: 1 << 20, storm_ms: 0, client_count: 2, ..self };
        let slow_join = Self { link_bytes_per_ms: 500, settles: false, ..joining };
        let bulky = Self { large_requests: ALWAYS, request_bytes: 300_000, think_ms: 200, ..self };
        match rule {
            Rule::CopiesJoin => Self { swing: ALWAYS, nap_ms: 1_000, ..self },
            // An object's state version would fence off the stale result, so use a stateless service.
            Rule::OrdersHaveTerms => {
                Self { swing: ALWAYS, client_count: 8, think_ms: 200, workflows: 0, kinds: &[Relayed], ..self }
            }
            Rule::FeedsAreFresh => Self::aim(seed, Canary::SkipSweep),
            Rule::StatesAreNew => joining,
            Rule::LoadsEnd => Self { cut_snapshot: ALWAYS, ..slow_join },
            Rule::LogsWait => Self {
                tail_bytes: SHORT_TAIL_BYTES,
                state_bytes: 3_000_000,
                client_count: 20,
                think_ms: 20,
                ..slow_join
            },
            // Requests time out before a dead leader is replaced.
            Rule::RefusalsAreTrue => {
                Self { kill: ALWAYS, leader_timeout_ms: 50, think_ms: 100, nap_ms: 500, storm_ms: 6_000, ..self }
            }
            Rule::WaitsLast => {
                Self { swing: ALWAYS, leader_timeout_ms: 1_000, nap_ms: 4_000, storm_ms: 10_000, ..self }
            }
            Rule::RunsAnswer | Rule::RunsHaveOneCaller => {
                Self { swing: ALWAYS, nap_ms: 1_000, workflows: 8_000, ..self }
            }
            Rule::ClocksAgree => Self { wrong_clock: ALWAYS, nap_ms: 5_000, storm_ms: 5_000, ..self },
            // A simulated frame carries 4 MiB, and a turn's command is twice as large as its input.
            Rule::TurnsFit => Self {
                kinds: &[Turn],
                large_requests: 2_000,
                request_bytes: 3_900_000,
                client_count: 3,
                think_ms: 500,
                ..self
            },
            // Messages for other partitions accumulate and are resent together.
            Rule::FramesFit => Self { kinds: &[Relayed], exchange_outage: ALWAYS, storm_ms: 8_000, ..bulky },
            // Entries accumulate during slow syncs and cuts, and raft merges them into one append.
            Rule::AppendsFit => Self {
                kinds: &[Message],
                cut: ALWAYS,
                client_count: 24,
                request_bytes: 600_000,
                sync_ms: 50,
                storm_ms: 1_000,
                ..bulky
            },
        }
    }

    pub(crate) fn has(&self, canary: Canary) -> bool {
        self.canary == Some(canary)
    }

    /// Returns whether the clocks are close enough for clients to detect early timers.
    pub(crate) fn clocks_agree(&self) -> bool {
        self.skew_ms <= SKEW_MS_MAX
    }

    /// Returns whether every partition regains a leader before requests time out.
    pub(crate) fn keeps_leaders(&self) -> bool {
        let node_faults = self.kill + self.pause + self.wrong_clock + self.member_change + self.deploy;
        let disk_faults = self.disk_loss + self.log_failure + self.state_failure;
        let link_faults = self.cut + self.slow + self.cut_snapshot + self.message_fault;
        let is_faultless = node_faults + disk_faults + link_faults == 0 && self.lasting_fault.is_none();
        self.settles && self.leader_timeout_ms >= 1_000 && is_faultless
    }

    /// Returns the speed of a healthy link.
    pub(crate) fn pace(&self) -> Pace {
        Pace { bytes_per_ms: self.link_bytes_per_ms, ..Pace::default() }
    }

    pub(crate) fn configure(&self, plan: &mut ClusterPlan) {
        plan.partitions = self.partition_count;
        plan.drivers = self.driver_count;
        plan.overlay_bytes = self.overlay_bytes;
        plan.tail_bytes = self.tail_bytes;
        plan.expiry_pause_ms = self.expiry_pause_ms;
        plan.checkpoint_interval = Duration::from_millis(self.checkpoint_ms);
        plan.suspend_after = Duration::from_millis(self.idle_ms);
        plan.idle = Duration::from_millis(self.idle_ms);
        plan.sync = Duration::from_millis(self.sync_ms);
        plan.block = Duration::from_millis(self.block_ms);
        plan.leader_patience = Duration::from_millis(self.leader_timeout_ms);
        if let Some(moves) = self.moves {
            plan.build = Build::Old.fingerprint();
            plan.partition_builds = if moves.runs_one_build { PartitionBuilds::One } else { PartitionBuilds::Mixed };
        }
        if let Some(Canary::Rule(rule)) = self.canary {
            plan.broken = Some(rule);
        }
    }
}
