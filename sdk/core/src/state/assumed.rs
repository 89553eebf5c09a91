//! Records the defaults that a build has stored beside fields that it does not know.
//!
//! An unknown field may be a later form of the missing one. The later build would take the default for old data, and
//! convert it over its own value.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::layout::Defaults;
use crate::fields::{Fields, StateError, StateLayout};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct AssumedDefaults(BTreeMap<String, AssumedDefault>);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct AssumedDefault {
    /// The default. Any other value of the field comes from a handler.
    json: String,
    /// The fields that the writer did not know.
    beside: BTreeSet<String>,
}

impl AssumedDefault {
    fn is_current(&self, name: &str, fields: &Fields) -> bool {
        fields.get(name).is_some_and(|value| *value == self.json)
            && self.beside.iter().any(|it| fields.contains_key(it))
    }
}

impl AssumedDefaults {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the defaults that the struct of `layout` might convert over a field that their writer did not know.
    pub(super) fn hide(
        &self,
        layout: &StateLayout,
        fields: &mut Fields,
        defaults: Defaults<'_>,
    ) -> Result<(), StateError> {
        if self.is_empty() || !layout.may_read_others() {
            return Ok(());
        }
        let own = layout.names(defaults)?;
        let migrated = layout.try_migrate(fields.clone());
        let is_own = |name: &String| own.contains(name) || layout.field(name).is_some();
        let is_known = |name: &String| is_own(name) || migrated.as_ref().is_some_and(|it| !it.contains_key(name));
        for (name, default) in &self.0 {
            if !is_own(name) && default.is_current(name, fields) && default.beside.iter().any(is_known) {
                fields.remove(name);
            }
        }
        Ok(())
    }

    /// Returns the record after a write that has `added` defaults to `fields`.
    pub(super) fn after_write(&self, fields: &Fields, added: &Fields, unknown: &[String]) -> Self {
        let mut record = self.clone();
        record.0.retain(|name, default| default.is_current(name, fields));
        for (name, value) in added {
            let json = String::from_utf8_lossy(value).into_owned();
            record.0.insert(name.clone(), AssumedDefault { json, beside: unknown.iter().cloned().collect() });
        }
        record
    }
}
