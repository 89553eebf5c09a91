//! Compares the indexes of the new build with the stored ones, and with the stored state.
//!
//! An index reads stored fields, but a handler sees them after `migrate`, `removed` and aliases.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{Access, Form};
use abide_model::index::{IndexDefinition, IndexId};
use abide_sdk::Registry;
use abide_sdk::host::{MOVES, StateComparison, StateFit};
use abide_sdk::service::Fields;

use super::FindingKind::{Indexed, Migrated, Misindexed, Removed, Rollback, Unchecked, Unneeded};
use super::code::BuildCode;
use super::export::{ExportedObject, ExportedWork, WorkKind};
use super::tally::{Item, Place, Tally};
use super::unique::{UniqueCandidate, UniqueCheck};
use super::{ExportIndex, Finding, FindingKind};

/// The stored versions that are not being dropped.
pub(super) type StoredDefinitions = BTreeMap<IndexId, IndexDefinition>;

pub(super) struct IndexCheck<'a> {
    registry: &'a Registry,
    cluster: &'a ExportIndex,
    declared: Vec<IndexDefinition>,
    /// The types with `migrate`, which can give two objects one value of a unique field.
    migrating: BTreeSet<String>,
    unique: UniqueCheck,
}

impl<'a> IndexCheck<'a> {
    pub(super) fn new(registry: &'a Registry, new: &BuildCode, cluster: &'a ExportIndex) -> Self {
        let declared = registry.bound().flat_map(|code| code.indexes()).map(|index| index.definition).collect();
        let migrating = new.current.iter().filter(|code| code.storage.as_ref().is_some_and(|it| it.has_migrate));
        let migrating = migrating.map(|code| code.name.clone()).collect();
        Self { registry, cluster, declared, migrating, unique: UniqueCheck::default() }
    }

    /// Reports the indexes that would list `object` under another value than its handlers see, or as a duplicate.
    pub(super) fn check_object(&self, object: &ExportedObject, comparison: &StateComparison, tally: &mut Tally) {
        let StateComparison { fit, loaded, .. } = comparison;
        let service = object.service.as_str();
        for index in self.declared.iter().filter(|index| index.service == service) {
            if index.is_unique && (self.migrating.contains(service) || !self.is_running(index)) {
                let is_new = !self.is_running(index) || index.fields.iter().any(|field| is_converted(fit, &field.name));
                self.unique.check_object(index, UniqueCandidate { key: &object.key, loaded, is_new }, tally);
            }
            let mut names = index.fields.iter().map(|field| &field.name);
            let mut add = |message: String, remedy: &str| {
                let item = Item { unit: "object", name: &object.key };
                tally.add(Misindexed, Place { service, subject: &subject(index) }, item, &message, remedy);
            };
            if let Some(name) = names.clone().find(|name| is_moved(&object.fields, name)) {
                add(
                    format!("another build has renamed `{name}`, so the index sees its default"),
                    "give the field its stored name",
                );
            } else if let Some(name) = names.find(|name| is_converted(fit, name)) {
                add(
                    format!("`migrate` or an alias changes `{name}`, but queries use the stored value"),
                    &format!("accept this finding, and run `abide state migrate {service}` right after the deploy"),
                );
            }
        }
    }

    /// Reports a waiting flow whose object gains a unique field. A replay cannot show the writes that lie ahead.
    pub(super) fn check_work(&self, work: &ExportedWork, tally: &mut Tally) {
        let target = &work.target;
        let is_waiting = matches!(work.kind(), WorkKind::Message | WorkKind::Flow | WorkKind::OmittedFlow);
        if !is_waiting || target.form() != Form::Flow || target.access() != Access::Exclusive {
            return;
        }
        let added = self.declared.iter().filter(|index| index.service == target.service && !self.is_running(index));
        for field in added.filter_map(IndexDefinition::unique_field) {
            let place = Place { service: &target.service, subject: &format!("unique({field})") };
            let message = "the field becomes unique, so these flows fail halfway if they give it a new value";
            let remedy = "let them finish, and set the field only in turns; if no flow sets it, accept this finding";
            tally.add(Unchecked, place, Item { unit: "flow", name: &work.name }, message, remedy);
        }
    }

    /// Returns a note for each index that the deploy builds, rebuilds or leaves unused.
    pub(super) fn notes(&self, stored: &StoredDefinitions) -> Vec<Finding> {
        const FOLLOW: &str = "follow the progress with `abide indexes list --watch`";
        let mut notes = Vec::new();
        for index in self.declared.iter().filter(|index| !stored.contains_key(&index.id()) && !self.is_running(index)) {
            let message = match stored.values().any(|old| old.is_version_of(index)) {
                true => "the index has changed and will be rebuilt; the new build's queries can fail until it is ready",
                false => "the index will be built; its queries fail until it is ready",
            };
            notes.push(finding(Indexed, index, message, FOLLOW));
        }
        for index in stored.values() {
            let IndexDefinition { service, name, .. } = index;
            let is_deployed = self.cluster.deployed.contains(service) && self.registry.get(service).is_none();
            if !is_deployed && !self.declared.iter().any(|new| new.is_version_of(index)) {
                let message = "the new build does not declare this index, so the ingress no longer serves it";
                let remedy = format!("run `abide indexes drop {service} {name}` once you will not roll back");
                notes.push(finding(Unneeded, index, message, &remedy));
            }
        }
        one_per_index(notes)
    }

    /// Returns a risk for each index of the running build whose field the new build moves, deletes or converts.
    pub(super) fn risks(&self, stored: &StoredDefinitions, new: &BuildCode, notes: &[Finding]) -> Vec<Finding> {
        let mut risks = Vec::new();
        // Snapshots do not describe the running code, so it may use any stored version.
        for index in stored.values().filter(|index| self.cluster.code.is_none() || self.is_running(index)) {
            let Some(code) = new.service(&index.service) else { continue };
            let mut changed: Vec<_> = code.storage.iter().flat_map(|it| it.aliases.union(&it.removed)).collect();
            let rewrites =
                notes.iter().filter(|it| it.service == index.service && matches!(it.kind, Migrated | Removed));
            changed.extend(rewrites.map(|note| &note.subject));
            if let Some(field) = index.fields.iter().find(|field| changed.contains(&&field.name)) {
                let message = format!(
                    "the new build renames, removes or migrates `{}`, so the running build's queries can miss the \
                     objects that it writes",
                    field.name
                );
                let remedy = "remove the index in one release, and change the field in the next";
                risks.push(finding(Rollback, index, &message, remedy));
            } else if let Some(rename) = self.declared.iter().flat_map(|new| index.renames_by(new)).next() {
                let message = format!(
                    "the new build stores {} of `{}` as {}, so the running build's queries of that variant will fail",
                    rename.known, rename.field, rename.stored
                );
                risks.push(finding(Rollback, index, &message, "keep the stored name with serde's `rename`"));
            }
        }
        one_per_index(risks)
    }

    fn is_running(&self, index: &IndexDefinition) -> bool {
        self.cluster.declared_indexes.contains(&index.id().0)
    }
}

fn is_converted(fit: &StateFit, name: &String) -> bool {
    fit.migrated.contains(name) || fit.removed.contains(name) || fit.renamed.iter().any(|(_, new)| new == name)
}

/// Returns whether the value of `name` is stored under the name that a later build gave it.
fn is_moved(fields: &Fields, name: &str) -> bool {
    let Some(moves) = fields.get(MOVES).filter(|_| !fields.contains_key(name)) else { return false };
    let moves: BTreeMap<String, String> = serde_json::from_slice(moves).unwrap_or_default();
    moves.get(name).is_some_and(|new| fields.contains_key(new))
}

fn subject(index: &IndexDefinition) -> String {
    format!("index({})", index.name)
}

fn finding(kind: FindingKind, index: &IndexDefinition, message: &str, remedy: &str) -> Finding {
    Finding::new(kind, Place { service: &index.service, subject: &subject(index) }, message, remedy)
}

/// The versions of an index share the id of their findings.
fn one_per_index(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by(|one, other| one.id.cmp(&other.id));
    findings.dedup_by(|one, other| one.id == other.id);
    findings
}
