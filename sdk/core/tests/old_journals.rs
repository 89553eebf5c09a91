//! Flows whose journal an earlier release has written, or may still replay.

use std::cell::Cell;
use std::cmp::Reverse;

use abide::host::{StateLevel, StateRules};
use abide::prelude::*;
use abide::{Limit, Log, Map};
use abide_model::command::Next;
use abide_model::protocol::{
    Code, NotificationId, NotificationResult, RawMessage, SetState, StateKeyCommand, Value, Void,
};
use abide_model::table::JournalRow;

use crate::machine::{Ended, World, json};

fn run(world: &mut World, rules: impl Into<StateLevel>) -> Ended {
    let mut attempt = world.start().with_state_rules(rules);
    world.drive(&mut attempt, u32::MAX)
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
fn range_in_a_flow_is_sorted_and_journals_its_gate_only_from_level_13() {
    for (rules, first, has_gate) in [(StateRules::BeforeLevel13, "1", false), (StateRules::Level13, "2", true)] {
        let mut world = World::new::<Board>("first", json(()));
        assert_eq!(run(&mut world, rules), Ended::Done);
        assert_eq!(world.entries().contains(&Code::GATE.name()), has_gate);
        assert_eq!(world.outcome, Some(Ok(first.to_owned())));
    }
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
fn grant_of_another_limit_counts_for_a_limit_of_zero_only_from_level_13() {
    for (rules, is_premium) in [(StateRules::BeforeLevel13, "false"), (StateRules::Level13, "true")] {
        let mut world = World::new::<Desk>("standard", json(()));
        assert!(matches!(run(&mut world, rules), Ended::Waiting(_)));
        world.notify(Code::ACQUIRED, NotificationId::Completion(1), NotificationResult::Void(Void {}));
        world.deploy::<Desk>("best");
        assert_eq!(run(&mut world, StateRules::Level13), Ended::Done);
        assert_eq!(world.outcome, Some(Ok(is_premium.to_owned())));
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
fn refused_save_lets_the_flow_continue_only_from_level_14() {
    for handler in ["correct_field", "skip_entry"] {
        let mut world = World::new::<Gauge>(handler, json(()));
        assert!(matches!(run(&mut world, StateLevel::Level13), Ended::Failed(_, Some(Next::Fail(true)))));
        assert!(!world.entries().contains(&Code::RUN.name()));

        let mut world = World::new::<Gauge>(handler, json(()));
        run(&mut world, StateLevel::Level14);
        assert_eq!(world.outcome, Some(Ok("true".to_owned())));
    }
}

#[test]
fn sent_nan_at_level_13_is_refused() {
    let mut world = World::new::<Gauge>("send_nan", json(()));
    run(&mut world, StateLevel::Level13);
    assert_eq!(world.outcome, Some(Ok("true".to_owned())));
}

#[test]
fn sent_deep_value_is_refused_from_level_14_and_replays_at_both_levels() {
    for replay_level in [StateLevel::Level13, StateLevel::Level14] {
        let mut world = World::new::<Gauge>("send_deep_values", json(()));
        for (level, name) in [(StateLevel::Level13, "first"), (StateLevel::Level14, "second")] {
            assert!(matches!(run(&mut world, level), Ended::Waiting(_)));
            signal(&mut world, name);
        }
        assert_eq!(run(&mut world, replay_level), Ended::Done);
        assert_eq!(world.outcome, Some(Ok("[false,true]".to_owned())));
    }
}

#[test]
fn journal_without_a_write_replays_only_if_both_values_are_omitted() {
    for (count, outcome) in [(1, Some(Ok("1".to_owned()))), (2, None)] {
        let mut world = World::new::<Gauge>("count_errors", json(count));
        assert!(matches!(run(&mut world, StateLevel::Level13), Ended::Waiting(_)));
        forget_errors(&mut world);
        for name in ["more", "end"] {
            signal(&mut world, name);
            run(&mut world, StateLevel::Level14);
        }
        assert_eq!(world.state.get("errors"), outcome.as_ref().map(|_| json(1)).as_ref());
        assert_eq!(world.outcome, outcome);
    }
}

/// Runs a flow that fails, and replays its journal up to the first entry `end`.
fn replay_without_errors(handler: &str, end: Code) -> World {
    let mut world = World::new::<Gauge>(handler, json(()));
    run(&mut world, StateLevel::Level13);
    forget_errors(&mut world);
    let kept = world.journal.iter().position(|row| row.message().code == end).unwrap();
    world.journal.truncate(kept);
    assert_eq!(run(&mut world, StateLevel::Level13), Ended::Done);
    world
}

#[test]
fn omitted_change_at_the_end_of_a_journal_is_stored_at_the_same_await() {
    let world = replay_without_errors("count_and_fail", Code::SLEEP);
    assert_eq!([&world.state["calls"], &world.state["errors"]], ["1", "1"]);
}

#[test]
fn omitted_change_before_a_streaming_step_lets_an_error_undo_later_changes() {
    let world = replay_without_errors("stream_and_fail", Code::OUTPUT);
    assert_eq!(world.state.get("mean"), None);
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
    for level in [StateLevel::Level13, StateLevel::Level14] {
        for lacks_errors in [false, true] {
            for kept in 1.. {
                let mut world = World::new::<Tally>("count", json(()));
                run(&mut world, if lacks_errors { StateLevel::Level13 } else { level });
                if lacks_errors {
                    forget_errors(&mut world);
                }
                if world.journal[kept - 1].message().code == Code::SLEEP {
                    break;
                }
                keep_prefix(&mut world, kept);
                let case = format!("{level:?}, {lacks_errors}, {kept}");
                assert!(matches!(run(&mut world, level), Ended::Waiting(_)), "{case}");
                assert_eq!(world.state.values().filter(|json| **json == "1").count(), 5, "{case}");
                signal(&mut world, "end");
                assert_eq!(run(&mut world, level), Ended::Done, "{case}");
            }
        }
    }
}

/// Returns whether the flow refuses to send a deep value, once the signal `name` has come.
async fn send_deep_value(cx: &mut Flow, name: &str) -> Result<bool, Terminal> {
    let deep = (0..128).fold(serde_json::Value::Null, |inner, _| serde_json::json!([inner]));
    let (id, _value) = cx.awakeable::<()>();
    let is_refused = cx.resolve_awakeable(id, &deep).is_err();
    cx.signal::<()>(name).await?;
    Ok(is_refused)
}

#[test]
fn refusal_after_a_permit_replays_with_and_without_the_limit() {
    for handler in ["send_deep_values_with_permit", "send_deep_values"] {
        let mut world = World::new::<Gauge>("send_deep_values_with_permit", json(()));
        run(&mut world, StateLevel::Level13);
        signal(&mut world, "first");
        run(&mut world, StateLevel::Level13);
        world.notify(Code::ACQUIRED, NotificationId::Completion(1), NotificationResult::Void(Void {}));
        run(&mut world, StateLevel::Level14);
        signal(&mut world, "second");
        world.deploy::<Gauge>(handler);
        assert_eq!(run(&mut world, StateLevel::Level14), Ended::Done);
        assert_eq!(world.outcome, Some(Ok("[false,true]".to_owned())));
    }
}

#[test]
fn nan_after_a_removed_limit_is_refused() {
    let deployed = |handler| {
        let mut world = World::new::<Gauge>("acquire", json(()));
        run(&mut world, StateLevel::Level14);
        world.deploy::<Gauge>(handler);
        world
    };
    for handler in ["send_nan", "correct_field"] {
        let mut world = deployed(handler);
        run(&mut world, StateLevel::Level14);
        assert_eq!(world.outcome, Some(Ok("true".to_owned())), "{handler}");
    }
    for handler in ["store_nan", "store_entry_and_nan"] {
        let mut world = deployed(handler);
        let ended = run(&mut world, StateLevel::Level14);
        assert!(matches!(ended, Ended::Failed(_, Some(Next::Fail(true)))), "{ended:?}");
        assert!(!world.entries().contains(&Code::WRITE_ENTRIES.name()));
    }
}

#[test]
fn nan_after_a_restart_before_its_refusal_is_refused() {
    for kept in 1.. {
        let mut world = World::new::<Gauge>("count_and_send_nan", json(()));
        run(&mut world, StateLevel::Level13);
        if world.journal[kept - 1].message().code == Code::RUN {
            break;
        }
        keep_prefix(&mut world, kept);
        assert_eq!(run(&mut world, StateLevel::Level13), Ended::Done, "{kept}");
        assert_eq!(world.outcome, Some(Ok("true".to_owned())), "{kept}");
    }
}

#[test]
fn permit_after_a_send_in_a_step_keeps_its_completion_id() {
    let mut world = World::new::<Desk>("send_in_step_and_acquire", json(()));
    world.journal[0].set_step_random();
    for _ in 0..2 {
        assert!(matches!(run(&mut world, StateLevel::Level14), Ended::Waiting(_)));
    }
    // A partition does not journal the report of the current limit.
    world.journal.retain(|row| row.message().code != Code::STEP_RELEASE);
    world.notify(Code::ACQUIRED, NotificationId::Completion(3), NotificationResult::Void(Void {}));
    assert_eq!(run(&mut world, StateLevel::Level14), Ended::Done);
}

#[test]
fn consumed_value_without_a_type_replays() {
    for level in [StateLevel::Level13, StateLevel::Level14] {
        let mut world = World::new::<Desk>("send_consumed", json(()));
        assert!(matches!(run(&mut world, level), Ended::Waiting(_)), "{level:?}");
        signal(&mut world, "end");
        assert_eq!(run(&mut world, level), Ended::Done, "{level:?}");
        assert_eq!(world.outcome, Some(Ok(String::new())));
    }
}

/// Earlier releases cleared a field that `skip_serializing_if` omits.
#[test]
fn restart_after_a_cleared_field_stores_the_other_changes() {
    for level in [StateLevel::Level13, StateLevel::Level14] {
        let mut world = World::new::<Tally>("count", json(()));
        world.state.insert("errors".to_owned(), json(2));
        run(&mut world, StateLevel::Level13);
        // The input, the read and the write of `calls`, and the read of `errors`.
        keep_prefix(&mut world, 4);
        world.state.insert("amount".to_owned(), json(1));
        let clear = StateKeyCommand { key: "errors".into(), ..StateKeyCommand::default() };
        world.journal.push(JournalRow::new(RawMessage::new(Code::CLEAR_STATE, &clear), abide_model::id::Millis(0)));
        assert!(matches!(run(&mut world, level), Ended::Waiting(_)), "{level:?}");
        signal(&mut world, "end");
        assert_eq!(run(&mut world, level), Ended::Done, "{level:?}");
        assert_eq!(world.state["hits"], "1");
    }
}
