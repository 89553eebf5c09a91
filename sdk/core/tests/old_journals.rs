//! Flows whose journal an earlier release has written, and values that a flow refuses.

use std::cell::Cell;
use std::cmp::Reverse;

use abide::host::is_record;
use abide::prelude::*;
use abide::{Limit, Log, Map};
use abide_model::collection::ReadEntries;
use abide_model::command::Next;
use abide_model::permit::PermitRequest;
use abide_model::protocol::{
    AwakeableResult, Code, CompleteAwakeable, EagerStateResult, GetEagerState, NotificationId, NotificationResult,
    RawMessage, SetState, StateKeyCommand, Value, Void,
};
use abide_model::restart::DEFAULT_ENTRY;
use abide_model::table::JournalRow;

use crate::machine::{Ended, World, json};

/// Replaces the first entry with this code.
fn rewrite(world: &mut World, code: Code, change: impl FnOnce(RawMessage) -> RawMessage) {
    let row = world.journal.iter_mut().find(|row| row.message().code == code).unwrap();
    *row = JournalRow::new(change(row.message()), Millis(0));
}

/// Runs a flow, and gives its journal the form of level 13. That level wrote neither defaults nor records, and
/// read a missing field as absent.
fn run_as_level_13(world: &mut World) -> Ended {
    let before = world.state.clone();
    let ended = world.run();
    let is_own = |key: &[u8]| !is_record(str::from_utf8(key).unwrap());
    for row in std::mem::take(&mut world.journal) {
        let message = row.message();
        match message.code {
            Code::SET_STATE => {
                let write: SetState = message.decode().unwrap();
                if write.name != DEFAULT_ENTRY && is_own(&write.key) {
                    world.journal.push(row);
                } else {
                    world.state.remove(str::from_utf8(&write.key).unwrap());
                }
            }
            Code::GET_EAGER_STATE => {
                let mut read: GetEagerState = message.decode().unwrap();
                if !before.contains_key(str::from_utf8(&read.key).unwrap()) {
                    read.result = Some(EagerStateResult::Void(Void {}));
                }
                if is_own(&read.key) {
                    world.journal.push(JournalRow::new(RawMessage::new(message.code, &read), Millis(0)));
                }
            }
            _ => world.journal.push(row),
        }
    }
    ended
}

#[object]
struct Board {
    scores: Map<Reverse<u8>, ()>,
}

#[handlers]
impl Board {
    async fn first(&mut self, cx: &mut Flow) -> Result<Option<u8>, Terminal> {
        self.scores.extend([1, 2].map(|score| (Reverse(score), ())));
        let first = self.scores.iter().next().map(|(Reverse(score), ())| score);
        cx.sleep(Duration::from_secs(1)).await?;
        Ok(first)
    }
}

#[test]
fn range_is_sorted_unless_the_journal_lacks_its_gate() {
    let mut world = World::new::<Board>("first", json(()));
    assert_eq!(world.run(), Ended::Done);
    assert!(world.entries().contains(&Code::GATE.name()));
    assert_eq!(world.outcome, Some(Ok("2".to_owned())));

    world.journal.retain(|row| ![Code::GATE, Code::OUTPUT].contains(&row.message().code));
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(world.outcome, Some(Ok("1".to_owned())));
}

const STANDARD: Limit = Limit::concurrency("standard", 1);

/// Panics in a second pass.
struct Consumed(Cell<Option<[u8; 2]>>);

impl serde::Serialize for Consumed {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.take().unwrap())
    }
}

#[service]
struct Desk;

#[handlers]
impl Desk {
    async fn standard(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(STANDARD).await
    }

    async fn send_in_step_and_acquire(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let flow = &*cx;
        let send = || async move {
            flow.object::<Tally>("other").count().send();
            Ok(())
        };
        flow.run("send", send).await?;
        cx.acquire(STANDARD).await
    }

    async fn send_consumed(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let (id, _value) = cx.awakeable::<Vec<u8>>();
        cx.resolve_awakeable(id, &Consumed(Some([1, 2]).into()))?;
        cx.signal::<()>("end").await
    }

    /// Returns whether it has got a premium permit.
    async fn best(&self, cx: &mut Flow) -> Result<bool, Terminal> {
        if cx.acquire(Limit::concurrency("premium", 0)).await.is_ok() {
            return Ok(true);
        }
        cx.acquire(STANDARD).await.map(|()| false)
    }
}

/// From level 13 on, the same journal means that a release has renamed the limit.
#[test]
fn grant_of_another_limit_counts_for_a_limit_of_zero_only_if_its_request_allows_zero() {
    for allows_zero in [false, true] {
        let mut world = World::new::<Desk>("standard", json(()));
        assert!(matches!(world.run(), Ended::Waiting(_)));
        rewrite(&mut world, Code::ACQUIRE, |request| {
            RawMessage::new(Code::ACQUIRE, &PermitRequest { allows_zero, ..request.decode().unwrap() })
        });
        world.notify(Code::ACQUIRED, NotificationId::Completion(1), NotificationResult::Void(Void {}));
        world.deploy::<Desk>("best");
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(world.outcome, Some(Ok(allows_zero.to_string())));
    }
}

#[object]
struct Gauge {
    calls: u8,
    mean: f64,
    lines: Log<u8>,
    samples: Map<u8, f64>,
    #[serde(skip_serializing_if = "is_small")]
    errors: u8,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_small(count: &u8) -> bool {
    *count < 2
}

#[handlers]
impl Gauge {
    async fn correct_field(&mut self, cx: &mut Flow) -> bool {
        self.mean = f64::NAN;
        let is_refused = cx.save().await.is_err();
        self.mean = 1.0;
        is_refused
    }

    async fn skip_entry(&mut self, cx: &mut Flow) -> bool {
        self.samples.insert(1, f64::NAN);
        cx.save().await.is_err()
    }

    async fn send_nan(&mut self, cx: &mut Flow) -> bool {
        let (id, _value) = cx.awakeable::<f64>();
        cx.resolve_awakeable(id, &f64::NAN).is_err()
    }

    async fn count_and_send_nan(&mut self, cx: &mut Flow) -> bool {
        self.calls += 1;
        let (id, _value) = cx.awakeable::<f64>();
        cx.resolve_awakeable(id, &1.0).unwrap();
        let (id, _value) = cx.awakeable::<f64>();
        cx.resolve_awakeable(id, &f64::NAN).is_err()
    }

    async fn store_nan(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.mean = f64::NAN;
        cx.signal::<()>("end").await
    }

    async fn store_entry_and_nan(&mut self, _cx: &mut Flow) {
        self.samples.insert(1, 1.0);
        self.mean = f64::NAN;
    }

    async fn acquire(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(STANDARD).await
    }

    async fn send_deep_values(&mut self, cx: &mut Flow) -> Result<Vec<bool>, Terminal> {
        Ok(vec![send_deep_value(cx, "first").await?, send_deep_value(cx, "second").await?])
    }

    async fn send_deep_values_with_permit(&mut self, cx: &mut Flow) -> Result<Vec<bool>, Terminal> {
        let first = send_deep_value(cx, "first").await?;
        cx.acquire(STANDARD).await?;
        Ok(vec![first, send_deep_value(cx, "second").await?])
    }

    async fn count_and_fail(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.calls += 1;
        self.errors += 1;
        cx.sleep(Duration::from_secs(1)).await?;
        Err(Terminal::new(400, "failed"))
    }

    async fn stream_and_fail(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.errors += 1;
        cx.run_streaming("write", &mut self.lines, |_| 0, |_| async { Ok(()) }).await?;
        self.mean = 1.0;
        Err(Terminal::new(400, "failed"))
    }

    async fn count_errors(&mut self, cx: &mut Flow, count: u8) -> Result<u8, Terminal> {
        self.errors += count;
        cx.sleep(Duration::from_secs(1)).await?;
        cx.signal::<()>("more").await?;
        self.mean = 1.0;
        cx.signal::<()>("end").await?;
        Ok(self.errors)
    }
}

/// Removes the write of `errors`, which earlier releases did not record.
fn forget_errors(world: &mut World) {
    world.journal.retain(|row| !row.message().payload.windows(6).any(|name| name == b"errors"));
    world.state.remove("errors");
}

pub(crate) fn signal(world: &mut World, name: &str) {
    let value = NotificationResult::Value(Value { content: json(()) });
    world.notify(Code::SIGNAL, NotificationId::SignalName(name.to_owned()), value);
}

#[test]
fn refused_save_lets_the_flow_continue() {
    for handler in ["correct_field", "skip_entry"] {
        let mut world = World::new::<Gauge>(handler, json(()));
        world.run();
        assert_eq!(world.outcome, Some(Ok("true".to_owned())));
    }
}

#[test]
fn sent_nan_is_refused() {
    let mut world = World::new::<Gauge>("send_nan", json(()));
    world.run();
    assert_eq!(world.outcome, Some(Ok("true".to_owned())));
}

#[test]
fn sent_deep_value_replays_and_a_new_one_is_refused() {
    let mut world = after_sent_deep_value("send_deep_values");
    signal(&mut world, "first");
    assert!(matches!(world.run(), Ended::Waiting(_)));
    signal(&mut world, "second");
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(world.outcome, Some(Ok("[false,true]".to_owned())));
}

#[test]
fn journal_without_a_write_replays_only_if_both_values_are_omitted() {
    for (count, outcome) in [(1, Some(Ok("1".to_owned()))), (2, None)] {
        let mut world = World::new::<Gauge>("count_errors", json(count));
        assert!(matches!(run_as_level_13(&mut world), Ended::Waiting(_)));
        forget_errors(&mut world);
        for name in ["more", "end"] {
            signal(&mut world, name);
            world.run();
        }
        assert_eq!(world.state.get("errors"), outcome.as_ref().map(|_| json(1)).as_ref());
        assert_eq!(world.outcome, outcome);
    }
}

/// Runs a flow that fails, and replays its journal up to the first entry `end`.
fn replay_without_errors(handler: &str, end: Code) -> World {
    let mut world = World::new::<Gauge>(handler, json(()));
    run_as_level_13(&mut world);
    forget_errors(&mut world);
    let kept = world.journal.iter().position(|row| row.message().code == end).unwrap();
    world.journal.truncate(kept);
    assert_eq!(world.run(), Ended::Done);
    world
}

#[test]
fn omitted_change_at_the_end_of_a_journal_is_stored_at_the_same_await() {
    let world = replay_without_errors("count_and_fail", Code::SLEEP);
    assert_eq!([&world.state["calls"], &world.state["errors"]], ["1", "1"]);
}

#[test]
fn omitted_change_before_a_streaming_step_lets_an_error_commit_later_changes() {
    let world = replay_without_errors("stream_and_fail", Code::RUN);
    assert_eq!([world.field("errors"), world.field("mean")], [Some("1"), Some("1.0")]);
}

fn drop_legacy(fields: &mut abide::service::Fields) {
    fields.remove("amount");
}

#[object(migrate = drop_legacy)]
struct Tally {
    calls: u8,
    #[serde(skip_serializing_if = "is_small")]
    errors: u8,
    hits: u8,
    misses: u8,
    #[serde(skip_serializing_if = "is_small")]
    warnings: u8,
}

#[handlers]
impl Tally {
    async fn count(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        *self = Self { calls: 1, errors: 1, hits: 1, misses: 1, warnings: 1 };
        cx.sleep(Duration::from_secs(1)).await?;
        cx.signal::<()>("end").await
    }
}

/// Keeps the first entries of the journal and their writes.
fn keep_prefix(world: &mut World, entries: usize) {
    world.journal.truncate(entries);
    world.state.clear();
    for message in world.journal.iter().map(|row| row.message()).filter(|it| it.code == Code::SET_STATE) {
        let write: SetState = message.decode().unwrap();
        world.state.insert(String::from_utf8(write.key.into()).unwrap(), write.value.unwrap().content);
    }
}

#[test]
fn restart_among_the_writes_of_an_await_stores_all_changes() {
    for (is_level_13, lacks_errors) in [(false, false), (true, false), (true, true)] {
        for kept in 1.. {
            let mut world = World::new::<Tally>("count", json(()));
            if is_level_13 {
                run_as_level_13(&mut world);
            } else {
                world.run();
            }
            if lacks_errors {
                forget_errors(&mut world);
            }
            if world.journal[kept - 1].message().code == Code::SLEEP {
                break;
            }
            keep_prefix(&mut world, kept);
            let case = format!("{is_level_13}, {lacks_errors}, {kept}");
            assert!(matches!(world.run(), Ended::Waiting(_)), "{case}");
            assert_eq!(world.state.values().filter(|json| **json == "1").count(), 5, "{case}");
            signal(&mut world, "end");
            assert_eq!(world.run(), Ended::Done, "{case}");
        }
    }
}

thread_local! {
    /// The nesting of the value that [`send_deep_value`] sends. No decoder reads 128 levels.
    static DEPTH: Cell<usize> = const { Cell::new(128) };
}

fn deep_value() -> serde_json::Value {
    (0..DEPTH.get()).fold(serde_json::Value::Null, |inner, _| serde_json::json!([inner]))
}

/// Returns a flow that has sent its first deep value, as level 13 allowed.
fn after_sent_deep_value(handler: &str) -> World {
    let mut world = World::new::<Gauge>(handler, json(()));
    let depth = DEPTH.replace(0);
    assert!(matches!(world.run(), Ended::Waiting(_)));
    DEPTH.set(depth);
    rewrite(&mut world, Code::COMPLETE_AWAKEABLE, |sent| {
        let result = Some(AwakeableResult::Value(Value { content: json(deep_value()) }));
        RawMessage::new(Code::COMPLETE_AWAKEABLE, &CompleteAwakeable { result, ..sent.decode().unwrap() })
    });
    world
}

/// Returns whether the flow refuses to send a deep value, once the signal `name` has come.
async fn send_deep_value(cx: &mut Flow, name: &str) -> Result<bool, Terminal> {
    let (id, _value) = cx.awakeable::<()>();
    let is_refused = cx.resolve_awakeable(id, &deep_value()).is_err();
    cx.signal::<()>(name).await?;
    Ok(is_refused)
}

#[test]
fn refusal_after_a_permit_replays_with_and_without_the_limit() {
    for handler in ["send_deep_values_with_permit", "send_deep_values"] {
        let mut world = after_sent_deep_value("send_deep_values_with_permit");
        signal(&mut world, "first");
        world.run();
        world.notify(Code::ACQUIRED, NotificationId::Completion(1), NotificationResult::Void(Void {}));
        world.run();
        signal(&mut world, "second");
        world.deploy::<Gauge>(handler);
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(world.outcome, Some(Ok("[false,true]".to_owned())));
    }
}

#[test]
fn nan_after_a_removed_limit_is_refused() {
    let deployed = |handler| {
        let mut world = World::new::<Gauge>("acquire", json(()));
        world.run();
        world.deploy::<Gauge>(handler);
        world
    };
    for handler in ["send_nan", "correct_field"] {
        let mut world = deployed(handler);
        world.run();
        assert_eq!(world.outcome, Some(Ok("true".to_owned())), "{handler}");
    }
    for handler in ["store_nan", "store_entry_and_nan"] {
        let mut world = deployed(handler);
        let ended = world.run();
        assert!(matches!(ended, Ended::Failed(_, Some(Next::Fail(true)))), "{ended:?}");
        assert!(!world.entries().contains(&Code::WRITE_ENTRIES.name()));
    }
}

#[test]
fn nan_after_a_restart_before_its_refusal_is_refused() {
    for kept in 1.. {
        let mut world = World::new::<Gauge>("count_and_send_nan", json(()));
        run_as_level_13(&mut world);
        if world.journal[kept - 1].message().code == Code::RUN {
            break;
        }
        keep_prefix(&mut world, kept);
        assert_eq!(world.run(), Ended::Done, "{kept}");
        assert_eq!(world.outcome, Some(Ok("true".to_owned())), "{kept}");
    }
}

#[test]
fn permit_after_a_send_in_a_step_keeps_its_completion_id() {
    let mut world = World::new::<Desk>("send_in_step_and_acquire", json(()));
    world.journal[0].set_step_random();
    for _ in 0..2 {
        assert!(matches!(world.run(), Ended::Waiting(_)));
    }
    // A partition does not journal the report of the current limit.
    world.journal.retain(|row| row.message().code != Code::STEP_RELEASE);
    world.notify(Code::ACQUIRED, NotificationId::Completion(3), NotificationResult::Void(Void {}));
    assert_eq!(world.run(), Ended::Done);
}

#[test]
fn consumed_value_without_a_type_replays() {
    let mut world = World::new::<Desk>("send_consumed", json(()));
    assert!(matches!(world.run(), Ended::Waiting(_)));
    signal(&mut world, "end");
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(world.outcome, Some(Ok(String::new())));
}

/// Earlier releases cleared a field that `skip_serializing_if` omits.
#[test]
fn restart_after_a_cleared_field_stores_the_other_changes() {
    let mut world = World::new::<Tally>("count", json(()));
    world.state.insert("errors".to_owned(), json(2));
    run_as_level_13(&mut world);
    // The input, the read and the write of `calls`, and the read of `errors`.
    keep_prefix(&mut world, 4);
    world.state.insert("amount".to_owned(), json(1));
    let clear = StateKeyCommand { key: "errors".into(), ..StateKeyCommand::default() };
    world.journal.push(JournalRow::new(RawMessage::new(Code::CLEAR_STATE, &clear), abide_model::id::Millis(0)));
    assert!(matches!(world.run(), Ended::Waiting(_)));
    signal(&mut world, "end");
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(world.state["hits"], "1");
}

const JOBS: u32 = 200;

#[object]
struct Backlog {
    jobs: Map<u32, u32>,
}

impl Backlog {
    fn add_jobs(&mut self) {
        self.jobs.extend((0..JOBS).map(|job| (job, job)));
    }
}

#[handlers]
impl Backlog {
    async fn pop_each(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        self.add_jobs();
        cx.sleep(Duration::from_secs(1)).await?;
        let mut sum = 0;
        for _ in 0..JOBS {
            let (first, _) = self.jobs.iter().next().unwrap();
            sum += self.jobs.remove(&first).unwrap();
        }
        self.jobs.clear();
        cx.signal::<()>("done").await?;
        Ok(sum)
    }

    /// Reads the map from its start, as `pop_each` did in earlier releases.
    async fn read_from_start(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        self.add_jobs();
        cx.sleep(Duration::from_secs(1)).await?;
        let mut sum = 0;
        for (job, _) in Vec::from_iter(self.jobs.iter()) {
            sum += self.jobs.remove(&job).unwrap();
        }
        self.jobs.clear();
        cx.signal::<()>("done").await?;
        Ok(sum)
    }
}

#[test]
fn pops_skip_removed_entries_and_replay_a_journal_that_did_not() {
    for first_handler in ["pop_each", "read_from_start"] {
        let mut world = World::new::<Backlog>(first_handler, json(()));
        assert!(matches!(world.run(), Ended::Waiting(_)));

        let reads = world.journal.iter().map(JournalRow::message).filter(|read| read.code == Code::READ_ENTRIES);
        let entries: usize = reads.map(|read| read.decode::<ReadEntries>().unwrap().answer.entries.len()).sum();
        assert!(entries < 16 * JOBS as usize, "{entries}");

        signal(&mut world, "done");
        world.deploy::<Backlog>("pop_each");
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(world.outcome, Some(Ok((0..JOBS).sum::<u32>().to_string())));
    }
}
