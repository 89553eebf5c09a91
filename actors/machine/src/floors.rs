//! Lower bounds for scans of due rows.
//!
//! Due rows are removed from the front of their table. A store with tombstones would read all of those again on every
//! scan from the beginning, until it compacts.
//!
//! The machine therefore remembers a time below which no rows exist, and scans from there. The bound is a fact about
//! the tables, so all replicas find the same rows. A newly opened machine has no bound and scans from the beginning.

use std::collections::BTreeMap;

use abide_model::id::{Millis, PartitionId};
use abide_model::table::key::KeyWriter;
use abide_model::table::{Expiries, Results, Table, Timers};
use abide_model::view::RowKey;

/// For each target partition: the outbox has no message below this number.
pub(crate) type OutboxFloors = BTreeMap<PartitionId, u64>;

/// For each table that is ordered by time: nothing is due before this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Floors {
    timers: u64,
    expiries: u64,
    results: u64,
}

impl Floors {
    fn of(&mut self, tag: u8) -> Option<&mut u64> {
        match tag {
            Timers::TAG => Some(&mut self.timers),
            Expiries::TAG => Some(&mut self.expiries),
            Results::TAG => Some(&mut self.results),
            _ => None,
        }
    }

    /// Lowers the floor to include a written key.
    #[inline]
    pub(crate) fn note(&mut self, key: &[u8]) {
        let Some((tag, parts)) = key.split_first() else { return };
        let Some(floor) = self.of(*tag) else { return };
        if let Some(due) = parts.first_chunk() {
            *floor = (*floor).min(u64::from_be_bytes(*due));
        }
    }

    /// Records that `T` has no rows before `due`.
    pub(crate) fn raise<T: Table>(&mut self, due: Millis) {
        if let Some(floor) = self.of(T::TAG) {
            *floor = (*floor).max(due.0);
        }
    }

    /// Records that `T` may have rows from `due` on.
    pub(crate) fn lower<T: Table>(&mut self, due: Millis) {
        if let Some(floor) = self.of(T::TAG) {
            *floor = (*floor).min(due.0);
        }
    }

    /// Returns a lower bound for the due times in `T`.
    pub(crate) fn get<T: Table>(mut self) -> Millis {
        Millis(self.of(T::TAG).map_or(0, |floor| *floor))
    }

    /// Returns the scan bounds for all rows of `T`.
    pub(crate) fn all<T: Table>(self) -> (RowKey, RowKey) {
        let mut from = KeyWriter::new(T::TAG);
        from.u64(self.get::<T>().0);
        let (_, to) = T::whole();
        (from.finish(), to)
    }

    /// Returns the scan bounds for all rows of `T` that are due at `now`.
    pub(crate) fn due<T: Table>(self, now: Millis) -> (RowKey, RowKey) {
        let end = now.plus(1);
        let bound = |due: Millis| {
            let mut key = KeyWriter::new(T::TAG);
            key.u64(due.0);
            key.finish()
        };
        (bound(self.get::<T>().min(end)), bound(end))
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::{InvocationId, PartitionKey};
    use abide_model::table::{Completions, Expiry, ExpiryKey, TimerKey};

    use super::*;

    #[test]
    fn write_lowers_the_floor() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        let mut floors = Floors::default();
        floors.raise::<Timers>(Millis(50));
        floors.raise::<Timers>(Millis(40));
        assert_eq!(floors.get::<Timers>(), Millis(50));
        let timer = TimerKey::wake(Millis(60), id, 1);
        floors.note(&Timers::encode_key(&timer));
        assert_eq!(floors.get::<Timers>(), Millis(50));
        floors.note(&Timers::encode_key(&TimerKey { due: Millis(7), ..timer }));
        assert_eq!(floors.get::<Timers>(), Millis(7));
        let (from, to) = floors.due::<Timers>(Millis(7));
        let key = Timers::encode_key(&TimerKey { due: Millis(7), ..timer });
        assert!(from <= key && key < to);
        let (from, to) = floors.due::<Timers>(Millis(5));
        assert!(from <= to, "a look before the floor finds nothing");
        floors.raise::<Expiries>(Millis(9));
        floors.note(&Expiries::encode_key(&ExpiryKey { due: Millis(8), what: Expiry::Journal(id) }));
        floors.note(&Completions::encode_key(&id));
        assert_eq!((floors.get::<Expiries>(), floors.get::<Timers>()), (Millis(8), Millis(7)));
    }
}
