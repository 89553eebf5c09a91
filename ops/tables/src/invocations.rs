//! Scans `sys_invocation` and `sys_invocation_status`.
//!
//! Unfinished invocations of all partitions come first, because `restate invocations list` counts only the first 50,000
//! rows.

mod columns;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_engine::engine::PartitionTables;
use abide_model::command::{Form, Target};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::journal;
use abide_model::table::{
    Applied, CompletionRow, Completions, Counts, Group, Invocations, Journals, Listings, Prepared, StatusKind,
    Table as _,
};
use abide_model::view::RawView;
use abide_remote::Manifest;
use abide_sql::{Cell, Domain, Scan, Table};

use self::columns::{DeploymentFacts, InvocationRecord, InvocationTable};
use super::source::{self, KeyRange, ScanResult, TableSource, get, raw_rows, rows, unavailable};
use super::transaction::AwaitedCells;

const COMPLETED: &str = "completed";
/// The columns that the stored counts of unfinished invocations can fill.
const COUNTED: [&str; 3] = ["status", "target_service_name", "target_handler_name"];
/// Results that are counted between two writes, so that a `LIMIT` ends the count.
const COUNT_STEP: u64 = 16_384;
/// The stored tables that a scan reads. Most scans need only the first ones, which makes their snapshots cheaper.
const TAGS: &[u8] =
    &[Applied::TAG, Counts::TAG, Listings::TAG, Invocations::TAG, Completions::TAG, Journals::TAG, Prepared::TAG];

pub(super) fn tables(source: &Arc<TableSource>) -> Vec<Table> {
    let tables = InvocationTable::both().map(|table| {
        let columns = table.columns.clone();
        source.table(table.name, &columns, &[], move |source, scan| InvocationScan::new(source, &table, scan).run(scan))
    });
    tables.into()
}

struct InvocationScan<'a> {
    source: &'a TableSource,
    table: &'a InvocationTable,
    /// The statuses of unfinished invocations that can match.
    statuses: Vec<StatusKind>,
    services: Option<Vec<String>>,
    service: Domain,
    created_at: Domain,
    modified_at: Domain,
    needs_invoker: bool,
    needs_commands: bool,
    needs_awaited: bool,
    native: BTreeSet<String>,
    deployments: BTreeMap<String, DeploymentFacts>,
    /// The partitions in which invokers were looked up.
    invokers: BTreeMap<PartitionId, PartitionTables>,
}

impl<'a> InvocationScan<'a> {
    fn new(source: &'a TableSource, table: &'a InvocationTable, scan: &Scan) -> Self {
        let status = scan.domain("status");
        let unfinished = StatusKind::ALL.into_iter().filter(|kind| *kind != StatusKind::Failed);
        let needs_deployments = scan.uses(&["pinned_service_protocol_version", "last_attempt_server"]);
        let deployments =
            needs_deployments.then(|| source.engine.deployed().list()).into_iter().flatten().map(|(id, row)| {
                let protocol = Manifest::parse(&row.manifest).and_then(|manifest| manifest.protocol()).ok();
                (id, DeploymentFacts { protocol, sdk: row.sdk })
            });
        let of_target = || scan.domain("target").prefix().split_once('/').map(|(service, _)| vec![service.to_owned()]);
        Self {
            source,
            table,
            statuses: unfinished.filter(|kind| status.allows((table.status)(*kind))).collect(),
            services: source::services(scan, "target_service_name").or_else(of_target),
            service: scan.domain("target_service_name"),
            created_at: scan.domain("created_at"),
            modified_at: scan.domain("modified_at"),
            needs_invoker: scan.uses(&["invoked_by_target", "invoked_by_service_name"]),
            needs_commands: scan.uses(&["journal_commands_size"]),
            needs_awaited: scan.uses(&["prepared_waiting_for_id", "prepared_waiting_for_field"]),
            native: source.engine.registry().bound().map(|service| service.descriptor().name.clone()).collect(),
            deployments: deployments.collect(),
            invokers: BTreeMap::new(),
        }
    }

    fn run(mut self, scan: &mut Scan) -> ScanResult {
        let reads_results = scan.domain("status").allows(COMPLETED);
        let tags = match (self.needs_commands || self.needs_awaited, reads_results) {
            (true, _) => TAGS,
            (false, true) => &TAGS[..5],
            (false, false) => &TAGS[..4],
        };
        let active = self.source.invocation_ranges(scan, Invocations::TAG);
        let results = self.source.invocation_ranges(scan, Completions::TAG);
        // Both passes use one snapshot, so an invocation that completes meanwhile appears exactly once.
        let mut opened = Vec::new();
        for (partition, ranges) in active.unwrap_or_else(|| self.source.everywhere(&[Invocations::whole()])) {
            let tables = self.source.open(scan, partition, tags)?;
            let has_index = results.is_none() && abide_inspect::is_listed(&*tables.view).map_err(unavailable)?;
            self.unfinished(scan, &tables, &ranges, has_index)?;
            opened.extend(reads_results.then_some((partition, tables, has_index)));
        }
        for (partition, tables, has_index) in opened {
            let ranges = results.as_ref().map_or_else(|| vec![Completions::whole()], |all| all[&partition].clone());
            self.results(scan, &tables, &ranges, has_index)?;
        }
        Ok(())
    }

    fn unfinished(
        &mut self,
        scan: &mut Scan,
        tables: &PartitionTables,
        ranges: &[KeyRange],
        has_index: bool,
    ) -> ScanResult {
        let view = &*tables.view;
        let is_selective = self.services.is_some() || self.statuses.len() < StatusKind::ALL.len() - 1;
        if self.statuses.is_empty() {
            Ok(())
        } else if has_index && scan.uses_only(&COUNTED) {
            rows::<Counts>(scan, view, &Counts::whole(), |scan, group, row| self.push_group(scan, &group, row.count))
        } else if has_index && is_selective && tables.is_local {
            self.listings(&self.statuses).iter().try_for_each(|range| {
                rows::<Listings>(scan, view, range, |scan, listing, _| {
                    let row = get::<Invocations>(view, &listing.invocation)?;
                    row.map_or(Ok(()), |row| self.push(scan, view, InvocationRecord::active(listing.invocation, row)))
                })
            })
        } else {
            ranges.iter().try_for_each(|range| {
                rows::<Invocations>(scan, view, range, |scan, id, row| {
                    self.push(scan, view, InvocationRecord::active(id, row))
                })
            })
        }
    }

    fn results(
        &mut self,
        scan: &mut Scan,
        tables: &PartitionTables,
        ranges: &[KeyRange],
        has_index: bool,
    ) -> ScanResult {
        let view = &*tables.view;
        if tables.is_local && scan.uses_only(&["status"]) {
            count_results(scan, view)
        } else if has_index && tables.is_local && !scan.domain("completion_result").allows("success") {
            self.listings(&[StatusKind::Failed]).iter().try_for_each(|range| {
                rows::<Listings>(scan, view, range, |scan, listing, _| {
                    let row = get::<Completions>(view, &listing.invocation)?;
                    row.map_or(Ok(()), |row| self.push_result(scan, view, listing.invocation, row))
                })
            })
        } else {
            ranges.iter().try_for_each(|range| {
                source::results(scan, view, range, |scan, id, row| self.push_result(scan, view, id, row))
            })
        }
    }

    fn listings(&self, statuses: &[StatusKind]) -> Vec<KeyRange> {
        let ranges = statuses.iter().flat_map(|status| match &self.services {
            Some(services) => services.iter().map(|service| Group::listed(*status, Some(service), None)).collect(),
            None => vec![Group::listed(*status, None, None)],
        });
        ranges.collect()
    }

    fn push_group(&self, scan: &mut Scan, group: &Group, count: u64) -> ScanResult {
        if !self.statuses.contains(&group.status) {
            return Ok(());
        }
        let values = [(self.table.status)(group.status), &group.service, &group.handler];
        let position = |index: usize| COUNTED.iter().position(|name| *name == self.table.columns[index].0);
        scan.push_copies(count, &|index| position(index).map(|position| values[position]).into())
    }

    fn push_result(
        &mut self,
        scan: &mut Scan,
        view: &dyn RawView,
        id: InvocationId,
        mut row: CompletionRow,
    ) -> ScanResult {
        // A remote leader adds the flows in its cache. Leave them out, so that all nodes give the same answer.
        if row.remembered {
            if row.expires_at == 0 {
                return Ok(());
            }
            row.journal_len = 0;
        }
        self.push(scan, view, InvocationRecord::completed(id, row))
    }

    fn push(&mut self, scan: &mut Scan, view: &dyn RawView, mut record: InvocationRecord) -> ScanResult {
        let row = &record.row;
        if !(self.service.allows(&record.target.service)
            && self.created_at.allows_time(row.created_at)
            && self.modified_at.allows_time(row.modified_at))
        {
            return Ok(());
        }
        record.is_native = self.native.contains(&record.target.service);
        record.deployment = row.version.as_ref().and_then(|version| self.deployments.get(version)).cloned();
        if self.needs_invoker
            && let Some(invoker) = InvocationId::from_bytes(&row.invoked_by)
        {
            record.invoker = self.target(scan, invoker)?;
        }
        if self.needs_commands && !record.packed_journal.is_empty() {
            let entries = journal::unpack(&record.packed_journal).map_err(unavailable)?;
            record.commands = entries.iter().map(|entry| u32::from(entry.code().is_command())).sum();
        } else if self.needs_commands && row.journal_len > 0 {
            let range = (Journals::encode_key(&(record.id, 0)), Journals::encode_key(&(record.id, row.journal_len)));
            rows::<Journals>(scan, view, &range, |_, _, entry| {
                record.commands += u32::from(entry.message().code.is_command());
                Ok(())
            })?;
        }
        if self.needs_awaited && record.is(StatusKind::Suspended) && record.target.form() == Form::Turn {
            record.awaited = AwaitedCells::read(view, record.id)?;
        }
        source::push(scan, &self.table.columns, &record)
    }

    fn target(&mut self, scan: &mut Scan, id: InvocationId) -> ScanResult<Option<Target>> {
        let partition = self.source.partition(id.partition_key);
        let tables = match self.invokers.entry(partition) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(self.source.open(scan, partition, &[Invocations::TAG, Completions::TAG])?)
            }
        };
        abide_inspect::target(&*tables.view, id).map_err(unavailable)
    }
}

/// Counts the kept results without decoding them. A stored counter would cost every invocation a write.
fn count_results(scan: &mut Scan, view: &dyn RawView) -> ScanResult {
    let mut count = 0;
    let status = |_| Cell::from(COMPLETED);
    raw_rows(scan, view, &Completions::whole(), |scan, _, _| {
        count += 1;
        if count == COUNT_STEP { scan.push_copies(std::mem::take(&mut count), &status) } else { Ok(()) }
    })?;
    scan.push_copies(count, &status)
}
