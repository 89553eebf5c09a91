//! Passes the items of a page to their checks, and assembles the report.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use abide_sdk::host::hiding_values;

use super::FindingKind::{Migrated, Needed, Removed, Unknown, Unneeded};
use super::code::{BuildCode, RunningBuild};
use super::export::WorkKind;
use super::indexes::IndexCheck;
use super::rollback::Risk;
use super::tally::Tally;
use super::{CheckError, CheckReport, ExportIndex, ExportPage, NewBuild, Rollback};
use super::{interfaces, leftovers, rollback, state, work};

pub(super) struct Checker<'a> {
    build: &'a NewBuild,
    index: &'a ExportIndex,
    indexes: IndexCheck<'a>,
    new: BuildCode,
    running: RunningBuild<'a>,
    /// The ids of the messages that were checked in an outbox.
    in_flight: BTreeSet<String>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(build: &'a NewBuild, index: &'a ExportIndex) -> Result<Self, CheckError> {
        if let Some(conflict) = build.registry.conflict() {
            return Err(CheckError::Conflict(conflict.to_owned()));
        }
        if index.partitions == 0 {
            return Err(CheckError::Source("the cluster has no partitions".to_owned()));
        }
        let new = BuildCode::of(&build.registry);
        let code = index.code.as_ref();
        let is_same_program = build.fingerprint.is_some() && build.fingerprint == index.fingerprint;
        // One program may choose its bindings when it starts.
        let running = RunningBuild { code, is_identical: is_same_program && code == Some(&new) };
        let indexes = IndexCheck::new(&build.registry, &new, index);
        Ok(Self { build, index, indexes, new, running, in_flight: BTreeSet::new() })
    }

    /// Checks a page of an outbox. Call it for all outboxes first: a message leaves its outbox only after it has
    /// arrived, so it cannot evade both reads.
    pub(super) fn check_outbox(&mut self, page: ExportPage, tally: &mut Tally) {
        self.in_flight.extend(page.work.iter().map(|item| item.name.clone()));
        self.check_items(page, tally);
    }

    pub(super) fn check(&self, mut page: ExportPage, tally: &mut Tally) {
        page.work.retain(|item| item.kind() != WorkKind::Message || !self.in_flight.contains(&item.name));
        self.check_items(page, tally);
    }

    fn check_items(&self, page: ExportPage, tally: &mut Tally) {
        if self.build.hides_values {
            hiding_values(|| self.check_each(page, tally));
        } else {
            self.check_each(page, tally);
        }
    }

    fn check_each(&self, page: ExportPage, tally: &mut Tally) {
        let registry = &self.build.registry;
        // A bound type takes precedence over a deployed service of the same name.
        let is_native = |service: &str| !self.index.deployed.contains(service) || registry.get(service).is_some();
        // A renamed type sees only the state under its first name.
        let owner = |service: &str| registry.get(service).filter(|code| code.descriptor().name == service);
        let same_fields =
            |service: &str| self.running.code.map(|old| old.same_fields(&self.new, service)).unwrap_or_default();
        // Objects arrive ordered by type, so each run needs one lookup.
        for objects in page.objects.chunk_by(|one, other| one.service == other.service) {
            if is_native(&objects[0].service) {
                let code = owner(&objects[0].service);
                let same_fields = same_fields(&objects[0].service);
                for object in objects {
                    state::check_object(code.as_deref(), object, Some(&self.indexes), &same_fields, tally);
                }
            }
        }
        for waits in page.waits.iter().filter(|waits| is_native(&waits.service)) {
            state::check_waits(owner(&waits.service).as_deref(), waits, &same_fields(&waits.service), tally);
        }
        for batch in page.entries.iter().filter(|batch| is_native(&batch.object.service)) {
            let service = batch.object.service.as_str();
            state::check_entries(owner(service).as_deref(), batch, &same_fields(service), tally);
        }
        tally.indexes.extend(page.indexes.into_iter().map(|index| (index.id(), index)));
        for item in page.work.into_iter().filter(|item| is_native(&item.target.service)) {
            self.indexes.check_work(&item, tally);
            work::check(self.build, self.running, item, tally);
        }
    }

    pub(super) fn finish(&self, mut tally: Tally) -> CheckReport {
        let read = tally.read;
        let stored_indexes = std::mem::take(&mut tally.indexes);
        let is_note = |kind| matches!(kind, Removed | Migrated | Needed | Unneeded | Unknown);
        let (mut notes, mut findings): (Vec<_>, Vec<_>) = tally.into_findings().partition(|found| is_note(found.kind));
        let new = &self.new;
        if let Some(running) = self.running.code {
            findings.extend(work::renamed_signals(running, new));
            findings.extend(interfaces::changed_indexes(running, new));
            findings.extend(interfaces::changed_visitors(running, new));
            notes.extend(interfaces::published_indexes(running, new));
        }
        if let Some(columns) = &self.build.columns {
            findings.extend(interfaces::changed_columns(&self.index.columns, columns));
        }
        let mut risks = Vec::from_iter(self.index.has_other_builds.then(Risk::of_other_builds));
        if !self.running.is_identical {
            risks.extend(rollback::risks(self.running.code, new, &notes));
            risks.extend(self.indexes.risks(&stored_indexes, new, &notes).into_iter().map(Risk::of_overlap));
        }
        if self.index.has_rolling_deploys() {
            let of_overlap = risks.iter().filter(|risk| risk.fails_rolling_deploy(self.index.switches_once));
            findings.extend(of_overlap.map(|risk| risk.finding.clone()));
        }

        findings.sort_by(|one, other| one.service.cmp(&other.service));
        let mut risks: Vec<_> = risks.into_iter().map(|risk| risk.finding).collect();
        risks.sort_by(|one, other| one.service.cmp(&other.service));
        leftovers::add_notes(self.running.code, new, &findings, &mut notes);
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
