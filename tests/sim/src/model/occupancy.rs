//! Occupied objects. Each object of the workload has at most one presence handler.

use abide_model::command::{Access, Form, Invoke, Occupy, Target};
use abide_model::table::Occupancies;
use abide_model::view::RawView;

use super::PartitionModel;
use super::compare::{all, same};
use crate::violation::{Check, Invariant};

impl PartitionModel {
    /// The workload deletes no object with a waiting `occupied` turn, and never reaches the limit of such turns.
    pub(super) fn occupy(&mut self, command: &Occupy) {
        let Some(room) = &command.target else { return };
        let Some(obj) = room.object().and_then(|object| self.objects.get_mut(&object)) else { return };
        if obj.is_occupied == command.is_occupied || obj.fields.is_empty() {
            return;
        }
        obj.is_occupied = command.is_occupied;
        let state_ttl_ms = command.state_ttl_ms.unwrap_or(obj.ttl);

        let target = Target {
            service: room.service.clone(),
            handler: command.turn.clone(),
            key: room.key.clone(),
            access: Access::Exclusive.into(),
            form: Form::Turn.into(),
            waits_for_code: true,
            ..Target::default()
        };
        self.counts.count(if command.is_occupied { "occupied rooms" } else { "emptied rooms" });
        self.accept(&Invoke {
            id: command.id.clone(),
            target: Some(target),
            input: command.is_occupied.to_string().into(),
            one_way: true,
            state_ttl_ms,
            journal_retention_ms: command.journal_retention_ms,
            random_secret: command.random_secret,
            ..Invoke::default()
        });
    }
}

pub(super) fn compare(view: &dyn RawView, part: &PartitionModel) -> Check {
    let found: Vec<_> = all::<Occupancies>(view)?.into_iter().map(|(key, _)| key.object).collect();
    let occupied = part.objects.iter().filter(|(_, obj)| obj.is_occupied);
    let expected: Vec<_> = occupied.map(|(object, _)| object.clone()).collect();
    same(Invariant::I4EffectOnce, part, "occupancies", &found, &expected)
}
