//! State and journals that this build did not write: those of earlier releases, and edits by operators.

use std::collections::{BTreeMap, HashSet};

use abide::Executor;
use abide::host::{Baseline, Executable, TurnStart, validate_edit};
use abide::prelude::*;
use abide::service::Fields;
use abide_model::command::{FieldChange, StateEdit};
use abide_model::protocol::{Code, EagerStateResult, GetEagerState, OneWayCall, RawMessage, SetState, Value};
use bytes::Bytes;

use crate::machine::{self, Ended, World, json};

type Pairs<'a> = &'a [(&'static str, &'static str)];

fn fields(pairs: Pairs<'_>) -> Fields {
    pairs.iter().map(|(field, value)| ((*field).to_owned(), Bytes::from(*value))).collect()
}

#[derive(Serialize, Deserialize)]
enum Sample {
    Range { low: f32, high: Option<(f64, f64)> },
}

#[object]
struct Meter {
    average: f64,
    #[serde(alias = "number")]
    count: u32,
    samples: BTreeMap<u8, Vec<Sample>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    list: Vec<u8>,
    set: HashSet<u8>,
}

#[handlers]
impl Meter {
    fn divide(&mut self, _cx: &mut Turn, by: f64) {
        self.average /= by;
    }

    async fn report(&mut self, cx: &mut Flow, by: f64) -> Result<(), Terminal> {
        self.average /= by;
        cx.object::<Self>("b").divide(self.average).send();
        cx.sleep(Duration::ZERO).await?;
        self.count += 1;
        Ok(())
    }

    async fn fill(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.list = vec![1, 2];
        cx.sleep(Duration::ZERO).await
    }
}

/// Returns a flow whose journal has the writes `(field, before, after)`.
fn journaled(handler: &str, input: Bytes, writes: &[(&'static str, &'static str, &'static str)]) -> World {
    let mut world = World::new::<Meter>(handler, input);
    for &(field, before, after) in writes {
        let result = Some(EagerStateResult::Value(Value { content: before.into() }));
        let read = GetEagerState { key: field.into(), result, name: String::new() };
        let set = SetState { key: field.into(), value: Some(Value { content: after.into() }), name: String::new() };
        world.apply(vec![RawMessage::new(Code::GET_EAGER_STATE, &read), RawMessage::new(Code::SET_STATE, &set)]);
    }
    world
}

#[test]
fn object_that_stored_nan_stays_usable_but_gains_no_more() {
    let service = Executor::<Meter>::new();
    let before = fields(&[("average", "4.0"), ("samples", r#"{"1":[{"Range":{"low":null,"high":[null,1.0]}}]}"#)]);
    let divide = |by: f64| {
        let mut instance = service.instantiate(&before).unwrap();
        let mut baseline = Baseline::default();
        baseline.take(&service, &*instance, &before).unwrap();
        let mut cx = Turn::new(TurnStart { id: machine::id(), key: None, headers: vec![], now: Millis(0), seed: 0 });
        instance.turn(0, &mut cx, json(by)).unwrap();
        baseline.save(&service, instance.as_ref(), &before, &mut None, Default::default).unwrap().map(|it| it.fields)
    };
    let after = divide(2.0).unwrap();
    assert_eq!((&after["average"], &after["samples"]), (&json(2.0), &before["samples"]));
    assert!(divide(0.0).unwrap_err().message.contains("field `average`"));

    let mut world = World::new::<Meter>("fill", Bytes::new());
    world.state = before;
    assert_eq!(world.run(), Ended::Done);
    assert!(abide::decode_fields::<Meter>(&fields(&[("average", "null")])).unwrap().average.is_nan());
}

#[test]
fn journal_with_infinity_or_a_rounded_float_replays() {
    for (by, before, after) in
        [(0.0, "1.0", "null"), (2.0, "0.21000000000000002", "0.105"), (1.0, "0.21000000000000002", "0.21")]
    {
        let mut world = journaled("report", json(by), &[("average", before, after)]);
        let send = OneWayCall {
            service_name: "Meter".into(),
            key: "b".into(),
            handler_name: "divide".into(),
            parameter: after.into(),
            invocation_id_notification_idx: 1,
            ..OneWayCall::default()
        };
        world.apply(vec![RawMessage::new(Code::ONE_WAY_CALL, &send)]);
        assert_eq!(world.run(), Ended::Done, "{after}");
        assert_eq!((world.field("count"), world.sends.len()), (Some("1"), 1));
    }
}

#[test]
fn journal_that_rewrote_an_unchanged_set_replays() {
    let writes = [("list", "[]", "[1,2]"), ("set", "[1,2,3,4,5,6,7,8]", "[8,1,7,2,6,3,5,4]")];
    assert_eq!(journaled("fill", Bytes::new(), &writes).run(), Ended::Done);
}

#[test]
fn journal_with_another_list_order_or_set_member_is_a_mismatch() {
    for writes in [&[("list", "[]", "[2,1]")][..], &[("list", "[]", "[1,2]"), ("set", "[3,4]", "[5,3]")]] {
        let ended = journaled("fill", Bytes::new(), writes).run();
        assert!(matches!(&ended, Ended::Failed(failure, _) if failure.code == 570), "{ended:?}");
    }
}

fn edit(stored: Pairs<'_>, field: &str, value: Option<&'static str>) -> Result<(), String> {
    let changes = vec![FieldChange { field: field.to_owned(), value: value.map(Bytes::from) }];
    validate_edit(&Executor::<Meter>::new(), &fields(stored), &StateEdit { changes, ..StateEdit::default() })
        .map_err(|error| error.to_string())
}

#[test]
fn edit_that_does_not_fit_names_the_field() {
    for (field, value, expected) in [
        ("count", "-1", "field `count`"),
        ("count", "one", "field `count`"),
        ("average", "null", "field `average`"),
        ("cuont", "1", "no field `cuont`"),
        ("number", "1", "duplicate field `count`"),
        ("samples", r#"{"1":[{"Range":{"low":1,"hihg":[1,2]}}]}"#, "no field `samples.1.0.Range.hihg`"),
    ] {
        let reason = edit(&[("count", "2"), ("set", "[1,2,3,4,5,6]")], field, Some(value)).unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn edit_of_aliases_skipped_fields_and_broken_state_is_accepted() {
    let broken = [("average", "[]"), ("list", "7"), ("retired", "1")];
    for (field, value) in [("number", Some("0")), ("note", Some("null")), ("list", Some("[7]")), ("retired", None)] {
        assert_eq!(edit(&broken, field, value), Ok(()), "{field}");
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Contents {
    books: abide::Log<u32>,
}

#[object]
struct Shelf {
    #[serde(flatten)]
    contents: Contents,
}

#[handlers]
impl Shelf {
    fn touch(&mut self, _cx: &mut Turn) {}
}

#[test]
fn collection_that_would_not_load_is_not_stored() {
    let (service, before) = (Executor::<Shelf>::new(), Fields::new());
    let instance = service.instantiate(&before).unwrap();
    let saved = Baseline::default().save(&service, instance.as_ref(), &before, &mut None, Default::default).unwrap();
    assert!(saved.err().unwrap().message.contains("`#[serde(flatten)]`"));
}
