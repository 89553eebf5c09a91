//! The section `upgrade`. Earlier releases ignore the variables of a section that they lack, so a rollback can keep them.

use abide_model::{codec, level};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sections::Check;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Upgrade {
    /// Keeps the cluster's feature level from rising above this one, so that an upgrade of Abide can be rolled back.
    /// 0 lets it rise once all nodes are upgraded.
    pub hold_level: u32,
}

impl Upgrade {
    pub(super) fn check(&self, check: Check<'_>) {
        let is_level = (u32::from(level::REPORTED_LEVELS)..=codec::features()).contains(&self.hold_level);
        let rule = "must be 0, or a feature level from 9 up to that of this build";
        check(self.hold_level == 0 || is_level, "upgrade.hold_level", rule);
    }
}
