//! The part of the expiry index that one command runs. A jump of the log time makes more entries due than that.

use abide_model::id::Millis;
use abide_model::limits::EXPIRIES_PER_COMMAND_MAX;
use abide_model::table::{Expiry, ExpiryKey};

use super::PartitionModel;
use super::permit::expiry_id;

impl PartitionModel {
    /// Returns the entries of the expiry index in its order.
    ///
    /// The model lacks those of entry ranges, indexes, feeds and the records of erasures. Few of them are due at once,
    /// and each moves the end of a full sweep by one place.
    pub(super) fn expiry_index(&self) -> Vec<ExpiryKey> {
        let mut index: Vec<_> = self.erasures.expiries().collect();
        let mut add = |due, what| index.push(ExpiryKey { due: Millis(due), what });
        for (id, kept) in &self.kept {
            add(kept.until, Expiry::Completion(*id));
            if kept.journal_until != 0 {
                add(kept.journal_until, Expiry::Journal(*id));
            }
        }
        for (object, obj) in self.objects.iter().filter(|(_, obj)| obj.expiry_due != 0) {
            add(obj.expiry_due, Expiry::State(object.clone()));
        }
        for (id, limit) in &self.limits {
            for (due, number) in &limit.cooling {
                add(*due, Expiry::Permit(Box::new(expiry_id(id)), *number));
            }
        }
        for (due, first) in &self.wakes {
            add(*due, Expiry::Waiters(*first));
        }
        for (key, promise) in self.promises.iter().filter(|(_, promise)| promise.expires_at != 0) {
            add(promise.expires_at, Expiry::Promise(Box::new(key.clone())));
        }
        index.sort_unstable();
        index
    }

    /// Finds the end of the sweep, before the command changes anything.
    pub(super) fn begin_sweep(&mut self) {
        // Most sweeps are short, and sorting the whole index for each would slow long runs down.
        let now = self.log_time;
        let results = self.kept.values().filter(|kept| kept.until <= now || (1..=now).contains(&kept.journal_until));
        let permits: usize = self.limits.values().map(|limit| limit.cooling.len()).sum();
        let states = self.objects.values().filter(|obj| (1..=now).contains(&obj.expiry_due));
        let erasures = self.erasures.expiries().filter(|key| key.due.0 <= now);
        let promises = self.promises.values().filter(|promise| (1..=now).contains(&promise.expires_at));
        let due_max =
            2 * results.count() + permits + states.count() + erasures.count() + promises.count() + self.wakes.len();

        self.sweep_end = None;
        if due_max > EXPIRIES_PER_COMMAND_MAX {
            let first_left = self.expiry_index().into_iter().nth(EXPIRIES_PER_COMMAND_MAX);
            self.sweep_end = first_left.filter(|key| key.due.0 <= now);
        }
    }

    /// Returns whether the current command runs the entry for `what` at `due`.
    pub(super) fn is_swept(&self, due: u64, what: impl FnOnce() -> Expiry) -> bool {
        let precedes = |end: &ExpiryKey| ExpiryKey { due: Millis(due), what: what() } < *end;
        (1..=self.log_time).contains(&due) && self.sweep_end.as_ref().is_none_or(precedes)
    }
}
