//! Compares `Map` and `Log` with `BTreeMap` and `Vec` under seeded random operations.

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};
use abide::{Log, Map};
use serde_json::{Value, json};

use crate::SECOND;

type Key = (String, i16);

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Op {
    Insert(Key, u32),
    Fill(Key, i16),
    Remove(Key),
    Get(Key),
    /// Takes entries from both ends in turn.
    Range(Key, Key, usize),
    Clear,
    Replace,
    Swap,
    Push(u32, u32),
    Trim(u64),
    At(u64),
    Slice(u64, u64),
    Lengths,
}

fn from_both_ends<T>(mut entries: impl DoubleEndedIterator<Item = T>, count: usize) -> Vec<T> {
    (0..count).filter_map(|turn| if turn % 3 == 0 { entries.next_back() } else { entries.next() }).collect()
}

fn filled((name, first): Key, count: i16) -> impl Iterator<Item = (Key, u32)> {
    (first..first + count).map(move |number| ((name.clone(), number), 1))
}

#[object(retry(max_attempts = 1, exhausted = "fail"))]
struct Store {
    map: Map<Key, u32>,
    spare: Map<Key, u32>,
    log: Log<u32>,
}

impl Store {
    fn apply(&mut self, op: Op) -> Value {
        match op {
            Op::Insert(key, value) => return json!(self.map.insert(key, value)),
            Op::Fill(first, count) => self.map.extend(filled(first, count)),
            Op::Remove(key) => return json!(self.map.remove(&key)),
            Op::Get(key) => return json!(self.map.get(&key)),
            Op::Range(from, to, count) => return json!(from_both_ends(self.map.range(from..=to), count)),
            Op::Clear => self.map.clear(),
            Op::Replace => self.map = Map::new(),
            Op::Swap => std::mem::swap(&mut self.map, &mut self.spare),
            Op::Push(first, count) => self.log.extend(first..first + count),
            Op::Trim(before) => self.log.trim(before),
            Op::At(index) => return json!(self.log.get(index)),
            Op::Slice(from, to) => return json!(from_both_ends(self.log.range(from..to), 40)),
            Op::Lengths => return json!([self.map.len(), self.log.len(), self.log.end()]),
        }
        Value::Null
    }

    fn contents(&self) -> Value {
        json!([
            Vec::from_iter(self.map.iter()),
            Vec::from_iter(self.spare.iter().rev()),
            Vec::from_iter(self.log.iter())
        ])
    }
}

#[handlers]
impl Store {
    fn in_turn(&mut self, _cx: &mut Turn, (ops, fails): (Vec<Op>, bool)) -> Result<Vec<Value>, Terminal> {
        let results = ops.into_iter().map(|op| self.apply(op)).collect();
        if fails { Err(Terminal::new(400, "undone")) } else { Ok(results) }
    }

    async fn in_flow(&mut self, cx: &mut Flow, (ops, fails): (Vec<Op>, bool)) -> Result<Vec<Value>, Terminal> {
        let mut results = Vec::new();
        for (number, op) in ops.into_iter().enumerate() {
            results.push(self.apply(op));
            match number % 4 {
                1 => cx.sleep(2 * SECOND).await?,
                3 => drop(cx.run("read", || async { Ok(self.contents()) }).await?),
                _ => {}
            }
        }
        if fails { Err(Terminal::new(400, "undone")) } else { Ok(results) }
    }

    fn read(&self, _cx: &Read) -> Value {
        self.contents()
    }

    async fn read_twice(&self, cx: &mut Flow) -> Result<(Value, Value), Terminal> {
        let before = self.contents();
        cx.sleep(2 * SECOND).await?;
        Ok((before, self.contents()))
    }
}

#[derive(Clone, Default)]
struct Model {
    map: BTreeMap<Key, u32>,
    spare: BTreeMap<Key, u32>,
    log: Vec<u32>,
    first: usize,
}

impl Model {
    fn apply(&mut self, op: Op) -> Value {
        let clamp = |index: u64| usize::try_from(index).unwrap().clamp(self.first, self.log.len());
        match op {
            Op::Insert(key, value) => return json!(self.map.insert(key, value)),
            Op::Fill(first, count) => self.map.extend(filled(first, count)),
            Op::Remove(key) => return json!(self.map.remove(&key)),
            Op::Get(key) => return json!(self.map.get(&key)),
            Op::Range(from, to, _) if from > to => return json!([]),
            Op::Range(from, to, count) => return json!(from_both_ends(self.map.range(from..=to), count)),
            Op::Clear | Op::Replace => self.map.clear(),
            Op::Swap => std::mem::swap(&mut self.map, &mut self.spare),
            Op::Push(first, count) => self.log.extend(first..first + count),
            Op::Trim(before) => self.first = clamp(before),
            Op::At(index) => return json!(self.log[clamp(index)..clamp(index + 1)].first()),
            Op::Slice(from, to) => return json!(from_both_ends(self.log[clamp(from)..clamp(to.max(from))].iter(), 40)),
            Op::Lengths => return json!([self.map.len(), self.log.len() - self.first, self.log.len()]),
        }
        Value::Null
    }

    fn contents(&self) -> Value {
        json!([Vec::from_iter(&self.map), Vec::from_iter(self.spare.iter().rev()), &self.log[self.first..]])
    }
}

fn random_op(rng: &mut fastrand::Rng, log_end: u64) -> Op {
    let mut key = || (rng.choice(["", "a", "a\0", "ab"]).unwrap().to_owned(), rng.i16(-6..6));
    let (key, other) = (key(), key());
    let index = rng.u64(..log_end + 3);
    match rng.u8(..30) {
        0..5 => Op::Insert(key, rng.u32(..)),
        5..7 => Op::Fill(key, rng.i16(1..30)),
        7..10 => Op::Remove(key),
        10..12 => Op::Get(key),
        12..16 => Op::Range(key, other, rng.usize(1..60)),
        16 => rng.choice([Op::Clear, Op::Replace]).unwrap(),
        17 => Op::Swap,
        18..22 => Op::Push(rng.u32(..1_000), rng.choice([1, 1, 3, 70]).unwrap()),
        22..24 => Op::Trim(index),
        24..26 => Op::At(index),
        26..28 => Op::Slice(index, rng.u64(..log_end + 3)),
        _ => Op::Lengths,
    }
}

fn world(seed: u64) -> WorldBuilder {
    World::builder().bind::<Store>().partitions(1).suspend_after(SECOND).idle(3 * SECOND).seed(seed)
}

async fn compare(world: World, seed: u64, calls: usize) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut model = Model::default();
    let client = world.client();
    let store = client.object::<Store>("a");
    for _ in 0..calls {
        let mut after = model.clone();
        let mut ops = Vec::new();
        let mut expected = Vec::new();
        for _ in 0..rng.usize(1..7) {
            let op = random_op(&mut rng, after.log.len() as u64);
            expected.push(after.apply(op.clone()));
            ops.push(op);
        }
        let is_flow = rng.u8(..3) == 0;
        let fails = rng.u8(..6) == 0;
        let request = if is_flow { store.in_flow((ops.clone(), fails)) } else { store.in_turn((ops.clone(), fails)) };
        assert_eq!(
            request.await.map_err(|error| error.to_string().contains("undone")),
            if fails { Err(true) } else { Ok(expected) },
            "{ops:?}"
        );
        // A flow first awaits after its second operation.
        if !fails || is_flow && ops.len() > 1 {
            model = after;
        }
        match rng.u8(..8) {
            0 => assert_eq!(store.read_twice().await.unwrap(), (model.contents(), model.contents())),
            1 => world.advance(10 * SECOND).await,
            _ => assert_eq!(store.read().await.unwrap(), model.contents(), "{ops:?}"),
        }
    }
    assert_eq!(world.state::<Store>("a").contents(), model.contents());
}

#[test]
fn collections_under_random_operations_match_the_standard_ones() {
    for seed in 0..6 {
        world(seed).run(async |world| compare(world, seed, 100).await);
    }
}

#[test]
fn collections_with_a_crash_at_every_commit_match_the_standard_ones() {
    for seed in 10..14 {
        crash_at_every_commit(|| world(seed), async |world| compare(world, seed, 8).await);
    }
}
