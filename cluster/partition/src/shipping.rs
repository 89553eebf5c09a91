//! Batches outgoing messages to other partitions.

use std::collections::BTreeMap;

use abide_model::command::{Deliver, OutboxAck, OutboxMessage};
use abide_model::id::PartitionId;
use abide_model::limits::{DELIVERY_MESSAGES_MAX, ENTRY_BYTES_SOFT_MAX};
use prost::Message as _;

use crate::Output;

/// Ticks without an acknowledgement before a retransmission. Doubles each time, because the target may only be slow.
const RESEND_TICKS: u32 = 10;
/// Caps the backoff, so that delivery resumes soon after a failover.
const RESEND_DOUBLINGS: u32 = 2;
/// Maximum messages per retransmission window.
const WINDOW_MESSAGES: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct Shipping {
    messages: BTreeMap<PartitionId, Vec<(u64, OutboxMessage)>>,
    acks: BTreeMap<PartitionId, u64>,
    routes: BTreeMap<PartitionId, OutboxRoute>,
}

/// Tracks the messages in flight to one partition.
#[derive(Debug, Default)]
struct OutboxRoute {
    shipped: u64,
    acknowledged: u64,
    /// Ticks spent waiting since the last acknowledgement.
    waited: u32,
    /// Retransmissions since the last acknowledgement.
    tries: u32,
    /// The last message that may be lost.
    doubtful: u64,
    /// The last message of the window that is shipped again.
    window: u64,
}

/// The budget for one retransmission of consecutive messages.
#[derive(Debug)]
pub(crate) struct ResendWindow {
    messages: usize,
    /// Remaining bytes.
    bytes: usize,
}

impl ResendWindow {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { messages: 0, bytes }
    }

    /// Counts a message and returns whether another fits.
    pub(crate) fn take(&mut self, message: &OutboxMessage) -> bool {
        self.messages += 1;
        self.bytes = self.bytes.saturating_sub(message.encoded_len());
        self.messages < WINDOW_MESSAGES && self.bytes > 0
    }
}

impl OutboxRoute {
    fn unacknowledged(&self) -> u64 {
        self.shipped.saturating_sub(self.acknowledged)
    }

    /// Returns whether a possibly lost message awaits retransmission. The target refuses later ones until then.
    fn is_broken(&self) -> bool {
        self.acknowledged.max(self.window) < self.doubtful
    }
}

impl Shipping {
    /// Ships the next message. While earlier ones may be lost it waits, in the tables, for its window.
    pub(crate) fn ship(&mut self, to: PartitionId, seq: u64, message: OutboxMessage) {
        // Messages are shipped in order, so everything before the first one was acknowledged to an earlier leader.
        let first = || OutboxRoute { acknowledged: seq.saturating_sub(1), ..OutboxRoute::default() };
        let route = self.routes.entry(to).or_insert_with(first);
        route.shipped = seq;
        if route.is_broken() {
            route.doubtful = seq;
        } else {
            self.messages.entry(to).or_default().push((seq, message));
        }
    }

    /// Ships the messages `first..=last`, which stay in the tables, window by window.
    pub(crate) fn ship_stored(&mut self, to: PartitionId, first: u64, last: u64) {
        let before = first.saturating_sub(1);
        let route = self.routes.entry(to).or_insert(OutboxRoute { acknowledged: before, ..OutboxRoute::default() });
        // The messages that are already shipped form the first window.
        route.window = route.shipped;
        route.shipped = last;
        route.doubtful = last;
    }

    pub(crate) fn ship_again(&mut self, to: PartitionId, seq: u64, message: OutboxMessage) {
        self.messages.entry(to).or_default().push((seq, message));
    }

    pub(crate) fn acknowledge(&mut self, to: PartitionId, up_to: u64) {
        let last = self.acks.entry(to).or_default();
        *last = (*last).max(up_to);
    }

    pub(crate) fn acknowledged(&mut self, by: PartitionId, up_to: u64) {
        let Some(route) = self.routes.get_mut(&by) else { return };
        if up_to > route.acknowledged {
            route.acknowledged = up_to;
            route.waited = 0;
            route.tries = 0;
        }
    }

    pub(crate) fn unacknowledged(&self) -> u64 {
        self.routes.values().map(OutboxRoute::unacknowledged).sum()
    }

    /// Marks messages as possibly lost when their acknowledgement is overdue.
    pub(crate) fn tick(&mut self) {
        for route in self.routes.values_mut().filter(|route| route.unacknowledged() > 0) {
            route.waited += 1;
            if route.waited >= RESEND_TICKS << route.tries.min(RESEND_DOUBLINGS) {
                route.waited = 0;
                route.tries += 1;
                route.doubtful = route.shipped;
                route.window = route.acknowledged;
            }
        }
    }

    /// Returns each target with the inclusive range to retransmit. Report progress with [`Shipping::shipped_again`].
    pub(crate) fn lost(&self) -> Vec<(PartitionId, u64, u64)> {
        let lost = |route: &OutboxRoute| route.is_broken() && route.acknowledged >= route.window;
        let routes = self.routes.iter().filter(|(_, route)| lost(route));
        routes.map(|(to, route)| (*to, route.acknowledged + 1, route.doubtful)).collect()
    }

    /// Records a retransmission up to `last`.
    pub(crate) fn shipped_again(&mut self, to: PartitionId, last: u64) {
        if let Some(route) = self.routes.get_mut(&to) {
            route.window = last;
        }
    }

    /// Emits the buffered messages and acknowledgements, batching consecutive numbers. `cut` is the partition's latest
    /// cut.
    pub(crate) fn flush(&mut self, from: PartitionId, cut: u64, mut emit: impl FnMut(Output)) {
        if self.messages.is_empty() && self.acks.is_empty() {
            return;
        }
        for (to, messages) in std::mem::take(&mut self.messages) {
            let mut delivery: Option<Deliver> = None;
            let mut bytes = 0;
            for (seq, message) in messages {
                if let Some(open) = &mut delivery {
                    let next = open.first + open.messages.len() as u64;
                    // A large message travels alone, because a batch with it might not fit into a command.
                    let sum = bytes + message.encoded_len();
                    let fits = open.messages.len() < DELIVERY_MESSAGES_MAX && sum <= ENTRY_BYTES_SOFT_MAX;
                    if next == seq && fits {
                        bytes = sum;
                        open.messages.push(message);
                        continue;
                    }
                }
                bytes = message.encoded_len();
                if let Some(full) = delivery.replace(Deliver { from: from.0, first: seq, messages: vec![message], cut })
                {
                    emit(Output::Deliver { to, delivery: full });
                }
            }
            if let Some(delivery) = delivery {
                emit(Output::Deliver { to, delivery });
            }
        }
        for (to, up_to) in std::mem::take(&mut self.acks) {
            emit(Output::Acknowledge { to, ack: OutboxAck { by: from.0, up_to, cut } });
        }
    }

    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_messages_share_a_delivery_and_acks_are_merged() {
        let mut shipping = Shipping::default();
        for seq in [1, 2, 3, 7] {
            shipping.ship(PartitionId(2), seq, OutboxMessage::default());
        }
        shipping.acknowledge(PartitionId(1), 4);
        shipping.acknowledge(PartitionId(1), 6);
        let mut outputs = Vec::new();
        shipping.flush(PartitionId(0), 3, |output| outputs.push(output));
        let deliver = |first, count| Output::Deliver {
            to: PartitionId(2),
            delivery: Deliver { from: 0, first, messages: vec![OutboxMessage::default(); count], cut: 3 },
        };
        let ack = Output::Acknowledge { to: PartitionId(1), ack: OutboxAck { by: 0, up_to: 6, cut: 3 } };
        assert_eq!(outputs, [deliver(1, 3), deliver(7, 1), ack]);
        assert_eq!(shipping.unacknowledged(), 7);
        shipping.acknowledged(PartitionId(2), 7);
        assert_eq!(shipping.unacknowledged(), 0);
    }

    fn ticks_until_lost(shipping: &mut Shipping) -> Option<u32> {
        (1..=1_000).find(|_| {
            shipping.tick();
            !shipping.lost().is_empty()
        })
    }

    #[test]
    fn retransmission_without_ack_backs_off() {
        let mut shipping = Shipping::default();
        let p2 = PartitionId(2);
        shipping.ship(p2, 5, OutboxMessage::default());
        shipping.ship(p2, 6, OutboxMessage::default());
        assert_eq!(shipping.unacknowledged(), 2, "an earlier leader had the first four acknowledged");
        for ticks in [10, 20, 40, 40] {
            assert_eq!(ticks_until_lost(&mut shipping), Some(ticks));
            assert_eq!(shipping.lost(), [(p2, 5, 6)]);
            shipping.shipped_again(p2, 6);
            assert_eq!(shipping.lost(), []);
        }
        shipping.acknowledged(p2, 5);
        assert_eq!((shipping.lost(), ticks_until_lost(&mut shipping)), (vec![], Some(RESEND_TICKS)));
        shipping.acknowledged(p2, 6);
        assert_eq!((shipping.lost(), ticks_until_lost(&mut shipping)), (vec![], None));
    }

    #[test]
    fn stored_messages_follow_the_shipped_ones() {
        let mut shipping = Shipping::default();
        let p2 = PartitionId(2);
        let p3 = PartitionId(3);
        shipping.ship(p2, 5, OutboxMessage::default());
        shipping.ship_stored(p2, 6, 90);
        shipping.ship_stored(p3, 3, 7);
        assert_eq!((shipping.lost(), shipping.unacknowledged()), (vec![(p3, 3, 7)], 91));
        shipping.shipped_again(p3, 7);
        shipping.ship(p2, 91, OutboxMessage::default());
        shipping.acknowledged(p2, 5);
        assert_eq!(shipping.lost(), [(p2, 6, 91)]);
    }

    #[test]
    fn next_window_waits_for_acknowledgement() {
        let mut shipping = Shipping::default();
        let p2 = PartitionId(2);
        for seq in 1..=30 {
            shipping.ship(p2, seq, OutboxMessage::default());
        }
        ticks_until_lost(&mut shipping);
        shipping.shipped_again(p2, 10);
        shipping.acknowledged(p2, 9);
        assert_eq!(shipping.lost(), [], "the window is not through yet");
        shipping.acknowledged(p2, 10);
        assert_eq!(shipping.lost(), [(p2, 11, 30)]);
        shipping.flush(PartitionId(0), 3, |_| ());
        shipping.ship(p2, 31, OutboxMessage::default());
        shipping.flush(PartitionId(0), 3, |output| panic!("it would be refused: {output:?}"));
        assert_eq!(shipping.lost(), [(p2, 11, 31)]);
        shipping.shipped_again(p2, 31);
        shipping.ship(p2, 32, OutboxMessage::default());
        let mut shipped = 0;
        shipping.flush(PartitionId(0), 3, |_| shipped += 1);
        assert_eq!((shipped, shipping.lost()), (1, vec![]), "with everything in flight, new messages ship immediately");
        shipping.acknowledged(p2, 32);
        assert_eq!(shipping.lost(), [], "it was only late");
        let mut window = ResendWindow::new(1);
        assert_eq!((1..).find(|_| !window.take(&OutboxMessage::default())), Some(WINDOW_MESSAGES));
    }
}
