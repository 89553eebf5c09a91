//! The section `sql`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Check;
use super::units::{self, ByteSize};

const TIMEOUT_MAX: Duration = Duration::from_secs(60 * 60);
const QUERIES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Sql {
    /// Maximum time of a query, including the transfer of its result. At most 1h.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub timeout: Duration,
    /// Memory for the sorts, joins and groups of one query, at least 16 MiB.
    pub memory_bytes: ByteSize,
    /// Maximum stored rows that one query reads.
    pub scanned_rows: u64,
    /// Queries that run at once on this node, 1 to 64.
    pub queries: usize,
    /// Percentage of all cores that queries may use while the node is busy, after a burst of one second. 100 turns
    /// the limit off.
    pub busy_cpu_percent: u32,
}

impl Default for Sql {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(60),
            memory_bytes: ByteSize::mib(256),
            scanned_rows: 50_000_000,
            queries: 4,
            busy_cpu_percent: 2,
        }
    }
}

impl Sql {
    pub(super) fn check(&self, check: Check<'_>) {
        check(!self.timeout.is_zero(), "sql.timeout", "must be longer than 0s");
        check(self.timeout <= TIMEOUT_MAX, "sql.timeout", "must be at most 1h");
        check(self.memory_bytes >= ByteSize::mib(16), "sql.memory_bytes", "must be at least 16 MiB");
        check(self.scanned_rows > 0, "sql.scanned_rows", "must be at least 1");
        check((1..=QUERIES_MAX).contains(&self.queries), "sql.queries", "must be between 1 and 64");
        check((1..=100).contains(&self.busy_cpu_percent), "sql.busy_cpu_percent", "must be between 1 and 100");
    }
}
