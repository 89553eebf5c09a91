//! The section `lambda`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Check;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct LambdaConfig {
    /// ARNs of the roles that deployments on AWS Lambda may use. A final `*` matches any rest.
    pub roles: Vec<String>,
    /// The external id that the node sends when it assumes a role. Empty sends none.
    pub external_id: String,
}

impl Default for LambdaConfig {
    fn default() -> Self {
        Self { roles: vec!["*".to_owned()], external_id: String::new() }
    }
}

impl LambdaConfig {
    pub(super) fn check(&self, check: Check<'_>) {
        let is_pattern = |role: &String| !role.strip_suffix('*').unwrap_or(role).contains('*');
        check(self.roles.iter().all(is_pattern), "lambda.roles", "may have `*` only at the end of an entry");
    }
}
