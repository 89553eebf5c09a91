//! Finds the columns of a bound type on a watched thread, because that runs its `Default` and `Serialize`.

use std::sync::{Arc, OnceLock};

use abide_engine::engine::Engine;
use abide_sdk::Registry;
use abide_sdk::host::Executable;
use abide_sql::{ColumnType, SqlColumn, SqlErrorKind, Table};

use super::typed::{KEY_COLUMN, ObjectType, code_site};
use crate::source::TableSource;

/// A native object or workflow.
pub(crate) struct BoundType {
    code: Arc<dyn Executable>,
    described: OnceLock<Arc<ObjectType>>,
}

impl BoundType {
    pub(crate) fn all(registry: &Registry) -> Vec<Self> {
        let keyed = registry.bound().filter(|code| code.descriptor().kind.is_keyed());
        keyed.map(|code| Self { code: Arc::clone(code), described: OnceLock::new() }).collect()
    }

    /// Does nothing after its first success. A failure affects only the table of this type.
    pub(crate) async fn describe(&self, engine: &Engine) {
        if self.described.get().is_some() {
            return;
        }
        let site = code_site(&self.code.descriptor().name);
        let code = Arc::clone(&self.code);
        if let Ok(Some(kind)) = engine.validator().run_user_code(site, move || ObjectType::of(code)).await {
            self.described.get_or_init(|| Arc::new(kind));
        }
    }

    pub(crate) fn table(&self, source: &Arc<TableSource>) -> Table {
        if let Some(kind) = self.described.get() {
            return kind.table(source);
        }
        let service = &self.code.descriptor().name;
        let message = format!("the default state of `{service}` cannot be built; see `abide holds`");
        let columns = vec![SqlColumn::new(KEY_COLUMN, ColumnType::Text)];
        Table::new(format!("state_{service}"), columns, move |_| Err(SqlErrorKind::Busy.because(&message)))
    }
}
