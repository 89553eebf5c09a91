//! Offers queued turns to the handler threads again, after a hold has ended or a thread was replaced.
//!
//! Handler threads forget the objects whose turns cannot run, so a long pause takes no memory. This scans the mailboxes
//! in chunks to find them.

use std::collections::VecDeque;

use abide_host::HostEvent;
use abide_model::id::PartitionId;
use abide_model::table::key::KeyWriter;
use abide_model::table::{Lanes, Mailboxes, Table as _};
use abide_model::view::{FirstSlot, RawView, ReadError, RowKey, SlotTable, first_slots};

use super::fatal::{Fatal, check_read};
use super::host::HostQueue;
use super::index::DriverIndex;
use super::load;
use super::replicas::Replicas;

/// Mailboxes in one chunk.
const CHUNK_ROWS_MAX: usize = 256;
/// Bytes of arguments after which a chunk ends.
const CHUNK_BYTES_SOFT_MAX: usize = 8 << 20;
/// Backlog of the handler threads from which the scans advance only once per tick.
const BACKLOG_MAX: usize = 8_192;

// One key is the position of a scan in both tables.
const _: () = assert!(Mailboxes::TAG < Lanes::TAG);

pub(super) struct Offers {
    driver: DriverIndex,
    /// The revision of the holds up to which scans are planned.
    revision: u64,
    scans: VecDeque<MailboxScan>,
}

struct MailboxScan {
    partition: PartitionId,
    /// Empty for all services.
    service: String,
    /// The encoded key at which the next chunk begins.
    from: RowKey,
    /// Whether the scan was requested again. It finishes first, so that its last keys do not starve.
    repeats: bool,
}

impl Offers {
    pub(super) fn new(driver: DriverIndex) -> Self {
        Self { driver, revision: 0, scans: VecDeque::new() }
    }

    /// Returns whether [`Self::advance`] should run before the next tick.
    pub(super) fn is_due(&self, host: &HostQueue) -> bool {
        let host = host.handle();
        host.containment().holds().revision() != self.revision
            || (!self.scans.is_empty() && host.stored_backlog(self.driver.number) < BACKLOG_MAX)
    }

    pub(super) fn advance(&mut self, replicas: &Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        self.plan(replicas, host);
        // A new leader finds the turns by itself.
        let Some(mut scan) = self.scans.pop_front().filter(|scan| replicas.leads(scan.partition)) else {
            return Ok(());
        };
        let has_more = check_read(scan.partition, scan.offer_chunk(replicas.view(scan.partition), host))?;
        if has_more {
            self.scans.push_back(scan);
        } else if scan.repeats {
            self.scans.push_back(MailboxScan { from: Mailboxes::whole().0, repeats: false, ..scan });
        }
        Ok(())
    }

    fn plan(&mut self, replicas: &Replicas, host: &HostQueue) {
        let holds = host.handle().containment().holds();
        let planned = std::mem::replace(&mut self.revision, holds.revision());
        if planned == self.revision {
            return;
        }
        for service in holds.scans_after(planned) {
            for partition in replicas.ids().into_iter().filter(|id| *id != PartitionId::META && replicas.leads(*id)) {
                match self.scans.iter_mut().find(|scan| scan.partition == partition && scan.service == service) {
                    Some(scan) => scan.repeats = true,
                    None => {
                        self.scans.push_back(MailboxScan {
                            partition,
                            service: service.clone(),
                            from: Mailboxes::whole().0,
                            repeats: false,
                        });
                    }
                }
            }
        }
    }
}

impl MailboxScan {
    /// Returns whether mailboxes may remain.
    fn offer_chunk(&mut self, view: &dyn RawView, host: &mut HostQueue) -> Result<bool, ReadError> {
        let mut lanes = self.next_lanes::<Mailboxes>(view, CHUNK_ROWS_MAX)?;
        lanes.extend(self.next_lanes::<Lanes>(view, CHUNK_ROWS_MAX - lanes.len())?);
        let is_full = lanes.len() == CHUNK_ROWS_MAX;

        let mut bytes = 0;
        for FirstSlot { object, position, slot, lane_end } in lanes {
            self.from = lane_end;
            if let Some(mut work) = load::due_turn(view, &object, position, &slot)? {
                // The object's load reads the argument again.
                bytes += std::mem::take(&mut work.input).len();
                host.push_for(object, |object| HostEvent::StillQueued { object, work });
            }
            if bytes >= CHUNK_BYTES_SOFT_MAX {
                return Ok(true);
            }
        }
        Ok(is_full)
    }

    /// Returns the first slots of up to `limit` lanes of `T` that the scan has not passed.
    fn next_lanes<T: SlotTable>(&self, view: &dyn RawView, limit: usize) -> Result<Vec<FirstSlot>, ReadError> {
        let mut prefix = KeyWriter::new(T::TAG);
        if !self.service.is_empty() {
            prefix.text(&self.service);
        }
        let (start, end) = prefix.prefix_bounds();
        first_slots::<T>(view, std::cmp::max(&self.from[..], &start[..]), &end, limit)
    }
}
