//! Retention and expiry.

use abide_model::command::{Outcome, Target};
use abide_model::id::InvocationId;
use abide_model::table::Expiry;
use bytes::Bytes;

use super::{JournalItem, ModelOptions, PartitionModel, ResultModel, is_run};

impl PartitionModel {
    #[expect(clippy::too_many_arguments, reason = "the fields of a result")]
    pub(super) fn keep(
        &mut self,
        id: InvocationId,
        target: &Target,
        outcome: &Outcome,
        times: (u64, u64),
        attempt: u32,
        version: &str,
        terms: &ModelOptions,
        journal: Vec<JournalItem>,
    ) {
        let mut longest = terms.retention.max(terms.journal);
        // A workflow's state expires with its result, so a run always leaves one.
        if longest == 0 && is_run(target) {
            longest = 1;
        }
        if longest == 0 {
            return;
        }
        let first = !journal.is_empty() && terms.journal < longest;
        let kept = ResultModel {
            target: target.clone(),
            outcome: outcome.clone(),
            times,
            ended_at: self.log_time,
            until: self.log_time + longest,
            journal,
            journal_until: if first { self.log_time + terms.journal } else { 0 },
            attempt,
            version: version.to_owned(),
            terms: terms.clone(),
            was_obstructed: false,
            repeated_as: Bytes::new(),
        };
        self.kept.insert(id, kept);
    }

    pub(super) fn forget_due(&mut self) {
        let now = self.log_time;
        self.swept_at = self.sweep_end.as_ref().map_or(now, |end| end.due.0);
        self.free_cooled(now);
        let journals =
            self.kept.iter().filter(|(id, kept)| self.is_swept(kept.journal_until, || Expiry::Journal(**id)));
        let journals: Vec<_> = journals.map(|(id, _)| *id).collect();
        for id in journals {
            self.forget_journal(id);
        }
        let results = self.kept.iter().filter(|(id, kept)| self.is_swept(kept.until, || Expiry::Completion(**id)));
        let mut results: Vec<_> = results.map(|(id, kept)| (kept.until, *id)).collect();
        results.sort_unstable();
        for (_, id) in results {
            self.forget(id);
        }
        self.expire_promises();
        let expired =
            self.objects.iter().filter(|(id, obj)| self.is_swept(obj.expiry_due, || Expiry::State((*id).clone())));
        let expired: Vec<_> = expired.map(|(object, _)| object.clone()).collect();
        for object in expired {
            let run = InvocationId::workflow(&object.service, &object.key);
            let runs = self.invocations.contains_key(&run);
            let Some(obj) = self.objects.get_mut(&object) else { continue };
            if obj.expires <= now && (runs || !obj.queue.is_empty()) {
                obj.expires = now + obj.ttl.max(1);
            }
            if obj.expires > now {
                obj.expiry_due = obj.expires;
            } else {
                self.counts.count("expiries");
                self.forget_object(&object);
            }
        }
    }

    pub(super) fn forget_journal(&mut self, id: InvocationId) {
        if let Some(kept) = self.kept.get_mut(&id) {
            kept.journal.clear();
            kept.journal_until = 0;
            self.counts.count("expiries");
        }
    }

    /// Deletes a result. For a workflow's run, also deletes the state and the promises.
    pub(super) fn forget(&mut self, id: InvocationId) {
        let Some(kept) = self.kept.remove(&id) else { return };
        self.counts.count("expiries");
        if let Some(object) = kept.target.object().filter(|_| is_run(&kept.target)) {
            self.forget_promises(&object, id);
            self.forget_object(&object);
        }
    }

    /// Returns whether an expiry or a timer was due before the log time `at`.
    pub(crate) fn is_late(&self, at: u64) -> bool {
        self.kept.values().any(|kept| kept.until < at || (1..at).contains(&kept.journal_until))
            || self.objects.values().any(|obj| (1..at).contains(&obj.expires))
            || self.promises.values().any(|promise| (1..at).contains(&promise.expires_at))
            || self.timers.first().is_some_and(|timer| timer.due < at)
    }
}
