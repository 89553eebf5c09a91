//! Values that a decoder changes on purpose.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use abide::host::{Baseline, Executable, Instance, TurnStart};
use abide::prelude::*;
use abide::service::Fields;
use abide::{Handlers, Map, Registry};

use crate::diagnostics::warnings_after;
use crate::machine::{Ended, World, id, json};
use crate::old_journals::signal;

thread_local! {
    static DECODED_NAMES: Cell<u32> = const { Cell::new(0) };
    /// Makes a flow journal the refusals of an earlier release.
    static REFUSES_SPACES: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Name(String);

impl TryFrom<String> for Name {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        DECODED_NAMES.set(DECODED_NAMES.get() + 1);
        if REFUSES_SPACES.get() && text.contains(' ') { Err("a space") } else { Ok(Self(text.trim().to_owned())) }
    }
}

fn padded() -> Name {
    Name("Ada ".to_owned())
}

/// Runs turns as the host does.
pub(crate) struct LoadedObject {
    service: Arc<dyn Executable>,
    instance: Box<dyn Instance>,
    baseline: Baseline,
    pub(crate) stored: Fields,
}

impl LoadedObject {
    pub(crate) fn new<T: Handlers>(stored: Fields) -> Self {
        Self::load(Arc::new(abide::Executor::<T>::new()), stored)
    }

    fn prepared<T: Handlers + abide::Keyed>(stored: Fields, prepare: fn(&mut T)) -> Self {
        Self::load(Registry::builder().bind_prepared(prepare).build().get(T::NAME).unwrap(), stored)
    }

    fn load(service: Arc<dyn Executable>, stored: Fields) -> Self {
        let instance = service.instantiate(&stored).unwrap();
        Self { service, instance, baseline: Baseline::default(), stored }
    }

    pub(crate) fn try_turn(&mut self, handler: &str) -> Result<String, String> {
        let service = &*self.service;
        self.baseline.take(service, &*self.instance, &self.stored).unwrap();
        let mut cx = Turn::new(TurnStart { id: id(), key: None, headers: vec![], now: Millis(0), seed: 0 });
        let result = self.instance.turn(service.descriptor().handler_index(handler).unwrap(), &mut cx, json(()));
        let saved = self.baseline.save(service, &*self.instance, &self.stored, &mut None, Default::default);
        self.stored = saved.unwrap().map_err(|failure| failure.message)?.fields;
        if self.baseline.needs_reload() {
            *self = Self::load(Arc::clone(&self.service), self.stored.clone());
        }
        Ok(serde_json::from_slice(&result.unwrap()).unwrap_or_default())
    }

    pub(crate) fn turn(&mut self, handler: &str) -> String {
        self.try_turn(handler).unwrap()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Guest {
    name: Name,
    #[serde(skip)]
    is_prepared: bool,
}

macro_rules! lobby {
    ($(#[$attribute:meta])* $name:ident { $($field:tt)* }) => {
        $(#[$attribute])*
        struct $name {
            visits: u32,
            guest: Guest,
            limit: Option<Option<u8>>,
            names: Map<u8, Name>,
            #[serde(skip)]
            turns: u32,
            $($field)*
        }

        #[handlers]
        impl $name {
            fn enter(&mut self, _cx: &mut Turn) {
                self.turns += 1;
                self.guest.name = padded();
                self.limit = Some(None);
            }

            fn visit(&mut self, _cx: &mut Turn) -> String {
                self.turns += 1;
                self.visits += 1;
                format!("{}|{:?}|{}|{}", self.guest.name.0, self.limit, self.guest.is_prepared, self.turns)
            }
        }
    };
}

fn keep_all(_: &mut Fields) {}

lobby!(
    #[object]
    Lobby {}
);
lobby!(
    #[object(migrate = keep_all)]
    MigratedLobby {}
);
lobby!(#[object] FlatLobby { #[serde(flatten)] rest: BTreeMap<String, Name> });

#[test]
fn changed_field_becomes_its_copy_and_skipped_fields_stay() {
    for mut lobby in [
        LoadedObject::new::<Lobby>(Fields::new()),
        LoadedObject::new::<MigratedLobby>(Fields::new()),
        LoadedObject::new::<FlatLobby>(Fields::new()),
    ] {
        // The second round assigns values whose JSON is stored already.
        for turns in [2, 4] {
            lobby.turn("enter");
            assert_eq!(lobby.turn("visit"), format!("Ada|Some(None)|false|{turns}"));
            assert_eq!(lobby.stored["guest"], r#"{"name":"Ada "}"#);
        }
    }
}

#[test]
fn prepared_object_with_a_replaced_field_is_prepared_once_per_load() {
    let mut lobby = LoadedObject::prepared::<Lobby>(Fields::new(), |lobby| {
        lobby.guest.is_prepared = true;
        lobby.turns += 100;
    });
    lobby.turn("enter");
    assert_eq!(lobby.turn("visit"), "Ada|Some(None)|true|101");
    assert_eq!(lobby.turn("visit"), "Ada|Some(None)|true|102");
}

#[test]
fn turn_decodes_no_unchanged_field_even_with_a_removed_member() {
    for guest in [r#"{"name":"Bo"}"#, r#"{"name":"Bo","age":7}"#] {
        let mut lobby = LoadedObject::new::<Lobby>([("guest".to_owned(), guest.into())].into());
        for handler in ["visit", "enter"] {
            lobby.turn(handler);
            DECODED_NAMES.set(0);
            lobby.turn("visit");
            assert_eq!(DECODED_NAMES.get(), 0, "{guest} after {handler}");
        }
        assert_eq!(lobby.stored["guest"], guest.replace("Bo", "Ada "));
    }
}

#[test]
fn unchanged_field_that_is_not_stored_yet_must_load() {
    REFUSES_SPACES.set(true);
    let stored = [("visits".to_owned(), json(1))].into();
    let mut lobby = LoadedObject::prepared::<Lobby>(stored, |lobby| lobby.guest.name = padded());
    assert!(lobby.try_turn("visit").unwrap_err().contains("field `guest`"));
}

#[object]
struct Roster {
    captain: Name,
    names: Map<u8, Name>,
}

#[handlers]
impl Roster {
    fn greet(&self, _cx: &Read, _name: Name) {}

    /// Returns which of its writes have succeeded.
    async fn enrol(&mut self, cx: &mut Flow) -> Result<Vec<bool>, Terminal> {
        self.captain = padded();
        let mut accepted = vec![cx.save().await.is_ok()];
        self.captain = Name::default();
        self.names.insert(1, Name::default());
        self.names.insert(2, padded());
        accepted.push(cx.save().await.is_ok());
        accepted.push(cx.object::<Self>("other").greet(padded()).await.is_ok());
        accepted.push(cx.run("find", || async { Ok(padded()) }).await.is_ok_and(|name| name.0 == "Ada"));
        cx.signal::<()>("end").await?;
        Ok(accepted)
    }
}

fn enrol_and_replay() -> String {
    let mut world = World::new::<Roster>("enrol", json(()));
    world.answer = |_| Some(Ok(String::new()));
    assert!(matches!(world.run(), Ended::Waiting(_)));
    REFUSES_SPACES.set(false);
    signal(&mut world, "end");
    assert_eq!(world.run(), Ended::Done);
    world.outcome.unwrap().unwrap()
}

#[test]
fn flow_accepts_changed_values_in_every_place_without_a_warning() {
    assert_eq!(warnings_after("Roster", || assert_eq!(enrol_and_replay(), "[true,true,true,true]")), 0);
}

#[test]
fn journaled_refusals_of_values_that_load_today_replay() {
    REFUSES_SPACES.set(true);
    assert_eq!(enrol_and_replay(), "[false,false,false,false]");
}

#[object]
struct Suite {
    guest: Guest,
}

#[handlers]
impl Suite {
    /// A wait for a signal has no command, so the journal does not show at which one a write has happened.
    async fn host(&mut self, cx: &mut Flow, waits: u8) -> Result<(), Terminal> {
        for name in ["Ada ", "Ada", "Bo "] {
            self.guest.name.0 = name.to_owned();
            for _ in 0..waits {
                cx.signal::<()>("next").await?;
            }
        }
        Ok(())
    }
}

#[test]
fn flow_replays_writes_that_load_as_other_values() {
    for (guest, waits) in [(r#"{"name":"Cy"}"#, 2), (r#"{"name":"Ada "}"#, 2), (r#"{"name":"Cy","age":7}"#, 2)] {
        let mut world = World::new::<Suite>("host", json(waits));
        world.state.insert("guest".to_owned(), guest.into());
        for _ in 0..3 * waits {
            let ended = world.run();
            assert!(matches!(ended, Ended::Waiting(_)), "{guest}: {ended:?}");
            signal(&mut world, "next");
        }
        assert_eq!(world.run(), Ended::Done);
        assert_eq!(world.state["guest"], guest.replace("Cy", "Bo ").replace("Ada", "Bo"));
    }
}
