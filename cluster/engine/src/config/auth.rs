//! The section `auth`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Jwt;
use super::sections::Check;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Auth {
    /// Whether requests need a token, on both ports of every node of the cluster. The node writes a first token to
    /// `admin-token` in its data folder.
    pub required: bool,
    /// Tokens from an identity provider.
    pub jwt: Jwt,
}

impl Auth {
    pub(super) fn check(&self, check: Check<'_>) {
        self.jwt.check(check);
    }
}
