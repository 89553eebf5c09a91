//! Reads of collections that one build has and another lacks.

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder};
use abide::{Log, Map};

use super::{go, outcome};
use crate::assert_fails;

const KEYS: u8 = 40;
/// Entries of the log before a flow starts. A flow reads none of them that it trims.
const FIRST_ENTRIES: u64 = 20;
const TRIMMED_MAX: u64 = 3;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Op {
    /// A read in the builds whose bit is set in the mask.
    Read(u8, Query),
    Insert(u8, u32),
    Remove(u8),
    Clear,
    Push(u32),
    Stream(u32),
    Trim(u64),
    Step,
    Wait,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Query {
    Get(u8),
    Range { from: u8, backward: bool, count: usize },
    Len,
    At(u64),
    Slice { from: u64, backward: bool, count: usize },
    End,
}

#[derive(Default)]
struct Model {
    map: BTreeMap<u8, u32>,
    log: Vec<u32>,
}

impl Model {
    fn filled() -> Self {
        let map = (0..KEYS).step_by(2).map(|key| (key, u32::from(key))).collect();
        Self { map, log: (0..).take(FIRST_ENTRIES as usize).collect() }
    }
}

fn taken<T>(entries: impl DoubleEndedIterator<Item = T>, backward: bool, count: usize) -> Vec<T> {
    if backward { entries.rev().take(count).collect() } else { entries.take(count).collect() }
}

/// Returns an error if the collections answer `query` otherwise than the model.
fn check(query: &Query, map: &Map<u8, u32>, log: &Log<u32>, model: &Model) -> Result<(), Terminal> {
    let agrees = match *query {
        Query::Get(key) => map.get(&key) == model.map.get(&key).copied(),
        Query::Range { from, backward, count } => {
            let expected = model.map.range(from..).map(|(key, value)| (*key, *value));
            taken(map.range(from..), backward, count) == taken(expected, backward, count)
        }
        Query::Len => map.len() == model.map.len() as u64,
        Query::At(index) => log.get(index) == model.log.get(index as usize).copied(),
        Query::Slice { from, backward, count } => {
            let expected = model.log.iter().skip(from as usize).copied();
            taken(log.range(from..), backward, count) == taken(expected, backward, count)
        }
        Query::End => log.end() == model.log.len() as u64,
    };
    if agrees { Ok(()) } else { Err(Terminal::new(500, format!("wrong answer to {query:?}"))) }
}

macro_rules! build {
    ($module:ident, $bit:literal) => {
        mod $module {
            use super::*;

            #[object(retry(max_attempts = 1, exhausted = "fail"))]
            pub(crate) struct Ledger {
                map: Map<u8, u32>,
                log: Log<u32>,
            }

            #[handlers]
            impl Ledger {
                pub(crate) fn fill(&mut self, _cx: &mut Turn) {
                    let model = Model::filled();
                    self.map.extend(model.map);
                    self.log.extend(model.log);
                }

                pub(crate) fn set(&mut self, _cx: &mut Turn, value: u32) {
                    self.map.insert(0, value);
                }

                pub(crate) async fn play(&mut self, cx: &mut Flow, script: (bool, Vec<Op>)) -> Result<(), Terminal> {
                    let (is_filled, ops) = script;
                    let mut model = if is_filled { Model::filled() } else { Model::default() };
                    for op in ops {
                        match op {
                            Op::Read(mask, _) if mask & $bit == 0 => {}
                            Op::Read(_, query) => check(&query, &self.map, &self.log, &model)?,
                            Op::Insert(key, value) => {
                                assert_eq!(self.map.insert(key, value), model.map.insert(key, value))
                            }
                            Op::Remove(key) => assert_eq!(self.map.remove(&key), model.map.remove(&key)),
                            Op::Clear => {
                                self.map.clear();
                                model.map.clear();
                            }
                            Op::Push(value) => {
                                self.log.push(value);
                                model.log.push(value);
                            }
                            Op::Stream(value) => {
                                cx.run_streaming(
                                    "stream",
                                    &mut self.log,
                                    |_| 0,
                                    |log| async move { Ok(log.push(value)?) },
                                )
                                .await?;
                                model.log.push(value);
                            }
                            Op::Trim(before) => self.log.trim(before),
                            Op::Step => cx.run("step", || async { Ok(()) }).await?,
                            Op::Wait => cx.signal("go").await?,
                        }
                    }
                    Ok(())
                }

                /// Returns the value of key 0 after the first signal. Only build 1 also reads it before.
                pub(crate) async fn look(&self, cx: &mut Flow) -> Result<Option<u32>, Terminal> {
                    if $bit == 1 {
                        let _ = self.map.get(&0);
                    }
                    cx.signal::<()>("go").await?;
                    let value = self.map.get(&0);
                    cx.run("step", || async { Ok(()) }).await?;
                    cx.signal::<()>("go").await?;
                    Ok(value)
                }
            }

            pub(crate) fn build() -> WorldBuilder {
                World::builder().bind::<Ledger>()
            }
        }
    };
}

build!(one, 1);
build!(two, 2);
build!(three, 4);

const BUILDS: [fn() -> WorldBuilder; 3] = [one::build, two::build, three::build];
const EVERY_BUILD: u8 = 7;

/// Plays scripts with `waits` waits each, and deploys the next build at every wait. Every second object starts empty.
fn play(scripts: &[Vec<Op>], waits: usize) -> Vec<Result<(), String>> {
    one::build().run(async |world| {
        let mut ids = Vec::new();
        for (number, ops) in scripts.iter().enumerate() {
            let ledger = world.client().object::<one::Ledger>(number.to_string());
            let is_filled = number % 2 == 0;
            if is_filled {
                ledger.fill().await.unwrap();
            }
            ids.push(ledger.play((is_filled, ops.clone())).send().await.unwrap().id);
        }
        for wait in 1..=waits {
            world.settle().await;
            world.deploy(BUILDS[wait % BUILDS.len()]()).await;
            for id in &ids {
                // A flow that has failed takes no signal, and its outcome shows the failure.
                let _ = world.client().invocation(*id).signal("go", &()).await;
            }
        }
        let mut outcomes = Vec::new();
        for id in ids {
            outcomes.push(outcome(&world, id).await);
        }
        outcomes
    })
}

fn random_op(random: &mut fastrand::Rng) -> Op {
    let key = random.u8(..KEYS);
    let index = random.u64(TRIMMED_MAX..FIRST_ENTRIES + 10);
    let backward = random.bool();
    let count = random.usize(..30);
    let query = match random.u8(..20) {
        0..=3 => return Op::Insert(key, random.u32(..)),
        4..=5 => return Op::Remove(key),
        6..=7 => return Op::Push(random.u32(..)),
        8 => return Op::Stream(random.u32(..)),
        9 => return Op::Trim(random.u64(..=TRIMMED_MAX)),
        10..=11 => return Op::Step,
        12..=13 => Query::Get(key),
        14..=15 => Query::Range { from: key, backward, count },
        16 => Query::Len,
        17 => Query::At(index),
        18 => Query::Slice { from: index, backward, count },
        _ => Query::End,
    };
    Op::Read(random.u8(1..=EVERY_BUILD), query)
}

#[test]
fn random_reads_of_changing_builds_agree_with_the_model() {
    const WAITS: usize = 5;
    let script = |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        (0..WAITS * 12).map(|place| if place % 12 == 9 { Op::Wait } else { random_op(&mut random) }).collect()
    };
    let scripts: Vec<Vec<Op>> = (0..100).map(script).collect();
    for (seed, outcome) in play(&scripts, WAITS).into_iter().enumerate() {
        assert_eq!(outcome, Ok(()), "seed {seed}: {:?}", scripts[seed]);
    }
}

#[test]
fn removed_read_does_not_answer_a_read_after_a_write() {
    let script = vec![Op::Read(1, Query::Get(0)), Op::Insert(0, 70), Op::Wait, Op::Read(EVERY_BUILD, Query::Get(0))];
    assert_eq!(play(&[script], 1), [Ok(())]);
}

#[test]
fn added_read_of_entries_that_are_gone_is_a_mismatch() {
    let cleared = vec![Op::Read(2, Query::Get(0)), Op::Clear, Op::Wait];
    let trimmed = vec![Op::Read(2, Query::At(0)), Op::Trim(5), Op::Wait];
    for script in [cleared, trimmed] {
        assert_fails(play(&[script], 1).remove(0), "the entries of that moment are not available");
    }
}

#[test]
fn shared_flow_keeps_its_answer_when_an_earlier_read_comes_or_goes() {
    for (from, to) in [(0, 1), (1, 0)] {
        BUILDS[from]().run(async |world| {
            let ledger = world.client().object::<one::Ledger>("a");
            ledger.set(100).await.unwrap();
            let id = ledger.look().send().await.unwrap().id;
            world.settle().await;
            ledger.set(70).await.unwrap();
            world.crash().await;
            go(&world, id).await;
            ledger.set(5).await.unwrap();
            world.deploy(BUILDS[to]()).await;
            go(&world, id).await;
            assert_eq!(outcome(&world, id).await, Ok(Some(70_u32)));
        });
    }
}
