//! The section `auth.jwt`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sections::Check;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Jwt {}

impl Jwt {
    pub(super) fn check(&self, _check: Check<'_>) {}
}
