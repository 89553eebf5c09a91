//! Appends to the audit log, and drops the entries that have expired or exceed the capacity of their class.

use abide_model::access::{
    AUDIT_BATCH_MAX, AUDIT_RETENTION_MS, AUDIT_UNFINISHED_MAX, AuditBatch, AuditBoundsRow, AuditClass, AuditRedactions,
    AuditRow,
};
use abide_model::effect::{Effect, RuleWarning};
use abide_model::table::{AuditBounds, AuditEntries};
use abide_model::view::ReadError;

use crate::history;
use crate::txn::Txn;

/// Entries that one batch may drop from a class. It exceeds the size of a batch, so the log never outgrows its
/// capacity.
const DROPPED_MAX: usize = 4 * AUDIT_BATCH_MAX;

pub(super) fn append(txn: &mut Txn<'_>, batch: &AuditBatch) -> Result<(), ReadError> {
    for class in AuditClass::ALL {
        let before = txn.get::<AuditBounds>(&class)?.unwrap_or_default();
        if before.batches.get(&batch.node) == Some(&batch.id) {
            continue;
        }
        let mut bounds = before.clone();
        for entry in batch.entries.iter().take(AUDIT_BATCH_MAX).filter(|entry| entry.class() == class) {
            store(txn, &mut bounds, entry)?;
            bounds.batches.insert(batch.node, batch.id);
        }
        for _ in 0..DROPPED_MAX {
            let key = (class, bounds.first);
            let Some(oldest) = txn.get::<AuditEntries>(&key)? else { break };
            let is_expired = batch.now.saturating_sub(oldest.time) > AUDIT_RETENTION_MS;
            if !is_expired && bounds.next - bounds.first <= class.capacity() {
                break;
            }
            if !is_expired && class <= AuditClass::Operation {
                txn.emit(Effect::Warn(Box::new(RuleWarning::DisplacedAudit)));
            }
            txn.delete::<AuditEntries>(&key);
            bounds.first += 1;
        }
        if bounds != before {
            txn.put::<AuditBounds>(&class, &bounds);
        }
    }
    Ok(())
}

/// Appends an entry, completes the one from the start of its change, or adds repeats to their entry.
fn store(txn: &mut Txn<'_>, bounds: &mut AuditBoundsRow, entry: &AuditRow) -> Result<(), ReadError> {
    if let Some(request) = entry.request.filter(|_| txn.has_level(history::EARLY_AUDIT)) {
        // An erasure may have redacted the stored texts meanwhile.
        if let Some(number) = bounds.unfinished.remove(&request)
            && let Some(mut row) = txn.get::<AuditEntries>(&(entry.class(), number))?
        {
            row.status = entry.status;
            if entry.class() >= AuditClass::Access {
                row.count = row.count.saturating_add(entry.count);
                bounds.unfinished.insert(request, number);
            }
            txn.put::<AuditEntries>(&(entry.class(), number), &row);
            return Ok(());
        }
        if bounds.unfinished.len() >= AUDIT_UNFINISHED_MAX {
            let oldest = bounds.unfinished.values().copied().min();
            bounds.unfinished.retain(|_, number| Some(*number) != oldest);
        }
        bounds.unfinished.insert(request, bounds.next);
    }
    txn.insert::<AuditEntries>(&(entry.class(), bounds.next), &AuditRow { request: None, ..entry.clone() });
    bounds.next += 1;
    Ok(())
}

/// Replaces the path and the detail of entries. Skips those that were dropped meanwhile.
pub(super) fn redact(txn: &mut Txn<'_>, redactions: AuditRedactions) -> Result<(), ReadError> {
    for redaction in redactions.entries.into_iter().take(AUDIT_BATCH_MAX) {
        let key = (redaction.class(), redaction.number);
        if let Some(row) = txn.get::<AuditEntries>(&key)? {
            txn.put::<AuditEntries>(&key, &AuditRow { path: redaction.path, detail: redaction.detail, ..row });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use abide_model::access::{AccessAction, AuditRedaction};
    use abide_model::command::{Body, MetaAction, MetaCommand};

    use super::*;
    use crate::command::meta::access::tests::access;
    use crate::command::meta::builders::*;

    fn batch(id: u64, now: u64, class: AuditClass, count: usize) -> MetaAction {
        let entries = vec![AuditRow { class: class.into(), time: now, ..AuditRow::default() }; count];
        access(AccessAction::Audit(AuditBatch { node: 1, id, now, entries }))
    }

    #[test]
    fn anonymous_flood_displaces_only_its_own_class() {
        let mut world = cluster(1);
        submit(&mut world, batch(0, 1, AuditClass::Operation, 1));
        for id in 1..=21 {
            submit(&mut world, batch(id, 2, AuditClass::Anonymous, AUDIT_BATCH_MAX));
        }
        let rows = world.rows.all::<AuditEntries>();
        assert_eq!((rows[0].0, rows.len() as u64), ((AuditClass::Operation, 0), 1 + AuditClass::Anonymous.capacity()));
    }

    #[test]
    fn end_of_a_request_sets_only_the_status_of_a_recent_start() {
        let batch = |id, entries| access(AccessAction::Audit(AuditBatch { node: 1, id, now: 0, entries }));
        let start = |request| AuditRow { request: Some(request), status: 499, ..AuditRow::default() };
        let end = |request| AuditRow { status: 200, path: "/x".into(), ..start(request) };
        let last = AUDIT_UNFINISHED_MAX as u64;
        let mut world = cluster(1);
        for first in (0..last).step_by(AUDIT_BATCH_MAX) {
            submit(&mut world, batch(first, (first..last).take(AUDIT_BATCH_MAX).map(start).collect()));
        }
        submit(&mut world, batch(2, vec![start(last), end(last), end(1), end(0)]));
        let rows = world.rows.all::<AuditEntries>();
        let ended = rows.iter().filter(|(_, row)| row.status == 200);
        let ended: Vec<_> = ended.map(|((_, number), row)| (*number, row.path.as_str())).collect();
        assert_eq!(ended, [(1, ""), (last, ""), (last + 1, "/x")]);
    }

    #[test]
    fn change_that_displaces_an_entry_warns() {
        let class = AuditClass::Administration;
        let mut world = cluster(1);
        submit(&mut world, batch(0, 1, class, 1));
        world
            .rows
            .put::<AuditBounds>(&class, &AuditBoundsRow { next: class.capacity() - 1, ..AuditBoundsRow::default() });
        let warnings = [1, 2].map(|id| {
            let effects = world.apply(Body::Meta(MetaCommand::new(batch(id, 2, class, 1))));
            effects.iter().filter(|effect| matches!(effect, Effect::Warn(_))).count()
        });
        assert_eq!(warnings, [0, 1]);
    }

    #[test]
    fn redaction_changes_only_existing_entries() {
        let mut world = cluster(1);
        submit(&mut world, batch(1, 7, AuditClass::Operation, 2));
        let redact = |number| {
            let entry = AuditRedaction { class: AuditClass::Operation.into(), number, path: "/x".into(), detail: None };
            access(AccessAction::Redact(AuditRedactions { entries: vec![entry] }))
        };
        unchanged(&mut world, redact(2));
        submit(&mut world, redact(1));
        let rows = world.rows.all::<AuditEntries>();
        let entries: Vec<_> = rows.iter().map(|(_, row)| (row.time, row.path.as_str())).collect();
        assert_eq!(entries, [(7, ""), (7, "/x")]);
    }

    #[test]
    fn audit_batch_is_stored_once_and_expires() {
        let mut world = cluster(1);
        submit(&mut world, batch(1, 0, AuditClass::Operation, 2));
        unchanged(&mut world, batch(1, 0, AuditClass::Operation, 2));
        unchanged(&mut world, batch(2, AUDIT_RETENTION_MS, AuditClass::Operation, 0));
        assert_eq!(world.rows.all::<AuditEntries>().len(), 2);
        submit(&mut world, batch(3, AUDIT_RETENTION_MS + 1, AuditClass::Operation, 0));
        assert!(world.rows.all::<AuditEntries>().is_empty());
    }
}
