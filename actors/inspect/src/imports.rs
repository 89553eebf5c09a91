//! Lists the unfinished work of an import.

use std::ops::ControlFlow;

use abide_model::command::{Access, Invoke, Target};
use abide_model::id::InvocationId;
use abide_model::import::{
    Absence, AwaitingImportCall, AwayKeyRow, ImportLinkRow, ImportPage, ImportedKey, LinkKind, ListedKey, ListedLink,
    MARK,
};
use abide_model::protocol::Input;
use abide_model::table::{AwayKeys, Completions, ImportLinks, InvocationRow, Invocations, Journals, Table};
use abide_model::view::{RawView, ReadError, RowKey, View as _};
use bytes::Bytes;
use prost::Message as _;

use crate::{Budget, QUERY_BYTES_SOFT_MAX, key_after, visit};

/// The shared calls of one key on a page, and also the exclusive ones. Those must not hide a callback.
///
/// The count starts again on each page, so only this many calls of a key are sure to have no gap between them.
pub const IMPORT_CALLS_PER_KEY_MAX: usize = 100;

/// Returns the links and then the keys after the encoded key `last`, and the last key if more may follow.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn import_page(view: &dyn RawView, last: Option<&[u8]>) -> Result<(ImportPage, Option<RowKey>), ReadError> {
    let after = last.map(key_after).unwrap_or_default();
    let mut page = ImportPage::default();
    let mut budget = Budget::default();
    let mut bytes = 0;
    let mut count = |more: usize| {
        bytes += more;
        Ok(if bytes < QUERY_BYTES_SOFT_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    };
    let (from, to) = ImportLinks::whole();
    if after < to {
        let next = visit::<ImportLinks>(view, &from.max(after.clone()), &to, &mut budget, |id, row| {
            let link = link(view, id, row)?;
            let size = link.encoded_len();
            page.links.push(link);
            count(size)
        })?;
        if next.is_some() {
            return Ok((page, next));
        }
    }
    let (from, to) = AwayKeys::whole();
    let mut shared_calls = 0;
    let mut exclusive_calls = 0;
    let next = visit::<AwayKeys>(view, &from.max(after), &to, &mut Budget::default(), |(object, position), row| {
        if position == MARK {
            shared_calls = 0;
            exclusive_calls = 0;
            let object = ImportedKey { service: object.service, key: object.key };
            page.keys.push(ListedKey { object, is_copied: row.is_copied });
            return count(0);
        }
        let call = held_call(view, &row, |target| {
            let listed = if target.access() == Access::Shared { &mut shared_calls } else { &mut exclusive_calls };
            *listed += 1;
            *listed <= IMPORT_CALLS_PER_KEY_MAX
        })?;
        let size = call.as_ref().map_or(0, AwaitingImportCall::encoded_len);
        page.held_calls.extend(call);
        count(size)
    })?;
    Ok((page, next))
}

fn link(view: &dyn RawView, id: InvocationId, row: ImportLinkRow) -> Result<ListedLink, ReadError> {
    let kind = row.kind();
    let mut link = ListedLink { id: Bytes::copy_from_slice(&id.to_bytes()), row, ..ListedLink::default() };
    if matches!(kind, LinkKind::Detached | LinkKind::Receipt) {
        return Ok(link);
    }
    let Some(invocation) = view.get::<Invocations>(&id)? else {
        link.outcome = view.get::<Completions>(&id)?.and_then(|row| row.outcome);
        return Ok(link);
    };
    link.is_unfinished = true;
    link.incarnation = invocation.incarnation;
    if kind == LinkKind::Started {
        for index in (1..invocation.journal_len).filter(|index| link.row.imported_entries.binary_search(index).is_err())
        {
            if let Some(entry) = view.get::<Journals>(&(id, index))? {
                link.signals.push(entry.message().decode()?);
            }
        }
    }
    Ok(link)
}

fn held_call(
    view: &dyn RawView,
    held: &AwayKeyRow,
    selects: impl FnOnce(&Target) -> bool,
) -> Result<Option<AwaitingImportCall>, ReadError> {
    let Some(id) = InvocationId::from_bytes(&held.invocation) else { return Ok(None) };
    // A cancelled call leaves its place behind, and a later call may have its id.
    let is_held = |row: &InvocationRow| row.incarnation == held.incarnation && row.absence() == Absence::Held;
    let row = view.get::<Invocations>(&id)?.filter(is_held);
    let Some(target) = row.and_then(|row| row.target).filter(selects) else {
        return Ok(None);
    };
    let Some(entry) = view.get::<Journals>(&(id, 0))? else { return Ok(None) };
    let Input { headers, value, .. } = entry.message().decode()?;
    let input = value.unwrap_or_default().content;
    let invoke = Invoke { id: held.invocation.clone(), target: Some(target), input, headers, ..Invoke::default() };
    Ok(Some(AwaitingImportCall { invoke, incarnation: held.incarnation }))
}

/// Counts the invocations and keys that an import has yet to move or settle, up to 2,000 of each.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn import_backlog(view: &dyn RawView) -> Result<u64, ReadError> {
    fn rows<T: Table>(view: &dyn RawView, counts: fn(&T::Value) -> bool) -> Result<u64, ReadError> {
        let (from, to) = T::whole();
        let mut count = 0;
        visit::<T>(view, &from, &to, &mut Budget::default(), |_, row| {
            count += u64::from(counts(&row));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(count)
    }
    let links = rows::<ImportLinks>(view, |link| link.kind() != LinkKind::Receipt)?;
    Ok(links.max(rows::<AwayKeys>(view, |_| true)?))
}

#[cfg(test)]
mod tests {
    use abide_model::id::{ObjectId, PartitionKey};
    use abide_model::protocol::Code;
    use abide_model::table::JournalRow;
    use abide_model::testing::MemoryView;

    use super::*;

    #[test]
    fn call_that_reuses_a_cancelled_id_is_listed_only_at_its_own_place() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        let object = ObjectId { service: "Book".into(), key: "a".into() };
        let mut view = MemoryView::default();
        for incarnation in [1, 2] {
            let place = AwayKeyRow { invocation: id.to_bytes().to_vec().into(), incarnation, is_copied: false };
            view.put::<AwayKeys>(&(object.clone(), incarnation), &place);
        }
        let mut row = InvocationRow { target: Some(Target::default()), incarnation: 2, ..InvocationRow::default() };
        row.set_absence(Absence::Held);
        view.put::<Invocations>(&id, &row);
        view.put::<Journals>(&(id, 0), &JournalRow { code: Code::INPUT.0.into(), ..JournalRow::default() });

        let (page, _) = import_page(&view, None).unwrap();

        assert_eq!(Vec::from_iter(page.held_calls.iter().map(|call| call.incarnation)), [2]);
    }
}
