//! Lists the indexes that the ingress serves, for the OpenAPI document of their service.

use abide_macros::boxed;
use abide_model::index::{IndexDefinition, IndexOrigin};

use super::Indexes;
use crate::request::EngineError;

impl Indexes {
    /// Returns the public indexes of a service.
    ///
    /// # Errors
    /// Fails for the object of a deployment if the stored definitions cannot be read.
    #[boxed]
    pub async fn public(&self, service: &str) -> Result<Vec<IndexDefinition>, EngineError> {
        let service = self.0.registry.stored_name(service);
        let has_state = self.0.registry.get(service).is_some_and(|found| found.descriptor().kind.is_keyed());
        let mut public = Vec::new();
        if self.is_native(service) {
            let declared = self.0.declared.iter().filter(|declared| declared.is_public);
            public.extend(declared.map(|declared| declared.definition.clone()));
        } else if has_state && self.is_public_deployment(service) {
            let stored = self.usable_rows().await?.into_iter();
            public.extend(stored.filter(|row| row.origin() == IndexOrigin::OperatorPublic).map(|row| row.definition));
        }
        let versions = public.clone();
        public.retain(|definition| !versions.iter().any(|version| version.is_upgrade_of(definition)));
        public.retain(|definition| definition.service == service);
        Ok(public)
    }
}
