//! Passes the items of a page to their checks, and assembles the report.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::code::BuildCode;
use super::indexes::IndexCheck;
use super::tally::Tally;
use super::{CheckError, CheckReport, ExportIndex, ExportPage, FindingKind, NewBuild, Rollback};
use super::{leftovers, rollback, state, work};

pub(super) struct Checker<'a> {
    build: &'a NewBuild,
    index: &'a ExportIndex,
    indexes: IndexCheck<'a>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(build: &'a NewBuild, index: &'a ExportIndex) -> Result<Self, CheckError> {
        match build.registry.conflict() {
            Some(conflict) => Err(CheckError::Conflict(conflict.to_owned())),
            None if index.partitions == 0 => Err(CheckError::Source("the cluster has no partitions".to_owned())),
            None => Ok(Self { build, index, indexes: IndexCheck::new(&build.registry, index) }),
        }
    }

    pub(super) fn check(&self, page: ExportPage, tally: &mut Tally) {
        let registry = &self.build.registry;
        // A bound type takes precedence over a deployed service of the same name.
        let is_native = |service: &str| !self.index.deployed.contains(service) || registry.get(service).is_some();
        // A renamed type sees only the state under its first name.
        let owner = |service: &str| registry.get(service).filter(|code| code.descriptor().name == service);
        // Objects arrive ordered by type, so each run needs one lookup.
        for objects in page.objects.chunk_by(|one, other| one.service == other.service) {
            if is_native(&objects[0].service) {
                let code = owner(&objects[0].service);
                objects.iter().for_each(|object| state::check_object(code.as_deref(), object, &self.indexes, tally));
            }
        }
        for batch in page.entries.iter().filter(|batch| is_native(&batch.object.service)) {
            state::check_entries(owner(&batch.object.service).as_deref(), batch, tally);
        }
        tally.indexes.extend(page.indexes.into_iter().map(|index| (index.id(), index)));
        for item in page.work.into_iter().filter(|item| is_native(&item.target.service)) {
            self.indexes.check_work(&item, tally);
            work::check(self.build, self.index.code.as_ref(), item, tally);
        }
    }

    pub(super) fn finish(&self, mut tally: Tally) -> CheckReport {
        let read = tally.read;
        let stored_indexes = std::mem::take(&mut tally.indexes);
        let is_note = |kind| {
            matches!(kind, FindingKind::Removed | FindingKind::Migrated | FindingKind::Needed | FindingKind::Unneeded)
        };
        let (mut notes, mut findings): (Vec<_>, Vec<_>) = tally.into_findings().partition(|found| is_note(found.kind));
        let new = BuildCode::of(&self.build.registry);
        let running = self.index.code.as_ref();
        findings.extend(running.iter().flat_map(|running| work::renamed_signals(running, &new)));
        findings.sort_by(|one, other| one.service.cmp(&other.service));
        let mut risks = rollback::risks(running, &new, &notes);
        risks.extend(self.indexes.risks(&stored_indexes, &notes));
        risks.sort_by(|one, other| one.service.cmp(&other.service));
        leftovers::add_notes(running, &new, &findings, &mut notes);
        notes.extend(self.indexes.notes(&stored_indexes));
        notes.sort_by(|one, other| one.service.cmp(&other.service));
        CheckReport { findings, notes, rollback: Rollback::new(risks), read }
    }
}

/// Runs user code, and returns the message of its panic as an error.
pub(super) fn guarded<T>(user_code: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(user_code)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        format!("the new code panics: {}", text.unwrap_or("no message"))
    })
}
