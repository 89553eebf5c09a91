//! Adds the nodes, then injects faults into processes, links and clocks.

use std::time::Duration;

use abide::testing::cluster::{Pace, SimulatedCluster, WireCanary};
use abide_model::command::Body;
use abide_model::id::PartitionId;
use abide_model::protocol::Code;
use tokio::time::{Instant, sleep};

use crate::canary::Canary;
use crate::deploys::Deploys;
use crate::history::commands;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::{Scenario, WRONG_CLOCK_MS};

/// Longer than the timeout of a silent connection.
const SILENCE: Duration = Duration::from_millis(3_500);
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Storm<'a> {
    pub(crate) scenario: Scenario,
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
}

impl Storm<'_> {
    /// Returns when the storm is over and all faults are undone. `other_faults` begin once all nodes have joined.
    pub(crate) async fn run(&self, other_faults: impl Future<Output = ()>) {
        let Self { scenario, cluster, .. } = self;
        let canary = match scenario.canary {
            Some(Canary::Wire(canary)) => Some(canary),
            Some(Canary::LoseIndexChanges) => Some(WireCanary::LostChanges),
            _ => None,
        };
        cluster.disturb_forwarding(scenario.broken_request, canary);
        self.add_nodes().await;
        let until = Instant::now() + Duration::from_millis(scenario.storm_ms);
        let deploys = Deploys { scenario: *scenario, cluster, monitor: self.monitor };
        tokio::join!(
            biased;
            self.disturb_nodes(until),
            self.disturb_links(until),
            self.begin_cuts(until),
            deploys.run(until),
            other_faults,
        );
        self.monitor.stop_faults();
        cluster.disturb_forwarding(0, None);
        for place in 0..cluster.len() {
            cluster.set_clock(place, Duration::ZERO);
        }
    }

    async fn add_nodes(&self) {
        let Self { scenario, cluster, .. } = self;
        let mut rng = Rng::stream(scenario.seed, "joins");
        for _ in 1..scenario.node_count {
            sleep(rng.millis(0, scenario.join_gap_ms)).await;
            let place = cluster.add(rng.millis(0, scenario.skew_ms));
            if rng.chance(scenario.cut_snapshot) {
                wait_for_join(|| cluster.is_sent_state(place)).await;
                sleep(rng.millis(0, 200)).await;
                let links: Vec<_> =
                    self.others(place).into_iter().flat_map(|other| [(place, other), (other, place)]).collect();
                self.cut_links(&links, SILENCE).await;
            }
            if scenario.settles {
                wait_for_join(|| cluster.is_whole()).await;
            }
        }
    }

    async fn disturb_nodes(&self, until: Instant) {
        let Self { scenario, cluster, monitor } = self;
        let rng = &mut Rng::stream(scenario.seed, "nodes");
        while let Some(place) = self.next_round(until, rng).await {
            if rng.chance(scenario.kill) {
                self.restart(place, rng).await;
            }
            if rng.chance(scenario.pause) {
                let span = rng.millis(500, 5_000);
                monitor.count("pauses");
                tracing::info!(place, ?span, "pausing");
                cluster.pause(place, span);
                sleep(span).await;
            }
            if rng.chance(scenario.clock_jump) {
                cluster.set_clock(place, rng.millis(0, scenario.skew_ms));
            }
            if rng.chance(scenario.transfer) {
                for other in self.others(place) {
                    cluster.hand_over_if(other, place, |_| rng.chance(5_000));
                }
            }
            if rng.chance(scenario.swing) && cluster.len() > 1 {
                self.swing(place, rng).await;
            }
            if rng.chance(scenario.wrong_clock) {
                self.lead_with_wrong_clock(place, rng).await;
            }
            if scenario.has(Canary::EarlyTimers) {
                cluster.set_clock(place, Duration::from_secs(10));
            }
            if rng.chance(scenario.late_record) {
                self.propose_late_record(place).await;
            }
        }
    }

    async fn disturb_links(&self, until: Instant) {
        let Self { scenario, cluster, .. } = self;
        let rng = &mut Rng::stream(scenario.seed, "links");
        while let Some(place) = self.next_round(until, rng).await {
            if rng.chance(scenario.cut) && cluster.len() > 1 {
                self.isolate(place, rng).await;
            }
            if rng.chance(scenario.exchange_outage) {
                cluster.lose_messages(true);
                sleep(rng.millis(100, 4_000)).await;
                cluster.lose_messages(false);
            }
            if rng.chance(scenario.slow) {
                cluster.set_pace(Pace { most: rng.millis(1, 200), bytes_per_ms: 1_000, ..Pace::default() });
                sleep(rng.millis(100, 5_000)).await;
                cluster.set_pace(scenario.pace());
            }
        }
    }

    /// Begins cuts for `backup`. Each node gets the order at another time, unless the cut has reached it before.
    async fn begin_cuts(&self, until: Instant) {
        let rng = &mut Rng::stream(self.scenario.seed, "cuts");
        let mut number = 0;
        while self.scenario.backs_up
            && let Some(first) = self.next_round(until, rng).await
        {
            number += 1;
            for place in [first].into_iter().chain(self.others(first)) {
                self.cluster.begin_cut(place, number);
                sleep(rng.millis(0, 300)).await;
            }
        }
    }

    /// Waits for a random time and picks a machine. Returns `None` after `until`.
    async fn next_round(&self, until: Instant, rng: &mut Rng) -> Option<usize> {
        if Instant::now() >= until {
            return None;
        }
        sleep(rng.millis(10, 1_500)).await;
        Some(rng.index(self.cluster.len()))
    }

    fn others(&self, place: usize) -> Vec<usize> {
        (0..self.cluster.len()).filter(|other| *other != place).collect()
    }

    /// Cuts the power of one machine, or sometimes of all.
    async fn restart(&self, place: usize, rng: &mut Rng) {
        let places = if rng.chance(1_500) { 0..self.cluster.len() } else { place..place + 1 };
        tracing::info!(?places, "cutting the power");
        for place in places.clone() {
            self.monitor.count("crashes");
            self.cluster.kill(place);
            self.cluster.set_clock(place, rng.millis(0, self.scenario.skew_ms));
        }
        let longest = rng.pick(&[500, 500, 5_000]);
        sleep(rng.millis(1, longest)).await;
        places.for_each(|place| self.cluster.start(place));
    }

    /// Moves leadership away and back while the handlers block, so that they return results from an earlier term.
    async fn swing(&self, place: usize, rng: &mut Rng) {
        for other in self.others(place) {
            self.cluster.hand_over(other, place);
        }
        sleep(rng.millis(50, 200)).await;
        let other = rng.pick(&self.others(place));
        let times = [rng.millis(100, 600), rng.millis(300, 1_000), rng.millis(100, 300)];
        self.cluster.block(place, times.iter().sum());
        sleep(times[0]).await;
        self.cluster.hand_over(place, other);
        sleep(times[1]).await;
        self.cluster.hand_over(other, place);
        sleep(times[2]).await;
    }

    /// Restarts a node with a wrong clock, and makes it leader once it has received the other nodes' times.
    async fn lead_with_wrong_clock(&self, place: usize, rng: &mut Rng) {
        self.cluster.kill(place);
        self.cluster.set_clock(place, Duration::from_millis(WRONG_CLOCK_MS));
        self.cluster.start(place);
        sleep(rng.millis(1_000, 2_000)).await;
        for other in self.others(place) {
            self.cluster.hand_over(other, place);
        }
        sleep(rng.millis(100, 1_000)).await;
        self.cluster.set_clock(place, Duration::ZERO);
    }

    /// Cuts one or all links of a node, in one or both directions.
    async fn isolate(&self, place: usize, rng: &mut Rng) {
        let others = if rng.chance(6_000) { self.others(place) } else { vec![rng.pick(&self.others(place))] };
        let (inbound, outbound) = rng.pick(&[(true, false), (false, true), (true, true), (true, true)]);
        let links =
            others.iter().flat_map(|other| [inbound.then_some((*other, place)), outbound.then_some((place, *other))]);
        self.cut_links(&links.flatten().collect::<Vec<_>>(), rng.millis(100, 6_000)).await;
    }

    async fn cut_links(&self, links: &[(usize, usize)], span: Duration) {
        self.monitor.count("cut links");
        tracing::info!(?links, ?span, "cutting links");
        links.iter().for_each(|(from, to)| self.cluster.cut(*from, *to, true));
        sleep(span).await;
        links.iter().for_each(|(from, to)| self.cluster.cut(*from, *to, false));
    }

    /// Proposes a step result of an earlier attempt or incarnation again, which must change nothing. Two canaries give
    /// it the numbers of the running attempt.
    async fn propose_late_record(&self, place: usize) {
        let stale = (0..self.scenario.partition_count).map(PartitionId).find_map(|id| {
            let history = &self.monitor.lock().history;
            history.entries(id).iter().filter_map(commands).flat_map(|entry| entry.commands).find_map(|command| {
                let Some(Body::Append(mut append)) = command.body else { return None };
                append.messages.retain(|message| message.raw().code == Code::PROPOSE_RUN_COMPLETION);
                let (incarnation, attempt) = history.model.running(&append.id)?;
                let is_stale = match self.scenario.canary {
                    Some(Canary::ReuseIds) => append.incarnation != incarnation,
                    Some(Canary::IgnoreFence) => append.incarnation == incarnation && append.attempt != attempt,
                    _ => (append.incarnation, append.attempt) != (incarnation, attempt),
                };
                if matches!(self.scenario.canary, Some(Canary::ReuseIds | Canary::IgnoreFence)) {
                    append.incarnation = incarnation;
                    append.attempt = attempt;
                }
                (is_stale && !append.messages.is_empty()).then_some((id, Body::Append(append)))
            })
        });
        if let Some((id, body)) = stale {
            let proposal = self.cluster.with_engine(place, |engine| async move { engine.propose_in(id, body).await });
            let _ = tokio::time::timeout(Duration::from_millis(100), proposal).await;
        }
    }
}

async fn wait_for_join(is_done: impl Fn() -> bool) {
    let until = Instant::now() + JOIN_TIMEOUT;
    while !is_done() && Instant::now() < until {
        sleep(Duration::from_millis(20)).await;
    }
}
