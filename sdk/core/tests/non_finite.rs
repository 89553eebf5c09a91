//! Writes to structs that load with NaN or an infinity. Each write must store the struct, or be refused.

use std::fmt::Debug;
use std::hash::{BuildHasher, RandomState};

use abide::host::{Baseline, Executable, TurnStart};
use abide::prelude::*;
use abide::service::Fields;
use abide::{Entity, Executor, Handlers};
use abide_model::command::Next;

use crate::conversions::{migrated, run_with_replays};
use crate::machine::{Ended, World, id, json};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Change {
    Nothing,
    Unrelated,
    /// Changes the field with the number, or one that comes from the same input.
    Related,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Write {
    Turn(Change),
    Flow(Change),
    Migration,
}

const CHANGES: [Change; 3] = [Change::Nothing, Change::Unrelated, Change::Related];

trait Subject: Entity + Handlers + Debug {
    fn apply(&mut self, change: Change);
}

macro_rules! subject {
    ($name:ident, $related:expr) => {
        impl Subject for $name {
            fn apply(&mut self, change: Change) {
                let related: fn(&mut Self) = $related;
                match change {
                    Change::Nothing => {}
                    Change::Unrelated => self.visits += 1,
                    Change::Related => related(self),
                }
            }
        }

        #[handlers]
        impl $name {
            fn turn(&mut self, _cx: &mut Turn, change: Change) {
                self.apply(change);
            }

            async fn flow(&mut self, cx: &mut Flow, change: Change) -> Result<(), Terminal> {
                self.apply(change);
                cx.sleep(Duration::from_secs(1)).await?;
                self.apply(change);
                cx.sleep(Duration::from_secs(1)).await
            }
        }
    };
}

fn after_turn<T: Subject>(stored: &Fields, change: Change) -> Option<Fields> {
    let service = Executor::<T>::new();
    let mut instance = service.instantiate(stored).unwrap();
    let mut baseline = Baseline::default();
    baseline.take(&service, &*instance, stored).unwrap();
    let mut cx = Turn::new(TurnStart { id: id(), key: None, headers: vec![], now: Millis(0), seed: 0 });
    instance.turn(0, &mut cx, json(change)).unwrap();
    let saved = baseline.save(&service, &*instance, stored, &mut None, Default::default).unwrap();
    saved.ok().map(|saved| saved.fields)
}

fn after_flow<T: Subject>(stored: &Fields, change: Change) -> Option<Fields> {
    let mut world = World::new::<T>("flow", json(change));
    world.state = stored.clone();
    match run_with_replays(&mut world) {
        Ended::Done => Some(world.state),
        Ended::Failed(_, Some(Next::Fail(_))) if world.state == *stored => None,
        ended => panic!("{change:?}: {ended:?}"),
    }
}

/// Makes each kind of write twice.
fn assert_stored_unless_refused<T: Subject>(stored: &[(&str, &'static str)], refused: &[Write]) {
    let stored: Fields = stored.iter().map(|&(name, json)| (name.to_owned(), json.into())).collect();
    for write in CHANGES.map(Write::Turn).into_iter().chain(CHANGES.map(Write::Flow)).chain([Write::Migration]) {
        let twice = |once: &dyn Fn(&Fields) -> Option<Fields>| once(&stored).map(|next| once(&next).unwrap());
        let written = match write {
            Write::Turn(change) => twice(&|fields| after_turn::<T>(fields, change)),
            Write::Flow(change) => after_flow::<T>(&stored, change),
            Write::Migration => twice(&|fields| migrated::<T>(fields).ok()),
        };
        let mut expected = T::load(&stored).unwrap();
        if let Write::Turn(change) | Write::Flow(change) = write {
            expected.apply(change);
            expected.apply(change);
        }
        let loaded = written.map(|fields| format!("{:?}", T::load(&fields).unwrap()));
        assert_eq!(loaded, (!refused.contains(&write)).then(|| format!("{expected:?}")), "{write:?}");
    }
}

/// A turn stores all fields, so it refuses these numbers under a name that is not stored yet.
fn turns_and(others: &[Write]) -> Vec<Write> {
    [&CHANGES.map(Write::Turn), others].concat()
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(default)]
struct Statistics {
    count: u32,
    min: f64,
    max: f64,
}

impl Default for Statistics {
    fn default() -> Self {
        Self { count: 0, min: f64::INFINITY, max: f64::NEG_INFINITY }
    }
}

#[object]
#[derive(Debug)]
struct Sensor {
    visits: u32,
    statistics: Statistics,
}

subject!(Sensor, |sensor| sensor.statistics.min = 1.0);

#[test]
fn infinite_default_of_a_nested_member_survives_unrelated_writes() {
    let refused = [Write::Turn(Change::Related), Write::Flow(Change::Related), Write::Migration];
    assert_stored_unless_refused::<Sensor>(&[("statistics", r#"{"count":1}"#)], &refused);
}

#[test]
fn infinite_default_of_a_field_stays_unstored() {
    assert_stored_unless_refused::<Sensor>(&[("visits", "1")], &turns_and(&[Write::Flow(Change::Related)]));
}

#[test]
fn stored_nan_allows_all_writes() {
    assert_stored_unless_refused::<Sensor>(&[("statistics", r#"{"min":null,"max":null}"#)], &[]);
}

#[object]
#[derive(Debug)]
struct Probe {
    visits: u32,
    #[serde(alias = "values")]
    readings: Vec<f64>,
}

subject!(Probe, |probe| probe.readings.push(2.0));

#[test]
fn renamed_field_with_a_stored_nan_keeps_its_values() {
    assert_stored_unless_refused::<Probe>(&[("values", "[1.5,null]")], &turns_and(&[Write::Flow(Change::Related)]));
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct OldFields {
    visits: u32,
    euros: u32,
    cents: u32,
    values: Vec<f64>,
    readings: Vec<f64>,
    tier: Option<String>,
    label: Option<String>,
    limit: f64,
    version: u32,
}

#[object]
#[derive(Debug)]
#[serde(from = "OldFields")]
struct Meter {
    visits: u32,
    cents: u32,
    readings: Vec<f64>,
}

impl From<OldFields> for Meter {
    fn from(old: OldFields) -> Self {
        Self { visits: old.visits, cents: old.cents + old.euros * 100, readings: [old.values, old.readings].concat() }
    }
}

subject!(Meter, |meter| meter.cents -= 1);

#[test]
fn conversion_beside_a_stored_nan_applies_once() {
    assert_stored_unless_refused::<Meter>(&[("values", "[1.5,null]"), ("euros", "7")], &turns_and(&[]));
}

#[object]
#[derive(Debug)]
#[serde(from = "OldFields")]
struct Member {
    visits: u32,
    label: String,
    limit: f64,
}

impl From<OldFields> for Member {
    fn from(old: OldFields) -> Self {
        let limit = if old.tier.is_some() { f64::INFINITY } else { old.limit };
        Self { visits: old.visits, label: old.tier.or(old.label).unwrap_or_default(), limit }
    }
}

subject!(Member, |member| member.label.push('+'));

#[test]
fn infinity_from_an_old_field_survives_unrelated_flows() {
    let refused = turns_and(&[Write::Flow(Change::Related), Write::Migration]);
    assert_stored_unless_refused::<Member>(&[("tier", r#""gold""#)], &refused);
}

#[object]
#[derive(Debug)]
#[serde(from = "OldFields")]
struct Contract {
    visits: u32,
    version: u32,
    limit: f64,
}

impl From<OldFields> for Contract {
    fn from(old: OldFields) -> Self {
        Self { visits: old.visits, version: 2, limit: if old.version == 0 { f64::INFINITY } else { old.limit } }
    }
}

subject!(Contract, |contract| contract.limit = 5.0);

#[test]
fn infinity_from_a_missing_field_stays_until_it_is_replaced() {
    let stored = Fields::from([("visits".to_owned(), json(1))]);
    for (change, limit) in [(Change::Unrelated, "inf"), (Change::Related, "5")] {
        let written = after_flow::<Contract>(&stored, change).unwrap();
        assert_eq!(Contract::load(&written).unwrap().limit.to_string(), limit);
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(default)]
struct Identity {
    serial: u64,
}

impl Default for Identity {
    fn default() -> Self {
        Self { serial: RandomState::new().hash_one(()) }
    }
}

#[object]
#[derive(Debug)]
struct Station {
    visits: u32,
    statistics: Statistics,
    #[serde(flatten)]
    identity: Identity,
}

subject!(Station, |station| station.statistics.count += 1);

#[test]
fn random_default_beside_an_infinite_one_is_stored() {
    let stored = Fields::from([("statistics".to_owned(), "{}".into())]);
    let written = after_flow::<Station>(&stored, Change::Unrelated).unwrap();
    assert!(written.contains_key("serial"), "{written:?}");
    assert!(Station::load(&written).unwrap().statistics.min.is_infinite());
}
