//! Decides which handlers of a deployment are turns.

use abide_model::command::{Access, Form};
use abide_model::protocol::TURN_METADATA;

use super::{ManifestError, ManifestHandler, ManifestOptions, ManifestService, invalid};

impl ManifestOptions {
    fn turn(&self) -> Option<&str> {
        self.metadata.as_ref()?.get(TURN_METADATA).map(String::as_str)
    }

    fn check_turn(&self, owner: &str) -> Result<(), ManifestError> {
        match self.turn() {
            None | Some("true" | "false") => Ok(()),
            Some(_) => Err(invalid(owner, format!("the metadata `{TURN_METADATA}` must be `true` or `false`"))),
        }
    }
}

impl ManifestService {
    /// An operator's list takes precedence over the handler's metadata, and that over the service's.
    pub(super) fn form(&self, handler: &ManifestHandler) -> Form {
        let is_turn = match &self.turns {
            Some(names) => names.contains(&handler.name),
            None => handler.declared.turn().or(self.declared.turn()) == Some("true"),
        };
        if is_turn && self.access(handler) != Ok(Access::Workflow) { Form::Turn } else { Form::Flow }
    }

    pub(super) fn check_turns(&self) -> Result<(), ManifestError> {
        self.declared.check_turn(&self.name)?;
        for handler in &self.handlers {
            let owner = format!("{}/{}", self.name, handler.name);
            handler.declared.check_turn(&owner)?;
            if handler.declared.turn() == Some("true") && self.access(handler) == Ok(Access::Workflow) {
                return Err(invalid(&owner, format!("it runs a workflow, so it cannot have `{TURN_METADATA}`")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use abide_model::table::{ServiceOverrides, TurnHandlers};
    use serde_json::{Value, json};

    use super::*;
    use crate::{Defaults, Manifest};

    fn workflow(of_run: Value) -> Manifest {
        let handlers = json!([
            { "name": "run", "metadata": of_run },
            { "name": "status" },
            { "name": "approve", "metadata": { "abide.turn": "false" } },
        ]);
        let manifest = json!({
            "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 7,
            "services": [{ "name": "Order", "ty": "WORKFLOW", "metadata": { "abide.turn": "true" }, "handlers": handlers }],
        });
        Manifest::parse(manifest.to_string().as_bytes()).unwrap()
    }

    fn turns(manifest: &Manifest) -> Vec<String> {
        let handlers = manifest.descriptors("dp_1", None, Defaults::default()).remove(0).handlers;
        handlers.into_iter().filter(|handler| handler.form == Form::Turn).map(|handler| handler.name).collect()
    }

    #[test]
    fn form_follows_operator_then_handler_then_service() {
        let mut manifest = workflow(json!({}));
        assert_eq!(manifest.check_terms(), Ok(()));
        assert_eq!(turns(&manifest), ["status"]);
        let chosen = Some(TurnHandlers { names: vec!["approve".into()] });
        manifest.apply_overrides(&[ServiceOverrides { service: "Order".into(), turns: chosen, ..Default::default() }]);
        assert_eq!(turns(&manifest), ["approve"]);
    }

    #[test]
    fn declaration_on_a_run_or_with_another_value_is_refused() {
        for (value, reason) in [("true", "it runs a workflow"), ("yes", "must be `true` or `false`")] {
            let error = workflow(json!({ "abide.turn": value })).check_terms().unwrap_err().to_string();
            assert!(error.starts_with("Order/run") && error.contains(reason), "{error}");
        }
    }
}
