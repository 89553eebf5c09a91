//! Runs random writes and compares the object with a model after each one.

use std::time::Duration;

use abide::testing::{World, WorldBuilder};
use fastrand::Rng;

use super::handlers::{DebugView, Destination, SampleObject, SampleWrite, StoredAt};
use super::sample::{Sample, Sampled, Soundness};
use crate::SECOND;

/// `ABIDE_SEED` overrides it.
const SEED: u64 = 1;

/// Short histories keep restarts quick, and many writes reach a new key.
const WRITES_PER_WORLD: usize = 8;

/// A holder with more samples writes each to only one field and one collection, to keep the test quick.
const EXHAUSTIVE_SAMPLES_MAX: usize = 20;

/// Virtual time after which an object leaves memory.
const IDLE: Duration = Duration::from_secs(10);

/// Virtual time after which a handler counts as stuck in retries.
const HANDLER_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reloads {
    Never,
    /// A crash or an eviction follows each handler, and each flow that sleeps is replayed.
    Always,
}

#[derive(Debug, PartialEq)]
enum WriteOutcome {
    Stored,
    Refused,
}

/// The outcomes of the writes in one world, or the first violation.
type WriteHistory = Result<Vec<WriteOutcome>, String>;

/// The `Debug` texts of a sample.
struct SampleTexts {
    written: String,
    /// `None` if the sample must be refused.
    copy: Option<String>,
}

impl SampleTexts {
    fn of<T: SampleObject>(value: T::Value) -> Self {
        let written = format!("{value:?}");
        let copy = T::copy(&value).filter(|_| !written.contains("NaN"));
        Self { written, copy: copy.map(|copy| format!("{copy:?}")) }
    }
}

pub(super) fn check<T: SampleObject>() {
    let samples = T::Value::samples().into_iter().map(|sample| sample.map(SampleTexts::of::<T>));
    // A new key has the defaults of its fields, which can differ from the struct's `Default`.
    let initial = serde_json::from_str::<T>("{}").unwrap_or_default().view();
    let builder = || World::builder().bind::<T>();
    ReloadProperty { object: T::NAME, builder, samples: samples.collect(), initial }.check();
}

/// It is not generic, so that all object types share its code.
struct ReloadProperty {
    object: &'static str,
    builder: fn() -> WorldBuilder,
    samples: Vec<Sample<SampleTexts>>,
    initial: DebugView,
}

impl ReloadProperty {
    fn check(&self) {
        let seed = World::builder().partitions(1).seed(SEED).run(async |world| world.seed());
        let mut rng = Rng::with_seed(seed);
        let mut violations = Vec::new();
        for writes in self.random_writes(&mut rng).chunks(WRITES_PER_WORLD) {
            let [in_memory, reloaded] = [Reloads::Never, Reloads::Always].map(|reloads| {
                let suspend_after = if reloads == Reloads::Always { SECOND } else { IDLE };
                let builder = (self.builder)().partitions(1).seed(seed).idle(IDLE).suspend_after(suspend_after);
                builder.run(async |world| self.run(&world, writes, reloads, &mut rng).await)
            });
            match (in_memory, reloaded) {
                (Ok(in_memory), Ok(reloaded)) => assert_eq!(in_memory, reloaded, "{}: {writes:?}", self.object),
                (Err(violation), _) | (_, Err(violation)) => violations.push(violation),
            }
        }
        assert!(violations.is_empty(), "{} with seed {seed}:\n{}", self.object, violations.join("\n"));
    }

    /// Returns writes that pair each sample with every kind of destination and with every [`StoredAt`].
    fn random_writes(&self, rng: &mut Rng) -> Vec<SampleWrite> {
        let mut writes = Vec::new();
        let mut points = StoredAt::ALL;
        for sample in 0..self.samples.len() {
            let destinations = self.random_destinations(rng);
            let count = destinations.len().max(points.len());
            rng.shuffle(&mut points);
            for (&destination, &point) in destinations.iter().cycle().zip(points.iter().cycle()).take(count) {
                let needs_flow = destination == Destination::Step && point == StoredAt::TurnEnd;
                let stored_at = if needs_flow { StoredAt::Sleep } else { point };
                writes.push(SampleWrite { sample, destination, stored_at });
            }
        }
        rng.shuffle(&mut writes);
        writes
    }

    fn random_destinations(&self, rng: &mut Rng) -> Vec<Destination> {
        if self.samples.len() <= EXHAUSTIVE_SAMPLES_MAX {
            return self.initial.values.keys().copied().collect();
        }
        let field = rng.choice([Destination::Field, Destination::Optional, Destination::List]).unwrap();
        let entry = rng.choice([Destination::Map, Destination::Log]).unwrap();
        vec![field, entry, Destination::Message, Destination::Step]
    }

    async fn run(&self, world: &World, writes: &[SampleWrite], reloads: Reloads, rng: &mut Rng) -> WriteHistory {
        let mut model = self.initial.clone();
        let mut outcomes = Vec::new();
        for write in writes {
            let Sample { value: SampleTexts { written, copy }, soundness } = &self.samples[write.sample];
            let describe = |violation| format!("{written}: {violation} ({write:?}, reloads: {reloads:?})");
            let is_sound = name_in_refusal(*soundness, write.destination).is_none();
            let is_confused = !is_sound && !matches!(soundness, Soundness::Lossy(_));
            let expected = if is_sound { Some(written) } else { copy.as_ref() };
            let outcome = self.write(world, write).await.map_err(describe)?;
            // A change that a field's JSON does not show may stay in memory until a load.
            let is_field =
                matches!(write.destination, Destination::TopLevel | Destination::Field | Destination::Optional);
            let may_be_cached = is_field && !is_sound && model.values[&write.destination].first() == expected;
            let may_be_missed = may_be_cached || is_field && matches!(soundness, Soundness::Namesake);
            match (&outcome, expected) {
                (WriteOutcome::Stored, Some(value)) if !is_confused || may_be_missed => {
                    apply(&mut model, write.destination, value);
                }
                (WriteOutcome::Refused, _) if is_confused || expected.is_none() => {}
                _ => return Err(describe(format!("it loads as {expected:?}, but its outcome is {outcome:?}"))),
            }
            outcomes.push(outcome);
            match reloads {
                Reloads::Never if may_be_cached => world.advance(3 * IDLE).await,
                Reloads::Never => world.settle().await,
                Reloads::Always if rng.u8(..8) == 0 => world.crash().await,
                Reloads::Always => world.advance(3 * IDLE).await,
            }
            self.compare(world, &model).await.map_err(describe)?;
        }
        Ok(outcomes)
    }

    async fn write(&self, world: &World, write: &SampleWrite) -> Result<WriteOutcome, String> {
        let handler = if write.stored_at == StoredAt::TurnEnd { "in_turn" } else { "in_flow" };
        let request = world.client().call_raw(self.object, Some("a"), handler, write);
        let result = tokio::time::timeout(HANDLER_TIME_MAX, request).await.map_err(|_| "the handler does not end")?;
        let Err(refusal) = result else { return Ok(WriteOutcome::Stored) };
        match name_in_refusal(self.samples[write.sample].soundness, write.destination) {
            Some(name) if refusal.to_string().contains(&format!("{name}`")) => Ok(WriteOutcome::Refused),
            Some(name) => Err(format!("the refusal does not name `{name}`: {refusal}")),
            None => Err(format!("a sound value was refused: {refusal}")),
        }
    }

    async fn compare(&self, world: &World, model: &DebugView) -> Result<(), String> {
        let shown = world.client().call_raw(self.object, Some("a"), "show", &()).await;
        let shown = shown.map_err(|error| format!("the object does not load: {error}"))?;
        let view: DebugView = serde_json::from_value(shown).unwrap();
        if view == *model { Ok(()) } else { Err(format!("the object has {view:?}, but the model has {model:?}")) }
    }
}

fn apply(model: &mut DebugView, destination: Destination, value: &str) {
    let values = model.values.get_mut(&destination).unwrap();
    if !matches!(destination, Destination::List | Destination::Log) {
        values.clear();
    }
    values.push(value.to_owned());
    model.writes = model.writes.map(|writes| writes + 1);
}

/// Returns the field, handler or step that a refusal must name, or `None` if the write must succeed.
fn name_in_refusal(soundness: Soundness, destination: Destination) -> Option<&'static str> {
    match (soundness, destination) {
        (Soundness::Sound, _) | (Soundness::Omitted, Destination::TopLevel) => None,
        (Soundness::Lossy(field) | Soundness::Confused(field), Destination::TopLevel) => Some(field),
        (Soundness::Namesake, Destination::TopLevel) => Some(""),
        (_, Destination::Field) => Some("direct"),
        (_, Destination::Optional) => Some("optional"),
        (_, Destination::List) => Some("list"),
        (_, Destination::Map) => Some("map"),
        (_, Destination::Log) => Some("log"),
        (_, Destination::Message) => Some("receive"),
        (_, Destination::Step) => Some("produce"),
    }
}
