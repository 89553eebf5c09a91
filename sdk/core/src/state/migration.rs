//! Rewrites stored fields into today's form without running a handler.

use abide_model::collection::CollectionId;
use abide_model::command::FieldChange;

use super::capture::capture;
use super::computed::VaryingValue;
use super::fit::{StateComparison, compare_state};
use super::loading::guarded;
use super::non_finite::LOSS_REASON;
use super::upgrade::{LoadedStruct, UpgradeExtent, WriterForm};
use crate::executable::Executable;
use crate::fields::{Fields, StateError, StateLayout};
use crate::json::is_same;
use crate::json::losses::LossKind;

impl StateLayout {
    /// Returns whether user code computes the fields from the stored ones, as `migrate` and `#[serde(from)]` do.
    #[must_use]
    pub fn converts(&self) -> bool {
        self.migrate.is_some() || self.is_opaque()
    }

    fn is_opaque(&self) -> bool {
        self.fields.is_empty() && !self.is_complete
    }

    /// Returns `stored` with the values that this code computes. Fields of other builds stay. Runs user code.
    ///
    /// # Errors
    /// [`StateError`] when the code cannot read the state.
    pub fn converted(&self, service: &dyn Executable, stored: &Fields) -> Result<Fields, StateError> {
        let mut fields = stored.clone();
        if self.is_opaque() {
            let mut loaded = self.load_and_save(service, stored)?;
            loaded.retain(|name, _| stored.get(name).is_none_or(|value| CollectionId::referred_by(value).is_none()));
            fields.extend(loaded);
        } else {
            let view = self.view(stored, &|| self.load_and_save(service, &Fields::new()))?;
            fields.retain(|name, _| !view.removed.contains(name) || self.field(name).is_none());
            fields.extend(view.fields);
        }
        Ok(fields)
    }
}

/// Returns the changes after which `service` reads `stored` without `migrate`, `removed` or an alias. Runs user
/// code.
///
/// Unknown fields are kept. A field with unknown nested members keeps its stored form.
///
/// # Errors
/// [`StateError`] when the struct cannot read the state, its code panics, `migrate` does not leave its own result
/// unchanged, a stored value has `skip_serializing`, or NaN or an infinity would change.
pub fn migration(service: &dyn Executable, stored: &Fields) -> Result<Vec<FieldChange>, StateError> {
    let mut changes = Vec::new();
    let refusal = |field: &str, reason: &str| StateError {
        object: service.descriptor().name.clone(),
        field: Some(field.to_owned()),
        found: None,
        reason: reason.to_owned(),
    };
    guarded(service, || {
        let instance = service.instantiate(stored)?;
        let (loaded, report) = capture(false, || instance.fields())?;
        let object = LoadedStruct { service, layout: instance.layout(), stored, seen: &loaded };
        let non_finite = report.non_finite_fields();
        let upgrade = object.upgrade_to(UpgradeExtent::Full, WriterForm::Migration, &non_finite)?;
        let mut next = upgrade.fields;
        let StateComparison { fit, mut losses, .. } = compare_state(service, stored)?;
        losses.retain(|loss| !matches!(loss.kind, LossKind::Renamed | LossKind::Changed));
        for (name, value) in &loaded {
            let is_inside = |path: &str| {
                path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            };
            if let Some(current) = next.get_mut(name)
                && !is_same(&current, value)
                && !losses.iter().any(|loss| is_inside(&loss.path))
            {
                current.clone_from(value);
            }
        }
        if next != *stored {
            object.store_computed(&mut next, &upgrade.redirects, VaryingValue::Store);
        }
        if let Some(field) = object.layout.lost_non_finite(service, stored, &next, &non_finite) {
            return Err(refusal(&field, LOSS_REASON));
        }
        if let Some(loss) = losses.iter().find(|loss| loss.kind == LossKind::Unwritten) {
            let reason = "it has `skip_serializing` or only a conversion reads it, so a rewrite would delete its value";
            return Err(refusal(&loss.path, reason));
        }
        if let Some(field) = fit.unstable.first() {
            let reason = "`migrate` changes its own result, so each write would change the value again";
            return Err(refusal(field, reason));
        }
        let removed = stored.keys().filter(|name| !next.contains_key(*name));
        changes.extend(removed.map(|name| FieldChange { field: name.clone(), value: None }));
        let set = next.iter().filter(|(name, value)| stored.get(*name) != Some(value));
        changes.extend(set.map(|(name, value)| FieldChange { field: name.clone(), value: Some(value.clone()) }));
        Ok(next)
    })?;
    Ok(changes)
}
