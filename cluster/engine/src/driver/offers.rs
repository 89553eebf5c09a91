//! Offers queued turns to the handler threads again, after a hold has ended or a thread was replaced.
//!
//! Handler threads forget the objects whose turns cannot run, so a long pause takes no memory. This scans the mailboxes
//! in chunks to find them.

use std::collections::VecDeque;

use abide_host::HostEvent;
use abide_model::command::Priority;
use abide_model::id::{ObjectId, PartitionId};
use abide_model::table::{Lanes, MailboxPosition, MailboxRow, Mailboxes, Table as _};
use abide_model::view::{RawView, ReadError, RowKey, View as _};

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
    position: ScanPosition,
    /// Whether the scan was requested again. It finishes first, so that its last keys do not starve.
    repeats: bool,
}

enum ScanPosition {
    Start,
    Mailboxes(RowKey),
    Lanes(RowKey),
}

struct FirstSlot {
    object: ObjectId,
    position: MailboxPosition,
    slot: MailboxRow,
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
            self.scans.push_back(MailboxScan { position: ScanPosition::Start, repeats: false, ..scan });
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
                        let position = ScanPosition::Start;
                        self.scans.push_back(MailboxScan {
                            partition,
                            service: service.clone(),
                            position,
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
        let mut bytes = 0;
        for _ in 0..CHUNK_ROWS_MAX {
            let Some(FirstSlot { object, position, slot }) = self.next(view)? else { return Ok(false) };
            if let Some(mut work) = load::due_turn(view, &object, position, &slot)? {
                // The object's load reads the argument again.
                bytes += std::mem::take(&mut work.input).len();
                host.push_for(object, |object| HostEvent::StillQueued { object, work });
            }
            if bytes >= CHUNK_BYTES_SOFT_MAX {
                break;
            }
        }
        Ok(true)
    }

    /// Returns the first slot of the next lane.
    fn next(&mut self, view: &dyn RawView) -> Result<Option<FirstSlot>, ReadError> {
        let origin = || ObjectId { service: self.service.clone(), key: String::new() };
        let is_wanted = |object: &ObjectId| self.service.is_empty() || object.service == self.service;
        loop {
            self.position = match &self.position {
                ScanPosition::Start => ScanPosition::Mailboxes(Mailboxes::encode_key(&(origin(), 0))),
                ScanPosition::Mailboxes(from) => match view.first::<Mailboxes>(from, &Mailboxes::whole().1)? {
                    Some(((object, seq), slot)) if is_wanted(&object) => {
                        self.position = ScanPosition::Mailboxes(Mailboxes::encode_key(&(object.clone(), u64::MAX)));
                        let position = MailboxPosition { class: Priority::Normal, seq };
                        return Ok(Some(FirstSlot { object, position, slot }));
                    }
                    _ => ScanPosition::Lanes(Lanes::encode_key(&(origin(), Priority::ORDER[0], 0))),
                },
                ScanPosition::Lanes(from) => {
                    let found =
                        view.first::<Lanes>(from, &Lanes::whole().1)?.filter(|((object, ..), _)| is_wanted(object));
                    let Some(((object, class, seq), slot)) = found else { return Ok(None) };
                    self.position = ScanPosition::Lanes(Lanes::encode_key(&(object.clone(), class, u64::MAX)));
                    return Ok(Some(FirstSlot { object, position: MailboxPosition { class, seq }, slot }));
                }
            };
        }
    }
}
