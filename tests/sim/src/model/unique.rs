//! The claims on unique values. The workload drops no unique index, and each one is built in a single chunk.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{OutboxBody, Outcome, Response, Turn};
use abide_model::id::{ObjectId, PartitionKey};
use abide_model::index::claim::{ClaimAction, ClaimMessage, Reservation, UniqueValue};
use abide_model::index::{IndexCommand, IndexDefinition, IndexId};
use abide_model::protocol::Failure;
use abide_model::table::{Claims, Duplicates};
use abide_model::transaction::Obstacle;
use abide_model::view::RawView;
use bytes::Bytes;

use super::compare::{all, same};
use super::{Model, PartitionModel};
use crate::violation::{Check, Invariant, check};

type MemberFields = BTreeMap<String, Bytes>;

#[derive(Debug, Default)]
pub(super) struct UniqueModel {
    indexes: BTreeMap<IndexId, IndexDefinition>,
    /// The indexes whose stored values all have their claims.
    confirmed: BTreeSet<IndexId>,
    /// The keys that claim each value of this partition, with the transactions that have only reserved it.
    claims: BTreeMap<UniqueValue, BTreeMap<String, Bytes>>,
    /// The members as of the previous command.
    members: BTreeMap<ObjectId, MemberFields>,

    // The events of the current command.
    added: BTreeSet<IndexId>,
    changed: BTreeSet<ObjectId>,
    ended: Vec<(ObjectId, UniqueValue)>,
}

impl UniqueModel {
    pub(super) fn apply_index(&mut self, command: &IndexCommand) {
        if command.confirms_claims {
            self.confirmed.insert(command.definition.id());
        } else {
            self.add_index(&command.definition);
        }
    }

    pub(super) fn can_check(&self, value: UniqueValue) -> bool {
        self.confirmed.contains(&IndexId(value.index))
    }

    pub(super) fn releases(&self, object: &ObjectId, turn: &Turn, value: UniqueValue) -> bool {
        let id = IndexId(value.index);
        let Some(index) = self.indexes.get(&id).filter(|index| index.service == object.service) else { return false };
        let written = turn.changes.iter().rfind(|change| change.field == index.fields[0].name);
        turn.removal.as_ref().is_some_and(|removal| removal.deletes_object || removal.erases_own_key)
            || written.is_some_and(|it| UniqueValue::of(id, index, &object.key, it.value.as_deref()) != Some(value))
    }

    fn add_index(&mut self, definition: &IndexDefinition) {
        if definition.is_unique && self.indexes.insert(definition.id(), definition.clone()).is_none() {
            self.added.insert(definition.id());
        }
    }

    pub(super) fn note_change(&mut self, object: &ObjectId) {
        if object.service == "Member" {
            self.changed.insert(object.clone());
        }
    }

    pub(super) fn end_reservations(&mut self, object: &ObjectId, reservations: Vec<Reservation>) {
        self.ended.extend(reservations.into_iter().map(|reservation| (object.clone(), reservation.value)));
    }

    fn value(&self, index: IndexId, object: &ObjectId, fields: &MemberFields) -> Option<UniqueValue> {
        let definition = &self.indexes[&index];
        UniqueValue::of(index, definition, &object.key, Some(fields.get(definition.unique_field()?)?))
    }
}

impl PartitionModel {
    fn fields_of(&self, object: &ObjectId) -> MemberFields {
        self.objects.get(object).map(|member| member.fields.clone()).unwrap_or_default()
    }

    /// Adds the indexes that a turn declares, and returns the values that the turn gains in them.
    pub(super) fn reservations(&mut self, object: &ObjectId, turn: &Turn) -> Vec<Reservation> {
        let mut reservations = Vec::new();
        for definition in &turn.unique {
            self.unique.add_index(definition);
            let written = turn.changes.iter().filter_map(|change| Some((change.field.clone(), change.value.clone()?)));
            let old = self.unique.value(definition.id(), object, &self.fields_of(object));
            let new = self.unique.value(definition.id(), object, &written.collect()).filter(|new| Some(*new) != old);
            reservations.extend(new.map(|value| Reservation { value, field: definition.fields[0].name.clone() }));
        }
        reservations.sort_by_key(|reservation| reservation.value.index);
        reservations
    }

    fn move_claim(&mut self, object: &ObjectId, old: Option<UniqueValue>, new: Option<UniqueValue>) {
        for (action, value) in [(ClaimAction::Release, old), (ClaimAction::Record, new)] {
            if let Some(value) = value.filter(|_| old != new) {
                let holder = object.key.clone();
                let message = ClaimMessage { action: action.into(), value, holder, ..ClaimMessage::default() };
                self.send(OutboxBody::Claim(Box::new(message)));
            }
        }
    }

    pub(super) fn take_claim(&mut self, message: ClaimMessage) {
        let action = message.action();
        if action == ClaimAction::Flush {
            let next = if self.is_being_released(&message) { ClaimAction::Defer } else { ClaimAction::Recheck };
            let recheck = ClaimMessage { action: next.into(), ..message };
            return self.send(OutboxBody::Claim(Box::new(recheck)));
        }
        let holders = self.unique.claims.entry(message.value).or_default();
        let rivals: Vec<_> = holders.clone().into_iter().filter(|(key, _)| *key != message.holder).collect();
        if action == ClaimAction::Record || (action == ClaimAction::Reserve && rivals.is_empty()) {
            holders.insert(message.holder.clone(), message.reserved_by.clone());
            self.counts.add("duplicate values", u64::from(!rivals.is_empty()));
        } else if !matches!(action, ClaimAction::Recheck | ClaimAction::Defer) {
            holders.remove(&message.holder);
        }
        let obstructed = |obstacle: Obstacle| Outcome::failure(obstacle.mark(Failure::default()));
        let outcome = match (action, &rivals[..]) {
            (ClaimAction::Record | ClaimAction::Release, _) => return,
            (ClaimAction::Reserve, []) => Outcome::success(Bytes::new()),
            (ClaimAction::Reserve, [(key, by)]) if by.is_empty() => {
                let rival_key = PartitionKey::of(key).0;
                let flush = ClaimMessage { action: ClaimAction::Flush.into(), rival_key, ..message };
                return self.send(OutboxBody::Claim(Box::new(flush)));
            }
            (ClaimAction::Defer, _) => obstructed(Obstacle::Reservation),
            (_, []) => obstructed(Obstacle::Release),
            (_, [(_, by)]) if !by.is_empty() && *by != message.reserved_by => obstructed(Obstacle::Reservation),
            _ => Outcome::failure(Failure::default()),
        };
        self.counts.count(if outcome.is_failure() { "refused values" } else { "granted values" });
        self.send(OutboxBody::Response(Response { sink: message.sink, outcome: Some(outcome), callee: Bytes::new() }));
    }

    /// Makes the claims follow the net changes of a command.
    pub(super) fn settle_claims(&mut self) {
        for (object, reserved) in std::mem::take(&mut self.unique.ended) {
            if self.unique.value(IndexId(reserved.index), &object, &self.fields_of(&object)) != Some(reserved) {
                self.move_claim(&object, Some(reserved), None);
            }
        }
        for index in std::mem::take(&mut self.unique.added) {
            for (object, fields) in self.unique.members.clone() {
                self.move_claim(&object, None, self.unique.value(index, &object, &fields));
            }
        }
        for object in std::mem::take(&mut self.unique.changed) {
            let after = self.fields_of(&object);
            let before = self.unique.members.insert(object.clone(), after.clone()).unwrap_or_default();
            for index in self.unique.indexes.keys().copied().collect::<Vec<_>>() {
                let [old, new] = [&before, &after].map(|fields| self.unique.value(index, &object, fields));
                self.move_claim(&object, old, new);
            }
        }
    }
}

impl Model {
    /// Checks the field that both builds declare as unique.
    pub(crate) fn check_logins(&self) -> Check {
        let members = self.parts.iter().flat_map(|part| part.unique.members.values());
        let mut taken = BTreeSet::new();
        members.filter_map(|fields| fields.get("login")).filter(|json| **json != "null").try_for_each(|login| {
            check(taken.insert(login), Invariant::I40Unique, || format!("two members have the login {login:?}"))
        })
    }
}

pub(super) fn compare(view: &dyn RawView, part: &PartitionModel) -> Check {
    let claims = &part.unique.claims;
    let found = all::<Claims>(view)?.into_iter().map(|(claim, row)| (claim, row.reserved_by));
    let expected =
        claims.iter().flat_map(|(value, holders)| holders.iter().map(|(key, by)| ((*value, key.clone()), by.clone())));
    same(Invariant::I40Unique, part, "claims", &found.collect(), &expected.collect())?;

    let found = all::<Duplicates>(view)?.into_iter().map(|(value, _)| value);
    let expected = claims.iter().filter(|(_, holders)| holders.len() > 1).map(|(value, _)| *value);
    same(Invariant::I40Unique, part, "duplicates", &found.collect(), &expected.collect())
}
