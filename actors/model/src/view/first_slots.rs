//! Finds the first slot of each mailbox lane, for the passes that search all keys for due turns.
//!
//! A store seeks many times slower than it reads the next row. Most lanes have one slot, but some have millions. One
//! scan therefore passes the short lanes, and only a long lane causes another seek.

use std::ops::ControlFlow;

use super::{RawView, ReadError, RowKey, View as _};
use crate::command::Priority;
use crate::id::ObjectId;
use crate::table::{Lanes, MailboxPosition, MailboxRow, Mailboxes, Table};

/// Maximum slots that a scan passes after the first one of a lane. It seeks past a longer lane.
const PASSED_SLOTS_MAX: usize = 2;

/// A table of mailbox slots.
pub trait SlotTable: Table<Value = MailboxRow> {
    fn split(key: Self::Key) -> (ObjectId, MailboxPosition);

    /// Returns a key between the slots of this lane and those of the next one.
    fn lane_end(object: ObjectId, class: Priority) -> RowKey;
}

impl SlotTable for Mailboxes {
    fn split((object, seq): Self::Key) -> (ObjectId, MailboxPosition) {
        (object, MailboxPosition { class: Priority::Normal, seq })
    }

    fn lane_end(object: ObjectId, _: Priority) -> RowKey {
        Self::encode_key(&(object, u64::MAX))
    }
}

impl SlotTable for Lanes {
    fn split((object, class, seq): Self::Key) -> (ObjectId, MailboxPosition) {
        (object, MailboxPosition { class, seq })
    }

    fn lane_end(object: ObjectId, class: Priority) -> RowKey {
        Self::encode_key(&(object, class, u64::MAX))
    }
}

/// The oldest slot of one lane.
#[derive(Debug)]
pub struct FirstSlot {
    pub object: ObjectId,
    pub position: MailboxPosition,
    pub slot: MailboxRow,
    /// The encoded key from which a search finds the later lanes.
    pub lane_end: RowKey,
}

/// Returns the first slots of up to `limit` lanes between two encoded keys, in key order.
///
/// # Errors
/// [`ReadError`] when the store fails or a row does not decode.
pub fn first_slots<T: SlotTable>(
    view: &dyn RawView,
    from: &[u8],
    to: &[u8],
    limit: usize,
) -> Result<Vec<FirstSlot>, ReadError> {
    let mut found: Vec<FirstSlot> = Vec::new();
    let mut from = RowKey::from(from);
    while found.len() < limit && from[..] < *to {
        let mut passed = 0;
        view.scan_bytes::<T>(&from, to, &mut |key, slot| {
            let (object, position) = T::split(key);
            if found.last().is_some_and(|first| first.object == object && first.position.class == position.class) {
                passed += 1;
            } else {
                passed = 0;
                let lane_end = T::lane_end(object.clone(), position.class);
                found.push(FirstSlot { object, position, slot, lane_end });
            }
            let continues = found.len() < limit && passed <= PASSED_SLOTS_MAX;
            if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;

        let Some(long_lane) = found.last().filter(|_| passed > PASSED_SLOTS_MAX) else { break };
        from = long_lane.lane_end.clone();
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryView;

    #[test]
    fn pages_of_any_size_have_the_first_slot_of_each_lane_once() {
        let mut view = MemoryView::default();
        let mut expected = Vec::new();
        for (number, length) in [1, 9, 2, 3, 4, 1, 1, 5].into_iter().enumerate() {
            let object = ObjectId { service: "S".to_owned(), key: (number / 2).to_string() };
            let class = [Priority::High, Priority::Low][number % 2];
            for seq in 7..7 + length {
                view.put::<Lanes>(&(object.clone(), class, seq), &MailboxRow::default());
            }
            expected.push((object, MailboxPosition { class, seq: 7 }));
        }

        for limit in 1..=expected.len() + 1 {
            let (mut from, to) = Lanes::whole();
            let mut pages = expected.chunks(limit);
            loop {
                let page = first_slots::<Lanes>(&view, &from, &to, limit).unwrap();
                let places: Vec<_> = page.iter().map(|first| (first.object.clone(), first.position)).collect();
                assert_eq!(places, pages.next().unwrap_or_default());
                let Some(last) = page.last() else { break };
                from = last.lane_end.clone();
            }
        }
    }
}
