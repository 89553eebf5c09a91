//! Finds the settings of a manifest that have no effect.

use abide_model::command::Form;

use super::{Manifest, ManifestOptions};

impl Manifest {
    /// Describes each setting that has no effect.
    #[must_use]
    pub fn ignored_settings(&self) -> Vec<String> {
        let mut found = Vec::new();
        for service in &self.services {
            found.extend(service.declared.ignored(&service.name));
            for handler in &service.handlers {
                let owner = format!("{}/{}", service.name, handler.name);
                found.extend(handler.declared.ignored(&owner));
                let is_lazy = handler.declared.is_lazy().or(service.declared.is_lazy()).unwrap_or_default();
                if is_lazy && service.form(handler) == Form::Turn {
                    found.push(format!(
                        "lazy state has no effect on `{owner}`, because a turn receives the whole state"
                    ));
                }
            }
        }
        found
    }
}

impl ManifestOptions {
    fn is_lazy(&self) -> Option<bool> {
        if self.eager_state_keys_whitelist.is_some() { Some(true) } else { self.enable_lazy_state }
    }

    fn ignored(&self, owner: &str) -> Vec<String> {
        let mut found = Vec::new();
        for (name, _) in self.unknown.iter().filter(|(_, value)| !value.is_null()) {
            found.push(format!("the option `{name}` of `{owner}` is unknown and has no effect"));
        }
        found
    }
}
