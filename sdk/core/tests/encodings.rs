//! Counts the encodings and decodings of a large field.

use std::any::type_name;
use std::cell::{Cell, RefCell};

use abide::Registry;
use abide::host::Baseline;
use abide::prelude::*;
use abide::service::Fields;
use serde::ser::{SerializeStruct as _, Serializer};

use crate::machine::{Ended, World, json};

thread_local! {
    static ENCODINGS: Cell<u32> = const { Cell::new(0) };
    static COMPARISONS: Cell<u32> = const { Cell::new(0) };
    static DECODINGS: Cell<u32> = const { Cell::new(0) };
}

#[derive(Default, Deserialize)]
struct Cargo {
    text: String,
    weight: Option<f64>,
    #[serde(skip, default = "count_decoding")]
    _counter: (),
}

fn count_decoding() {
    DECODINGS.set(DECODINGS.get() + 1);
}

/// Makes the calls of a derived one, so the type is plain.
impl Serialize for Cargo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ENCODINGS.set(ENCODINGS.get() + u32::from(type_name::<S>().contains("serde_json")));
        let is_sample = !self.text.starts_with("xxx");
        COMPARISONS.set(COMPARISONS.get() + u32::from(!is_sample && type_name::<S>().contains("JsonMatcher")));
        let mut members = serializer.serialize_struct("Cargo", 2).unwrap();
        members.serialize_field("text", &self.text).unwrap();
        members.serialize_field("weight", &self.weight).unwrap();
        members.end()
    }
}

#[object]
struct Freighter {
    stops: u32,
    cargo: Cargo,
}

#[handlers]
impl Freighter {
    /// Sets the weight after the first stop.
    async fn sail(&mut self, cx: &mut Flow, weight: String) -> Result<(), Terminal> {
        for _ in 0..3 {
            self.stops += cx.run("stop", || async { Ok(1) }).await?;
            self.cargo.weight = weight.parse().ok();
        }
        Ok(())
    }
}

fn freighter(stops: u32, weight: &str) -> Fields {
    let cargo = format!(r#"{{"text":"{}","weight":{weight}}}"#, "x".repeat(2_000));
    Fields::from([("stops".to_owned(), json(stops)), ("cargo".to_owned(), cargo.into())])
}

fn voyage(weight: &str) -> World {
    let mut world = World::new::<Freighter>("sail", json(weight));
    world.state = freighter(0, "null");
    world
}

#[track_caller]
fn assert_counts(encodings: u32, decodings: u32, work: impl Fn()) {
    // The first write of a thread also proves the type.
    work();
    ENCODINGS.set(0);
    DECODINGS.set(0);
    work();
    assert_eq!((ENCODINGS.get(), DECODINGS.get()), (encodings, decodings));
}

#[test]
fn flow_encodes_a_large_field_only_when_it_has_changed() {
    for (weight, encodings) in [("null", 0), ("1.5", 1)] {
        assert_counts(encodings, 1, || {
            let mut world = voyage(weight);
            assert_eq!(world.run(), Ended::Done);
            assert_eq!(world.state, freighter(3, weight));
        });
    }
}

#[test]
fn first_turn_encodes_a_large_field_only_when_it_has_changed() {
    let service = Registry::builder().bind::<Freighter>().build().get("Freighter").unwrap();
    let before = freighter(0, "null");
    for (weight, encodings) in [("null", 0), ("1.5", 1)] {
        let changed = service.instantiate(&freighter(1, weight)).unwrap();
        assert_counts(encodings, 1, || {
            let mut baseline = Baseline::default();
            baseline.take(&*service, &*service.instantiate(&before).unwrap(), &before).unwrap();
            let saved = baseline.save(&*service, &*changed, &before, &mut None, Default::default);
            assert_eq!(saved.unwrap().unwrap().fields, freighter(1, weight));
        });
    }
}

#[test]
fn turns_that_keep_changing_a_large_field_stop_comparing_it() {
    let service = Registry::builder().bind::<Freighter>().build().get("Freighter").unwrap();
    let mut stored = freighter(0, "null");
    let mut baseline = Baseline::default();
    baseline.take(&*service, &*service.instantiate(&stored).unwrap(), &stored).unwrap();
    let comparisons = ["1", "2", "3", "4", "4", "4"].map(|weight| {
        let changed = service.instantiate(&freighter(0, weight)).unwrap();
        COMPARISONS.set(0);
        stored = baseline.save(&*service, &*changed, &stored, &mut None, Default::default).unwrap().unwrap().fields;
        COMPARISONS.get()
    });
    assert_eq!(comparisons, [1, 1, 1, 0, 0, 1]);
}

#[test]
fn nan_with_the_stored_json_is_refused() {
    assert!(matches!(voyage("NaN").run(), Ended::Failed(failure, _) if failure.message.contains("`weight` is NaN")));
}

#[object]
struct Logbook {
    text: RefCell<String>,
}

#[handlers]
impl Logbook {
    async fn shout(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let text = &self.text;
        cx.save().await?;
        text.borrow_mut().make_ascii_uppercase();
        cx.save().await?;
        text.borrow_mut().push('!');
        Err(Terminal::new(400, "hoarse"))
    }
}

#[test]
fn change_through_a_shared_reference_is_stored() {
    let mut world = World::new::<Logbook>("shout", json(()));
    world.state.insert("text".to_owned(), json("x".repeat(2_000)));
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(world.state["text"], json("X".repeat(2_000) + "!"));
}
