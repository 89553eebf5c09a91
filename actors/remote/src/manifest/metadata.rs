//! Refuses misspelled options in the metadata, because an ignored `abide.require` would leave a handler open.

use std::time::Duration;

use abide_api::input::{self, TimeError};
use abide_model::protocol::TURN_METADATA;
use abide_model::protocol::caller::REQUIRE_METADATA;

use super::{ManifestError, ManifestOptions, invalid};
use crate::WATCH_METADATA;

const OVERDUE_METADATA: &str = "abide.overdue_after";
/// The metadata with which a deployment sets options of Abide.
const OPTIONS: &[&str] = &[OVERDUE_METADATA, REQUIRE_METADATA, TURN_METADATA, WATCH_METADATA];
/// Maximum number of wrong letters in a name that still counts as [`REQUIRE_METADATA`].
const TYPOS_MAX: usize = 2;

/// Returns whether the name of some metadata is `abide.require`, or a typo of it.
#[must_use]
pub fn resembles_require(name: &str) -> bool {
    strsim::osa_distance(&name.trim().to_ascii_lowercase(), REQUIRE_METADATA) <= TYPOS_MAX
}

fn is_meant_as_option(name: &str) -> bool {
    let lower = name.trim().to_ascii_lowercase();
    let has_prefix = lower.strip_prefix("abide").is_some_and(|rest| rest.starts_with(['.', '_', '-', ':', '/']));
    has_prefix || resembles_require(name)
}

impl ManifestOptions {
    pub(super) fn overdue_after(&self) -> Result<Option<Duration>, TimeError> {
        let text = self.metadata.as_ref().and_then(|metadata| metadata.get(OVERDUE_METADATA));
        text.map(|text| input::duration(text)).transpose()
    }

    /// `owner` is the service or handler that has these options.
    pub(super) fn check_metadata(&self, owner: &str) -> Result<(), ManifestError> {
        for (name, _) in self.metadata.iter().flatten() {
            if is_meant_as_option(name) && !OPTIONS.contains(&name.as_str()) {
                let known = OPTIONS.join("`, `");
                let reason = format!("its metadata `{name}` is not an option: remove it, or use one of `{known}`");
                return Err(invalid(owner, reason));
            }
        }
        match self.overdue_after() {
            Ok(_) => Ok(()),
            Err(error) => Err(invalid(owner, format!("its metadata `{OVERDUE_METADATA}` is invalid: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::Manifest;

    fn is_refused(on_service: Value, on_handler: Value) -> bool {
        let handlers = [json!({ "name": "export", "metadata": on_handler })];
        let services = [json!({ "name": "Invoices", "ty": "SERVICE", "metadata": on_service, "handlers": handlers })];
        let manifest = json!({
            "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 6, "services": services,
        });
        // A stored manifest must still parse.
        Manifest::parse(manifest.to_string().as_bytes()).unwrap().check_terms().is_err()
    }

    #[test]
    fn overdue_after_needs_a_duration() {
        let options = |text| serde_json::from_value(json!({ "metadata": { "abide.overdue_after": text } })).unwrap();
        let declared: super::ManifestOptions = options("20m");
        assert_eq!(declared.options(&declared).overdue_after, Some(std::time::Duration::from_mins(20)));
        assert!(options("20").check_metadata("Invoices").is_err());
    }

    #[test]
    fn misspelled_option_of_a_service_or_handler_is_refused() {
        let typos =
            ["abide.requires", "Abide.Require", "abide_require", "abdie.require", "abide.require ", "abide.role"];
        let healthy = ["abide.require", "team", "app.require", "abides_by"];
        for name in typos.into_iter().chain(healthy) {
            let metadata = json!({ name: "billing" });
            assert_eq!(is_refused(metadata.clone(), json!({})), typos.contains(&name), "{name}");
            assert_eq!(is_refused(json!({}), metadata), typos.contains(&name), "{name}");
        }
    }
}
