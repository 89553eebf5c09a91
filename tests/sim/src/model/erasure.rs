//! Erasures of single objects. The workload erases only members, which have no schedules, collections or feed.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{OutboxBody, Outcome, Target, Verb};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureMessage, erased};
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::table::{Expiry, ExpiryKey};
use bytes::Bytes;

use super::end::EndCause;
use super::{ModelStatus, PartitionModel};

const PREPARED_PAUSE_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct ErasuresModel {
    begun: BTreeSet<Bytes>,
    /// By number. An erasure covers the invocations with a lower incarnation.
    active: BTreeMap<u64, ErasureModel>,
    /// The ids of erased invocations, with their expiry. It is later than the end of any run.
    remains: BTreeMap<InvocationId, u64>,
}

#[derive(Debug)]
struct ErasureModel {
    object: ObjectId,
    /// The stage at which the next chunk starts.
    stage: ErasureStage,
    due: u64,
    step: u64,
    /// The invocations that wait for the end, with their incarnations.
    held: Vec<(InvocationId, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ErasureStage {
    Tenants,
    Invocations,
    Results,
    /// The results of transactions in which the object is a later part.
    Transactions,
    PartLetters,
    Letters,
    Object,
    Release,
}

/// The rows that a due chunk finds. A command reads them before any of its own changes.
pub(super) struct DueErasure {
    pub(super) due: u64,
    number: u64,
    invocations: Vec<InvocationId>,
    results: Vec<InvocationId>,
    letters: Vec<(String, u64)>,
    part_letters: Vec<(String, u64)>,
    has_object: bool,
}

impl ErasuresModel {
    pub(super) fn is_idle(&self) -> bool {
        self.active.is_empty()
    }

    pub(super) fn hides(&self, target: &Target) -> bool {
        self.active.values().any(|it| it.holds(target))
    }

    pub(super) fn has_remains(&self, id: InvocationId) -> bool {
        self.remains.contains_key(&id)
    }

    /// Returns the number of the latest unfinished erasure of the target's object.
    pub(super) fn latest(&self, target: &Target) -> Option<u64> {
        self.active.iter().rfind(|(_, erasure)| erasure.concerns(target)).map(|(number, _)| *number)
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = ExpiryKey> {
        let chunks =
            self.active.iter().map(|(number, it)| (it.due, Expiry::Erasure { number: *number, step: it.step }));
        let remains = self.remains.iter().map(|(id, due)| (*due, Expiry::ErasedRequest(*id)));
        chunks.chain(remains).map(|(due, what)| ExpiryKey { due: Millis(due), what })
    }
}

impl ErasureModel {
    fn concerns(&self, target: &Target) -> bool {
        target.service == self.object.service && target.key.as_ref() == Some(&self.object.key)
    }

    fn holds(&self, target: &Target) -> bool {
        self.concerns(target) || has_later_part(target, &self.object)
    }
}

fn has_later_part(target: &Target, object: &ObjectId) -> bool {
    target.later_parts().iter().any(|part| part.service == object.service && part.key == object.key)
}

impl PartitionModel {
    pub(super) fn apply_erasure(&mut self, command: ErasureCommand) {
        for id in command.postponed.iter().filter_map(|id| InvocationId::from_bytes(id)) {
            if self.invocations.contains_key(&id) {
                self.erase_invocation(id);
            }
        }
        let Some(erasure) = command.start.filter(|erasure| !self.erasures.begun.contains(&erasure.id)) else { return };
        self.counts.count("erasures");
        for partition in (0..self.count).map(PartitionId) {
            let to = partition.first_key(self.count).0;
            let message = ErasureMessage { to, erasure: erasure.clone(), ..ErasureMessage::default() };
            self.send(OutboxBody::Erase(Box::new(message)));
        }
    }

    pub(super) fn begin_erasure(&mut self, Erasure { id, keys, .. }: Erasure) {
        if !self.erasures.begun.insert(id) {
            return;
        }
        let object = ObjectId { service: keys.service, key: keys.key };
        let prepared = self.prepared.keys().copied();
        let readers: Vec<_> = prepared.filter(|id| has_later_part(&self.invocations[id].target, &object)).collect();
        for id in readers {
            self.leave_remains(id);
            self.prepared.entry(id).and_modify(|prepared| prepared.is_erased = true);
        }
        self.delete_object(&object);
        self.lives += 1;
        let number = self.lives;
        let stage = ErasureStage::Tenants;
        self.erasures.active.insert(number, ErasureModel { object, stage, due: 0, step: 0, held: Vec::new() });
        self.schedule_chunk(number, stage, 0);
    }

    fn schedule_chunk(&mut self, number: u64, stage: ErasureStage, pause_ms: u64) {
        let Some(erasure) = self.erasures.active.get_mut(&number) else { return };
        self.lives += 1;
        erasure.stage = stage;
        erasure.due = self.log_time + pause_ms;
        erasure.step = self.lives;
    }

    fn delete_object(&mut self, object: &ObjectId) {
        let Some(obj) = self.objects.get_mut(object).filter(|obj| !obj.queue.is_empty()) else {
            return self.forget_object(object);
        };
        obj.fields.clear();
        self.publish(object, 0);
        self.objects.entry(object.clone()).and_modify(|obj| obj.is_deleted = true);
    }

    /// Makes a due invocation wait if one of its objects is being erased. Returns whether it waits.
    pub(super) fn hold(&mut self, id: InvocationId) -> bool {
        let Some(inv) = self.invocations.get_mut(&id) else { return false };
        let Some(erasure) = self.erasures.active.values_mut().rfind(|it| it.holds(&inv.target)) else {
            return false;
        };
        self.lives += 1;
        self.counts.count("held invocations");
        inv.status = ModelStatus::Queued;
        erasure.held.push((id, inv.incarnation));
        true
    }

    pub(super) fn is_covered(&self, id: InvocationId) -> bool {
        self.invocations.get(&id).is_some_and(|inv| self.erasures.latest(&inv.target) > Some(inv.incarnation))
    }

    /// Returns whether a transaction precedes the erasure of a later part's key. A prepared first try does not count.
    pub(super) fn has_erased_part(&self, id: InvocationId) -> bool {
        let Some(inv) = self.invocations.get(&id) else { return false };
        let is_first = inv.target.part.as_ref().is_some_and(|part| part.is_first());
        let is_waiting = is_first && !self.prepared.contains_key(&id);
        let mut later = self.erasures.active.range(inv.incarnation + 1..);
        (inv.history.total > 0 || is_waiting) && later.any(|(_, it)| has_later_part(&inv.target, &it.object))
    }

    /// Ends an invocation that an erasure covers, unless it awaits its successor.
    pub(super) fn erase_if_covered(&mut self, id: InvocationId) {
        if self.is_covered(id) || self.has_erased_part(id) {
            self.erase_invocation(id);
        }
    }

    fn erase_invocation(&mut self, id: InvocationId) {
        if self.forward(id, Verb::Cancel) {
            return;
        }
        self.leave_remains(id);
        self.counts.count("erased invocations");
        self.complete(id, &Outcome::failure(erased()), EndCause::Order, false);
    }

    fn leave_remains(&mut self, id: InvocationId) {
        let terms = &self.invocations[&id].terms;
        let kept_ms = terms.retention.max(terms.journal);
        if kept_ms > 0 {
            self.erasures.remains.insert(id, self.log_time.max(terms.execute_at) + kept_ms);
        }
    }

    fn erase_result(&mut self, id: InvocationId) {
        self.erasures.remains.extend(self.kept.remove(&id).map(|kept| (id, kept.until)));
    }

    /// Returns whether a request repeats an erased invocation. An unfinished erasure removes the original first.
    pub(super) fn repeats_erased(&mut self, id: InvocationId, target: &Target) -> bool {
        if self.erasures.hides(target) {
            self.erase_if_covered(id);
            self.erase_result(id);
        }
        self.erasures.remains.contains_key(&id)
    }

    pub(super) fn due_erasures(&self) -> Vec<DueErasure> {
        let mut chunks = Vec::new();
        for (&number, erasure) in &self.erasures.active {
            if !self.is_swept(erasure.due, || Expiry::Erasure { number, step: erasure.step }) {
                continue;
            }
            let covered =
                self.invocations.iter().filter(|(_, it)| it.incarnation < number && erasure.concerns(&it.target));
            let results = self.kept.iter().filter(|(_, kept)| erasure.concerns(&kept.target));
            let letters =
                self.letters.iter().filter(|(_, it)| it.target.as_ref().is_some_and(|it| erasure.concerns(it)));
            chunks.push(DueErasure {
                due: erasure.due,
                number,
                invocations: covered.map(|(id, _)| *id).collect(),
                results: results.map(|(id, _)| *id).collect(),
                letters: letters.map(|(key, _)| key.clone()).collect(),
                part_letters: self.part_letters(&erasure.object),
                has_object: self.objects.contains_key(&erasure.object),
            });
        }
        chunks.sort_by_key(|chunk| chunk.due);
        chunks
    }

    fn transactions_with(&self, object: &ObjectId) -> BTreeSet<InvocationId> {
        let unfinished = self.invocations.iter().map(|(id, it)| (id, &it.target));
        let first_parts = unfinished.filter(|(_, target)| target.part.as_ref().is_some_and(|part| part.is_first()));
        let listed = self.kept.iter().map(|(id, kept)| (id, &kept.target)).chain(first_parts);
        listed.filter(|(_, target)| has_later_part(target, object)).map(|(id, _)| *id).collect()
    }

    fn part_letters(&self, object: &ObjectId) -> Vec<(String, u64)> {
        let letters = self.letters.iter().filter(|(_, it)| it.target.iter().any(|it| has_later_part(it, object)));
        letters.map(|(key, _)| key.clone()).collect()
    }

    fn is_listed(&self, object: &ObjectId) -> bool {
        !self.transactions_with(object).is_empty() || !self.part_letters(object).is_empty()
    }

    /// Runs the first stage that has found anything.
    pub(super) fn erase_chunk(&mut self, found: DueErasure) {
        let number = found.number;
        let stage = self.erasures.active[&number].stage;
        let object = &self.erasures.active[&number].object.clone();
        if stage == ErasureStage::Tenants {
            self.erase_tenants(&object.key);
        }
        let stage = stage.max(ErasureStage::Invocations);
        let is_listed = self.is_listed(object);
        let is_home = PartitionId::of(PartitionKey::of(&object.key), self.count).0 == self.number;
        let next = if stage == ErasureStage::Invocations && !found.invocations.is_empty() {
            found.invocations.iter().for_each(|id| self.erase_if_covered(*id));
            if found.invocations.iter().any(|id| self.prepared.contains_key(id)) {
                return self.schedule_chunk(number, stage, PREPARED_PAUSE_MS);
            }
            ErasureStage::Results
        } else if stage <= ErasureStage::Results && !found.results.is_empty() {
            found.results.into_iter().for_each(|id| self.erase_result(id));
            if is_listed { ErasureStage::Transactions } else { ErasureStage::Letters }
        } else if stage <= ErasureStage::Transactions && is_listed {
            for id in self.transactions_with(object) {
                self.erase_result(id);
                let earlier = self.invocations.get(&id).filter(|inv| inv.incarnation < number);
                if earlier.is_some_and(|inv| inv.history.total > 0 || !self.prepared.contains_key(&id)) {
                    self.erase_invocation(id);
                }
            }
            if self.is_listed(object) {
                ErasureStage::PartLetters
            } else if is_home {
                ErasureStage::Letters
            } else {
                return self.release_held(number);
            }
        } else if stage == ErasureStage::PartLetters && !found.part_letters.is_empty() {
            self.letters.retain(|key, _| !found.part_letters.contains(key));
            if !is_home {
                return self.release_held(number);
            }
            ErasureStage::Letters
        } else if stage <= ErasureStage::Letters && !found.letters.is_empty() {
            self.letters.retain(|key, _| !found.letters.contains(key));
            ErasureStage::Object
        } else if stage <= ErasureStage::Object && found.has_object {
            self.delete_object(&self.erasures.active[&number].object.clone());
            ErasureStage::Release
        } else {
            return self.release_held(number);
        };
        self.schedule_chunk(number, next, 0);
    }

    fn release_held(&mut self, number: u64) {
        let Some(erasure) = self.erasures.active.remove(&number) else { return };
        for (id, incarnation) in erasure.held {
            if self.invocations.get(&id).is_some_and(|inv| inv.incarnation == incarnation) {
                self.admit(id);
            }
        }
    }
}
