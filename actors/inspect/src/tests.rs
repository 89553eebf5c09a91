use std::collections::BTreeMap;

use abide_api::{Cause, Status, Time, TroubleKind};
use abide_model::command::{Access, Form, Outcome, Priority, StateVersion, Target};
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::permit::{LimitSpec, PermitClaim, PermitRequest};
use abide_model::protocol::{
    Call, Code, Failure, Input, Notification, NotificationId, NotificationResult, PlainCommand, RawMessage, Sleep,
};
use abide_model::restart::RestartOrigin;
use abide_model::table::{
    Applied, AppliedRow, Awaiting, CompletionRow, Completions, CountRow, Counts, Empty, Fields, FieldsPlace, Group,
    InvocationRow, Invocations, JournalRow, Journals, Lane, Lanes, LetterRow, Letters, Listing, Listings, MailboxRow,
    Mailboxes, ObjectRow, Objects, StateRow, States, Status as StoredStatus, TimerKey, TimerKind, Timers,
};
use abide_model::testing::MemoryView;
use bytes::Bytes;

use super::*;

/// Adds the index that the machine maintains.
fn listed(mut rows: MemoryView) -> MemoryView {
    let unfinished = rows.all::<Invocations>().into_iter().map(|(id, row)| Listing::of(id, &row));
    let completed = rows.all::<Completions>().into_iter().filter_map(|(id, row)| Listing::of_completion(id, &row));
    let mut groups: BTreeMap<Group, u64> = BTreeMap::new();
    for listing in unfinished.chain(completed) {
        rows.put::<Listings>(&listing, &Empty {});
        *groups.entry(listing.group).or_default() += 1;
    }
    for (group, count) in groups {
        rows.put::<Counts>(&group, &CountRow { count });
    }
    rows.put::<Applied>(&(), &AppliedRow { listed: true, ..AppliedRow::default() });
    rows
}

fn id(n: u64) -> InvocationId {
    InvocationId { partition_key: PartitionKey(n), unique: 1 }
}

fn target(key: &str) -> Option<Target> {
    Some(Target {
        service: "Account".into(),
        handler: "pay".into(),
        key: Some(key.into()),
        access: Access::Exclusive as i32,
        form: Form::Flow as i32,
        ..Target::default()
    })
}

fn row(status: StoredStatus, created_at: u64) -> InvocationRow {
    InvocationRow { target: target("a"), status: Some(status), created_at, ..InvocationRow::default() }
}

/// Collects a whole list in pages of `limit`.
fn all(rows: &MemoryView, filter: &str, now: u64, limit: usize) -> Vec<InvocationId> {
    let plan = ScanPlan::new(Filter::parse(filter).unwrap(), Millis(now));
    let mut found = Vec::new();
    let mut place = ListCursor::Start;
    loop {
        let step = step(rows, &plan, &place, limit).unwrap();
        assert!(step.found.len() <= limit && step.rows <= QUERY_ROWS_MAX);
        found.extend(step.found.into_iter().map(|invocation| invocation.id.parse::<InvocationId>().unwrap()));
        let Some(next) = step.next else { return found };
        let cursor = Cursor { partition: PartitionId(3), place: next };
        assert_eq!(cursor.to_string().parse(), Ok(cursor.clone()));
        assert!(plan.continues(&cursor, 4) || plan.partition(4).is_some());
        place = cursor.place;
    }
}

#[test]
fn lists_are_filtered_and_paged() {
    let mut rows = MemoryView::default();
    rows.put::<Invocations>(&id(1), &row(StoredStatus::Running(Empty {}), 1_000));
    rows.put::<Invocations>(&id(2), &row(StoredStatus::Paused(Empty {}), 2_000));
    let other = InvocationRow {
        target: target("b"),
        schedule: "nightly".into(),
        version: Some("v1".into()),
        idempotency_key: Some("i".into()),
        ..row(StoredStatus::Suspended(Awaiting::default()), 3_000)
    };
    let b = InvocationId { partition_key: PartitionKey::of("b"), unique: 9 };
    rows.put::<Invocations>(&b, &other);
    let done = |outcome| CompletionRow { target: target("a"), outcome: Some(outcome), ..CompletionRow::default() };
    rows.put::<Completions>(&id(1 << 20), &done(Outcome::success("1".into())));
    rows.put::<Completions>(&id(1 << 21), &done(Outcome::failure(Failure::new(500, "no"))));
    let first = id(1 << 20);
    let second = id(1 << 21);
    let listed = listed(rows.clone());
    for limit in 1..7 {
        for (filter, found) in [
            ("", vec![id(1), id(2), b, first, second]),
            ("status=running", vec![id(1)]),
            ("status=running,paused", vec![id(1), id(2)]),
            ("status=completed", vec![first, second]),
            ("status=paused,completed", vec![id(2), first, second]),
            ("service=Account handler=pay", vec![id(1), id(2), b, first, second]),
            ("service=Nobody", vec![]),
            ("key=b", vec![b]),
            ("key=a", vec![]),
            ("schedule=nightly", vec![b]),
            ("version=v1", vec![b]),
            ("idempotency-key=i", vec![b]),
            ("result=failure", vec![second]),
            ("error=no", vec![second]),
            ("error=yes", vec![]),
            ("older=7s", vec![id(1), id(2), first, second]),
            ("newer=7500ms", vec![b]),
        ] {
            assert_eq!(all(&rows, filter, 10_000, limit), found, "{filter} {limit}");
            // The index yields the same invocations, grouped by status.
            let mut same = all(&listed, filter, 10_000, limit);
            same.sort_by_key(|id| found.iter().position(|other| other == id));
            assert_eq!(same, found, "{filter} {limit}, with the index");
        }
        assert_eq!(all(&rows, &format!("id={}", id(2)), 10_000, limit), [id(2)]);
        assert_eq!(all(&rows, &format!("id={first}"), 10_000, limit), [first]);
        assert_eq!(all(&rows, &format!("id={}", &b.to_string()[..20]), 10_000, limit), [b]);
    }
}

#[test]
fn scheduled_invocations_sort_by_time() {
    let mut rows = MemoryView::default();
    for (n, due) in [(5, 100), (4, 200), (3, 300)] {
        rows.put::<Invocations>(&id(n), &row(StoredStatus::Scheduled(due), 0));
        let timer = |kind| TimerKey { due: Millis(due), kind, invocation: id(n), completion: 0 };
        for kind in [TimerKind::Start, TimerKind::Wake, TimerKind::Retry] {
            rows.put::<Timers>(&timer(kind), &Empty {});
        }
    }
    for limit in 1..4 {
        assert_eq!(all(&rows, "status=scheduled", 0, limit), [id(5), id(4), id(3)]);
        assert_eq!(all(&rows, "status=scheduled handler=pay", 0, limit), [id(5), id(4), id(3)]);
        assert_eq!(all(&rows, "status=scheduled,running", 0, limit), [id(3), id(4), id(5)]);
    }
    let listed = listed(rows);
    for filter in ["status=scheduled", "status=scheduled service=Account handler=pay", "status=running,scheduled"] {
        assert_eq!(all(&listed, filter, 0, 2), [id(5), id(4), id(3)], "{filter}");
    }
}

/// Each query reads a bounded number of rows, and paging reaches all of them.
#[test]
fn query_reads_bounded_rows() {
    let mut rows = MemoryView::default();
    for n in 0..5_000 {
        rows.put::<Invocations>(&id(n), &row(StoredStatus::Running(Empty {}), 0));
        // The cursor advances through timers with equal due times.
        let timer = TimerKey { due: Millis(1), kind: TimerKind::Wake, invocation: id(n), completion: 1 };
        rows.put::<Timers>(&timer, &Empty {});
    }
    let plan = ScanPlan::new(Filter::parse("status=paused").unwrap(), Millis(0));
    let first = step(&rows, &plan, &ListCursor::Start, 10).unwrap();
    assert!(first.found.is_empty() && first.next.is_some() && first.rows == QUERY_ROWS_MAX);
    assert_eq!(all(&rows, "status=paused", 0, 10), []);
    assert_eq!(all(&rows, "status=scheduled", 0, 10), []);
    assert_eq!(all(&rows, "", 0, 5_000).len(), 5_000);
    // One query finds the matches among all other invocations.
    rows.put::<Invocations>(&id(4_000), &row(StoredStatus::Paused(Empty {}), 0));
    let first = step(&listed(rows), &plan, &ListCursor::Start, 10).unwrap();
    assert!(first.found.len() == 1 && first.next.is_none() && first.rows == 1);
}

#[test]
fn cursor_behind_the_end_finds_nothing() {
    let mut rows = MemoryView::default();
    rows.put::<Invocations>(&id(1), &row(StoredStatus::Running(Empty {}), 0));
    let last = InvocationId { partition_key: PartitionKey(u64::MAX), unique: u128::MAX };
    for filter in ["", "key=a", "status=completed", &format!("id={}", id(1))] {
        let plan = ScanPlan::new(Filter::parse(filter).unwrap(), Millis(0));
        for key in [Invocations::encode_key(&last), Completions::encode_key(&last)] {
            let step = step(&rows, &plan, &ListCursor::Behind(key), 10).unwrap();
            assert!(step.found.is_empty() && step.next.is_none(), "{filter}");
        }
    }
}

#[test]
fn cursor_belongs_to_its_filter() {
    let plan = |filter: &str| ScanPlan::new(Filter::parse(filter).unwrap(), Millis(0));
    let at = |partition, place| Cursor { partition: PartitionId(partition), place };
    let timer = TimerKey { due: Millis(1), kind: TimerKind::Start, invocation: id(1), completion: 0 };
    let timer = Timers::encode_key(&timer);
    let active = Invocations::encode_key(&id(1));
    assert!(plan("status=scheduled").continues(&at(3, ListCursor::Behind(timer.clone())), 4));
    assert!(!plan("status=scheduled").continues(&at(3, ListCursor::Behind(active.clone())), 4));
    assert!(
        plan("status=paused").continues(&at(3, ListCursor::Behind(active)), 4),
        "the index may come between two pages"
    );
    assert!(!plan("").continues(&at(3, ListCursor::Behind(timer)), 4));
    assert!(plan("").continues(&at(3, ListCursor::Start), 4) && !plan("").continues(&at(4, ListCursor::Start), 4));
    let of_key = plan("key=a").partition(4).unwrap();
    for partition in 0..4 {
        assert_eq!(plan("key=a").continues(&at(partition, ListCursor::Start), 4), of_key == PartitionId(partition));
    }
}

#[test]
fn foreign_cursors_are_refused() {
    for text in ["", "p", "p1", "p1.x", "p1.b", "p1.b.", "x.s", "p1.b.!", "p1.s.s"] {
        assert!(text.parse::<Cursor>().is_err(), "{text}");
    }
    for text in ["", "p1", "p1.x", "q.s"] {
        assert!(text.parse::<KeyCursor>().is_err(), "{text}");
        assert!(text.parse::<LetterCursor>().is_err(), "{text}");
    }
}

#[test]
fn invocation_is_described_with_the_first_of_its_journal() {
    let mut rows = MemoryView::default();
    assert_eq!(describe(&rows, id(1)).unwrap(), None);
    assert_eq!(journal(&rows, id(1), 0, 10).unwrap(), None);
    let row = InvocationRow { journal_len: 3, ..row(StoredStatus::BackingOff(7), 1) };
    rows.put::<Invocations>(&id(1), &row);
    let entry = JournalRow::new(RawMessage::new(Code::INPUT, &Input::default()), Millis(1));
    assert!(describe(&rows, id(1)).is_err(), "a gap in a journal is damage");
    for index in 0..3 {
        rows.put::<Journals>(&(id(1), index), &entry);
    }
    let details = describe(&rows, id(1)).unwrap().unwrap();
    assert_eq!((details.status, details.next_retry_at), (Status::BackingOff, Some(Time(Millis(7)))));
    assert_eq!((details.journal.len(), details.journal_size, details.journal_next), (3, 3, None));
    let page = journal(&rows, id(1), 1, 1).unwrap().unwrap();
    assert_eq!((page.journal[0].index, page.journal.len(), page.journal_size, page.next), (1, 1, 3, Some(2)));
    assert!(journal(&rows, id(1), 9, 1).unwrap().unwrap().journal.is_empty());
}

#[test]
fn packed_journal_is_paged_and_only_its_readers_decode_it() {
    let entry = |at| JournalRow::new(RawMessage::new(Code::INPUT, &Input::default()), Millis(at));
    let packed_journal = abide_model::journal::pack((0..3).map(entry).collect());
    let result = CompletionRow { target: target("a"), journal_len: 3, packed_journal, ..CompletionRow::default() };
    let mut rows = MemoryView::default();
    rows.put::<Completions>(&id(1), &result);
    let page = journal(&rows, id(1), 1, 1).unwrap().unwrap();
    assert_eq!((page.journal[0].appended_at, page.journal_size, page.next), (Time(Millis(1)), 3, Some(2)));
    // A remote view can show the unfinished row, and then the tables after the end.
    let mut ending = rows.clone();
    ending.put::<Invocations>(&id(1), &InvocationRow { journal_len: 3, ..row(StoredStatus::BackingOff(7), 1) });
    assert_eq!(journal(&ending, id(1), 1, 1).unwrap(), Some(page));
    rows.put::<Completions>(&id(1), &CompletionRow { packed_journal: vec![0xff].into(), ..result });
    assert!(journal(&rows, id(1), 0, 1).is_err());
    assert_eq!(all(&rows, "status=completed", 0, 10), [id(1)]);
}

#[test]
fn keys_with_state_are_listed_once() {
    let mut rows = MemoryView::default();
    let object = |service: &str, key: &str| ObjectId { service: service.into(), key: key.into() };
    let value = Bytes::from_static(b"1");
    let known = ObjectRow { state: Some(StateVersion { version: 1, writer: 0 }), ..ObjectRow::default() };
    let fields = ["x", "y", "z"].map(|field| (field.to_owned(), value.clone()));
    let here = ObjectRow { fields: FieldsPlace::here(&Fields::from(fields.clone())), ..known.clone() };
    rows.put::<Objects>(&object("S", "a"), &here);
    rows.put::<Objects>(&object("Sa", "a"), &here);
    // Covers large state, and state written before it could be stored inline.
    for (key, place) in [("ab", Some(FieldsPlace::Apart(Empty {}))), ("a\0b", None), ("b", None)] {
        rows.put::<Objects>(&object("S", key), &ObjectRow { fields: place, ..known.clone() });
        for (field, value) in &fields {
            rows.put::<States>(&(object("S", key), field.clone()), &StateRow { value: value.clone() });
        }
    }
    // Objects without state: an invocation is queued, or the last field was removed.
    rows.put::<Objects>(&object("S", "aa"), &ObjectRow { tail: 1, ..ObjectRow::default() });
    rows.put::<Objects>(&object("S", "ac"), &known);
    rows.put::<Objects>(&object("S", "ad"), &ObjectRow { fields: FieldsPlace::here(&Fields::new()), ..known });
    let list = |prefix: &str, limit| {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let (keys, last) = keys(&rows, "S", prefix, after.as_deref(), limit).unwrap();
            assert!(keys.len() <= limit);
            all.extend(keys);
            if last.is_none() {
                return all;
            }
            after = last;
            let cursor = KeyCursor { partition: PartitionId(1), key: after.clone() };
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
    };
    for limit in 1..6 {
        assert_eq!(list("", limit), ["a", "a\0b", "ab", "b"]);
        assert_eq!(list("a", limit), ["a", "a\0b", "ab"]);
        assert_eq!(list("a\0", limit), ["a\0b"]);
        assert_eq!(list("c", limit), [""; 0]);
    }
    assert_eq!(keys(&rows, "S", "a", Some("z"), 1).unwrap(), (vec![], None));
    assert_eq!(keys(&rows, "S", "b", Some("a"), 1).unwrap(), (vec!["b".to_owned()], Some("b".to_owned())));
    for key in ["a", "ab", "a\0b"] {
        let state = object_state(&rows, &object("S", key)).unwrap();
        assert_eq!(state.fields.keys().collect::<Vec<_>>(), ["x", "y", "z"]);
    }
    assert_eq!(object_state(&rows, &object("S", "none")).unwrap(), ObjectState::default());
}

#[test]
fn letters_are_listed_by_service() {
    let mut rows = MemoryView::default();
    for (service, seq) in [("A", 1), ("A", 2), ("B", 1)] {
        rows.put::<Letters>(&(service.into(), seq), &LetterRow { attempt: 1, ..LetterRow::default() });
    }
    let list = |service: Option<&str>, limit| {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let (found, next) = letters(&rows, PartitionId(2), service, None, after.as_ref(), limit).unwrap();
            all.extend(found.into_iter().map(|letter| (letter.at.service, letter.at.seq)));
            after = next;
            let Some(last) = &after else { return all };
            let cursor = LetterCursor { partition: PartitionId(2), last: Some(last.clone()) };
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
    };
    for limit in 1..5 {
        assert_eq!(list(None, limit), [("A".into(), 1), ("A".into(), 2), ("B".into(), 1)]);
        assert_eq!(list(Some("A"), limit), [("A".into(), 1), ("A".into(), 2)]);
        assert_eq!(list(Some("C"), limit), []);
    }
    assert_eq!(letters(&rows, PartitionId(2), Some("A"), None, Some(&("Z".into(), 1)), 1).unwrap(), (vec![], None));
    let at = LetterAddress { service: "A".into(), partition: PartitionId(2), seq: 2 };
    assert_eq!(letter(&rows, &at).unwrap().unwrap().at, at);
    assert_eq!(letter(&rows, &LetterAddress { seq: 3, ..at }).unwrap(), None);
}

#[test]
fn equal_failures_share_one_cause() {
    let mut rows = MemoryView::default();
    let failing = |own: u64, since, text: &str| {
        let last_failure = Some(Failure::new(500, text));
        (id(own), InvocationRow { modified_at: since, last_failure, ..row(StoredStatus::BackingOff(9), 0) })
    };
    let queued = |own: u64| (id(own), row(StoredStatus::Queued(Empty {}), 0));
    let all = [
        failing(1, 500, "refused by 10.0.0.1"),
        failing(2, 300, "refused by 10.0.0.2"),
        failing(3, 400, "no such account"),
        queued(4),
        queued(5),
        (id(6), row(StoredStatus::Paused(Empty {}), 0)),
        (id(7), row(StoredStatus::Running(Empty {}), 0)),
    ];
    for (id, row) in &all {
        rows.put::<Invocations>(id, row);
    }
    assert!(!is_listed(&rows).unwrap());
    let rows = listed(rows);
    assert!(is_listed(&rows).unwrap());
    let mut tally = Tally::default();
    assert_eq!(tally.add(&rows, None).unwrap(), None);
    let mut again = Tally::default();
    // The first group holds the invocations that wait for the key.
    let (first, _) = Counts::whole();
    let mut groups = Vec::new();
    rows.scan_raw(&first, &[Counts::TAG + 1], &mut |key, _| {
        groups.push(RowKey::from(key));
        ControlFlow::Continue(())
    })
    .unwrap();
    again.add(&rows, Some(&groups[0])).unwrap();
    let counts = tally.handlers();
    assert_eq!((counts.len(), counts[0].total(), counts[0].counts[&Status::BackingOff]), (1, 7, 3));
    let causes = |tally: &Tally| -> Vec<_> {
        tally.causes().into_iter().map(|(cause, of)| (cause.kind, cause.failure, of.count, of.oldest)).collect()
    };
    let expected = [
        (TroubleKind::Paused, String::new(), 1, id(6)),
        (TroubleKind::Failing, "refused by".to_owned(), 2, id(2)),
        (TroubleKind::Failing, "no such account".to_owned(), 1, id(3)),
    ];
    assert_eq!(causes(&tally), expected);
    let account = ObjectId { service: "Account".into(), key: "a".into() };
    assert_eq!(tally.queues(1), [(account.clone(), 2)]);
    tally.merge(again);
    assert_eq!((tally.handlers()[0].total(), tally.queues(9)), (12, vec![(account, 2)]));
    assert_eq!(tally.causes()[1].1.count, 4);
}

/// Stores a flow with this status and journal.
fn flow(rows: &mut MemoryView, own: u64, status: StoredStatus, entries: &[RawMessage]) {
    let journal_len = u32::try_from(entries.len()).unwrap();
    rows.put::<Invocations>(&id(own), &InvocationRow { journal_len, ..row(status, 1_000) });
    for (index, entry) in (0..).zip(entries) {
        rows.put::<Journals>(&(id(own), index), &JournalRow::new(entry.clone(), Millis(2_000)));
    }
}

fn cause(rows: &MemoryView, own: u64, reported: Option<&Awaiting>) -> Wait {
    waits(rows, id(own), reported).unwrap().unwrap()
}

#[test]
fn flow_waits_for_missing_completions() {
    let call = Call {
        service_name: "Bank".into(),
        handler_name: "pay".into(),
        key: "b".into(),
        invocation_id_notification_idx: 1,
        result_completion_id: 2,
        ..Call::default()
    };
    let reported = Notification {
        id: Some(NotificationId::Completion(1)),
        result: Some(NotificationResult::InvocationId(id(7).to_string())),
    };
    let sleep = Sleep { wake_up_time: 9_000, result_completion_id: 3, ..Sleep::default() };
    let step = PlainCommand { result_completion_id: 4, name: "charge".into() };
    let entries = [
        RawMessage::new(Code::INPUT, &Input::default()),
        RawMessage::new(Code::CALL, &call),
        RawMessage::new(Code::CALL_INVOCATION_ID, &reported),
        RawMessage::new(Code::SLEEP, &sleep),
        RawMessage::new(Code::RUN, &step),
    ];
    let awaiting = |completions: &[u32], signals: &[u32], names: &[&str]| Awaiting {
        completions: completions.to_vec(),
        signals: signals.to_vec(),
        names: names.iter().map(ToString::to_string).collect(),
    };
    let mut rows = MemoryView::default();
    let bank = Cause::Result { callee: "Bank/b/pay".into(), callee_id: Some(id(7).to_string()) };
    for (awaiting, expected, others, on) in [
        (awaiting(&[2, 3], &[1], &[]), bank.clone(), 0, vec![id(7)]),
        (awaiting(&[3, 2], &[1, 17], &["go"]), bank, 2, vec![id(7)]),
        (awaiting(&[3], &[1], &[]), Cause::Sleep { until: Time(Millis(9_000)) }, 0, vec![]),
        (awaiting(&[3], &[1, 17], &[]), Cause::Awakeable { signal: 17 }, 0, vec![]),
        (awaiting(&[], &[1], &["go"]), Cause::Signal { name: "go".into() }, 0, vec![]),
        (awaiting(&[99], &[1], &[]), Cause::Unknown, 0, vec![]),
    ] {
        flow(&mut rows, 1, StoredStatus::Suspended(awaiting.clone()), &entries);
        let suspended = cause(&rows, 1, None);
        assert_eq!(
            (&suspended.link.cause, suspended.link.others, &suspended.on),
            (&expected, others, &on),
            "{awaiting:?}"
        );
        // A running flow gives the same reason once its node reports the awaited notifications.
        flow(&mut rows, 1, StoredStatus::Running(Empty {}), &entries);
        assert_eq!(cause(&rows, 1, Some(&awaiting)), suspended);
    }
    let running = cause(&rows, 1, None);
    let charge = Cause::Step { name: Some("charge".into()), since: Time(Millis(2_000)) };
    assert!(running.in_memory && running.link.cause == charge, "{running:?}");
}

#[test]
fn awakeable_of_a_deployment_restarted_from_an_entry_names_the_remedy() {
    let awaiting = Awaiting { signals: vec![1, 17], ..Awaiting::default() };
    for (version, copied, names_remedy) in [("dp_1", 3, true), ("dp_1", 1, false), ("v1", 3, false)] {
        let mut rows = MemoryView::default();
        let restarted = InvocationRow {
            journal_len: 1,
            version: Some(version.to_owned()),
            restarted_from: Bytes::copy_from_slice(&id(2).to_bytes()),
            ..row(StoredStatus::Suspended(awaiting.clone()), 1_000)
        };
        rows.put::<Invocations>(&id(1), &restarted);
        let input = RawMessage::new(Code::INPUT, &RestartOrigin { copied, ..RestartOrigin::default() });
        rows.put::<Journals>(&(id(1), 0), &JournalRow::new(input, Millis(2_000)));
        let text = cause(&rows, 1, None).link.sentence(|at| at.to_string());
        assert_eq!(text.contains("only an operator can complete"), names_remedy, "{version}, {copied}: {text}");
    }
}

#[test]
fn flow_with_ungranted_claims_waits_for_the_first_awaited_limit() {
    let claim = |completion, name: &str, granted| {
        let limit = LimitSpec { name: name.into(), max: 2, ..LimitSpec::default() };
        PermitClaim {
            request: PermitRequest { completion, index: 0, limit, ..PermitRequest::default() },
            granted,
            ..PermitClaim::default()
        }
    };
    let permits = vec![claim(1, "dropped", false), claim(2, "held", true), claim(2, "a", false), claim(3, "b", false)];
    let awaiting = Awaiting { completions: vec![3, 2], ..Awaiting::default() };
    for (status, text, place) in [
        (StoredStatus::Suspended(awaiting), "waits for limit `a` (2 at a time) and 1 other", Some(2)),
        (StoredStatus::Running(Empty {}), "waits for limit `dropped` (2 at a time) and 2 others", Some(0)),
        (StoredStatus::Paused(Empty {}), "is paused until an operator resumes it", None),
    ] {
        let mut rows = MemoryView::default();
        rows.put::<Invocations>(&id(1), &InvocationRow { permits: permits.clone(), ..row(status, 1_000) });
        let wait = cause(&rows, 1, None);
        assert_eq!(wait.link.sentence(|at| at.to_string()), text);
        assert_eq!(wait.claim.as_ref(), place.map(|place: usize| &permits[place]));
    }
}

#[test]
fn queued_invocation_waits_for_holder() {
    let mut rows = MemoryView::default();
    let object = ObjectId { service: "Account".into(), key: "a".into() };
    let queued = |seq| InvocationRow { mailbox_seq: Some(seq), ..row(StoredStatus::Queued(Empty {}), 1_000) };
    let place = |own: u64| MailboxRow { invocation: Bytes::copy_from_slice(&id(own).to_bytes()) };
    rows.put::<Objects>(&object, &ObjectRow { head: 5, tail: 9, ..ObjectRow::default() });
    rows.put::<Mailboxes>(&(object.clone(), 5), &place(1));
    rows.put::<Invocations>(&id(1), &row(StoredStatus::Paused(Empty {}), 1_000));
    rows.put::<Invocations>(&id(2), &queued(8));
    let last = cause(&rows, 2, None);
    assert_eq!(last.link.cause, Cause::Key { holder: Some("Account/a/pay".into()), ahead: 3 });
    assert_eq!(last.on, [id(1)]);
    // A low-priority invocation holds the key, and a high-priority one is first in the queue.
    rows.put::<Lanes>(&(object.clone(), Priority::Low, 0), &place(1));
    let lanes = ObjectRow {
        low: Some(Lane { head: 0, tail: 2 }),
        high: Some(Lane { head: 0, tail: 1 }),
        ..ObjectRow::default()
    };
    rows.put::<Objects>(&object, &ObjectRow { head: 8, tail: 9, holding: Priority::Low as i32, ..lanes });
    assert_eq!(cause(&rows, 2, None).link.cause, Cause::Key { holder: Some("Account/a/pay".into()), ahead: 2 });
}

#[test]
fn missing_code_is_reported_as_cause() {
    let mut rows = MemoryView::default();
    let failure = |code| Some(Failure::new(code, "no"));
    let failed =
        InvocationRow { failures: 3, version: Some("v1".into()), ..row(StoredStatus::BackingOff(7_000), 1_000) };
    rows.put::<Invocations>(&id(1), &InvocationRow { last_failure: failure(572), ..failed.clone() });
    assert_eq!(cause(&rows, 1, None).link.cause, Cause::Version { version: "v1".into() });
    rows.put::<Invocations>(&id(1), &InvocationRow { last_failure: failure(500), ..failed });
    let Cause::Retry { at, failures: 3, failure: Some(_) } = cause(&rows, 1, None).link.cause else { panic!() };
    assert_eq!(at, Time(Millis(7_000)));
}

#[test]
fn lists_return_each_result_of_both_forms_once() {
    let mut stored = MemoryView::default();
    let outcome = Some(Outcome::failure(Failure::new(500, "no")));
    let done = |expires_at| CompletionRow { outcome: outcome.clone(), expires_at, ..CompletionRow::default() };
    stored.put_ordered_result(id(1), &done(9));
    stored.put::<Completions>(&id(2), &done(8));
    stored.put_ordered_result(id(3), &done(7));
    let stored = listed(stored);
    let whole = |number: u64| (Completions::encode_key(&id(number)), Completions::encode_value(&done(10 - number)));

    let by_id = format!("id={}", id(3));
    for (filter, numbers) in [("", &[2, 3, 1][..]), ("result=failure", &[1, 2, 3]), (&by_id, &[3])] {
        let plan = ScanPlan::new(Filter::parse(filter).unwrap(), Millis(1));
        let mut found = Vec::new();
        let mut next = Some(ListCursor::Start);
        while let Some(place) = next {
            let step = rows(&stored, &plan, &place, 1).unwrap();
            found.extend(step.found);
            next = step.next;
        }
        assert_eq!(found, Vec::from_iter(numbers.iter().copied().map(whole)), "{filter}");
    }

    assert_eq!(all(&stored, "", 1, 1), [id(1), id(2), id(3)]);
    let plan = ScanPlan::new(Filter::default(), Millis(1));
    assert!(documents(&stored, &plan, &[id(1)]).unwrap()[0].is_some());
}

#[test]
fn list_of_ids_reads_few_results_in_each_step() {
    let mut stored = MemoryView::default();
    for number in 1..=1_000 {
        let outcome = if number == 700 {
            Outcome::failure(Failure::new(500, "no"))
        } else {
            Outcome::success(Default::default())
        };
        let row = CompletionRow { outcome: Some(outcome), expires_at: 9, ..CompletionRow::default() };
        stored.put_ordered_result(id(number), &row);
    }
    let stored = listed(stored);
    let first_step = |filter| {
        let plan = ScanPlan::new(Filter::parse(filter).unwrap(), Millis(1));
        ids(&stored, &plan, &ListCursor::Start, usize::MAX).unwrap()
    };

    let without_index = first_step("service=Other");
    assert_eq!(without_index.rows, crate::list::RESULTS_PER_STEP_MAX);
    assert!(without_index.next.is_some());

    for filter in ["status=failed", "result=failure"] {
        let failures = first_step(filter);
        assert_eq!((failures.found, failures.rows, failures.next), (vec![id(700)], 1, None), "{filter}");
        assert!(Filter::parse(filter).unwrap().selects_only_failures(), "{filter}");
    }
}
