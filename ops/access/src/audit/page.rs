//! Reads the audit log, merging its classes by time.

use abide_api::{Audit, AuditEntry, Time};
use abide_engine::clock;
use abide_engine::request::EngineError;
use abide_model::access::{AUDIT_RETENTION_MS, AuditClass, AuditRow};
use abide_model::id::{Millis, NodeId};
use abide_model::table::{AuditBounds, AuditEntries};
use abide_model::view::{RawView, ReadError, View};

use crate::Authenticator;

/// Rows that one read on the driver's thread returns.
const STEP_ROWS: usize = 200;

/// For each class, the number above its newest unread entry.
type AuditCursor = [u64; AuditClass::ALL.len()];

impl Authenticator {
    /// Returns up to `limit` entries, newest first. `name` selects one identity, and `after` continues a previous page.
    pub async fn audit(&self, name: Option<&str>, limit: usize, after: Option<&str>) -> Result<Audit, EngineError> {
        let mut cursor = after.map_or(Ok(AuditClass::ALL.map(|_| u64::MAX)), parse_cursor)?;
        let mut page = Audit::default();
        if !self.0.engine.cluster().has_meta_tables() {
            return Ok(page);
        }
        self.flush_audit().await;
        let oldest = clock::wall().0.saturating_sub(AUDIT_RETENTION_MS);
        let has_name = |row: &AuditRow, name: &str| row.name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name));
        loop {
            let rows = self.0.engine.access().read_meta(move |view| step(view, cursor)).await?;
            let is_last = rows.len() < STEP_ROWS;
            for (row, next) in rows {
                if row.time >= oldest && name.is_none_or(|name| has_name(&row, name.trim())) {
                    if page.entries.len() >= limit {
                        page.next = Some(cursor.map(|number| number.to_string()).join("."));
                        return Ok(page);
                    }
                    page.entries.push(entry(row));
                }
                cursor = next;
            }
            if is_last {
                return Ok(page);
            }
        }
    }
}

fn parse_cursor(text: &str) -> Result<AuditCursor, EngineError> {
    let numbers: Option<Vec<u64>> = text.trim().split('.').map(|number| number.parse().ok()).collect();
    let cursor = numbers.and_then(|numbers| numbers.try_into().ok());
    cursor.ok_or_else(|| EngineError::Invalid { reason: "`after` must be the `next` of a previous page".to_owned() })
}

/// Returns the next rows, each with the cursor that follows it.
fn step(view: &dyn RawView, mut cursor: AuditCursor) -> Result<Vec<(AuditRow, AuditCursor)>, ReadError> {
    let below = |class, end: u64| end.checked_sub(1).map_or(Ok(None), |last| view.get::<AuditEntries>(&(class, last)));
    let mut heads = Vec::new();
    for (class, end) in AuditClass::ALL.into_iter().zip(&mut cursor) {
        *end = view.get::<AuditBounds>(&class)?.map_or(0, |bounds| bounds.next).min(*end);
        heads.extend(below(class, *end)?);
    }
    let mut rows = Vec::new();
    while rows.len() < STEP_ROWS {
        heads.sort_by_key(|row: &AuditRow| (row.time, row.class));
        let Some(row) = heads.pop() else { break };
        let end = &mut cursor[row.class() as usize];
        *end -= 1;
        heads.extend(below(row.class(), *end)?);
        rows.push((row, cursor));
    }
    Ok(rows)
}

fn entry(row: AuditRow) -> AuditEntry {
    AuditEntry {
        time: Time(Millis(row.time)),
        name: row.name,
        issuer: row.issuer,
        role: row.role.and_then(|role| role.parse().ok()),
        address: row.address,
        node: NodeId(row.node).to_string(),
        method: row.method,
        path: row.path,
        detail: row.detail,
        status: row.status.try_into().unwrap_or_default(),
        count: row.count,
    }
}
