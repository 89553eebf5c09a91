//! Compares all stored types of a build with their histories.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_sdk::Registry;
use abide_sdk::host::Executable;

use super::form::StoredForm;
use super::history::{PATH_SEPARATORS, TypeHistory};
use super::refusal::{IncompatibleTypes, TypeFault, full_path};
use super::search::{ObjectSource, harmful_conflicts, has_objects, unconverted_paths};
use crate::check::CheckError;

/// The histories by the stored names of their types.
pub(crate) type TypeHistories = BTreeMap<String, TypeHistory>;

/// The objects and workflows that a program binds.
pub(crate) struct BuildTypes {
    registry: Registry,
    types: BTreeMap<String, BoundType>,
}

struct BoundType {
    code: Arc<dyn Executable>,
    form: StoredForm,
    handlers: BTreeSet<String>,
}

impl BuildTypes {
    pub(crate) fn of(registry: &Registry) -> Self {
        let mut types = BTreeMap::new();
        for code in registry.bound().filter(|code| code.descriptor().kind.is_keyed()) {
            let descriptor = code.descriptor();
            let form = abide_host::hiding_panics(|| StoredForm::of(&**code));
            let handlers = descriptor.handlers.iter().map(|handler| handler.name.clone()).collect();
            types.insert(descriptor.name.clone(), BoundType { code: Arc::clone(code), form, handlers });
        }
        Self { registry: registry.clone(), types }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.types.is_empty()
    }

    /// Returns whether the cluster has run each of these forms before.
    pub(super) fn is_in(&self, histories: &TypeHistories) -> bool {
        let admits =
            |(name, bound): (&String, &BoundType)| histories.get(name).is_some_and(|it| it.admits(&bound.form));
        self.types.iter().all(admits) && self.renamed_types(histories).is_empty()
    }

    /// Makes these forms the latest ones, without a comparison.
    pub(crate) fn add_to(&self, histories: &mut TypeHistories) {
        for (_, history) in histories.iter_mut().filter(|(name, _)| self.accepts(name)) {
            history.abandon();
        }
        for (name, bound) in &self.types {
            histories.entry(name.clone()).or_default().push(&bound.form, &bound.handlers);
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
            let Some(history) = histories.get_mut(name) else { continue };
            if history.admits(&bound.form) {
                continue;
            }
            let (accepted, open): (Vec<_>, Vec<_>) =
                history.conflicts(&bound.form).into_iter().partition(|it| self.accepts(&full_path(name, &it.path)));
            // A sample proves nothing about the other objects, so a build without the conversion searches again.
            let searched = open.iter().filter(|conflict| conflict.is_certain);
            accepted.iter().chain(searched).for_each(|conflict| history.settle(conflict));
            let harmful = harmful_conflicts(source, &*bound.code, &bound.form, open).await?;
            faults.extend(harmful.iter().map(|conflict| TypeFault::of_conflict(name, conflict)));
            if history.loses_unknown_forms(&bound.form) {
                let is_accepted = |path: &str| self.accepts(&full_path(name, path));
                let paths = unconverted_paths(source, &*bound.code, history, is_accepted).await?;
                faults.extend(paths.iter().map(|path| TypeFault::of_dropped_migrate(name, path)));
                history.settle_unknown_forms();
            }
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
        let mut rests =
            self.registry.accepted_losses().iter().filter_map(|accepted| path.strip_prefix(accepted.as_str()));
        rests.any(|rest| rest.is_empty() || rest.starts_with(PATH_SEPARATORS))
    }
}
