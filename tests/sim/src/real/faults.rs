//! What happens to nodes, links, disks and clocks: everything that can, or what shows in little time whether a rule is kept.

use std::time::Duration;

use abide::testing::cluster::{ClusterPlan, Pace, Rule, SimulatedCluster, TAIL_BYTES, WireCanary};
use tokio::time::{Instant, sleep};

use super::clients::{Kind, Reuse};
use crate::rng::Rng;

/// Everything that a seed decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Faults {
    pub(super) seed: u64,
    /// Nodes that join the first one.
    joins: usize,
    /// Longest time between two joins, in ms.
    gap: u64,
    /// How long things fail, in ms.
    storm: u64,
    pub(super) clients: u64,
    /// Longest pause of a client between two requests, in ms.
    pub(super) think_ms: u64,
    /// Deaths, in 10,000 of all faults; the same of the others.
    kill: u64,
    cut: u64,
    slow: u64,
    /// How far clocks are off at a start at most, in ms.
    clock: u64,
    /// Longest sync of a disk, in ms.
    sync: u64,
    /// For how long handlers block at most, in ms.
    block: u64,
    /// Checkpoints come after so many bytes.
    overlay: usize,
    /// Bytes of log that are kept for followers that lag.
    tail: u64,
    /// Bytes that links carry in a millisecond when nothing is wrong with them.
    link: u64,
    /// Bytes that objects hold before a second node joins.
    pub(super) state: usize,
    /// Of 100 requests so many are large.
    pub(super) heavy: u64,
    /// Bytes of the largest request.
    pub(super) large: u64,
    /// What clients ask for, beside runs of workflows.
    pub(super) kinds: &'static [Kind],
    /// Longest sleep of a flow, in ms.
    pub(super) nap: u64,
    /// Leadership goes to another node and comes back while handlers block, in 10,000 of all faults.
    swing: u64,
    /// A node starts with a clock that is two hours ahead, and gets leaderships; in 10,000 of all faults.
    misset: u64,
    /// Messages between partitions are lost for a while, in 10,000 of all faults.
    lose: u64,
    /// Each node joins, and things fail, when those before have their replicas.
    settled: bool,
    /// How often the first state for a node that joins is cut off, in 10,000.
    cut_state: u64,
    /// How long requests wait while nobody leads, in ms.
    patience: u64,
    /// Runs of workflows, in 10,000 of all requests.
    pub(super) workflows: u64,
    /// Series of requests with one key, in 10,000 of all requests.
    pub(super) reuses: u64,
    pub(super) reuse_kinds: &'static [Reuse],
    /// Broken connections per 10,000 forwarded requests.
    breaks: u64,
    canary: Option<WireCanary>,
}

/// One seed in this many runs a cluster of two nodes.
const TWO_NODES_EVERY: u64 = 5;
/// Longest time between two faults, in ms.
const PAUSE_MAX: u64 = 1_500;
/// A link that nobody notices, in bytes a millisecond.
const FAST: u64 = 100_000;
/// Bytes that a small log keeps.
const SHORT_TAIL: u64 = 32 << 10;
/// A clock that is wrong by so much was set wrong, in ms.
const MISSET: u64 = 7_200_000;
/// Longer than a connection stays when nothing arrives.
const SILENCE: Duration = Duration::from_millis(3_500);
/// How long requests wait for a leader by default, in ms.
const PATIENCE: u64 = 30_000;
/// Runs of workflows where they are some of many things, in 10,000 of all requests.
const WORKFLOWS: u64 = 800;
/// How long a node that joins may take until it is sent a state.
const JOIN_MAX: Duration = Duration::from_secs(10);

impl Faults {
    pub(super) fn draw(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "plan");
        let class = |rng: &mut Rng, most: u64| if rng.chance(5_000) { rng.range(1, most) } else { 0 };
        let faults = Self {
            seed,
            joins: if rng.chance(8_000) { 2 } else { usize::try_from(rng.range(2, 4)).unwrap_or(2) },
            gap: if rng.chance(5_000) { 500 } else { 20_000 },
            storm: rng.range(10_000, 40_000),
            clients: rng.range(2, 8),
            think_ms: rng.range(50, 500),
            kill: class(&mut rng, 5_000),
            cut: class(&mut rng, 5_000),
            slow: class(&mut rng, 3_000),
            clock: if rng.chance(2_000) { MISSET } else { class(&mut rng, 500) },
            sync: rng.range(0, 8),
            block: class(&mut rng, 6_000),
            overlay: if rng.chance(5_000) { 1 << 20 } else { 64 << 10 },
            tail: if rng.chance(5_000) { TAIL_BYTES } else { SHORT_TAIL },
            link: FAST,
            state: if rng.chance(3_000) { 1 << 20 } else { 0 },
            heavy: if rng.chance(2_000) { 20 } else { 1 },
            large: 1_500_000,
            kinds: Kind::ALL,
            nap: 500,
            swing: class(&mut rng, 3_000),
            misset: 0,
            lose: class(&mut rng, 3_000),
            settled: false,
            cut_state: class(&mut rng, 10_000),
            patience: if rng.chance(5_000) { PATIENCE } else { rng.range(100, 3_000) },
            workflows: WORKFLOWS,
            reuses: rng.range(500, 3_000),
            reuse_kinds: Reuse::ALL,
            breaks: class(&mut rng, 3_000),
            canary: None,
        };
        if seed % TWO_NODES_EVERY == TWO_NODES_EVERY - 1 { Self { joins: 1, ..faults } } else { faults }
    }

    /// Three nodes and busy clients, without faults.
    fn quiet(seed: u64) -> Self {
        Self {
            seed,
            joins: 2,
            gap: 200,
            storm: 3_000,
            clients: 8,
            think_ms: 50,
            kill: 0,
            cut: 0,
            slow: 0,
            clock: 0,
            sync: 1,
            block: 0,
            overlay: 64 << 10,
            tail: TAIL_BYTES,
            link: FAST,
            state: 0,
            heavy: 1,
            large: 100_000,
            kinds: Kind::ALL,
            nap: 100,
            swing: 0,
            misset: 0,
            lose: 0,
            settled: true,
            cut_state: 0,
            patience: PATIENCE,
            workflows: WORKFLOWS,
            reuses: 0,
            reuse_kinds: Reuse::ALL,
            breaks: 0,
            canary: None,
        }
    }

    /// Returns the requests and faults that expose `canary` quickly.
    pub(super) fn aim_at_copies(seed: u64, canary: WireCanary, is_active: bool) -> Self {
        let reuse_kinds: &[Reuse] = match canary {
            WireCanary::StaleResults => &[Reuse::Call],
            WireCanary::ForeignRuns => &[Reuse::Run],
            _ => &[Reuse::Send, Reuse::PlainSend],
        };
        let canary = is_active.then_some(canary);
        Self { reuses: 10_000, reuse_kinds, breaks: 3_000, canary, storm: 6_000, ..Self::quiet(seed) }
    }

    /// Returns the faults that quickly show whether the drivers keep `rule`.
    pub(super) fn aim(seed: u64, rule: Rule) -> Self {
        let quiet = Self::quiet(seed);
        match rule {
            Rule::CopiesJoin => Self { swing: 10_000, nap: 1_000, ..quiet },
            // Only what has no state that would fence it off.
            Rule::OrdersHaveTerms => Self { swing: 10_000, clients: 4, kinds: &[Kind::Relayed], ..quiet },
            Rule::StatesAreNew => Self { state: 1 << 20, storm: 0, clients: 2, ..quiet },
            Rule::LoadsEnd => {
                Self { cut_state: 10_000, state: 1 << 20, link: 500, storm: 0, settled: false, clients: 2, ..quiet }
            }
            Rule::LogsWait => Self {
                tail: SHORT_TAIL,
                state: 3_000_000,
                link: 500,
                large: 15_000,
                clients: 20,
                think_ms: 20,
                storm: 0,
                settled: false,
                ..quiet
            },
            // A leader dies, and until the next one is there nobody waits for it.
            Rule::RefusalsAreTrue => {
                Self { kill: 10_000, patience: 50, think_ms: 20, nap: 500, storm: 10_000, ..quiet }
            }
            Rule::WaitsLast => Self { swing: 10_000, patience: 1_000, nap: 4_000, storm: 10_000, ..quiet },
            Rule::RunsAnswer | Rule::RunsHaveOneCaller => Self { swing: 10_000, nap: 1_000, workflows: 8_000, ..quiet },
            Rule::ClocksAgree => Self { misset: 10_000, nap: 5_000, storm: 5_000, ..quiet },
            // A frame carries 4 MiB here, and a turn takes and changes twice what it is asked with.
            Rule::TurnsFit => {
                Self { kinds: &[Kind::Turn], heavy: 20, large: 3_900_000, clients: 3, think_ms: 500, ..quiet }
            }
            // Much waits for partitions that others lead, and is shipped again together.
            Rule::FramesFit => Self {
                kinds: &[Kind::Relayed],
                lose: 10_000,
                heavy: 100,
                large: 300_000,
                clients: 8,
                think_ms: 200,
                storm: 8_000,
                ..quiet
            },
            // Much comes while followers are cut off.
            Rule::AppendsFit => Self {
                kinds: &[Kind::Message],
                cut: 10_000,
                heavy: 100,
                large: 300_000,
                clients: 6,
                think_ms: 200,
                storm: 1_000,
                ..quiet
            },
        }
    }

    /// Whether all clocks agree so well that no timer may be early.
    pub(super) fn has_one_time(self) -> bool {
        self.clock < MISSET
    }

    /// Whether every partition always has a leader again before anybody's patience ends.
    pub(super) fn has_leaders(self) -> bool {
        self.settled && self.patience >= 1_000 && self.kill + self.cut + self.slow + self.misset + self.cut_state == 0
    }

    /// What it means for the cluster itself.
    pub(super) fn shape(self, plan: &mut ClusterPlan) {
        plan.sync = Duration::from_millis(self.sync);
        plan.overlay_bytes = self.overlay;
        plan.tail_bytes = self.tail;
        plan.block = Duration::from_millis(self.block);
        plan.leader_patience = Duration::from_millis(self.patience);
    }

    /// Nodes join, and things fail, until the storm is over. One node is down at a time, now and then all.
    pub(super) async fn rage(self, cluster: &SimulatedCluster, rng: &mut Rng) {
        cluster.disturb_forwarding(self.breaks, self.canary);
        let storm = Duration::from_millis(self.storm);
        let mut until = Instant::now() + storm;
        for _ in 0..self.joins {
            sleep(Duration::from_millis(rng.range(0, self.gap))).await;
            let place = cluster.add(self.ahead(rng));
            if self.settled {
                settle(cluster).await;
                until = Instant::now() + storm;
            }
            if rng.chance(self.cut_state) {
                cut_state(cluster, place, rng).await;
            }
        }
        while Instant::now() < until {
            sleep(Duration::from_millis(rng.range(10, PAUSE_MAX))).await;
            let place = usize::try_from(rng.below(cluster.len() as u64)).unwrap_or(0);
            if rng.chance(self.kill) {
                self.restart(cluster, place, rng).await;
            }
            if rng.chance(self.cut) {
                cut(cluster, place, rng).await;
            }
            if rng.chance(self.swing) {
                swing(cluster, place, rng).await;
            }
            if rng.chance(self.misset) {
                misset(cluster, place, rng).await;
            }
            if rng.chance(self.lose) {
                cluster.lose_messages(true);
                sleep(Duration::from_millis(rng.range(100, 4_000))).await;
                cluster.lose_messages(false);
            }
            if rng.chance(self.slow) {
                cluster.set_pace(Pace {
                    most: Duration::from_millis(rng.range(1, 200)),
                    bytes_per_ms: 1_000,
                    ..Pace::default()
                });
                sleep(Duration::from_millis(rng.range(100, 5_000))).await;
                cluster.set_pace(self.pace());
            }
        }
    }

    async fn restart(self, cluster: &SimulatedCluster, place: usize, rng: &mut Rng) {
        let all = rng.chance(500);
        let places: Vec<_> = (0..cluster.len()).filter(|other| all || *other == place).collect();
        for place in &places {
            cluster.kill(*place);
            cluster.set_clock(*place, self.ahead(rng));
        }
        sleep(Duration::from_millis(rng.range(1, 5_000))).await;
        for place in places {
            cluster.start(place);
        }
    }

    /// How fast links are when nothing is wrong with them.
    pub(super) fn pace(self) -> Pace {
        Pace { bytes_per_ms: self.link, ..Pace::default() }
    }

    fn ahead(self, rng: &mut Rng) -> Duration {
        Duration::from_millis(rng.range(0, self.clock))
    }

    /// Everything is well from now on.
    pub(super) fn calm(self, cluster: &SimulatedCluster) {
        cluster.disturb_forwarding(0, None);
        cluster.set_pace(self.pace());
        for place in 0..cluster.len() {
            cluster.set_clock(place, Duration::ZERO);
            cluster.start(place);
        }
    }
}

/// Waits until all nodes have their replicas.
async fn settle(cluster: &SimulatedCluster) {
    let until = Instant::now() + JOIN_MAX;
    while !cluster.is_whole() && Instant::now() < until {
        sleep(Duration::from_millis(50)).await;
    }
}

/// Leadership goes from a node to another one and comes back, while handlers of the first one block: what they do after that
/// was begun under a leadership that is over.
async fn swing(cluster: &SimulatedCluster, place: usize, rng: &mut Rng) {
    let other = another(cluster, place, rng);
    let times = [rng.range(100, 600), rng.range(300, 1_000), rng.range(100, 300)].map(Duration::from_millis);
    cluster.block(place, times.iter().sum());
    sleep(times[0]).await;
    cluster.hand_over(place, other);
    sleep(times[1]).await;
    cluster.hand_over(other, place);
    sleep(times[2]).await;
}

/// A node starts anew while its clock is wrong, and gets leaderships once it has heard the others.
async fn misset(cluster: &SimulatedCluster, place: usize, rng: &mut Rng) {
    cluster.kill(place);
    cluster.set_clock(place, Duration::from_millis(MISSET));
    cluster.start(place);
    sleep(Duration::from_millis(rng.range(1_000, 2_000))).await;
    for other in (0..cluster.len()).filter(|other| *other != place) {
        cluster.hand_over(other, place);
    }
    sleep(Duration::from_millis(rng.range(100, 1_000))).await;
    cluster.set_clock(place, Duration::ZERO);
}

/// Cuts a node off that joins, as soon as somebody sends it a state.
async fn cut_state(cluster: &SimulatedCluster, place: usize, rng: &mut Rng) {
    let until = Instant::now() + JOIN_MAX;
    while !cluster.is_sent_state(place) && Instant::now() < until {
        sleep(Duration::from_millis(5)).await;
    }
    sleep(Duration::from_millis(rng.range(0, 200))).await;
    let links = |cut: bool| {
        for other in (0..cluster.len()).filter(|other| *other != place) {
            cluster.cut(other, place, cut);
            cluster.cut(place, other, cut);
        }
    };
    links(true);
    sleep(SILENCE).await;
    links(false);
}

fn another(cluster: &SimulatedCluster, place: usize, rng: &mut Rng) -> usize {
    let others = cluster.len() as u64 - 1;
    (place + 1 + usize::try_from(rng.below(others)).unwrap_or(0)) % cluster.len()
}

/// Cuts a node off, or one of its links, in both directions or in one.
async fn cut(cluster: &SimulatedCluster, place: usize, rng: &mut Rng) {
    let others: Vec<_> = (0..cluster.len()).filter(|other| *other != place).collect();
    let others = if rng.chance(6_000) { others } else { others.into_iter().take(1).collect() };
    let (deaf, mute) = match rng.below(4) {
        0 => (true, false),
        1 => (false, true),
        _ => (true, true),
    };
    let links = |cut: bool| {
        for other in &others {
            if deaf {
                cluster.cut(*other, place, cut);
            }
            if mute {
                cluster.cut(place, *other, cut);
            }
        }
    };
    links(true);
    sleep(Duration::from_millis(rng.range(100, 6_000))).await;
    links(false);
}
