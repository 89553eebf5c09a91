//! `Map` and `Log`: conversion, limits, expiry and streams.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::service::Fields;
use abide::testing::{World, crash_at_every_commit};
use abide::{Log, Map};

use crate::{SECOND, assert_fails};

/// Stands for the state that an earlier build stored with a `BTreeMap` and a `Vec`.
fn stored_plainly(fields: &mut Fields) {
    fields.entry("names".to_owned()).or_insert_with(|| r#"{"10":"ten","9":"nine"}"#.into());
    fields.entry("history".to_owned()).or_insert_with(|| r#"["a","b"]"#.into());
}

#[object(migrate = stored_plainly)]
struct Converted {
    names: Map<u32, String>,
    history: Log<String>,
}

#[handlers]
impl Converted {
    fn name(&mut self, _cx: &mut Turn, number: u32) {
        self.names.insert(number, "new".to_owned());
    }

    async fn record(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
        cx.sleep(SECOND).await?;
        self.history.trim(1);
        let index = self.history.push("c".to_owned());
        cx.sleep(SECOND).await?;
        Ok(index)
    }

    fn numbers(&self, _cx: &Read) -> Vec<u32> {
        self.names.iter().map(|(number, _)| number).collect()
    }

    fn history(&self, _cx: &Read) -> &Log<String> {
        &self.history
    }
}

#[test]
fn plain_fields_convert_with_their_first_change() {
    crash_at_every_commit(
        || World::builder().bind::<Converted>(),
        async |world| {
            let object = world.client().object::<Converted>("a");
            assert_eq!(object.numbers().await.unwrap(), [9, 10]);
            object.name(2).await.unwrap();
            assert_eq!(object.numbers().await.unwrap(), [2, 9, 10]);
            let plain = object.history(0).await.unwrap();
            assert_eq!((plain.entries, plain.created_at), (vec!["a".to_owned(), "b".to_owned()], 0));

            assert_eq!(object.record().await.unwrap(), 2);
            let page = object.history(0).await.unwrap();
            assert_eq!((page.start, page.entries, page.end), (1, vec!["b".to_owned(), "c".to_owned()], 3));
            assert!(page.created_at > 0);
        },
    );
}

#[object(state_ttl = "1h", retry(max_attempts = 1, exhausted = "fail"))]
struct Archive {
    texts: Map<String, String>,
    sets: Map<u8, HashSet<u8>>,
    numbers: Log<f64>,
    nested: Vec<Log<u8>>,
}

#[handlers]
impl Archive {
    fn put(&mut self, _cx: &mut Turn, (key, value): (usize, usize)) {
        self.numbers.push(1.0);
        self.texts.insert("k".repeat(key), "v".repeat(value));
    }

    fn count_to(&mut self, _cx: &mut Turn, count: u32) -> u64 {
        self.numbers.extend((0..count).map(f64::from));
        self.numbers.len()
    }

    async fn count_later(&mut self, cx: &mut Flow, count: u32) -> Result<(), Terminal> {
        self.numbers.extend((0..count).map(f64::from));
        cx.sleep(SECOND).await
    }

    async fn shuffle(&mut self, cx: &mut Flow) -> Result<usize, Terminal> {
        for _ in 0..3 {
            self.sets.insert(1, (0..20).collect());
            cx.sleep(SECOND).await?;
        }
        Ok(self.sets.get(&1).unwrap().len())
    }

    fn divide(&mut self, _cx: &mut Turn, by: f64) {
        self.numbers.push(1.0 / by);
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.numbers.close();
    }

    fn nest(&mut self, _cx: &mut Turn) {
        self.nested.push(Log::new());
    }

    fn whole(&mut self, _cx: &mut Turn) -> Map<String, String> {
        std::mem::take(&mut self.texts)
    }

    fn numbers(&self, cx: &Read) -> Result<&Log<f64>, Terminal> {
        if cx.key() == "secret" { Err(Terminal::new(403, "not yours")) } else { Ok(&self.numbers) }
    }
}

#[abide::test(bind(Archive))]
async fn change_that_cannot_be_stored_names_the_cause_and_changes_nothing(world: World) {
    let archive = world.client().object::<Archive>("a");
    archive.put((1, 1)).await.unwrap();
    assert_fails(
        archive.put((1_024, 1)).await,
        "field `texts`: the key of an entry has 1027 bytes, more than the limit of 1024",
    );
    assert_fails(archive.put((70_000, 1)).await, "more than the limit of 1024");
    assert_fails(archive.put((1, 1 << 20)).await, "more than the limit of 1048576");
    assert_fails(archive.count_to(10_001).await, "at most 10000 entries");
    assert_fails(archive.count_later(10_001).await, "at most 10000 entries");
    assert_fails(archive.divide(0.0).await, "NaN or infinite");
    assert_fails(archive.nest().await, "cannot be nested");
    assert_fails(archive.whole().await, "can only be a field of an object");
    archive.close().await.unwrap();
    assert_fails(archive.count_to(1).await, "the log is closed");
    let state = world.state::<Archive>("a");
    assert_eq!((state.texts.iter().collect(), state.numbers.end()), (BTreeMap::from([("k".into(), "v".into())]), 1));
}

#[abide::test(bind(Archive))]
async fn log_beyond_the_memory_of_an_activation_is_read_in_pages(world: World) {
    let archive = world.client().object::<Archive>("a");
    for round in 1..=3 {
        assert_eq!(archive.count_to(8_000).await.unwrap(), round * 8_000);
    }
    let page = archive.numbers(15_500).await.unwrap();
    assert_eq!((page.start, page.entries.len(), page.end), (15_500, 1_000, 24_000));
    assert_eq!(page.entries[499..=500], [7_999.0, 0.0]);
    assert_fails(world.client().object::<Archive>("secret").numbers(0).await, "not yours");
}

#[abide::test(bind(Archive))]
async fn expired_state_takes_its_collections(world: World) {
    let archive = world.client().object::<Archive>("a");
    archive.count_to(3).await.unwrap();
    let before = archive.numbers(0).await.unwrap();
    world.advance(2 * 3_600 * SECOND).await;
    assert_eq!(archive.count_to(1).await.unwrap(), 1);
    assert!(archive.numbers(0).await.unwrap().created_at > before.created_at);
}

#[test]
fn entry_with_a_hash_set_replays() {
    crash_at_every_commit(
        || World::builder().bind::<Archive>(),
        async |world| assert_eq!(world.client().object::<Archive>("a").shuffle().await.unwrap(), 20),
    );
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Started,
    Word(u32),
    Discard(u64),
    Ended(u64),
}

#[workflow]
struct Answer {
    events: Log<Event>,
    #[serde(skip)]
    executions: Arc<AtomicU32>,
}

#[handlers]
impl Answer {
    async fn run(&mut self, cx: &mut Flow, announces: bool) -> Result<(), Terminal> {
        if announces {
            self.events.push(Event::Started);
        }
        let executions = Arc::clone(&self.executions);
        cx.run_streaming("model", &mut self.events, Event::Discard, |output| async move {
            for word in 0..3 {
                output.push(Event::Word(word))?;
                tokio::time::sleep(SECOND).await;
                if word == 1 && executions.fetch_add(1, Ordering::Relaxed) == 0 {
                    return Err(StepError::retryable("the connection broke"));
                }
            }
            Ok(())
        })
        .await?;
        let end = self.events.end();
        self.events.push(Event::Ended(end));
        cx.sleep(SECOND).await?;
        self.events.close();
        Ok(())
    }

    fn events(&self, _cx: &Read) -> &Log<Event> {
        &self.events
    }
}

#[test]
fn streaming_step_with_a_crash_at_every_commit_leaves_one_execution() {
    let build = || {
        let executions = Arc::new(AtomicU32::new(0));
        World::builder().bind_prepared::<Answer>(move |answer| answer.executions = Arc::clone(&executions))
    };
    for announces in [false, true] {
        crash_at_every_commit(build, async |world| {
            let answer = world.client().workflow::<Answer>("a");
            answer.run(announces).await.unwrap();
            let page = answer.events(0).await.unwrap();
            let mut kept = Vec::new();
            for event in page.entries {
                match event {
                    Event::Discard(count) => kept.truncate(kept.len() - usize::try_from(count).unwrap()),
                    event => kept.push(event),
                }
            }
            let words = (0..3).map(Event::Word).chain([Event::Ended(page.end - 1)]);
            assert_eq!(kept, announces.then_some(Event::Started).into_iter().chain(words).collect::<Vec<_>>());
            assert!(page.closed);
        });
    }
}

#[abide::test(bind(Answer))]
async fn streaming_step_is_visible_while_it_runs(world: World) {
    let answer = world.client().workflow::<Answer>("a");
    answer.run(false).send().await.unwrap();
    world.advance(SECOND / 2).await;
    assert_eq!(answer.events(0).await.unwrap().entries, [Event::Word(0)]);
}

#[object]
struct Stock {
    #[serde(skip_serializing_if = "Map::is_empty")]
    items: Map<u32, u32>,
}

#[handlers]
impl Stock {
    fn exchange(&mut self, _cx: &mut Turn, (old, new): (u32, Option<u32>)) {
        self.items.remove(&old);
        self.items.extend(new.map(|item| (item, 1)));
    }

    fn clear(&mut self, _cx: &mut Turn) {
        self.items.clear();
    }

    async fn import(&mut self, cx: &mut Flow, items: HashSet<u32>) -> Result<u64, Terminal> {
        self.items.extend(items.into_iter().map(|item| (item, 1)));
        cx.sleep(60 * SECOND).await?;
        Ok(self.items.len())
    }

    async fn look_later(&self, cx: &mut Flow, item: u32) -> Result<bool, Terminal> {
        let before = self.items.get(&item);
        cx.sleep(60 * SECOND).await?;
        cx.run("look", || async { Ok(self.items.get(&item) == before) }).await
    }

    fn items(&self, _cx: &Read) -> Vec<u32> {
        self.items.iter().map(|(item, _)| item).collect()
    }
}

#[abide::test(bind(Stock))]
async fn flow_that_inserts_in_hash_order_replays(world: World) {
    let stock = world.client().object::<Stock>("a");
    stock.exchange((0, Some(100))).await.unwrap();
    assert_eq!(stock.import((0..30).collect()).await.unwrap(), 31);
}

#[abide::test(bind(Stock))]
async fn map_that_serde_would_skip_keeps_its_later_entries(world: World) {
    let stock = world.client().object::<Stock>("a");
    stock.exchange((0, Some(1))).await.unwrap();
    futures_util::future::try_join(stock.exchange((1, None)).call(), stock.exchange((0, Some(2))).call())
        .await
        .unwrap();
    world.crash().await;
    assert_eq!(stock.items().await.unwrap(), [2]);
}

#[abide::test(bind(Stock))]
async fn shared_flow_after_a_clear_finds_no_entries(world: World) {
    let stock = world.client().object::<Stock>("a");
    stock.exchange((0, Some(1))).await.unwrap();
    let (is_same, ()) = tokio::join!(stock.look_later(1), async {
        world.advance(45 * SECOND).await;
        stock.clear().await.unwrap();
    });
    assert!(!is_same.unwrap());
}
