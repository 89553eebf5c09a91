//! Connects the turns of a loaded object with its stored fields.

use abide_model::collection::CollectionId;
use abide_model::protocol::Failure;

use super::capture::{SavedState, StateReport, admit_turn, capture, capture_turn, refused_write};
use super::non_finite::LOSS_REASON;
use super::read_back::{ReadBack, RefusedField, Settlement};
use super::reuse::{JsonOffer, large_fields, warn_of_size};
use super::upgrade::{LoadedStruct, WriterForm};
use super::writer::StateWriter;
use crate::collection::source::EntrySource;
use crate::executable::{Executable, Instance};
use crate::fields::{Fields, StateError};
use crate::observer::{self, DeployRule};

/// Turns in a row that change all large fields, after which the next one is expected to do so too.
const REUSE_TRIES: u8 = 3;

/// The record of a loaded object that its turns need to keep the data of other builds.
#[derive(Default)]
pub struct Baseline {
    is_taken: bool,
    needs_reload: bool,
    /// The number of further saves that compare large fields before they encode them.
    reuse_tries: u8,
    /// `None` in the usual case that the stored fields are exactly those of the struct.
    writer: Option<Box<StateWriter>>,
    /// The encodings of copies that differ from the written JSON, if only in the order of a hash map.
    settled: Fields,
}

impl Baseline {
    /// Compares `instance` with the fields from which it was loaded. Call it before each turn.
    ///
    /// # Errors
    /// [`StateError`] when a field does not serialize.
    #[inline]
    pub fn take(
        &mut self,
        service: &dyn Executable,
        instance: &dyn Instance,
        stored: &Fields,
    ) -> Result<(), StateError> {
        if std::mem::replace(&mut self.is_taken, true) {
            return Ok(());
        }
        self.writer = None;
        let layout = instance.layout();
        let has_records = layout.has_aliases() || layout.migrate.is_some();
        if stored.is_empty() && !has_records {
            return Ok(());
        }
        let offer = JsonOffer::new(stored);
        self.reuse_tries = if offer.is_some() { REUSE_TRIES } else { 0 };
        let (seen, report) = capture(false, || instance.fields())?;
        if seen != *stored || has_records {
            let object = LoadedStruct { service, layout, stored, seen: &seen };
            let upgrade = object.upgrade(WriterForm::Turn, &report.non_finite_fields())?;
            self.needs_reload = !upgrade.unwritten.is_empty();
            self.writer = Some(Box::new(StateWriter::new(layout, seen, upgrade)));
        }
        Ok(())
    }

    /// Returns the state to store after a turn that began with `stored`, or the failure that refuses it. A new
    /// collection gets its id from `create`, and reads from `source`, which is created if needed.
    ///
    /// # Errors
    /// [`StateError`] when a field does not serialize.
    #[inline]
    pub fn save(
        &mut self,
        service: &dyn Executable,
        instance: &dyn Instance,
        stored: &Fields,
        source: &mut Option<EntrySource>,
        create: impl FnMut() -> CollectionId,
    ) -> Result<Result<SavedState, Failure>, StateError> {
        let _offer = if self.reuse_tries > 0 { JsonOffer::new(self.written(stored)) } else { None };
        let _settled = if self.settled.is_empty() { None } else { JsonOffer::new(&self.settled) };
        let (mut fields, mut report) = capture_turn(instance)?;
        if (!report.is_proved() || !self.settled.is_empty()) && report.refused.is_empty() {
            self.settle(instance, stored, &mut fields, &mut report);
        }
        if report.has_large_field {
            let earlier = self.written(stored);
            let has_unchanged = large_fields(&fields).any(|(name, json)| earlier.get(name) == Some(json));
            self.reuse_tries = if has_unchanged { REUSE_TRIES } else { self.reuse_tries.saturating_sub(1) };
            warn_of_size(service, &fields, &report);
        }
        let saved = admit_turn(service, fields, &report, stored, source, create)?;
        if self.writer.is_none() {
            return Ok(saved);
        }
        Ok(saved.and_then(|saved| {
            let fields = self.write(service, stored, saved.fields);
            match instance.layout().lost_non_finite(service, stored, &fields, &report.non_finite_fields()) {
                Some(field) => Err(refused_write(&RefusedField::new(&field, LOSS_REASON).reason)),
                None => Ok(SavedState { fields, ..saved }),
            }
        }))
    }

    /// Returns the encoding of the struct at its load or its last write.
    fn written<'a>(&'a self, stored: &'a Fields) -> &'a Fields {
        self.writer.as_ref().map_or(stored, |writer| &writer.seen)
    }

    /// Replaces the changed fields with their copies. A copy that no handler has changed keeps its written JSON.
    fn settle(&mut self, instance: &dyn Instance, stored: &Fields, fields: &mut Fields, report: &mut StateReport) {
        let written = self.written(stored);
        let is_unchanged = &|name: &str| {
            let before = self.settled.get(name).or_else(|| written.get(name));
            stored.contains_key(name) && before == fields.get(name)
        };
        let settlement = instance.settle(ReadBack { fields, report, is_unchanged, stored });
        fields.append(&mut report.normal_forms);
        let needs_reload = matches!(settlement, Settlement::NeedsReload);
        let mut current = match settlement {
            Settlement::Replaced(current) => current,
            Settlement::Kept if self.settled.is_empty() => return,
            Settlement::Kept | Settlement::NeedsReload => fields.clone(),
        };
        for (name, json) in fields.iter_mut().filter(|(name, json)| self.settled.get(*name) == Some(json)) {
            *json = written.get(name).unwrap_or(json).clone();
        }
        // Otherwise the next turn compares the struct with the stored fields, as it does after a load.
        self.is_taken = current == *fields || instance.layout().has_separate_fields && current.keys().eq(fields.keys());
        current.retain(|name, json| self.is_taken && fields[name] != *json);
        self.settled = current;
        self.needs_reload |= needs_reload;
    }

    /// Returns whether the struct may hold more than is stored, for example with `skip_serializing`. The next
    /// handler must not see that, because it would not after a restart.
    #[inline]
    #[must_use]
    pub fn needs_reload(&self) -> bool {
        self.needs_reload
    }

    /// Returns whether the value of a field comes from `migrate` or an alias, and not from a handler.
    #[must_use]
    pub fn is_converted(&self, field: &str) -> bool {
        self.writer.as_ref().is_some_and(|writer| writer.is_converted(field))
    }

    /// Returns the fields to store in place of `stored`, after a turn left the struct encoding as `after`.
    #[inline]
    pub fn write(&mut self, service: &dyn Executable, stored: &Fields, after: Fields) -> Fields {
        let writer = self.writer.as_mut().filter(|_| observer::keeps(DeployRule::KeepsUnknownFields));
        let Some(writer) = writer else { return after };
        let next = writer.write(service, stored, after);
        if writer.is_spent(&next) {
            self.writer = None;
        }
        next
    }

    /// Returns an upper bound for its memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let seen = self.writer.iter().flat_map(|writer| &writer.seen);
        seen.chain(&self.settled).map(|(name, value)| name.len() + value.len()).sum()
    }
}
