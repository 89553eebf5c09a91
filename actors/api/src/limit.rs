//! Cluster-wide limits that are in use.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterLimit, PermitHolder};

/// A page of the limits that are in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitUsages {
    /// The limits, with one entry for each tenant and period.
    pub limits: Vec<LimitUsage>,
    /// The cursor of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A limit and the use of its permits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitUsage {
    /// The limit, with the numbers that apply now.
    #[serde(flatten)]
    pub limit: ClusterLimit,
    /// The number of permits that invocations hold.
    pub held: u32,
    /// The number of used permits of a rate limit whose period has not passed.
    pub cooling: u32,
    /// The number of waiting requests.
    pub waiting: u64,
}

/// The limits that have one name and tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitReport {
    /// The concurrency limit, and the rate limit of each period.
    pub limits: Vec<LimitDetails>,
}

/// A limit with its holders and its queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitDetails {
    /// The fields that lists also show.
    #[serde(flatten)]
    pub usage: LimitUsage,
    /// The first holders by id, with one entry for each permit.
    pub holders: Vec<PermitHolder>,
    /// The first waiting requests, in order. `since` is the time of the request.
    pub queue: Vec<PermitHolder>,
}

/// The result of releasing an invocation's permits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PermitsReleased {
    /// The number of permits.
    pub released: usize,
}
