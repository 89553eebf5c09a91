//! Reconciles message numbers between partitions that were saved at different times.
//!
//! Messages from one partition to another are numbered. The sender stores the last number it assigned (`sent`) and the
//! unacknowledged messages (from `kept` on). The receiver stores the last number it accepted (`taken`). A running
//! cluster maintains `kept - 1 <= taken <= sent`, but snapshots from different times may not:
//!
//! * The receiver is older, `taken < kept - 1`. The sender has dropped messages that the restored receiver never
//!   accepted. They are **lost**. The receiver skips them, because they would block all later messages forever.
//! * The sender is older, `taken > sent`. The receiver has accepted messages that the restored sender never sent, and
//!   their effects stay. New messages get higher numbers, or the receiver would drop them as duplicates. The sender may
//!   repeat its lost work, so an effect may happen **twice**.
//! * The numbers match. Messages in flight are resent and accepted once.
//!
//! Both ends can therefore always continue. Both kinds of mismatch are counted, and two zeros mean that the snapshots
//! are consistent.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::PartitionId;
use abide_model::table::{Direction, Outbox, SequenceRow, Sequences, Table};
use abide_model::view::{RawView, ReadError, View as _};

/// A mismatch of message numbers between two partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub from: PartitionId,
    pub to: PartitionId,
    /// Messages that are lost.
    pub lost: u64,
    /// Messages that the receiver accepted but the restored sender has not sent.
    pub unknown: u64,
}

/// The sequence numbers of each pair of sender and receiver.
#[derive(Clone, Debug, Default)]
pub(crate) struct SequencePairs {
    ends: BTreeMap<(PartitionId, PartitionId), Ends>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Ends {
    sent: u64,
    /// Number of the first message that is kept, if any is.
    kept: Option<u64>,
    taken: u64,
}

/// A number that has to be raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Raise {
    pub(crate) partition: PartitionId,
    pub(crate) key: (Direction, PartitionId),
    pub(crate) last: u64,
}

impl SequencePairs {
    pub(crate) fn read(&mut self, partition: PartitionId, view: &dyn RawView) -> Result<(), ReadError> {
        let mut receivers = BTreeSet::new();
        for ((direction, other), SequenceRow { last }) in view.all::<Sequences>()? {
            match direction {
                Direction::Sent => {
                    receivers.insert(other);
                    self.ends.entry((partition, other)).or_default().sent = last;
                }
                Direction::Taken => self.ends.entry((other, partition)).or_default().taken = last,
            }
        }
        for to in receivers {
            let start = |receiver| Outbox::encode_key(&(receiver, 0));
            if let Some(((_, seq), _)) = view.first::<Outbox>(&start(to), &start(PartitionId(to.0 + 1)))? {
                self.ends.entry((partition, to)).or_default().kept = Some(seq);
            }
        }
        Ok(())
    }

    /// Returns the sequence numbers to raise and the mismatches to report.
    pub(crate) fn settle(&self) -> (Vec<Raise>, Vec<Gap>) {
        let mut raises = Vec::new();
        let mut gaps = Vec::new();
        for ((from, to), ends) in &self.ends {
            let settled = ends.settle();
            if settled.sent != ends.sent {
                raises.push(Raise { partition: *from, key: (Direction::Sent, *to), last: settled.sent });
            }
            if settled.taken != ends.taken {
                raises.push(Raise { partition: *to, key: (Direction::Taken, *from), last: settled.taken });
            }
            let gap = Gap {
                from: *from,
                to: *to,
                lost: settled.taken - ends.taken,
                unknown: ends.taken.saturating_sub(ends.sent),
            };
            if gap.lost > 0 || gap.unknown > 0 {
                gaps.push(gap);
            }
        }
        (raises, gaps)
    }
}

impl Ends {
    fn settle(self) -> Self {
        let forgotten = self.kept.map_or(self.sent, |kept| kept.saturating_sub(1));
        let taken = self.taken.max(forgotten);
        Self { sent: self.sent.max(taken), taken, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const A: PartitionId = PartitionId(1);
    const B: PartitionId = PartitionId(2);

    fn settle(sent: u64, kept: Option<u64>, taken: u64) -> (Vec<Raise>, Vec<Gap>) {
        SequencePairs { ends: [((A, B), Ends { sent, kept, taken })].into() }.settle()
    }

    #[test]
    fn consistent_sequences_are_unchanged() {
        for (sent, kept, taken) in [(0, None, 0), (7, None, 7), (7, Some(5), 4), (7, Some(5), 6), (7, Some(5), 7)] {
            assert_eq!(settle(sent, kept, taken), (vec![], vec![]), "{sent} {kept:?} {taken}");
        }
    }

    #[test]
    fn older_receiver_skips_lost_messages() {
        let raise = Raise { partition: B, key: (Direction::Taken, A), last: 4 };
        let gap = Gap { from: A, to: B, lost: 2, unknown: 0 };
        assert_eq!(settle(7, Some(5), 2), (vec![raise], vec![gap]));
        let raise = Raise { last: 7, ..raise };
        assert_eq!(settle(7, None, 2), (vec![raise], vec![Gap { lost: 5, ..gap }]));
    }

    #[test]
    fn older_sender_reuses_no_number() {
        let raise = Raise { partition: A, key: (Direction::Sent, B), last: 9 };
        let gap = Gap { from: A, to: B, lost: 0, unknown: 2 };
        assert_eq!(settle(7, Some(5), 9), (vec![raise], vec![gap]));
        // It had not sent anything then.
        assert_eq!(settle(0, None, 9), (vec![raise], vec![Gap { unknown: 9, ..gap }]));
    }

    proptest! {
        #[test]
        fn settled_sequences_are_consistent(sent in 0_u64..50, kept in proptest::option::of(1_u64..50), taken in 0_u64..50) {
            let kept = kept.filter(|kept| *kept <= sent);
            let before = Ends { sent, kept, taken };
            let after = before.settle();
            prop_assert!(kept.unwrap_or(after.sent + 1) > 0);
            prop_assert!(kept.map_or(sent, |kept| kept - 1) <= after.taken && after.taken <= after.sent);
            prop_assert!(after.sent >= sent && after.taken >= taken, "no number goes back");
            prop_assert_eq!(after.settle(), after);
        }
    }
}
