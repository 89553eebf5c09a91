//! The section `auth`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Check;
use super::Jwt;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Auth {
    /// Whether requests need a token, on both ports of every node of the cluster. The node writes a first token to
    /// `admin-token` in its data folder.
    pub required: bool,
    /// Requests per second that this node accepts without a token, for handlers and indexes with the option
    /// `anonymous`. With 0, they need a token too.
    pub anonymous_rate: u32,
    /// Headers and query parameters whose values the ingress replaces with `*****` before it stores a request, for
    /// example `["x-gateway-token"]`. Handlers also receive the mask.
    pub masked_names: Vec<String>,
    /// Tokens from an identity provider.
    pub jwt: Jwt,
}

impl Default for Auth {
    fn default() -> Self {
        Self { required: false, anonymous_rate: 500, masked_names: Vec::new(), jwt: Jwt::default() }
    }
}

impl Auth {
    pub(super) fn check(&self, check: Check<'_>) {
        check(
            self.masked_names.iter().all(|name| can_mask(name)),
            "auth.masked_names",
            "must list names of headers or query parameters, and none that starts with `x-abide-` or `x-restate-`",
        );
        self.jwt.check(check);
    }
}

fn can_mask(name: &str) -> bool {
    let Ok(name) = name.parse::<http::HeaderName>() else { return false };
    !name.as_str().starts_with("x-abide-") && !name.as_str().starts_with("x-restate-")
}
