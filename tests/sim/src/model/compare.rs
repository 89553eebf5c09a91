//! Compares a partition's tables with the model.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::ControlFlow;

use abide_model::command::Form;
use abide_model::id::{InvocationId, ObjectId, PartitionId};
use abide_model::journal::unpack;
use abide_model::limits::ORDERED_PACKED_JOURNAL_BYTES_MAX;
use abide_model::protocol::NotificationId;
use abide_model::quota::JOURNAL_ENTRY_OVERHEAD_BYTES;
use abide_model::table::{
    self, ActiveBuilds, Applied, Awaiting, CompletionRow, Completions, Counts, Direction, Empty, Expiries, Expiry,
    ExpiryKey, Failures, Group, InvocationRow, Invocations, Journals, LetterBounds, LetterBoundsRow, Letters,
    LimitQueues, Limits, Listing, Listings, Mailboxes, ObjectRow, Objects, Outbox, Permits, PromiseRow, Promises,
    Ready, Results, Schedules, Sequences, Status as RowStatus, Table, Takeovers, Timers,
};
use abide_model::view::{RawView, View as _};
use bytes::Bytes;

use super::timer::{Timer, WAKE};
use super::{InvocationModel, ModelStatus, PartitionModel, ResultModel};
use crate::violation::{Check, Invariant, check, stopped};

/// Finds the first difference between a partition's tables and the model.
pub(crate) fn compare(view: &dyn RawView, part: &PartitionModel) -> Check {
    limits(view, part)?;
    super::unique::compare(view, part)?;
    super::part::compare(view, part)?;
    super::occupancy::compare(view, part)?;
    invocations(view, part)?;
    journals(view, part)?;
    completions(view, part)?;

    let mut found = Vec::new();
    for (object, row) in all::<Objects>(view)? {
        let fields = table::fields(view, &object, &row).map_err(stopped)?;
        found.extend(fields.into_iter().map(|(field, value)| ((object.clone(), field), value)));
    }
    let mut expected = BTreeMap::new();
    for (object, obj) in &part.objects {
        for (field, value) in &obj.fields {
            expected.insert((object.clone(), field.clone()), value.clone());
        }
    }
    same(Invariant::I2Linearizable, part, "state", &found, &pairs(&expected))?;
    super::collection::compare(view, part)?;
    super::index::compare(view, part)?;
    let rows = objects(view, part)?;
    expiries(view, part, &rows)?;

    let expected: BTreeMap<_, _> = part
        .promises
        .iter()
        .map(|(key, it)| {
            let row = PromiseRow {
                result: it.result.clone(),
                listeners: it.waiting.clone(),
                completed_at: it.completed_at,
                expires_at: it.expires_at,
                retention_ms: it.retention_ms,
            };
            (key.clone(), row)
        })
        .collect();
    same(Invariant::I18Promises, part, "promises", &all::<Promises>(view)?, &pairs(&expected))?;
    letters(view, part)?;
    schedules(view, part)?;

    let found: Vec<_> = all::<Timers>(view)?
        .into_iter()
        .map(|(key, _)| Timer {
            due: key.due.0,
            kind: key.kind as u8,
            owner: key.invocation,
            completion: key.completion,
        })
        .collect();
    same(Invariant::I13Timers, part, "timers", &found, &part.timers.iter().copied().collect())?;

    leadership(view, part)?;
    exchange(view, part)
}

fn leadership(view: &dyn RawView, part: &PartitionModel) -> Check {
    let ready: Vec<_> = all::<Ready>(view)?.into_iter().map(|(id, row)| (id, row.lease.map(|lease| *lease))).collect();
    let running = part.invocations.iter().filter(|(_, inv)| inv.status == ModelStatus::Running);
    let expected: Vec<_> = running.map(|(id, inv)| (*id, inv.lease.clone())).collect();
    same(Invariant::I1NoLostWork, part, "ready", &ready, &expected)?;
    let is_leaving = all::<Takeovers>(view)?.iter().any(|((), row)| row.is_leaving);
    check(is_leaving == part.is_leaving, Invariant::I48Reruns, || {
        format!("p{}: `is_leaving` is wrongly {is_leaving}", part.number)
    })?;
    let found: Vec<_> = all::<ActiveBuilds>(view)?.into_iter().map(|((), row)| row).collect();
    same(Invariant::I49OneBuild, part, "active builds", &found, &part.active_build.iter().cloned().collect())
}

fn exchange(view: &dyn RawView, part: &PartitionModel) -> Check {
    let found: Vec<_> = all::<Outbox>(view)?.into_iter().map(|((to, seq), message)| ((to.0, seq), message)).collect();
    same(Invariant::I16Exchange, part, "outbox", &found, &pairs(&part.outbox))?;
    let mut expected: Vec<_> =
        part.sent.iter().map(|(to, last)| ((Direction::Sent, PartitionId(*to)), *last)).collect();
    expected.extend(part.taken.iter().map(|(from, last)| ((Direction::Taken, PartitionId(*from)), *last)));
    let mut found: Vec<_> = all::<Sequences>(view)?.into_iter().map(|(key, row)| (key, row.last)).collect();
    found.retain(|(_, last)| *last > 0);
    same(Invariant::I16Exchange, part, "sequences", &found, &expected)
}

fn invocations(view: &dyn RawView, part: &PartitionModel) -> Check {
    let rows = all::<Invocations>(view)?;
    let ids: Vec<_> = rows.iter().map(|(id, _)| *id).collect();
    same(Invariant::I1NoLostWork, part, "invocations", &ids, &part.invocations.keys().copied().collect())?;
    for (id, mut row) in rows {
        let Some(inv) = part.invocations.get(&id) else { continue };
        // The model does not track these fields.
        row.handled_len = 0;
        row.lost_len = 0;
        row.is_cancelled_at_rest = false;
        row.permits.iter_mut().for_each(|claim| claim.since = 0);
        let InvocationRow { modified_at, input_checksum, signal_life, skipped_attempts, idle_from, .. } = row;
        let expected = InvocationRow {
            modified_at,
            input_checksum,
            signal_life,
            skipped_attempts,
            idle_from,
            ..expected(part, id, inv)
        };
        check(row == expected, Invariant::I4EffectOnce, || {
            format!("p{}: {id} is {row:?}, expected {expected:?}", part.number)
        })?;
    }
    listings(view, part)?;
    let failed = part.invocations.iter().filter(|(_, inv)| inv.history.total > 0);
    let expected = failed.map(|(id, inv)| (*id, inv.history.clone()));
    same(Invariant::I4EffectOnce, part, "failures", &all::<Failures>(view)?, &expected.collect())
}

/// Checks that the index, once enabled, lists and counts each active or failed invocation once.
fn listings(view: &dyn RawView, part: &PartitionModel) -> Check {
    let listed = all::<Applied>(view)?.first().is_some_and(|((), row)| row.listed);
    let rows = all::<Invocations>(view)?;
    let failed = all::<Completions>(view)?.into_iter().filter_map(|(id, row)| Listing::of_completion(id, &row));
    let active = rows.iter().map(|(id, row)| Listing::of(*id, row));
    let expected: BTreeSet<_> = active.chain(failed).filter(|_| listed).collect();
    let found: Vec<_> = all::<Listings>(view)?.into_iter().map(|(listing, _)| listing).collect();
    let mut counts: BTreeMap<Group, u64> = BTreeMap::new();
    expected.iter().for_each(|listing| *counts.entry(listing.group.clone()).or_default() += 1);
    same(Invariant::I1NoLostWork, part, "listings", &found, &expected.into_iter().collect())?;
    let found: Vec<_> = all::<Counts>(view)?.into_iter().map(|(group, row)| (group, row.count)).collect();
    same(Invariant::I1NoLostWork, part, "counts", &found, &pairs(&counts))
}

fn expected(part: &PartitionModel, id: InvocationId, inv: &InvocationModel) -> InvocationRow {
    let status = match &inv.status {
        ModelStatus::Scheduled(at) => RowStatus::Scheduled(*at),
        ModelStatus::Queued => RowStatus::Queued(Empty {}),
        ModelStatus::Running => RowStatus::Running(Empty {}),
        ModelStatus::BackingOff(at) => RowStatus::BackingOff(*at),
        ModelStatus::Paused => RowStatus::Paused(Empty {}),
        ModelStatus::Suspended(ids) => {
            let mut awaiting = Awaiting::default();
            for id in ids {
                match id {
                    NotificationId::Completion(id) => awaiting.completions.push(*id),
                    NotificationId::SignalIndex(id) => awaiting.signals.push(*id),
                    NotificationId::SignalName(name) => awaiting.names.push(name.clone()),
                }
            }
            RowStatus::Suspended(awaiting)
        }
    };
    let sleeps = part.timers.iter().filter(|timer| timer.kind == WAKE && timer.owner == id).count();
    InvocationRow {
        target: Some(inv.target.clone()),
        status: Some(status),
        attempt: inv.attempt,
        created_at: inv.times.0,
        started_at: inv.times.1,
        execute_at: inv.terms.execute_at,
        caller: String::new(),
        trace: None,
        modified_at: 0,
        absence: 0,
        journal_len: number(inv.journal.len()),
        sinks: inv.sinks.clone(),
        invoked_by: inv.terms.by.clone(),
        idempotency_key: inv.terms.idempotency.clone(),
        retention_ms: inv.terms.retention,
        failures: inv.failures,
        last_failure: inv.last_failure.clone(),
        retries: (inv.retries.wake.is_some() || !inv.retries.steps.is_empty()).then(|| Box::new(inv.retries.clone())),
        mailbox_seq: inv.seq,
        open_sleeps: number(sleeps),
        incarnation: inv.incarnation,
        chain: inv.chain.clone(),
        journal_retention_ms: inv.terms.journal,
        state_ttl_ms: inv.terms.ttl,
        one_way: inv.terms.one_way,
        awaited_ms: 0,
        replaces_letter: inv.terms.replaces_letter,
        version: inv.version.clone(),
        schedule: inv.terms.schedule.clone(),
        restarted_from: inv.terms.repeats.clone(),
        has_failures: inv.history.total > 0,
        full: false,
        journal_bytes: match inv.target.form() {
            Form::Flow => {
                inv.journal.iter().map(|(_, payload)| payload.len() as u64 + JOURNAL_ENTRY_OVERHEAD_BYTES).sum()
            }
            Form::Turn | Form::Edit => 0,
        },
        full_at_bytes: 0,
        permits: inv.claims.clone(),
        moves_collections: inv.has_written_entries,
        is_timer: false,
        is_withdrawable: false,
        timer_rule: None,
        skipped_attempts: 0,
        idle_from: 0,
        awaits_code: inv.awaits_code,
        owner: None,
        standby: inv.standby.clone(),
        signal_life: 0,
        handled_len: 0,
        lost_len: 0,
        is_cancelled_at_rest: false,
        is_key_waiter: inv.is_key_waiter,
        waiting_build: inv.waiting_build,
        input_checksum: 0,
        digest: inv.terms.digest.0,
    }
}

fn completions(view: &dyn RawView, part: &PartitionModel) -> Check {
    let expected = part.kept.iter().map(|(id, kept)| (*id, completion(kept))).collect();
    let mut found = all::<Completions>(view)?;
    let mut packed = Vec::new();
    for (id, row) in &mut found {
        // It decides only about a warning.
        row.input_checksum = 0;
        // Only operators read it.
        row.last_failure = None;
        // `journals` compares the entries, because the model lacks their times.
        if !std::mem::take(&mut row.packed_journal).is_empty() {
            packed.push(*id);
        }
    }
    same(Invariant::I3Idempotent, part, "completions", &found, &expected)?;
    let small: Vec<_> = part.kept.iter().filter(|(_, kept)| is_packed(kept)).map(|(id, _)| *id).collect();
    check(packed == small, Invariant::I5JournalAppendOnly, || {
        format!("the journals of {packed:?} are packed, expected {small:?}")
    })
}

fn is_packed(kept: &ResultModel) -> bool {
    const ENTRY_OVERHEAD_BYTES: u64 = 32;
    let bytes: u64 = kept.journal.iter().map(|(_, payload)| payload.len() as u64 + ENTRY_OVERHEAD_BYTES).sum();
    (1..=ORDERED_PACKED_JOURNAL_BYTES_MAX).contains(&bytes)
}

fn completion(kept: &ResultModel) -> CompletionRow {
    CompletionRow {
        target: Some(kept.target.clone()),
        outcome: Some(kept.outcome.clone()),
        created_at: kept.times.0,
        started_at: kept.times.1,
        execute_at: kept.terms.execute_at,
        caller: String::new(),
        trace: None,
        completed_at: kept.ended_at,
        expires_at: kept.until,
        idempotency_key: kept.terms.idempotency.clone(),
        invoked_by: kept.terms.by.clone(),
        journal_len: number(kept.journal.len()),
        journal_expires_at: kept.journal_until,
        attempt: kept.attempt,
        version: kept.version.clone(),
        schedule: kept.terms.schedule.clone(),
        restarted_from: kept.terms.repeats.clone(),
        state_ttl_ms: kept.terms.ttl,
        retention_ms: kept.terms.retention,
        journal_retention_ms: kept.terms.journal,
        one_way: kept.terms.one_way,
        awaited_ms: 0,
        repeated_as: kept.repeated_as.clone(),
        remembered: false,
        was_obstructed: kept.was_obstructed,
        input_checksum: 0,
        digest: kept.terms.digest.0,
        packed_journal: Bytes::new(),
        last_failure: None,
    }
}

fn journals(view: &dyn RawView, part: &PartitionModel) -> Check {
    let mut stored = all::<Journals>(view)?;
    for (id, row) in all::<Completions>(view)? {
        stored.extend((0..).map(|index| (id, index)).zip(unpack(&row.packed_journal).map_err(stopped)?));
    }
    stored.sort_by_key(|(key, _)| *key);
    let found: Vec<_> = stored.into_iter().map(|(key, row)| (key, (row.message().code, row.payload))).collect();
    let mut expected = BTreeMap::new();
    let active = part.invocations.iter().map(|(id, inv)| (id, &inv.journal));
    for (id, journal) in active.chain(part.kept.iter().map(|(id, kept)| (id, &kept.journal))) {
        for (index, entry) in (0_u32..).zip(journal) {
            expected.insert((*id, index), entry.clone());
        }
    }
    same(Invariant::I5JournalAppendOnly, part, "journals", &found, &pairs(&expected))
}

fn objects(view: &dyn RawView, part: &PartitionModel) -> Check<BTreeMap<ObjectId, ObjectRow>> {
    let mut queues = BTreeMap::new();
    for ((object, seq), slot) in all::<Mailboxes>(view)? {
        queues.entry(object).or_insert_with(Vec::new).push((seq, InvocationId::from_bytes(&slot.invocation)));
    }
    let rows: BTreeMap<_, _> = all::<Objects>(view)?.into_iter().collect();
    for (object, obj) in &part.objects {
        let row = rows.get(object).cloned().unwrap_or_default();
        let version = row.version();
        check((version.version, version.writer) == obj.version, Invariant::I2Linearizable, || {
            format!("p{}: {object} has version {version:?}, expected {:?}", part.number, obj.version)
        })?;
        check(row.holds_reads == part.holds_reads(object), Invariant::I38WholeReads, || {
            format!("p{}: {object} has `holds_reads` wrongly set to {}", part.number, row.holds_reads)
        })?;
        super::key_wait::compare(part, obj, &row)?;
        let found = queues.remove(object).unwrap_or_default();
        let seq = |id: &InvocationId| part.invocations.get(id).and_then(|inv| inv.seq).unwrap_or(0);
        let expected: Vec<_> = obj.queue.iter().map(|id| (seq(id), Some(*id))).collect();
        same(Invariant::I7Fifo, part, "mailbox", &found, &expected)?;
        let head = expected.first().map_or(row.tail, |(seq, _)| *seq);
        check(row.head == head && row.tail == obj.next_seq, Invariant::I7Fifo, || {
            format!("p{}: {object} spans {}..{}, expected {head}..{}", part.number, row.head, row.tail, obj.next_seq)
        })?;
        let found = (row.expires_at, row.expiry_due, row.state_ttl_ms);
        let expected = (obj.expires, obj.expiry_due, obj.ttl);
        check(found == expected, Invariant::I20Expiry, || {
            format!("p{}: {object} expires {found:?}, expected {expected:?}", part.number)
        })?;
    }
    let lost = rows.keys().find(|object| !part.objects.contains_key(*object));
    check(lost.is_none(), Invariant::I20Expiry, || format!("p{}: {lost:?} should have expired", part.number))?;
    check(queues.is_empty(), Invariant::I7Fifo, || {
        format!("p{}: mailboxes without an object: {queues:?}", part.number)
    })?;
    Ok(rows)
}

/// Checks the expiry index. A state's entry may be earlier than its expiry, as recorded in its row.
fn expiries(view: &dyn RawView, part: &PartitionModel, rows: &BTreeMap<ObjectId, ObjectRow>) -> Check {
    for (object, row) in rows {
        let fits =
            if row.expires_at == 0 { row.expiry_due == 0 } else { (1..=row.expires_at).contains(&row.expiry_due) };
        check(fits, Invariant::I20Expiry, || format!("p{}: {object} is indexed wrongly: {row:?}", part.number))?;
    }
    let mut found: Vec<_> = all::<Expiries>(view)?.into_iter().map(|(key, _)| key).collect();
    // The comparisons of collections and indexes have checked their entries.
    found.retain(|key| !matches!(key.what, Expiry::Entries(_) | Expiry::Index(_) | Expiry::Receipt(_)));
    found.retain(|key| !matches!(key.what, Expiry::Feed(_) | Expiry::FeedMark { .. } | Expiry::ErasureRecord(_)));
    // An ordered result is its own entry.
    for ((due, id), _) in all::<Results>(view)? {
        found.push(ExpiryKey { due, what: Expiry::Completion(id) });
    }
    found.sort_unstable();
    same(Invariant::I20Expiry, part, "expiries", &found, &part.expiry_index())
}

fn limits(view: &dyn RawView, part: &PartitionModel) -> Check {
    let mut counts = Vec::new();
    let mut queues = Vec::new();
    let mut permits = Vec::new();
    for (id, limit) in &part.limits {
        let mut stored = id.clone();
        match id.alias() {
            Some(alias) if limit.is_erased && limit.holders.is_empty() && limit.queue.is_empty() => stored = alias,
            Some(alias) if limit.has_alias => counts.push((alias, 0, 0, 0)),
            _ => {}
        }
        counts.push((stored, number(limit.holders.len()), number(limit.cooling.len()), limit.queue.len() as u64));
        queues.extend(limit.queue.iter().map(|waiter| (id.clone(), waiter.clone())));
        permits.extend(limit.holders.iter().map(|holder| (id.clone(), false, holder.id(), holder.ticket)));
        permits.extend(limit.queue.iter().map(|waiter| (id.clone(), true, waiter.id(), waiter.ticket)));
    }
    counts.sort_unstable();
    permits.sort_unstable();
    let found = all::<Limits>(view)?.into_iter().map(|(id, row)| (id, row.held, row.cooling, row.waiting));
    same(Invariant::I26Permits, part, "limits", &found.collect(), &counts)?;
    let found = all::<LimitQueues>(view)?.into_iter().map(|((id, _), waiter)| (id, waiter));
    same(Invariant::I26Permits, part, "limit queues", &found.collect(), &queues)?;
    let found = all::<Permits>(view)?.into_iter();
    let found = found.map(|(key, _)| (key.limit, key.is_waiting, Some(key.invocation), key.ticket));
    same(Invariant::I26Permits, part, "permits", &found.collect(), &permits)
}

fn letters(view: &dyn RawView, part: &PartitionModel) -> Check {
    let mut found = all::<Letters>(view)?;
    for (_, letter) in &mut found {
        // Only operators read it.
        letter.last_failure = None;
    }
    same(Invariant::I19Letters, part, "letters", &found, &pairs(&part.letters))?;
    let expected = part.letter_counts.iter().map(|(service, (next, dropped, oldest))| {
        let count = part.letters.keys().filter(|key| key.0 == *service).count() as u64;
        let kept = part.letters.keys().filter(|key| key.0 == *service && key.1 < *oldest).count() as u64;
        (service.clone(), LetterBoundsRow { next: *next, count, dropped: *dropped, oldest: *oldest, kept })
    });
    same(Invariant::I19Letters, part, "letter bounds", &all::<LetterBounds>(view)?, &expected.collect())
}

fn schedules(view: &dyn RawView, part: &PartitionModel) -> Check {
    let expected = part.schedules.iter().map(|(id, sched)| (*id, sched.row())).collect();
    let mut found = all::<Schedules>(view)?;
    for (_, row) in &mut found {
        // A wrong offset would move a run, which the model checks.
        row.zone_offset = None;
    }
    same(Invariant::I21Schedules, part, "schedules", &found, &expected)?;
    for sched in part.schedules.values() {
        check(
            sched.runs + sched.skipped + sched.queued.len() as u64 == sched.accounted,
            Invariant::I21Schedules,
            || format!("schedule {} has {} times to account for: {sched:?}", sched.definition.name, sched.accounted),
        )?;
    }
    Ok(())
}

fn number(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

pub(crate) fn all<T: Table>(view: &dyn RawView) -> Check<Vec<(T::Key, T::Value)>> {
    let (from, to) = T::whole();
    let mut rows = Vec::new();
    view.scan_bytes::<T>(&from, &to, &mut |key, value| {
        rows.push((key, value));
        ControlFlow::Continue(())
    })
    .map_err(stopped)?;
    Ok(rows)
}

fn pairs<K: Clone, V: Clone>(map: &BTreeMap<K, V>) -> Vec<(K, V)> {
    map.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
}

pub(super) fn same<T: PartialEq + Debug>(
    invariant: Invariant,
    part: &PartitionModel,
    table: &str,
    found: &Vec<T>,
    expected: &Vec<T>,
) -> Check {
    check(found == expected, invariant, || {
        let at = found.iter().zip(expected).position(|(a, b)| a != b).unwrap_or(found.len().min(expected.len()));
        format!("p{}: table {table}: row {at} is {:?}, expected {:?}", part.number, found.get(at), expected.get(at))
    })
}
