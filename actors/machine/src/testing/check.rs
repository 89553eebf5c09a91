//! Invariants of the tables that hold between any two commands.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{Form, Priority};
use abide_model::id::{InvocationId, ScheduleId};
use abide_model::journal;
use abide_model::limits::{SCHEDULE_ACTIVE_MAX, SCHEDULE_FAULT_BYTES_MAX, SINKS_MAX};
use abide_model::protocol::{Code, Input};
use abide_model::quota::journal_entry_bytes;
use abide_model::table::{
    ActiveErasures, AwaitingErasure, Completions, Counts, CrowdedMailboxes, Direction, ErasedRequests, Expiries,
    Expiry, Failures, Group, Invocations, Journals, Lanes, LetterBounds, Letters, Listing, Listings, MailboxPosition,
    Mailboxes, NamedTimers, Objects, Occupancies, OccupiedTurns, Outbox, Promises, Ready, Receipts, ResultKeys,
    Results, Schedules, Sequences, States, Status, Table as _, TimerKind, Timers, TransactionLines, result,
};

use super::MemoryView;
use crate::rule::mailbox;

mod cluster;
mod feeds;
mod indexes;
mod prepared;

pub(super) fn structure(rows: &MemoryView, listed: bool) {
    cluster::structure(rows);
    feeds::structure(rows);
    indexes::structure(rows);
    prepared::structure(rows);
    sizes(rows);
    named_timers(rows);
    occupancies(rows);
    ordered_results(rows);
    for ((_, id), _) in rows.all::<ResultKeys>() {
        let mut letters = rows.all::<abide_model::table::Letters>().into_iter();
        let is_letter = letters.any(|(_, letter)| crate::rule::erasure::results::letter_id(&letter) == Some(id));
        assert!(
            is_letter || rows.row::<Invocations>(&id).is_some() || rows.row::<Completions>(&id).is_some(),
            "a key lists a result that is gone"
        );
    }
    let invocations: BTreeMap<_, _> = rows.all::<Invocations>().into_iter().collect();

    // The index matches the rows exactly.
    let failed = rows.all::<Completions>().into_iter().filter_map(|(id, row)| Listing::of_completion(id, &row));
    let expected = invocations.iter().map(|(id, row)| Listing::of(*id, row)).chain(failed).filter(|_| listed);
    let listings: BTreeSet<_> = rows.all::<Listings>().into_iter().map(|(listing, _)| listing).collect();
    assert_eq!(listings, expected.collect(), "invocations and where they are listed do not match");
    let mut counts: BTreeMap<Group, u64> = BTreeMap::new();
    listings.into_iter().for_each(|listing| *counts.entry(listing.group).or_default() += 1);
    let kept = rows.all::<Counts>().into_iter().map(|(group, row)| (group, row.count));
    assert_eq!(kept.collect::<BTreeMap<_, _>>(), counts, "invocations are not counted right");

    // Journals start at 0, have no gaps and belong to a known invocation.
    let mut lengths: BTreeMap<InvocationId, u32> = BTreeMap::new();
    let packed = rows
        .all::<Completions>()
        .into_iter()
        .flat_map(|(id, row)| (0..).map(move |index| (id, index)).zip(journal::unpack(&row.packed_journal).unwrap()));
    for ((id, index), entry) in rows.all::<Journals>().into_iter().chain(packed) {
        let length = lengths.entry(id).or_default();
        assert_eq!(index, *length, "the journal of {id} has a gap");
        *length += 1;
        if index == 0 {
            assert_eq!(entry.code(), Code::INPUT);
            entry.message().decode::<Input>().unwrap();
        }
    }
    let kept = rows.all::<Completions>().into_iter().filter(|(_, row)| row.journal_len > 0);
    let expected: BTreeMap<_, _> = invocations
        .iter()
        .map(|(id, row)| (*id, row.journal_len))
        .chain(kept.map(|(id, row)| (id, row.journal_len)))
        .collect();
    assert_eq!(lengths, expected, "journals and invocations do not match");

    // Exactly the running invocations are ready.
    let ready: BTreeSet<_> = rows.all::<Ready>().into_iter().map(|(id, _)| id).collect();
    let running: BTreeSet<_> = invocations
        .iter()
        .filter(|(_, row)| matches!(row.status, Some(Status::Running(_))))
        .map(|(id, _)| *id)
        .collect();
    assert_eq!(ready, running, "ready rows and running invocations do not match");

    // Mailbox slots lie within their lane and match their invocation's position. The holder exists and is first in its
    // lane. No other invocation has started.
    let objects: BTreeMap<_, _> = rows.all::<Objects>().into_iter().collect();
    let mut placed = BTreeSet::new();
    let mut firsts = BTreeMap::new();
    let normal =
        rows.all::<Mailboxes>().into_iter().map(|((object, seq), slot)| ((object, Priority::Normal, seq), slot));
    for ((object, class, seq), slot) in normal.chain(rows.all::<Lanes>()) {
        let bounds = objects.get(&object).expect("every mailbox has an object row");
        let lane = bounds.lane(class);
        let place = MailboxPosition { class, seq };
        assert!((lane.head..lane.tail).contains(&seq), "{object} has {place:?} outside of {bounds:?}");
        let id = InvocationId::from_bytes(&slot.invocation).unwrap();
        let row = invocations.get(&id).unwrap_or_else(|| panic!("{id} is in the mailbox of {object} without a row"));
        assert_eq!(mailbox::place(row), Some(place));
        assert_eq!(row.target.as_ref().unwrap().exclusive_object(), Some(object.clone()));
        assert!(placed.insert(id), "{id} is in a mailbox twice");
        firsts.entry((object.clone(), class as i32)).or_insert(seq);
        let begun = !matches!(row.status, Some(Status::Queued(_)));
        let holds = mailbox::holds(bounds, row);
        assert!(!begun || holds, "{id} began behind another invocation of {object}");
        let form = row.target.as_ref().unwrap().form();
        assert!(begun || !holds || form != Form::Flow, "the flow {id} holds the key of {object}, but is not started");
        assert!(!holds || form != Form::Edit || row.is_prepared(), "the edit {id} rests at the front of {object}");
    }
    for (object, bounds) in &objects {
        for class in Priority::ORDER {
            let lane = bounds.lane(class);
            let first = firsts.get(&(object.clone(), class as i32));
            assert!(lane.head <= lane.tail);
            let holds = bounds.holder().is_some_and(|holder| holder.class == class);
            assert!(!holds || first == Some(&lane.head), "the holder of {object}: {bounds:?}");
        }
        let lanes = [bounds.high, bounds.low];
        assert!(lanes.iter().flatten().all(|lane| !lane.is_empty()), "an empty lane of {object} is kept");
        assert!(!bounds.is_idle() || bounds.holding() == Priority::Normal, "{object} is idle: {bounds:?}");
        assert!(!bounds.is_idle() || bounds.due_waiter().is_none(), "a waiter of {object} is not asked: {bounds:?}");
        for waiter in &bounds.waiters {
            let id = InvocationId::from_bytes(&waiter.invocation).unwrap();
            assert!(invocations.contains_key(&id), "{id} has ended, and still waits for {object}");
        }
    }
    let mut held = BTreeSet::new();
    for ((number, _), row) in rows.all::<AwaitingErasure>() {
        assert!(rows.row::<ActiveErasures>(&number).is_some(), "an invocation waits for an erasure that has ended");
        held.insert(row.incarnation);
    }
    for (id, row) in &invocations {
        let is_parked = rows.row::<TransactionLines>(id).is_some_and(|member| member.is_parked);
        if is_parked || held.contains(&row.incarnation) || row.absence != 0 {
            assert!(matches!(row.status, Some(Status::Queued(_))) && !placed.contains(id), "{id} is held and active");
            continue;
        }
        let queues = row.mailbox_seq.is_some() || matches!(row.status, Some(Status::Queued(_)));
        assert_eq!(queues, placed.contains(id), "{id} and its place in a mailbox do not match");
        let exclusive = row.target.as_ref().unwrap().exclusive_object().is_some();
        let scheduled = matches!(row.status, Some(Status::Scheduled(_)));
        let postponed = row.target.as_ref().unwrap().part.as_ref().is_some_and(|part| part.is_first())
            && matches!(row.status, Some(Status::BackingOff(_) | Status::Paused(_)));
        let is_outside = scheduled || postponed || row.has_freed_key();
        assert_eq!(queues, exclusive && !is_outside, "{id} is where its kind does not belong");
        let object = row.target.as_ref().unwrap().exclusive_object().and_then(|object| objects.get(&object));
        let listed = object.map_or(0, |it| it.waiters.iter().filter(|it| *it.invocation == id.to_bytes()).count());
        assert_eq!(listed, usize::from(row.is_key_waiter), "{id} and the waiters of its object do not match");
        let rests = matches!(row.status, Some(Status::Suspended(_) | Status::Paused(_)));
        assert!(rests || !row.has_freed_key(), "{id} runs without its key");
        assert!(row.status.is_some());
        let is_edit = row.target.as_ref().unwrap().form() == Form::Edit && !row.is_prepared();
        assert!(
            !is_edit || matches!(row.status, Some(Status::Scheduled(_) | Status::Queued(_))),
            "the edit {id} began"
        );
        assert!(row.sinks.len() <= SINKS_MAX);
    }

    // Objects with inline state have a version.
    for (object, row) in objects.iter().filter(|(_, row)| row.fields.is_some()) {
        assert!(row.version().version > 0, "{object} has state without a version: {row:?}");
    }
    // Objects with separate state rows have a version and no inline state. Promises are completed or awaited.
    for ((object, field), _) in rows.all::<States>() {
        let version = objects.get(&object).map_or(0, |row| row.version().version);
        assert!(version > 0, "field {field} of {object} without a version");
        let here = objects.get(&object).and_then(|row| row.fields_here().unwrap());
        assert_eq!(here, None, "{object} has its field {field} twice");
    }
    for (key, row) in rows.all::<Promises>() {
        assert_eq!(row.result.is_some(), row.listeners.is_empty(), "promise {key:?}: {row:?}");
        assert_eq!(row.result.is_none(), row.completed_at == 0, "promise {key:?}");
        assert!(row.listeners.len() <= SINKS_MAX);
    }

    // Every timer has a waiter, and every waiter has its timer.
    let completions: BTreeMap<_, _> = rows.all::<Completions>().into_iter().collect();
    let mut sleeps: BTreeMap<InvocationId, u32> = BTreeMap::new();
    let mut starts = BTreeMap::new();
    let mut retries = BTreeMap::new();
    let mut expiries = BTreeMap::new();
    let mut schedules = BTreeMap::new();
    for (timer, _) in rows.all::<Timers>() {
        let id = timer.invocation;
        let due = timer.due.0;
        let twice = match timer.kind {
            TimerKind::Wake => {
                *sleeps.entry(id).or_default() += 1;
                None
            }
            TimerKind::KeyWait => {
                assert!(invocations.contains_key(&id), "the deadline of {id} outlives it");
                None
            }
            // It may outlive its attempt.
            TimerKind::Lease => None,
            TimerKind::Start => starts.insert(id, due),
            TimerKind::Retry => retries.insert(id, due),
            TimerKind::Expire => expiries.insert(id, due),
            TimerKind::Schedule => schedules.insert(id, due),
        };
        assert_eq!(twice, None, "two timers of one kind for {id}");
    }
    let mut waiting = BTreeMap::new();
    for (id, row) in rows.all::<Schedules>() {
        assert_eq!(id, ScheduleId::of(&row.definition.as_ref().unwrap().name));
        assert!(!(row.paused && (row.firing || row.due != 0)), "{id} is paused and due");
        assert!(!row.firing || row.due != 0, "{id} fires what is not due");
        assert!(row.active.len() <= SCHEDULE_ACTIVE_MAX && row.last_fault.len() <= SCHEDULE_FAULT_BYTES_MAX);
        assert!(row.incarnation > 0);
        if row.due != 0 && !row.firing {
            waiting.insert(id.as_invocation(), row.due);
        }
    }
    assert_eq!(schedules, waiting, "schedules and their timers");
    let mut journals = BTreeMap::new();
    let mut states = BTreeMap::new();
    let mut receipts = BTreeMap::new();
    let mut promises = BTreeMap::new();
    let mut erasures = BTreeMap::new();
    let mut erased = BTreeMap::new();
    for (key, _) in rows.all::<Expiries>() {
        let twice = match key.what {
            Expiry::Completion(id) => expiries.insert(id, key.due.0),
            Expiry::Journal(id) => journals.insert(id, key.due.0),
            Expiry::State(object) => states.insert(object, key.due.0),
            Expiry::Promise(promise) => promises.insert(*promise, key.due.0),
            Expiry::Receipt(id) => receipts.insert(id, key.due.0),
            Expiry::Entries(_) | Expiry::Permit(..) | Expiry::Waiters(_) => None,
            Expiry::Erasure { number, .. } => erasures.insert(number, key.due.0),
            Expiry::ErasureRecord(_) | Expiry::Index(_) => None,
            Expiry::ErasedRequest(id) => erased.insert(id, key.due.0),
            Expiry::Feed(_) | Expiry::FeedMark { .. } => None,
        };
        assert_eq!(twice, None, "two expiries of one thing");
    }
    for ((due, id), _) in rows.all::<Results>() {
        assert_eq!(expiries.insert(id, due.0), None, "the ordered result of {id} has another expiry");
    }
    let early = rows.all::<Promises>().into_iter().filter(|(_, row)| row.expires_at > 0);
    assert_eq!(promises, early.map(|(key, row)| (key, row.expires_at)).collect());
    assert!(erasures.into_keys().eq(rows.all::<ActiveErasures>().into_iter().map(|(number, _)| number)));
    assert!(erased.into_iter().eq(rows.all::<ErasedRequests>().into_iter().map(|(id, row)| (id, row.expires_at))));
    assert!(receipts.into_keys().eq(rows.all::<Receipts>().into_iter().map(|(key, _)| key)));
    let of = |pick: fn(&Status) -> Option<u64>| -> BTreeMap<_, _> {
        let due = invocations.iter().filter_map(|(id, row)| row.status.as_ref().and_then(pick).map(|due| (*id, due)));
        due.collect()
    };
    assert_eq!(starts, of(|status| if let Status::Scheduled(due) = status { Some(*due) } else { None }));
    assert_eq!(retries, of(|status| if let Status::BackingOff(due) = status { Some(*due) } else { None }));
    for row in invocations.values().filter(|row| row.retry_wake().is_some()) {
        assert!(matches!(row.status, Some(Status::BackingOff(_) | Status::Paused(_))));
    }
    assert_eq!(expiries, completions.iter().map(|(id, row)| (*id, row.expires_at)).collect());
    let early = completions.iter().filter(|(_, row)| row.journal_expires_at > 0);
    assert_eq!(journals, early.map(|(id, row)| (*id, row.journal_expires_at)).collect());
    for row in completions.values().filter(|row| row.journal_expires_at > 0) {
        assert!(row.journal_len > 0 && row.journal_expires_at < row.expires_at);
    }
    let mortal = objects.iter().filter(|(_, row)| row.expiry_due > 0);
    assert_eq!(states, mortal.map(|(object, row)| (object.clone(), row.expiry_due)).collect());
    for (object, row) in &objects {
        assert!(row.expiry_due <= row.expires_at, "{object} expires later than it should");
        assert_eq!((row.expiry_due > 0, row.expires_at > 0), (row.state_ttl_ms > 0, row.state_ttl_ms > 0), "{object}");
    }
    let open: BTreeMap<_, _> =
        invocations.iter().filter(|(_, row)| row.open_sleeps > 0).map(|(id, row)| (*id, row.open_sleeps)).collect();
    assert_eq!(sleeps, open, "timers and open sleeps do not match");
    assert!(completions.keys().all(|id| !invocations.contains_key(id)), "under way and completed at once");

    let mut journals = BTreeMap::new();
    for (key, _) in rows.all::<Expiries>() {
        if let Expiry::Journal(id) = key.what {
            assert_eq!(journals.insert(id, key.due.0), None, "two expiries of the journal of {id}");
        }
    }
    let journals_go_first = completions.iter().filter(|(_, row)| row.journal_expires_at != 0);
    assert_eq!(journals, journals_go_first.map(|(id, row)| (*id, row.journal_expires_at)).collect());

    // Failure histories match the `has_failures` flags.
    let failures: BTreeSet<_> = rows.all::<Failures>().into_iter().map(|(id, _)| id).collect();
    let failed = invocations.iter().filter(|(_, row)| row.has_failures).map(|(id, _)| *id);
    assert_eq!(failures, failed.collect(), "failed attempts and invocations do not match");

    // Dead letters: counted, and below the next number.
    let mut letters: BTreeMap<String, u64> = BTreeMap::new();
    let bounds: BTreeMap<_, _> = rows.all::<LetterBounds>().into_iter().collect();
    for ((service, seq), letter) in rows.all::<Letters>() {
        assert!(bounds.get(&service).is_some_and(|bounds| seq < bounds.next), "letter {seq} of {service}");
        assert_eq!(letter.target.unwrap().service, service);
        *letters.entry(service).or_default() += 1;
    }
    for (service, bounds) in &bounds {
        assert_eq!(letters.get(service).copied().unwrap_or_default(), bounds.count, "letters of {service}");
        let skipped = rows.all::<Letters>().into_iter().filter(|((of, seq), _)| of == service && *seq < bounds.oldest);
        assert_eq!(skipped.count() as u64, bounds.kept, "kept letters of {service}");
    }

    // The outbox holds only assigned sequence numbers.
    let sequences: BTreeMap<_, _> = rows.all::<Sequences>().into_iter().collect();
    for ((to, seq), _) in rows.all::<Outbox>() {
        assert!(sequences.get(&(Direction::Sent, to)).is_some_and(|row| (1..=row.last).contains(&seq)));
    }
}

/// Checks stored sizes and the index of crowded mailboxes against the rows that they describe.
fn sizes(rows: &MemoryView) {
    for (id, row) in rows.all::<Invocations>().into_iter().filter(|(_, row)| row.journal_bytes > 0) {
        let entries = (0..row.journal_len).filter_map(|index| rows.row::<Journals>(&(id, index)));
        assert_eq!(row.journal_bytes, entries.map(|entry| journal_entry_bytes(&entry.payload)).sum::<u64>(), "{id}");
    }
    let objects = rows.all::<Objects>();
    for (object, row) in objects.iter().filter(|(_, row)| row.state_bytes > 0) {
        let fields = rows.all::<States>().into_iter().filter(|((of, _), _)| of == object);
        let bytes: usize = fields.map(|((_, field), row)| field.len() + row.value.len()).sum();
        assert_eq!(row.state_bytes, bytes as u64, "{object}");
    }
    let crowded = objects.into_iter().filter(|(_, row)| row.crowded).map(|(object, _)| object);
    assert!(crowded.eq(rows.all::<CrowdedMailboxes>().into_iter().map(|(object, _)| object)));
}

/// Checks that the pointers and the rows of `Results` form pairs.
fn ordered_results(rows: &MemoryView) {
    let (from, to) = Completions::whole();
    let pointees: BTreeSet<_> = rows.0.range(from..to).filter_map(|(key, value)| result::pointee(key, value)).collect();
    let keys = rows.all::<Results>().into_iter().map(|(key, _)| Results::encode_key(&key));
    assert_eq!(pointees, keys.collect(), "pointers and ordered results do not match");
}

fn occupancies(rows: &MemoryView) {
    for (key, _) in rows.all::<Occupancies>() {
        assert!(rows.row::<OccupiedTurns>(&key.object).is_some(), "a deletion would miss {key:?}");
    }
    for (object, _) in rows.all::<OccupiedTurns>() {
        assert!(rows.row::<Objects>(&object).is_some(), "the occupancy of {object} outlives it");
    }
}

fn named_timers(rows: &MemoryView) {
    for (alias, timer) in rows.all::<NamedTimers>() {
        let id = InvocationId::from_bytes(&timer.invocation).unwrap();
        assert!(rows.row::<Invocations>(&id).is_some_and(|row| row.is_timer), "the name {alias} outlives its timer");
    }

    let mut listed = BTreeSet::new();
    for (object, row) in rows.all::<abide_model::table::RepeatingTimers>() {
        assert!(!row.timers.is_empty(), "{object} lists no repeating timer");
        listed.extend(row.timers.iter().map(|id| (object.clone(), InvocationId::from_bytes(id).unwrap())));
    }
    let mut repeating = BTreeSet::new();
    for (id, row) in rows.all::<Invocations>().into_iter().filter(|(_, row)| row.repeating_rule().is_some()) {
        assert!(matches!(row.status, Some(Status::Scheduled(_))), "the repeating timer {id} has started");
        repeating.insert((row.target.unwrap().object().unwrap(), id));
    }
    assert_eq!(listed, repeating, "repeating timers and their lists do not match");
}
