//! The section `upgrade`.

use abide_model::codec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Check;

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
        let (floor, newest) = (u32::from(codec::FLOOR), codec::features());
        let is_level = (floor..=newest).contains(&self.hold_level);
        // A hold from an earlier upgrade may still be set, even if `abide cluster raise-level` has lifted it.
        let rule = format!(
            "must be 0, or a feature level from {floor} to {newest}. Remove the setting, or set it to {floor} to allow a \
             rollback to the previous release. If `abide cluster status` shows a level below {floor}, first run `abide cluster \
             raise-level` on that release"
        );
        check(self.hold_level == 0 || is_level, "upgrade.hold_level", &rule);
    }
}
