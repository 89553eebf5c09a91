//! The parts of transactions, and turns that wait for unique values.

use std::collections::BTreeMap;

use abide_model::command::{Control, Form, Invoke, OutboxBody, Outcome, OutcomeKind, Sink, Target, Turn, Verb};
use abide_model::erasure::erased;
use abide_model::error::{CONFLICT, INDEX_NOT_READY, KEY_BUSY};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::index::claim::{ClaimAction, ClaimMessage, Reservation};
use abide_model::protocol::{Code, Failure, Input};
use abide_model::table::{LaterParts, Prepared};
use abide_model::transaction::{Obstacle, PartLink};
use abide_model::view::RawView;
use bytes::Bytes;
use prost::Message as _;
use serde_json::value::RawValue;

use super::compare::{all, same};
use super::end::EndCause;
use super::timer::Timer;
use super::{Model, ModelStatus, PartitionModel, binary};
use crate::violation::{Check, Invariant, check};

pub(super) const KEY_WAIT_MS: u64 = 5_000;
const FLOW_WAIT_MS: u64 = 250;
/// The status of an erased invocation.
const GONE: u32 = 410;

#[derive(Clone, Debug)]
pub(super) struct PreparedModel {
    object: ObjectId,
    record: Turn,
    reservations: Vec<Reservation>,
    granted: usize,
    is_cancelled: bool,
    pub(super) is_erased: bool,
}

impl PartitionModel {
    /// Prepares a turn that holds its key. Returns `false` if the turn can end at once.
    pub(super) fn prepare(&mut self, id: InvocationId, target: &Target, turn: &Turn) -> bool {
        let Some(object) = target.exclusive_object() else { return false };
        let reservations = self.reservations(&object, turn);
        let has_requests = !reservations.is_empty() || !target.later_parts().is_empty();
        if !has_requests || turn.outcome.as_ref().is_some_and(Outcome::is_failure) {
            return false;
        }
        if let Some(Reservation { field, .. }) = reservations.iter().find(|it| !self.unique.can_check(it.value)) {
            let text = format!("the unique index of `{field}` is still being built");
            self.postpone_or_fail(id, Failure::coded(503, INDEX_NOT_READY, text), Some(Obstacle::IndexBuild));
            return true;
        }
        self.counts.count("prepared turns");
        self.set(id, ModelStatus::Suspended(Vec::new()));
        let prepared = PreparedModel {
            object,
            record: turn.clone(),
            reservations,
            granted: 0,
            is_cancelled: false,
            is_erased: false,
        };
        self.prepared.insert(id, prepared);
        self.request_next(id);
        true
    }

    pub(super) fn is_being_released(&self, flush: &ClaimMessage) -> bool {
        self.prepared.iter().filter(|(id, _)| id.partition_key.0 == flush.rival_key).any(|(id, turn)| {
            let link = self.invocations[id].target.part.as_ref();
            turn.granted == turn.reservations.len()
                && link.is_some_and(|link| binary(link.transaction_id(*id)) != flush.reserved_by)
                && self.unique.releases(&turn.object, &turn.record, flush.value)
        })
    }

    fn request_next(&mut self, id: InvocationId) {
        let prepared = &self.prepared[&id];
        let inv = &self.invocations[&id];
        let sink = Some(Sink::new(id, inv.incarnation, prepared.granted as u32, Code::PREPARED_DONE));
        if let Some(reservation) = prepared.reservations.get(prepared.granted) {
            return self.send(OutboxBody::Claim(Box::new(ClaimMessage {
                action: ClaimAction::Reserve.into(),
                value: reservation.value,
                holder: prepared.object.key.clone(),
                sink,
                reserved_by: binary(inv.target.part.as_ref().map_or(id, |link| link.transaction_id(id))),
                rival_key: 0,
            })));
        }
        let (Some(link), [next, rest @ ..]) = (&inv.target.part, &inv.later[..]) else {
            return self.commit_prepared(id, &[]);
        };
        let link = PartLink {
            position: link.later[0].position,
            transaction: if link.is_first() { binary(id) } else { link.transaction.clone() },
            later: link.later[1..].to_vec(),
            refusal: None,
            patience_ms: link.patience_ms.max(FLOW_WAIT_MS),
        };
        let invoke = Invoke {
            target: next.target.clone().map(|target| Target { part: Some(Box::new(link)), ..target }),
            headers: Input::decode(inv.journal[0].1.clone()).unwrap_or_default().headers,
            parts: rest.to_vec(),
            invoked_by: binary(id),
            sink,
            ..next.clone()
        };
        self.send(OutboxBody::Invoke(Box::new(invoke)));
    }

    pub(super) fn answer_prepared(&mut self, id: InvocationId, completion: u32, mut outcome: Outcome) {
        let Some(prepared) = self.prepared.get(&id).filter(|it| it.granted == completion as usize) else { return };
        if let Some(reservation) = prepared.reservations.get(prepared.granted)
            && let Some(OutcomeKind::Failure(failure)) = &mut outcome.kind
        {
            let mark = std::mem::replace(failure, reservation.refusal()).metadata;
            failure.metadata.extend(mark);
        }
        self.decide(id, outcome);
    }

    pub(super) fn resolve(&mut self, id: InvocationId, verb: Verb) {
        let outcome = match verb {
            Verb::Commit => Outcome::success(Bytes::new()),
            _ => Outcome::failure(Failure::coded(409, CONFLICT, "an operator aborted the prepared turn")),
        };
        self.decide(id, outcome);
    }

    fn decide(&mut self, id: InvocationId, outcome: Outcome) {
        let Some(prepared) = self.prepared.get_mut(&id) else { return };
        match &outcome.kind {
            Some(OutcomeKind::Failure(failure)) => {
                let mut failure = failure.clone();
                let obstacle = Obstacle::take(&mut failure);
                self.counts.count("aborted turns");
                if prepared.is_erased && obstacle.is_some() {
                    failure = erased();
                } else if prepared.is_cancelled && obstacle.is_some() {
                    failure = Failure::new(409, "canceled");
                }
                if prepared.is_cancelled || prepared.is_erased || failure.code == GONE {
                    self.complete(id, &Outcome::failure(failure), EndCause::Order, true);
                } else {
                    self.postpone_or_fail(id, failure, obstacle);
                }
            }
            _ if prepared.granted < prepared.reservations.len() => {
                prepared.granted += 1;
                self.request_next(id);
            }
            Some(OutcomeKind::Success(later)) => self.commit_prepared(id, later),
            None => self.commit_prepared(id, &[]),
        }
    }

    fn commit_prepared(&mut self, id: InvocationId, later_results: &[u8]) {
        let PreparedModel { object, record, is_cancelled, .. } = self.prepared[&id].clone();
        self.counts.add("commits after a cancel", is_cancelled.into());
        let inv = &self.invocations[&id];
        let outcome = with_results(&inv.target, record.outcome.clone().unwrap_or_default(), later_results);
        if self.is_covered(id) {
            self.counts.count("commits during an erasure");
        } else {
            self.write_record(&object, &record, inv.terms.ttl);
        }
        self.send_messages(id, &record);
        self.complete(id, &outcome, EndCause::Itself, true);
    }

    /// Passes an order to the awaited successor. Returns `false` if the invocation awaits none.
    pub(super) fn forward(&mut self, id: InvocationId, verb: Verb) -> bool {
        let prepared = self.prepared.get_mut(&id).filter(|it| it.granted == it.reservations.len());
        let successor = self.invocations.get(&id).and_then(|inv| inv.later.first()?.id());
        let (Some(prepared), Some(successor)) = (prepared, successor) else { return false };
        if !prepared.is_cancelled {
            prepared.is_cancelled = true;
            self.counts.count("forwarded orders");
            self.send(OutboxBody::Control(Control::new(successor, verb)));
        }
        true
    }

    pub(super) fn forget_prepared(&mut self, id: InvocationId) {
        if let Some(prepared) = self.prepared.remove(&id) {
            self.unique.end_reservations(&prepared.object, prepared.reservations);
        }
    }

    /// Returns the invocation that holds the key that `id` needs.
    fn key_holder(&self, id: InvocationId) -> Option<InvocationId> {
        self.objects.get(&self.invocations.get(&id)?.target.object()?)?.queue.front().copied()
    }

    pub(super) fn admit_with_deadline(&mut self, id: InvocationId) {
        let inv = &self.invocations[&id];
        let link = inv.target.part.clone().filter(|link| !link.is_first() || !inv.chain.is_empty());
        let Some(link) = link else { return self.admit(id) };
        let patience = link.patience_ms.max(KEY_WAIT_MS);
        if let Some(holder) = self.key_holder(id).filter(|_| !link.is_first()) {
            let held = &self.invocations[&holder];
            let overtakes = held.target.form() != Form::Flow && inv.target.class().rank() < held.target.class().rank();
            let patience = if held.target.form() == Form::Flow { link.patience_ms } else { patience };
            if !overtakes && held.times.0.max(held.times.1).max(held.terms.execute_at) + patience <= self.log_time {
                return self.give_up(id, Some(holder), Obstacle::HeldKey);
            }
        }
        self.admit(id);
        if self.key_holder(id) != Some(id) {
            let wait = if link.is_first() { patience } else { link.patience_ms };
            self.timers.insert(Timer::key_wait(self.log_time + wait, id));
        }
    }

    pub(super) fn end_wait(&mut self, id: InvocationId) {
        let holder = self.invocations[&id].seq.and(self.key_holder(id));
        if holder == Some(id) {
            return;
        }
        let inv = &self.invocations[&id];
        let waited = self.log_time - inv.times.0;
        if waited >= KEY_WAIT_MS || inv.target.part.as_ref().is_none_or(|link| link.patience_ms != FLOW_WAIT_MS) {
            return self.give_up(id, holder, Obstacle::BusyKey);
        }
        let flow = self.key_holder(id).map(|held| &self.invocations[&held]).filter(|it| it.target.form() == Form::Flow);
        if flow.is_some_and(|it| it.times.0.max(it.times.1).max(it.terms.execute_at) + FLOW_WAIT_MS <= self.log_time) {
            return self.give_up(id, holder, Obstacle::HeldKey);
        }
        self.timers.insert(Timer::key_wait(self.log_time + FLOW_WAIT_MS - waited % FLOW_WAIT_MS, id));
    }

    fn give_up(&mut self, id: InvocationId, holder: Option<InvocationId>, obstacle: Obstacle) {
        let cause = match holder {
            Some(holder) => format!("invocation {holder} holds it"),
            None => "it is being erased".to_owned(),
        };
        self.counts.count("busy keys");
        let text = format!("the key was not free within {KEY_WAIT_MS} ms, because {cause}; nothing was changed");
        self.postpone_or_fail(id, Failure::coded(409, KEY_BUSY, text), Some(obstacle));
    }

    pub(super) fn holds_reads(&self, object: &ObjectId) -> bool {
        self.prepared.iter().any(|(id, prepared)| {
            prepared.object == *object && !prepared.record.changes.is_empty() && !self.invocations[id].later.is_empty()
        })
    }
}

impl Model {
    /// Checks that no prepared part waits for itself through other prepared parts.
    pub(crate) fn check_waits(&self) -> Check {
        let mut awaited = BTreeMap::new();
        for part in &self.parts {
            for id in part.prepared.keys() {
                let successor = part.invocations[id].later.first().and_then(Invoke::id);
                let holder = successor.and_then(|successor| self.part(successor).key_holder(successor));
                awaited.extend(holder.map(|holder| (*id, holder)));
            }
        }
        awaited.keys().try_for_each(|first| {
            let mut chain = std::iter::successors(Some(first), |id| awaited.get(*id));
            check(chain.nth(awaited.len() + 1).is_none(), Invariant::I39KeyOrder, || {
                format!("prepared parts wait in a cycle: {awaited:?}")
            })
        })
    }
}

/// Returns the outcome of a turn. That of a successful part also lists the values of the later parts.
pub(super) fn with_results(target: &Target, outcome: Outcome, later_results: &[u8]) -> Outcome {
    let (Some(link), Some(OutcomeKind::Success(own))) = (&target.part, &outcome.kind) else { return outcome };
    let later: Vec<&RawValue> = serde_json::from_slice(later_results).unwrap_or_default();
    let mut values = vec![(link.position, serde_json::from_slice::<&RawValue>(own).ok())];
    values.extend(link.later.iter().enumerate().map(|(index, part)| (part.position, later.get(index).copied())));
    if link.is_first() {
        values.sort_by_key(|(position, _)| *position);
    }
    let values: Vec<_> = values.into_iter().map(|(_, value)| value).collect();
    Outcome::success(serde_json::to_vec(&values).expect("the values are JSON").into())
}

/// Names a part in its own failure.
pub(super) fn with_position(target: &Target, outcome: &Outcome, by: EndCause) -> Outcome {
    match (&target.part, outcome.kind.clone()) {
        (Some(link), Some(OutcomeKind::Failure(failure))) if failure.part().is_none() => Outcome::failure(match by {
            EndCause::Order => failure.at_position(link.position),
            EndCause::Itself | EndCause::Exhaustion => failure.in_part(link.position, target),
        }),
        _ => outcome.clone(),
    }
}

pub(super) fn compare(view: &dyn RawView, part: &PartitionModel) -> Check {
    part.check_letter_causes()?;
    let rows = all::<Prepared>(view)?;
    let found = rows.iter().map(|(id, row)| (id, &row.record.changes, row.granted as usize, row.is_cancelled));
    let expected = part.prepared.iter().map(|(id, it)| (id, &it.record.changes, it.granted, it.is_cancelled));
    same(Invariant::I36Atomic, part, "prepared turns", &found.collect(), &expected.collect())?;

    let rows = all::<LaterParts>(view)?;
    let found = rows.iter().map(|(id, row)| (id, &row.parts));
    let expected = part.invocations.iter().map(|(id, inv)| (id, &inv.later)).filter(|(_, later)| !later.is_empty());
    same(Invariant::I36Atomic, part, "later parts", &found.collect(), &expected.collect())
}
