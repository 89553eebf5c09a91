//! Warns about the settings of a registration that have no effect. A refusal would break pipelines that also serve Restate.

use std::collections::BTreeMap;

use abide_api::{DeploymentBody, DeploymentNotice};
use abide_model::table::DeploymentRow;
use abide_remote::Manifest;
use serde::Deserialize;
use serde_json::Value;

/// Maximum warnings of one registration.
const NOTICES_MAX: usize = 100;

#[derive(Deserialize)]
pub(super) struct RegistrationBody {
    #[serde(flatten)]
    pub(super) body: DeploymentBody,
    #[serde(flatten)]
    pub(super) unknown: BTreeMap<String, Value>,
}

/// Also logs the warnings, because a pipeline may discard the response.
pub(super) fn notices(row: &DeploymentRow, unknown: &BTreeMap<String, Value>) -> Vec<DeploymentNotice> {
    let fields = unknown.iter().filter(|(_, value)| !value.is_null());
    let fields = fields.map(|(name, _)| format!("the field `{name}` of the registration is unknown and has no effect"));
    let misplaced = row.metadata.keys().filter(|name| name.starts_with("abide."));
    let misplaced = misplaced.map(|name| format!("the metadata `{name}` has no effect on a whole deployment"));
    let declared = Manifest::parse(&row.manifest).map(|manifest| manifest.ignored_settings()).unwrap_or_default();
    let mut notices = Vec::new();
    for reason in fields.chain(misplaced).chain(declared).take(NOTICES_MAX) {
        tracing::warn!(uri = row.uri, reason, "a setting of a deployment is ignored");
        notices.push(DeploymentNotice { message: format!("Warning: {reason}.") });
    }
    notices
}
