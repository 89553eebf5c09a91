//! Replaces `abide-postgres` in builds without the feature `postgres`.

use std::collections::BTreeMap;

use abide_node::config::PostgresConfig;
use abide_node::sink::{Projection, SinkColumns};
use abide_sdk::Registry;

const ADVICE: &str = "`postgres.services` is set, but this program was built without the feature `postgres`; build it \
                      with `--features abide/postgres`";

#[derive(Default)]
pub(crate) struct PostgresProjections {}

impl PostgresProjections {
    pub(crate) fn into_columns(self, _: &Registry) -> BTreeMap<String, SinkColumns> {
        BTreeMap::new()
    }

    pub(crate) fn build(self, config: &PostgresConfig, _: &Registry) -> Result<Vec<Projection>, &'static str> {
        if config.services.is_empty() { Ok(Vec::new()) } else { Err(ADVICE) }
    }
}
