//! The mixed workload, and small histories that show that its checker detects each broken promise.

use std::time::Duration;

use promises::ClientPromise::{
    Alternates, Due, Erased, Fires, Once, Ordered, Present, Private, Readable, Runs, TrueRefusal, Unique,
};
use promises::history::BinderAction::{
    Append, CancelNamedTimer, CancelTimer, Claim, Delete, EraseKey, ErasePrefix, Export, Fail, Fetch, HandOver, Label,
    Poll, Read, Relay, SetNamedTimer, SetRepeatingTimer, SetTimer, TimeOut,
};
use promises::history::BinderMark::{Fired, Ran};
use promises::history::{
    BinderAction, BinderMark, BinderUser, BinderView, ClientOperation, ClientReply, EndlessWait, Eraser, KEYS,
    KeyedAction, ListedVisitor, RemainingVisitor, RequestMode, RoomSnapshot, RoundTrip,
};
use promises::{ClientPromise, FeatureMix};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const SEEDS_MIN: u64 = 4;
/// Further seeds run only until all features and events have occurred, because each change of the product shifts them.
const SEEDS_MAX: u64 = 40;
const EVENTS: &str = "results, accepted sends, refusals, withheld results, erased results, crashes, store failures, \
    restored moments, restored moments of storms, restored ends, divided moments, replayed entries, repeated erasures, \
    backdated logs";

#[test]
fn all_features_under_faults_keep_all_promises() {
    let mut missing: Vec<_> = FeatureMix::ALL.names().chain(EVENTS.split(", ")).collect();
    for seed in 0..SEEDS_MAX {
        if seed >= SEEDS_MIN && missing.is_empty() {
            break;
        }
        // A single node costs a third of the time.
        let node_count = if seed == 0 { 3 } else { 1 };
        let report = sim::run_mixed(seed, FeatureMix::ALL, Some(node_count));
        assert!(report.violation.is_none(), "{report:?}");
        missing.retain(|event| report.counts.get(event) == 0);
    }
    assert!(missing.is_empty(), "no seed reached {missing:?}");
}

/// Returns the features with which the following seeds found their faults.
fn pinned_mix() -> FeatureMix {
    "all,no-repeating-timers,no-conditions,no-presence".parse().expect("the features exist")
}

#[test]
fn denied_retry_with_a_late_first_copy_gets_no_false_refusal() {
    let report = sim::run_mixed(452, pinned_mix(), None);
    assert!(report.violation.is_none(), "{report:?}");
}

#[test]
fn transaction_after_an_acknowledged_erasure_keeps_its_result() {
    let report = sim::run_mixed(5685, pinned_mix(), Some(1));
    assert!(report.violation.is_none(), "{report:?}");
}

#[test]
fn restore_before_an_unfinished_erasure_repeats_it() {
    let report = sim::run_mixed(1056, pinned_mix(), None);
    assert!(report.violation.is_none(), "{report:?}");
}

#[test]
fn equal_mixed_seeds_give_equal_runs() {
    let run = || {
        let report = sim::run_mixed(1, FeatureMix::ALL, Some(1));
        (report.trace_hash, report.counts.to_string())
    };
    assert_eq!(run(), run());
}

#[test]
fn mix_from_text_has_the_named_features() {
    let parse = |text: &str| text.parse::<FeatureMix>();
    assert_eq!(parse("polls,owners,sends,no-owners").unwrap().to_string(), "sends,polls");
    assert_eq!(parse(&FeatureMix::ALL.to_string()).unwrap(), parse("all").unwrap());
    assert!(parse("no-pols").unwrap_err().to_string().contains("polls"));
}

/// Ada's requests, one after the other. Part `n` of an operation has the key `n`.
#[derive(Clone, Default)]
struct ScriptedHistory {
    operations: Vec<ClientOperation>,
    now: Duration,
}

impl ScriptedHistory {
    fn add(mut self, mode: RequestMode, actions: &[BinderAction], reply: ClientReply) -> Self {
        let parts = actions.iter().enumerate().map(|(key, &action)| KeyedAction { key, action }).collect();
        let id = self.operations.len();
        self.operations.push(ClientOperation::new(BinderUser::Ada, mode, parts));
        self.repeat(id, reply)
    }

    fn repeat(mut self, id: usize, reply: ClientReply) -> Self {
        self.now += 2 * SECOND;
        self.operations[id].trips.push(RoundTrip { start: self.now, end: self.now + SECOND, reply });
        self
    }

    fn call(self, action: BinderAction, reply: ClientReply) -> Self {
        self.add(RequestMode::Call, &[action], reply)
    }

    fn send(self, actions: &[BinderAction]) -> Self {
        self.add(RequestMode::Send, actions, ClientReply::Accepted)
    }

    /// Adds calls that succeed. All earlier operations must have left their marks.
    fn write(self, actions: &[BinderAction]) -> Self {
        actions.iter().fold(self, |history, action| {
            let marks: Vec<_> = (0..=history.operations.len()).map(Ran).collect();
            history.call(*action, done(&marks))
        })
    }

    fn wait(mut self, span: Duration) -> Self {
        self.now += span;
        self
    }

    /// Gives the last operation to Bob.
    fn by_bob(mut self) -> Self {
        self.operations.last_mut().expect("the history has this operation").user = BinderUser::Bob;
        self
    }

    fn remove(self, action: BinderAction) -> Self {
        self.call(action, ClientReply::Done(Vec::new()))
    }

    /// Returns the broken promises if the first keys end with `views`, and the others empty.
    fn audit(&self, views: &[BinderView]) -> Vec<ClientPromise> {
        let mut views = views.to_vec();
        views.resize(KEYS, BinderView::default());
        let mut history = self.clone().add(RequestMode::Call, &[Read; KEYS], ClientReply::Done(views)).operations;
        history[self.operations.len()].user = BinderUser::Auditor;
        promises::check(&history, Duration::ZERO).iter().map(|breach| breach.promise).collect()
    }
}

fn script() -> ScriptedHistory {
    ScriptedHistory::default()
}

fn view(marks: &[BinderMark]) -> BinderView {
    BinderView { marks: marks.to_vec(), ..BinderView::default() }
}

fn done(marks: &[BinderMark]) -> ClientReply {
    ClientReply::Done(vec![view(marks)])
}

fn labelled(label: u8) -> Vec<BinderView> {
    vec![BinderView { label: Some(label), ..BinderView::default() }]
}

fn refused(code: u32) -> ClientReply {
    ClientReply::Refused { code, message: String::new() }
}

#[test]
fn lost_write_without_a_removal_is_a_breach() {
    let written = script().call(Append, done(&[Ran(0)]));
    assert_eq!(written.audit(&[view(&[Ran(0)])]), []);
    assert_eq!(written.audit(&[]), [Readable]);
    assert_eq!(written.remove(Delete).audit(&[]), []);
}

#[test]
fn lost_write_that_changed_nothing_is_a_breach() {
    let set = |history: ScriptedHistory, label| history.call(Label(label), ClientReply::Done(labelled(label)));
    let erased = set(script(), 1).remove(ErasePrefix(Eraser::Handler));
    assert_eq!(erased.audit(&labelled(1)), [Erased]);
    let imported = set(erased, 1);
    assert_eq!(imported.audit(&labelled(1)), []);
    assert_eq!(imported.audit(&[]), [Readable]);
    assert_eq!(set(script().send(&[Label(0)]), 1).audit(&labelled(0)), [Readable]);
}

#[test]
fn unknown_write_may_run_at_most_once() {
    let unknown = script().call(Append, ClientReply::Unknown);
    assert_eq!(unknown.audit(&[]), []);
    assert_eq!(unknown.audit(&[view(&[Ran(0)])]), []);
    assert_eq!(unknown.audit(&[view(&[Ran(0), Ran(0)])]), [Once]);
    assert_eq!(unknown.audit(&[view(&[Ran(7)])]), [Once]);
}

#[test]
fn swapped_sends_or_items_of_a_batch_are_a_breach() {
    let sends = script().send(&[Append]).send(&[Append]);
    let mut batch = sends.clone();
    batch.operations[1] = batch.operations[0].clone();
    for history in [sends, batch] {
        assert_eq!(history.audit(&[view(&[Ran(0), Ran(1)])]), []);
        assert_eq!(history.audit(&[view(&[Ran(1), Ran(0)])]), [Ordered]);
    }
}

#[test]
fn responses_with_different_orders_are_a_breach() {
    let writes = (0..3).fold(script(), |history, _| history.call(Append, ClientReply::Unknown));
    let read = writes.call(Read, done(&[Ran(0), Ran(1), Ran(2)]));
    assert_eq!(read.audit(&[view(&[Ran(0), Ran(2), Ran(1)])]), [Ordered]);
}

#[test]
fn dropped_send_without_a_cause_is_a_breach() {
    for actions in [&[Append][..], &[Label(0)], &[Append, Append]] {
        let sent = script().send(actions);
        assert_eq!(sent.audit(&[]), [Runs]);
        assert_eq!(sent.remove(EraseKey(Eraser::Operator)).audit(&[]), []);
    }
    assert_eq!(script().send(&[Append, Fail]).audit(&[]), []);
    assert_eq!(script().send(&[Append, Append]).audit(&[view(&[Ran(0)])]), [Runs]);
    assert_eq!(script().send(&[Relay { to: 1 }]).audit(&[view(&[Ran(0)])]), [Runs]);
}

#[test]
fn sends_with_one_idempotency_key_must_run_once() {
    let mut sends = script().send(&[Append]).send(&[Append]);
    for operation in &mut sends.operations {
        operation.idempotency_key = Some(0);
    }
    assert_eq!(sends.audit(&[]), [Runs]);
    assert_eq!(sends.audit(&[view(&[Ran(0)])]), []);
    assert_eq!(sends.audit(&[view(&[Ran(0), Ran(1)])]), [Once]);
}

#[test]
fn erased_data_in_a_response_is_a_breach() {
    let erasure = EraseKey(Eraser::Handler);
    let erased = script().call(Append, done(&[Ran(0)])).remove(erasure);
    assert_eq!(erased.audit(&[view(&[Ran(0)])]), [Erased]);
    assert_eq!(erased.clone().repeat(0, ClientReply::Gone).audit(&[]), []);
    assert_eq!(erased.repeat(0, done(&[Ran(0)])).audit(&[]), [Erased]);
    assert_eq!(script().send(&[Append]).remove(erasure).audit(&[view(&[Ran(0)])]), [Erased]);
}

#[test]
fn next_owners_data_in_a_response_is_a_breach() {
    let both = [Ran(0), Ran(1)];
    let history = script().call(HandOver(Some(BinderUser::Bob)), done(&[Ran(0)])).call(Append, done(&both)).by_bob();
    assert_eq!(history.clone().call(Poll, refused(403)).audit(&[view(&both)]), []);
    assert_eq!(history.call(Poll, done(&both)).audit(&[view(&both)]), [Private]);
}

#[test]
fn silent_timer_without_a_cancellation_is_a_breach() {
    let set = script().call(SetTimer(SECOND), done(&[Ran(0)]));
    assert_eq!(set.audit(&[view(&[Ran(0), Fired(0)])]), []);
    assert_eq!(set.audit(&[view(&[Ran(0)])]), [Fires]);
    assert_eq!(set.send(&[CancelTimer]).audit(&[view(&[Ran(0), Ran(1)])]), []);
    assert_eq!(script().send(&[TimeOut(EndlessWait::Sleep)]).audit(&[]), [Fires]);
}

#[test]
fn early_or_cancelled_timer_that_fires_is_a_breach() {
    let set = script().call(SetTimer(MINUTE), done(&[Ran(0)]));
    assert_eq!(set.audit(&[view(&[Ran(0), Fired(0)])]), [Due]);
    let cancelled = set.call(CancelTimer, done(&[Ran(0), Ran(1)])).wait(MINUTE);
    assert_eq!(cancelled.audit(&[view(&[Ran(0), Ran(1), Fired(0)])]), [Due]);
    let delayed = script().add(RequestMode::SendAfter(MINUTE), &[Append], ClientReply::Accepted);
    assert_eq!(delayed.audit(&[view(&[Ran(0)])]), [Due]);
}

#[test]
fn silent_timer_that_was_overdue_at_its_end_is_a_breach() {
    let all = [view(&[0, 1, 2, 3, 4, 5, 6].map(Ran))];
    let busy = |delay| script().write(&[SetTimer(delay)]).write(&[Append; 5]);
    assert_eq!(busy(SECOND).write(&[CancelTimer]).audit(&all), [Fires, Fires]);
    assert_eq!(busy(SECOND).remove(Delete).audit(&[]), [Fires]);
    assert_eq!(busy(MINUTE).write(&[CancelTimer]).audit(&all), []);
    let outage = script().write(&[SetTimer(SECOND)]).wait(MINUTE).write(&[CancelTimer]);
    assert_eq!(outage.audit(&[view(&[Ran(0), Ran(1)])]), []);
}

#[test]
fn named_timer_ends_only_by_its_own_name() {
    let set = |name| SetNamedTimer { name, delay: SECOND };
    let audit = |next, fired: &[BinderMark]| {
        script().write(&[set(0), next]).audit(&[view(&[&[Ran(0), Ran(1)], fired].concat())])
    };
    assert_eq!(audit(set(0), &[Fired(1)]), []);
    assert_eq!(audit(set(0), &[]), [Fires]);
    assert_eq!(audit(set(0), &[Fired(0), Fired(1)]), [Due]);
    assert_eq!(audit(set(1), &[Fired(0), Fired(1)]), []);
    assert_eq!(audit(CancelNamedTimer { name: 0 }, &[]), []);
    assert_eq!(audit(CancelNamedTimer { name: 0 }, &[Fired(0)]), [Due]);
    assert_eq!(audit(CancelNamedTimer { name: 1 }, &[]), [Fires]);
}

#[test]
fn repeating_timer_runs_each_time_once_until_its_end() {
    let with_ticks = |marks: &[BinderMark], ticks: &str| {
        [BinderView { ticks: ticks.chars().map(String::from).collect(), ..view(marks) }]
    };
    let set = script().write(&[SetRepeatingTimer]);
    assert_eq!(set.audit(&with_ticks(&[Ran(0)], "123")), []);
    assert_eq!(set.audit(&with_ticks(&[Ran(0)], "12")), [Fires]);
    assert_eq!(set.audit(&with_ticks(&[Ran(0)], "122")), [Once]);
    assert_eq!(set.audit(&with_ticks(&[Ran(0)], "1234")), [Due]);
    assert_eq!(set.remove(Delete).audit(&with_ticks(&[], "1")), [Due]);
}

#[test]
fn lost_work_that_was_due_after_a_deletion_is_a_breach() {
    let delayed = |action| script().add(RequestMode::SendAfter(MINUTE), &[action], ClientReply::Accepted);
    let timer = script().write(&[SetTimer(MINUTE)]);
    for (pending, promise) in [(delayed(Append), Runs), (delayed(Label(0)), Runs), (timer, Fires)] {
        assert_eq!(pending.clone().remove(Delete).wait(MINUTE).audit(&[]), [promise]);
        assert_eq!(pending.clone().wait(MINUTE).remove(Delete).audit(&[]), []);
        assert_eq!(pending.remove(EraseKey(Eraser::Handler)).wait(MINUTE).audit(&[]), []);
    }
}

#[test]
fn refused_shared_key_without_owners_or_erasures_is_a_breach() {
    let exported = || script().write(&[Export(0)]);
    for reply in [refused(403), ClientReply::Withheld, ClientReply::Gone] {
        assert_eq!(exported().call(Fetch(0), reply.clone()).by_bob().audit(&[view(&[Ran(0)])]), [TrueRefusal]);
        let mut sends = script().send(&[Append]).add(RequestMode::Send, &[Append], reply).by_bob();
        for operation in &mut sends.operations {
            operation.idempotency_key = Some(0);
        }
        assert!(sends.audit(&[view(&[Ran(0)])]).contains(&TrueRefusal));
    }
    let fetch_after = |removal| exported().remove(removal).call(Fetch(0), ClientReply::Gone).audit(&[]);
    assert_eq!(fetch_after(Delete), [TrueRefusal]);
    assert_eq!(fetch_after(EraseKey(Eraser::Handler)), []);
}

#[test]
fn refusal_before_or_after_another_owner_is_a_breach() {
    let give = HandOver(Some(BinderUser::Bob));
    let before = script().call(Append, refused(403)).call(give, done(&[Ran(1)]));
    assert_eq!(before.audit(&[view(&[Ran(1)])]), [TrueRefusal]);
    let after = script().write(&[give, HandOver(None)]).by_bob().call(Append, refused(403));
    assert_eq!(after.audit(&[view(&[Ran(0), Ran(1)])]), [TrueRefusal]);
}

#[test]
fn false_or_groundless_refusal_is_a_breach() {
    assert_eq!(script().call(Append, ClientReply::Busy).audit(&[view(&[Ran(0)])]), [TrueRefusal]);
    for reply in [refused(403), refused(409), refused(500), ClientReply::Withheld, ClientReply::Gone] {
        assert_eq!(script().call(Read, reply).audit(&[]), [TrueRefusal]);
    }
    let given = script().call(HandOver(Some(BinderUser::Bob)), done(&[Ran(0)]));
    assert_eq!(given.clone().repeat(0, ClientReply::Withheld).audit(&[view(&[Ran(0)])]), []);
    assert_eq!(given.clone().call(Append, ClientReply::Withheld).audit(&[view(&[Ran(0)])]), [Runs]);
    assert_eq!(given.repeat(0, refused(403)).audit(&[view(&[Ran(0)])]), [TrueRefusal]);
}

#[test]
fn unique_value_on_two_keys_is_a_breach() {
    let holder = BinderView { name: Some("ace".into()), ..view(&[Ran(0)]) };
    assert_eq!(script().send(&[Claim(0), Claim(0)]).audit(&[holder.clone(), holder]), [Unique]);
}

#[test]
fn unanswered_audit_is_a_breach() {
    let history = script().add(RequestMode::Call, &[Read; KEYS], ClientReply::Unknown).operations;
    assert_eq!(promises::check(&history, Duration::ZERO)[0].promise, Runs);
}

/// Checks a room in which visitor 0 remains with the value 7, if it has a `list` of visitors and values.
fn room_breaches(reports: &[bool], list: Option<&[(usize, u32)]>) -> Vec<ClientPromise> {
    let listed = |&(visitor, value): &(usize, u32)| ListedVisitor { visitor, value: Some(value) };
    let visitor = list.map(|list| RemainingVisitor { own: listed(&(0, 7)), list: list.iter().map(listed).collect() });
    let room = RoomSnapshot { reports: Some(reports.to_vec()), remaining: Vec::from_iter(visitor) };
    promises::check_rooms(&[room]).iter().map(|breach| breach.promise).collect()
}

#[test]
fn lost_or_repeated_occupied_turn_is_a_breach() {
    assert_eq!(room_breaches(&[], None), []);
    assert_eq!(room_breaches(&[true, false], None), []);
    assert_eq!(room_breaches(&[false], None), [Alternates]);
    assert_eq!(room_breaches(&[true, true, false], None), [Alternates]);
    assert_eq!(room_breaches(&[true], None), [Present]);
    assert_eq!(room_breaches(&[true, false], Some(&[(0, 7)])), [Present]);
}

#[test]
fn list_with_a_missing_departed_or_outdated_member_is_a_breach() {
    assert_eq!(room_breaches(&[true], Some(&[(0, 7)])), []);
    assert_eq!(room_breaches(&[true], Some(&[])), [Present]);
    assert_eq!(room_breaches(&[true], Some(&[(0, 7), (1, 2)])), [Present]);
    assert_eq!(room_breaches(&[true], Some(&[(0, 6)])), [Present]);
}
