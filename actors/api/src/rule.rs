//! Concurrency rules for the scopes and limit keys of deployments, in Restate's format.

use std::num::NonZeroU32;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A rule to create or replace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleBody {
    /// `SCOPE`, `SCOPE/KEY` or `SCOPE/KEY/SUBKEY`. Any part may be `*`.
    pub pattern: String,
    /// The limits of each path that matches.
    #[serde(default)]
    pub limits: RuleLimits,
    /// A note for operators, of up to 256 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Whether the rule is ignored.
    #[serde(default)]
    pub disabled: bool,
    /// The request fails with 409 unless this holds.
    #[serde(default)]
    pub precondition: RulePrecondition,
}

/// The limits of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleLimits {
    /// The number of attempts that may run at a time. Absent for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<NonZeroU32>,
}

/// The condition for a change of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum RulePrecondition {
    /// No condition.
    #[default]
    None,
    /// The rule exists with this version.
    Matches {
        /// The version.
        version: NonZeroU32,
    },
    /// The rule does not exist.
    DoesNotExist,
}

/// A rule to remove.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleRemoval {
    /// The pattern of the rule.
    pub pattern: String,
    /// The request fails with 409 unless the rule has this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_version: Option<NonZeroU32>,
}

/// A stored rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rule {
    /// The paths that the rule covers.
    pub pattern: String,
    /// The limits of each such path.
    pub limits: RuleLimits,
    /// A note for operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Whether the rule is ignored.
    pub disabled: bool,
    /// Counts the changes of `limits` and `disabled`, from 1.
    pub version: u32,
    /// The time of the last change.
    pub last_modified_millis_since_epoch: u64,
}

/// All rules, by pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rules {
    /// The rules.
    pub rules: Vec<Rule>,
}
