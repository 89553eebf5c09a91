//! The section `postgres`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Check;
use super::Secret;

/// Postgres silently cuts longer names.
const SCHEMA_BYTES_MAX: usize = 63;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PostgresConfig {
    /// Objects and workflows to copy into the database of `postgres.url`, such as those of deployments. Needs the
    /// feature `postgres`.
    pub services: Vec<String>,
    /// The connection string for `postgres.services`.
    pub url: Secret,
    /// The schema for the tables of all projections, including those that the code declares.
    pub schema: String,
}

impl Default for PostgresConfig {
    fn default() -> Self {
        Self { services: Vec::new(), url: Secret::default(), schema: "abide".to_owned() }
    }
}

impl PostgresConfig {
    pub(super) fn check(&self, check: Check<'_>) {
        check(self.services.is_empty() || !self.url.is_empty(), "postgres.services", "needs `postgres.url`");
        check((1..=SCHEMA_BYTES_MAX).contains(&self.schema.len()), "postgres.schema", "must have 1 to 63 bytes");
    }
}
