//! Finds a stored object that a conflict affects. The search ends at the first page that has one.

use abide_model::id::PartitionId;
use abide_model::table::key::KeyWriter;
use abide_model::table::{Entries, Objects, Table as _};
use abide_sdk::host::{Executable, hiding_values};
use bytes::Bytes;

use super::form::StoredForm;
use super::history::{Conflict, TypeHistory, field_of, member_of};
use crate::check::rollback::shapes::Effect;
use crate::check::tally::Tally;
use crate::check::{CheckError, ExportPage, Finding, FindingKind, state};

/// The stored objects of a cluster.
pub(crate) trait ObjectSource {
    fn partitions(&self) -> u32;

    /// Returns whether another node may run an earlier build beside this one.
    fn has_other_writers(&self) -> bool;

    /// Returns the first page of the rows in `from..to`.
    async fn page(&self, partition: PartitionId, from: Bytes, to: Bytes) -> Result<ExportPage, CheckError>;
}

/// The part of each partition that a search reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchDepth {
    /// The cost of a healthy `migrate` must not grow with the data.
    FirstPage,
    AllPages,
}

pub(super) async fn has_objects(source: &impl ObjectSource, service: &str) -> Result<bool, CheckError> {
    find_page(source, Objects::TAG, service, SearchDepth::AllPages, |page| !page.objects.is_empty()).await
}

/// Returns the conflicts to report. It is empty if they affect no stored data.
pub(super) async fn harmful_conflicts(
    source: &impl ObjectSource,
    code: &dyn Executable,
    form: &StoredForm,
    mut conflicts: Vec<Conflict>,
) -> Result<Vec<Conflict>, CheckError> {
    let service = code.descriptor().name.as_str();
    // The running build can still write such a value after the search, and its loss would be silent.
    let is_silent = |it: &Conflict| it.is_certain && it.age == 0 && it.effect != Effect::Unreadable;
    let mut is_harmful =
        source.has_other_writers() && conflicts.iter().any(is_silent) && has_objects(source, service).await?;

    let mut findings = Vec::new();
    for (table, is_in_entries) in [(Objects::TAG, false), (Entries::TAG, true)] {
        // The row of an object also holds the entries that a conversion has not moved yet.
        let relevant: Vec<_> = conflicts.iter().filter(|it| it.is_in_entries || !is_in_entries).collect();
        let depth =
            if relevant.iter().any(|it| it.is_certain) { SearchDepth::AllPages } else { SearchDepth::FirstPage };
        // The check gives `migrate` invented fields, on which correct code may panic.
        let would_abort = cfg!(panic = "abort") && depth == SearchDepth::FirstPage;
        if is_harmful || relevant.is_empty() || would_abort {
            continue;
        }
        let is_affected = |page: &ExportPage| {
            findings = check_page(code, page);
            relevant.iter().any(|conflict| findings.iter().any(|finding| confirms(finding, conflict, form)))
        };
        is_harmful = find_page(source, table, service, depth, is_affected).await?;
    }

    // The error also names the certain conflicts that the search has not reached, so that one edit mends them all.
    let is_confirmed = |conflict: &Conflict| findings.iter().any(|finding| confirms(finding, conflict, form));
    conflicts.retain(|conflict| is_harmful && (conflict.is_certain || is_confirmed(conflict)));
    Ok(conflicts)
}

/// Returns the paths that `code` does not read in the first object that still needs an earlier `migrate`.
pub(super) async fn unconverted_paths(
    source: &impl ObjectSource,
    code: &dyn Executable,
    history: &TypeHistory,
    is_accepted: impl Fn(&str) -> bool,
) -> Result<Vec<String>, CheckError> {
    let is_unconverted = |finding: &Finding| match finding.kind {
        // `migrate` receives no entries.
        _ if finding.unit == "entry" || is_accepted(&finding.subject) => false,
        // The calls of an object that names other code as its reader wait for that code.
        FindingKind::Unreadable => !finding.subject.is_empty(),
        FindingKind::Hidden | FindingKind::Lost => !history.knows(&finding.subject),
        _ => false,
    };
    let mut paths = Vec::new();
    let is_affected = |page: &ExportPage| {
        paths.extend(check_page(code, page).into_iter().filter(is_unconverted).map(|finding| finding.subject));
        !paths.is_empty()
    };
    find_page(source, Objects::TAG, &code.descriptor().name, SearchDepth::AllPages, is_affected).await?;
    Ok(paths)
}

/// Returns whether a page of the rows of `service` in `table` matches.
async fn find_page(
    source: &impl ObjectSource,
    table: u8,
    service: &str,
    depth: SearchDepth,
    mut matches: impl FnMut(&ExportPage) -> bool,
) -> Result<bool, CheckError> {
    for partition in (0..source.partitions()).map(PartitionId) {
        if find_page_between(source, partition, service_bounds(table, service), depth, &mut matches).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a page of the rows in `first..end` matches.
pub(super) async fn find_page_between(
    source: &impl ObjectSource,
    partition: PartitionId,
    (first, end): (Bytes, Bytes),
    depth: SearchDepth,
    matches: &mut impl FnMut(&ExportPage) -> bool,
) -> Result<bool, CheckError> {
    let mut from = Some(first);
    while let Some(cursor) = from {
        let page = source.page(partition, cursor, end.clone()).await?;
        if matches(&page) {
            return Ok(true);
        }
        from = page.next().filter(|_| depth == SearchDepth::AllPages);
    }
    Ok(false)
}

/// Returns the range of the row keys of `service` in `table`.
pub(super) fn service_bounds(table: u8, service: &str) -> (Bytes, Bytes) {
    let mut prefix = KeyWriter::new(table);
    prefix.text(service);
    let (first, end) = prefix.prefix_bounds();
    (Bytes::copy_from_slice(&first), Bytes::copy_from_slice(&end))
}

fn check_page(code: &dyn Executable, page: &ExportPage) -> Vec<Finding> {
    let mut tally = Tally::default();
    let check = || {
        page.objects.iter().for_each(|object| state::check_object(Some(code), object, None, &[], &mut tally));
        page.waits.iter().for_each(|waits| state::check_waits(Some(code), waits, &[], &mut tally));
        page.entries.iter().for_each(|batch| state::check_entries(Some(code), batch, &[], &mut tally));
    };
    abide_host::hiding_panics(|| hiding_values(check));
    tally.into_findings().collect()
}

/// Returns whether `conflict` explains `finding`. Other findings concern data that earlier builds could not read either.
///
/// The paths of findings follow the JSON, and those of conflicts the types. Only their first and last names agree.
fn confirms(finding: &Finding, conflict: &Conflict, form: &StoredForm) -> bool {
    let (found_field, field) = (field_of(&finding.subject), field_of(&conflict.path));
    let is_renamed = form.field(field).is_some_and(|field| field.names.iter().any(|name| name == found_field));
    if found_field != field && !is_renamed {
        return false;
    }
    let is_about_member = matches!(conflict.effect, Effect::Dropped | Effect::Superseded);
    match finding.kind {
        FindingKind::Unreadable => !is_about_member,
        FindingKind::Lost | FindingKind::Hidden if is_about_member => {
            member_of(&finding.subject) == member_of(&conflict.path)
        }
        FindingKind::Lost => true,
        // An entry is hidden under a key that the new type spells differently.
        FindingKind::Hidden => finding.unit == "entry",
        FindingKind::Unchecked => conflict.is_certain,
        _ => false,
    }
}
