//! Compares all stored types of a build with their histories.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use abide_sdk::Registry;
use abide_sdk::host::Executable;

use super::arguments::{Arguments, stored_members};
use super::form::StoredForm;
use super::history::{PATH_SEPARATORS, TypeHistory, field_of};
use super::refusal::{IncompatibleTypes, TypeFault, full_path};
use super::sample::{CAN_SAMPLE, Misread, Sample};
use super::search::{ObjectSource, harmful_conflicts, has_objects, unconverted_paths};
use crate::check::CheckError;

/// The histories by the stored names of their types.
pub(crate) type TypeHistories = BTreeMap<String, TypeHistory>;

/// The types that a program binds.
pub(crate) struct BuildTypes {
    registry: Registry,
    /// The objects and workflows.
    types: BTreeMap<String, BoundType>,
    /// The arguments of the types that have any with members, including services.
    arguments: BTreeMap<String, Arguments>,
}

struct BoundType {
    code: Arc<dyn Executable>,
    form: StoredForm,
    handlers: BTreeSet<String>,
    /// Identifies the compiled type, because one program may bind several under the same name.
    build: u64,
    /// Whether its form does not suffice to recognize a build that the cluster has run.
    hides_structure: bool,
}

impl BuildTypes {
    /// `fingerprint` identifies the program's file.
    pub(crate) fn of(registry: &Registry, fingerprint: Option<u64>) -> Self {
        let mut types = BTreeMap::new();
        for code in registry.bound().filter(|code| code.descriptor().kind.is_keyed()) {
            let descriptor = code.descriptor();
            let form = abide_host::hiding_panics(|| StoredForm::of(&**code));
            let handlers = descriptor.handlers.iter().map(|handler| handler.name.clone()).collect();
            let rust_type = (&**code as &dyn Any).type_id();
            let build = BuildHasherDefault::<DefaultHasher>::default().hash_one((fingerprint, rust_type));
            let hides_structure = CAN_SAMPLE && form.hides_structure();
            let bound = BoundType { code: Arc::clone(code), form, handlers, build, hides_structure };
            types.insert(descriptor.name.clone(), bound);
        }

        let mut arguments = BTreeMap::new();
        for code in registry.bound() {
            let described = abide_host::hiding_panics(|| Arguments::of(&**code));
            if !described.is_empty() {
                arguments.insert(code.descriptor().name.clone(), described);
            }
        }
        Self { registry: registry.clone(), types, arguments }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.types.is_empty() && self.arguments.is_empty()
    }

    /// Returns whether the cluster has run each of these forms before, and no argument seems to rename a member.
    pub(super) fn is_in(&self, histories: &TypeHistories) -> bool {
        let admits = |(name, bound): (&String, &BoundType)| {
            let Some(history) = histories.get(name) else { return false };
            history.admits(&bound.form) && (!bound.hides_structure || history.samples.has_admitted(bound.build))
        };
        let keeps_names = |(name, arguments): (&String, &Arguments)| {
            histories.get(name).is_none_or(|history| history.arguments.renamed_members(arguments).is_empty())
        };
        self.types.iter().all(admits)
            && self.arguments.iter().all(keeps_names)
            && self.renamed_types(histories).is_empty()
    }

    /// Makes an admitted build the latest one, and records the misreads for which its successor does not answer.
    pub(crate) async fn record(
        &self,
        histories: &mut TypeHistories,
        source: &impl ObjectSource,
    ) -> Result<(), CheckError> {
        self.add_to(histories);
        for (name, bound) in &self.types {
            let Some(history) = histories.get_mut(name) else { continue };
            // In a rolling rollback, the other build keeps writing after the first node's sample.
            if history.samples.is_sampled_by(bound.build) && !source.has_other_writers() {
                continue;
            }
            let Some(sample) = Sample::plan(&*bound.code, &bound.form, history) else { continue };
            let misreads = sample.take(source).await?;
            history.samples.record(bound.build, misreads);
        }
        Ok(())
    }

    /// Makes these forms the latest ones, without a comparison.
    fn add_to(&self, histories: &mut TypeHistories) {
        for (_, history) in histories.iter_mut().filter(|(name, _)| self.accepts(name)) {
            history.abandon();
        }
        for (name, bound) in &self.types {
            let history = histories.entry(name.clone()).or_default();
            history.push(&bound.form, &bound.handlers);
            if bound.hides_structure {
                history.samples.admit(bound.build);
            }
        }
        for (name, arguments) in &self.arguments {
            histories.entry(name.clone()).or_default().arguments.push(arguments);
        }
    }

    /// Returns the histories with this build, or its refusal.
    pub(crate) async fn review(
        &self,
        mut histories: TypeHistories,
        source: &impl ObjectSource,
    ) -> Result<Result<TypeHistories, IncompatibleTypes>, CheckError> {
        let mut faults = Vec::new();
        for (name, bound) in &self.types {
            let Some(history) = histories.get_mut(name).filter(|history| history.has_forms()) else { continue };
            let conflicts = self.compare_forms(name, bound, history, source).await?;
            if conflicts.is_empty() {
                faults.extend(self.compare_sample(name, bound, history, source).await?);
            }
            faults.extend(conflicts);
        }
        for (name, arguments) in &self.arguments {
            let Some(history) = histories.get(name) else { continue };
            let mut renamed = history.arguments.renamed_members(arguments);
            renamed.retain(|member| !self.accepts(&full_path(name, &member.path)));
            let stored = stored_members(source, &self.registry, name, renamed).await?;
            faults.extend(stored.iter().map(|member| TypeFault::of_argument(name, member)));
        }
        for (old_name, successor) in self.renamed_types(&histories) {
            if has_objects(source, &old_name).await? {
                faults.push(TypeFault::of_rename(&old_name, successor.descriptor()));
            } else if let Some(history) = histories.get_mut(&old_name) {
                history.replace_with(&successor.descriptor().name);
            }
        }
        if !faults.is_empty() {
            return Ok(Err(IncompatibleTypes::new(faults)));
        }
        self.add_to(&mut histories);
        Ok(Ok(histories))
    }

    /// Returns the faults that the recorded forms reveal, and settles the other conflicts.
    async fn compare_forms(
        &self,
        name: &str,
        bound: &BoundType,
        history: &mut TypeHistory,
        source: &impl ObjectSource,
    ) -> Result<Vec<TypeFault>, CheckError> {
        if history.admits(&bound.form) {
            return Ok(Vec::new());
        }
        let (accepted, open): (Vec<_>, Vec<_>) =
            history.conflicts(&bound.form).into_iter().partition(|it| self.accepts(&full_path(name, &it.path)));
        // A sample proves nothing about the other objects, so a build without the conversion searches again.
        let searched = open.iter().filter(|conflict| conflict.is_certain);
        accepted.iter().chain(searched).for_each(|conflict| history.settle(conflict));
        let harmful = harmful_conflicts(source, &*bound.code, &bound.form, open).await?;
        let mut faults: Vec<_> = harmful.iter().map(|conflict| TypeFault::of_conflict(name, conflict)).collect();

        if history.loses_unknown_forms(&bound.form) {
            let is_accepted = |path: &str| self.accepts(&full_path(name, path));
            let paths = unconverted_paths(source, &*bound.code, history, is_accepted).await?;
            faults.extend(paths.iter().map(|path| TypeFault::of_dropped_migrate(name, path)));
            history.settle_unknown_forms();
        }
        Ok(faults)
    }

    /// Returns the faults that only stored values reveal. A build that the cluster has run has none.
    async fn compare_sample(
        &self,
        name: &str,
        bound: &BoundType,
        history: &mut TypeHistory,
        source: &impl ObjectSource,
    ) -> Result<Vec<TypeFault>, CheckError> {
        if history.samples.has_admitted(bound.build) {
            return Ok(Vec::new());
        }
        let Some(sample) = Sample::plan(&*bound.code, &bound.form, history) else { return Ok(Vec::new()) };
        let misreads = sample.take(source).await?;

        let mut faults = Vec::new();
        for (path, misread) in &misreads {
            let is_accepted = self.accepts(&full_path(name, path));
            let is_excused = if let Misread::Unreadable(_) = misread {
                // An error names only the field, so an accepted loss of any member may have caused it.
                is_accepted || self.accepts_part_of(&full_path(name, field_of(path)))
            } else if is_accepted {
                history.samples.accept(path);
                true
            } else {
                history.explains(path, *misread)
            };
            if !is_excused && !history.samples.tolerates(path, *misread) {
                faults.push(TypeFault::of_misread(name, path, *misread));
            }
        }
        history.samples.record(bound.build, misreads);
        Ok(faults)
    }

    /// Returns the recorded types that this build lacks, each with a new type that resembles it.
    ///
    /// A missing type alone is no fault. Its objects stay stored, and another node's program may bind it.
    fn renamed_types(&self, histories: &TypeHistories) -> Vec<(String, Arc<dyn Executable>)> {
        let mut renamed = Vec::new();
        for (name, history) in histories {
            let has_code = self.registry.get(name).is_some_and(|code| code.descriptor().name == *name);
            if has_code || self.accepts(name) {
                continue;
            }
            let is_added = |added: &str| !histories.contains_key(added) || history.has_returned_from(added);
            let mut added = self.types.iter().filter(|(added, _)| is_added(added));
            if let Some((_, bound)) = added.find(|(_, bound)| history.resembles(&bound.form, &bound.handlers)) {
                renamed.push((name.clone(), Arc::clone(&bound.code)));
            }
        }
        renamed
    }

    fn accepts(&self, path: &str) -> bool {
        self.registry.accepted_losses().iter().any(|accepted| is_within(path, accepted))
    }

    fn accepts_part_of(&self, path: &str) -> bool {
        self.registry.accepted_losses().iter().any(|accepted| is_within(accepted, path))
    }
}

fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(PATH_SEPARATORS))
}
