//! Finds the work that the previous leader left: queued turns, running attempts and due schedules.
//!
//! From [`history::CHUNKED_TAKEOVER`] on, one command handles a chunk of each table. [`Takeovers`] stores the
//! positions, and each `FireTimers` continues from there. New requests run meanwhile, so later chunks skip the work
//! that this leader has already begun.
//!
//! A new leader also sends the stored messages for other partitions in windows of 256 or 8 MiB, one per
//! acknowledgement.

use abide_model::command::Form;
use abide_model::effect::Effect;
use abide_model::table::{
    Invocations, Lanes, Mailboxes, Objects, Ready, Schedules, Status, Table, TakeoverRow, Takeovers,
};
use abide_model::view::{FirstSlot, ReadError, RowKey, SlotTable, first_slots};
use bytes::Bytes;

use super::{lease, mailbox, start};
use crate::history;
use crate::txn::Txn;

/// Maximum rows of one table in a chunk.
const CHUNK_ROWS_MAX: usize = 256;
/// Bytes of inputs after which a chunk of mailboxes ends.
const CHUNK_BYTES_SOFT_MAX: usize = 8 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Chunk {
    /// All rows, as builds before [`history::CHUNKED_TAKEOVER`] apply a leader's start.
    Whole,
    First,
    Later,
}

impl Chunk {
    fn is_full(self, rows: usize, bytes: usize) -> bool {
        self != Self::Whole && (rows >= CHUNK_ROWS_MAX || bytes >= CHUNK_BYTES_SOFT_MAX)
    }
}

/// Handles the first chunk for a new leader. It replaces the unfinished takeover of an earlier one.
pub(crate) fn begin(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    let earlier = txn.get::<Takeovers>(&())?;
    if earlier.is_some() {
        txn.delete::<Takeovers>(&());
    }
    // A leader that leaves during its takeover knows nothing about the remaining attempts of its lost predecessor.
    let has_lost_attempts = txn.has_level(history::UNSTARTED_CANCELS)
        && earlier.as_ref().is_some_and(|row| row.ready.is_some() && !row.is_planned);
    let positions = TakeoverRow {
        is_planned: earlier.is_some_and(|row| row.is_leaving) && !has_lost_attempts,
        is_leaving: false,
        mailboxes: position(&Mailboxes::whole().0),
        lanes: position(&Lanes::whole().0),
        ready: position(&Ready::whole().0),
        schedules: position(&Schedules::whole().0),
    };
    advance(txn, positions, if txn.has_level(history::CHUNKED_TAKEOVER) { Chunk::First } else { Chunk::Whole })
}

/// Handles the next chunk, if there is one. Call this before the command writes, because the scans do not see its
/// writes.
pub(crate) fn proceed(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    let Some(positions) = txn.get::<Takeovers>(&())?.filter(TakeoverRow::has_chunks) else { return Ok(()) };
    txn.delete::<Takeovers>(&());
    advance(txn, positions, Chunk::Later)
}

pub(crate) fn is_leaving(txn: &Txn<'_>) -> Result<bool, ReadError> {
    Ok(txn.get::<Takeovers>(&())?.is_some_and(|row| row.is_leaving))
}

pub(crate) fn set_leaving(txn: &mut Txn<'_>, is_leaving: bool) -> Result<(), ReadError> {
    let earlier = txn.get::<Takeovers>(&())?;
    let is_stored = earlier.is_some();
    let row = TakeoverRow { is_leaving, ..earlier.unwrap_or_default() };
    if row != TakeoverRow::default() {
        txn.put::<Takeovers>(&(), &row);
    } else if is_stored {
        txn.delete::<Takeovers>(&());
    }
    Ok(())
}

fn position(key: &RowKey) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(key))
}

fn advance(txn: &mut Txn<'_>, from: TakeoverRow, chunk: Chunk) -> Result<(), ReadError> {
    let mut next = TakeoverRow { is_leaving: from.is_leaving, ..TakeoverRow::default() };
    if let Some(from) = from.mailboxes {
        next.mailboxes = offer_turns::<Mailboxes>(txn, &from, chunk)?;
    }
    if let Some(from) = from.lanes {
        next.lanes = offer_turns::<Lanes>(txn, &from, chunk)?;
    }
    if let Some(position) = from.ready {
        next.ready = restart_attempts(txn, &position, chunk, from.is_planned)?;
        next.is_planned = from.is_planned && next.ready.is_some();
    }
    if let Some(from) = from.schedules {
        next.schedules = report_schedules(txn, &from, chunk)?;
    }
    if next != TakeoverRow::default() {
        txn.put::<Takeovers>(&(), &next);
    }
    if next.has_chunks() {
        txn.emit(Effect::TimerSet { due: txn.now() });
    }
    Ok(())
}

/// Offers each turn that holds its key to the host, which loads the rest of the mailbox. Returns the position of the
/// next chunk.
fn offer_turns<T: SlotTable>(txn: &mut Txn<'_>, from: &[u8], chunk: Chunk) -> Result<Option<Bytes>, ReadError> {
    // One further lane shows whether another chunk must follow.
    let limit = if chunk == Chunk::Whole { usize::MAX } else { CHUNK_ROWS_MAX + 1 };
    let lanes = first_slots::<T>(txn.view_before(), from, &T::whole().1, limit)?;

    let mut from = RowKey::from(from);
    let mut bytes = 0;
    for (rows, FirstSlot { object, position: place, slot, lane_end }) in lanes.into_iter().enumerate() {
        if chunk.is_full(rows, bytes) {
            return Ok(position(&from));
        }
        from = lane_end;

        let id = mailbox::read(&object, &slot)?;
        let row = txn
            .get::<Invocations>(&id)?
            .ok_or_else(|| ReadError(format!("invocation {id} is in the mailbox of {object} but has no row")))?;
        let is_turn = row.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
        // Flows and retried turns restart through their ready rows, so their objects need no read.
        if is_turn
            && matches!(row.status, Some(Status::Queued(_)))
            && txn.get::<Objects>(&object)?.and_then(|row| row.holder()) == Some(place)
        {
            let work = start::work(txn, id, &row)?;
            bytes += work.input.len();
            txn.emit(match chunk {
                Chunk::Whole | Chunk::First => Effect::Enqueued { object, work },
                Chunk::Later => Effect::StillQueued { object, work },
            });
        }
    }
    Ok(None)
}

/// Starts the attempts of earlier leaders again. Returns the position of the next chunk.
fn restart_attempts(
    txn: &mut Txn<'_>,
    from: &[u8],
    chunk: Chunk,
    is_planned: bool,
) -> Result<Option<Bytes>, ReadError> {
    let mut stale = Vec::new();
    let mut rows = 0;
    let mut next = None;
    txn.visit_before::<Ready>(from, &Ready::whole().1, |id, ready| {
        if chunk.is_full(rows, 0) {
            next = position(&Ready::encode_key(&id));
            return false;
        }
        rows += 1;
        if chunk != Chunk::Later || ready.term != txn.leader_term() {
            stale.push((id, ready));
        }
        true
    })?;
    for (id, ready) in stale {
        let mut row = txn
            .get::<Invocations>(&id)?
            .ok_or_else(|| ReadError(format!("invocation {id} is ready but has no row")))?;
        lease::take_over(txn, id, &mut row, ready, is_planned)?;
    }
    Ok(next)
}

/// Reports the schedules that wait for their runs. A repeated report is harmless. Returns the position of the next
/// chunk.
fn report_schedules(txn: &mut Txn<'_>, from: &[u8], chunk: Chunk) -> Result<Option<Bytes>, ReadError> {
    let mut due = Vec::new();
    let mut rows = 0;
    let mut next = None;
    txn.visit_before::<Schedules>(from, &Schedules::whole().1, |schedule, row| {
        if chunk.is_full(rows, 0) {
            next = position(&Schedules::encode_key(&schedule));
            return false;
        }
        rows += 1;
        if row.firing || row.next_queued().is_some() {
            due.push(Effect::ScheduleDue { schedule, row: Box::new(row) });
        }
        true
    })?;
    due.into_iter().for_each(|effect| txn.emit(effect));
    Ok(next)
}
