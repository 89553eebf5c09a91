//! Faults of single messages within frames. The real transport only loses messages, but raft and the exchange between
//! partitions must also tolerate duplicates and reordering.

use std::collections::BTreeMap;

use abide::testing::cluster::hooks::FrameContents;
use abide_model::command::{Body, Command, Deliver};
use abide_model::id::NodeId;
use abide_partition::{Kind, Message};

use crate::canary::Canary;
use crate::rng::Rng;
use crate::scenario::Scenario;

pub(super) struct FaultyWire {
    scenario: Scenario,
    rng: Rng,
    /// By sending machine and receiving node.
    delayed: BTreeMap<(usize, NodeId), DelayedMessages>,
    /// For [`Canary::AckBeforeQuorum`]: the last index that the leader sent, by partition and follower.
    withheld: BTreeMap<(u32, u64), u64>,
}

#[derive(Default)]
struct DelayedMessages {
    messages: Vec<(u32, Message)>,
    commands: Vec<(u32, Command)>,
}

impl FaultyWire {
    pub(super) fn new(scenario: Scenario) -> Self {
        Self { scenario, rng: Rng::stream(scenario.seed, "wire"), delayed: BTreeMap::new(), withheld: BTreeMap::new() }
    }

    pub(super) fn stop_faults(&mut self) {
        self.scenario.message_fault = 0;
    }

    /// Drops the delayed messages of a process that has ended, as the transport does (invariant I11).
    pub(super) fn disconnect(&mut self, place: usize) {
        self.delayed.retain(|(from, _), _| *from != place);
    }

    /// Returns whether `frame` may have changed.
    pub(super) fn disturb(&mut self, place: usize, to: NodeId, frame: &mut FrameContents) -> bool {
        match self.scenario.canary {
            Some(Canary::AckBeforeQuorum) => self.forge_acks(frame),
            Some(Canary::StaleWatch | Canary::StaleLiveQuery) => confirm_stale_reads(frame),
            Some(Canary::SilentCuts) => hide_cuts(frame),
            Some(Canary::RepeatMessages) => add_deliveries(frame, |delivery| {
                Some(Deliver { first: delivery.first + delivery.messages.len() as u64, ..delivery.clone() })
            }),
            _ if self.rng.chance(self.scenario.message_fault) => {
                add_deliveries(frame, split);
                let delayed = self.delayed.entry((place, to)).or_default();
                shuffle(&mut frame.messages, &mut delayed.messages, &mut self.rng);
                shuffle(&mut frame.commands, &mut delayed.commands, &mut self.rng);
            }
            _ => return false,
        }
        true
    }

    /// Withholds entries from followers and acknowledges them in their name. It spares early entries, so that the
    /// groups form.
    fn forge_acks(&mut self, frame: &mut FrameContents) {
        for (partition, message) in frame.messages.iter_mut().filter(|(_, message)| message.index > 60) {
            if message.kind() == Kind::Append {
                let last = message.index + message.entries.drain(..).len() as u64;
                self.withheld.insert((*partition, message.to), last);
            } else if message.kind() == Kind::AppendResponse
                && let Some(last) = self.withheld.get(&(*partition, message.from))
            {
                message.index = *last;
                message.reject = false;
            }
        }
    }
}

/// Drops, delays or duplicates each of `items`, and appends the items that were delayed before.
fn shuffle<T: Clone>(items: &mut Vec<T>, delayed: &mut Vec<T>, rng: &mut Rng) {
    let overtaken = std::mem::take(delayed);
    delayed.extend(items.iter().filter(|_| rng.chance(5_000)).cloned());
    items.retain(|_| rng.chance(4_000));
    items.extend(overtaken);
}

fn add_deliveries(frame: &mut FrameContents, derive: impl Fn(&mut Deliver) -> Option<Deliver>) {
    let mut added = Vec::new();
    for (partition, command) in &mut frame.commands {
        if let Some(Body::Deliver(delivery)) = &mut command.body {
            added.extend(derive(delivery).map(|delivery| (*partition, Command::new(Body::Deliver(delivery)))));
        }
    }
    frame.commands.extend(added);
}

fn split(delivery: &mut Deliver) -> Option<Deliver> {
    let messages = (delivery.messages.len() > 1).then(|| delivery.messages.split_off(1))?;
    Some(Deliver { first: delivery.first + 1, messages, ..*delivery })
}

/// Lets followers read without waiting for the leader's commits. Only regular heartbeats announce them, so the
/// followers lag.
fn confirm_stale_reads(frame: &mut FrameContents) {
    for (_, message) in &mut frame.messages {
        match message.kind() {
            Kind::ReadIndexResponse => message.index = 1,
            Kind::Append => message.commit = 0,
            Kind::Heartbeat if !message.context.is_empty() => message.commit = 0,
            _ => {}
        }
    }
}

/// A follower also learns of a cut by applying its entry, so only heartbeats announce commits.
fn hide_cuts(frame: &mut FrameContents) {
    frame.cut = 0;
    for (_, message) in &mut frame.messages {
        if message.kind() == Kind::Append {
            message.commit = 0;
        }
    }
    for (_, command) in &mut frame.commands {
        match &mut command.body {
            Some(Body::Deliver(delivery)) => delivery.cut = 0,
            Some(Body::OutboxAck(ack)) => ack.cut = 0,
            _ => {}
        }
    }
}
