//! Helpers, blocking steps, log writers on other threads, and the added types of stored values.

use std::fmt::Display;

use abide::prelude::*;
use abide::testing::World;
use abide::{Log, LogWriter};
use chrono::{DateTime, FixedOffset, Utc};
use uuid::Uuid;

use crate::SECOND;

#[object]
pub(super) struct Parcel {
    #[index(public)]
    label: Uuid,
    stage: String,
    last_scan: Option<InvocationId>,
    printed: Log<String>,
}

#[handlers]
impl Parcel {
    fn scan(&mut self, cx: &mut Turn, label: Uuid) -> InvocationId {
        self.label = label;
        self.last_scan = Some(cx.id());
        cx.id()
    }

    async fn deliver(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.travel(cx, "depot").await?;
        self.travel(cx, "van").await?;
        self.stage = "delivered".to_owned();
        Ok(())
    }

    #[abide::helper]
    async fn travel(&mut self, cx: &mut Flow, place: &str) -> Result<(), Terminal> {
        self.wait_in(cx, place, 100).await
    }

    async fn weigh(&mut self, cx: &mut Flow, grams: Vec<u32>) -> Result<u32, Terminal> {
        cx.run_blocking("weigh", move || Ok(grams.iter().sum())).await
    }

    async fn print(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let retry_mark = |_| "again".to_owned();
        let write = |writer: LogWriter<String>| async move {
            let for_thread = writer.clone();
            std::thread::spawn(move || for_thread.push("from a thread".to_owned())).join().unwrap().unwrap();
            writer.push("from the step".to_owned()).unwrap();
            Ok(())
        };
        cx.run_streaming("print", &mut self.printed, retry_mark, write).await
    }

    fn lines(&self, _cx: &Read) -> Vec<String> {
        self.printed.iter().collect()
    }
}

impl Parcel {
    #[abide::helper]
    async fn wait_in<T: Display>(&mut self, cx: &Flow, place: T, seconds: u32) -> Result<(), Terminal> {
        self.stage = place.to_string();
        cx.sleep(seconds * SECOND).await
    }
}

#[abide::test(bind(Parcel))]
async fn helper_that_waits_commits_its_changes(world: World) {
    world.client().object::<Parcel>("a").deliver().send().await.unwrap();
    world.advance(50 * SECOND).await;
    for stage in ["depot", "van", "delivered"] {
        assert_eq!(world.state::<Parcel>("a").stage, stage);
        world.advance(100 * SECOND).await;
    }
}

#[abide::test(bind(Parcel), crash_at_every_commit)]
async fn blocking_step_after_any_crash_returns_its_result(world: World) {
    assert_eq!(world.client().object::<Parcel>("a").weigh(vec![200, 50]).await, Ok(250));
}

#[abide::test(bind(Parcel))]
async fn log_writer_cloned_to_a_thread_appends_its_entries(world: World) {
    let parcel = world.client().object::<Parcel>("a");
    parcel.print().await.unwrap();
    assert_eq!(parcel.lines().await.unwrap(), ["from a thread", "from the step"]);
}

#[abide::test(bind(Parcel))]
async fn index_of_uuids_sorts_them_by_their_bytes(world: World) {
    let client = world.client();
    for (key, number) in [("a", u128::MAX), ("b", 9), ("c", 10)] {
        client.object::<Parcel>(key).scan(Uuid::from_u128(number)).await.unwrap();
    }
    let page = client.find(Parcel::by_label()).await.unwrap();
    let keys: Vec<_> = page.hits.into_iter().map(|hit| hit.key).collect();
    assert_eq!(keys, ["b", "c", "a"]);
}

#[abide::test(bind(Parcel))]
async fn invocation_id_in_state_is_stored_as_its_text(world: World) {
    let id = world.client().object::<Parcel>("a").scan(Uuid::nil()).await.unwrap();
    assert_eq!(world.state::<Parcel>("a").last_scan, Some(id));
    assert_eq!(serde_json::to_value(id).unwrap(), id.to_string());
}

#[test]
fn millis_converted_from_and_to_chrono_keep_the_instant() {
    let zoned: DateTime<FixedOffset> = "1970-01-01T01:00:02.003+01:00".parse().unwrap();
    assert_eq!(Millis::from(zoned), Millis(2_003));
    assert_eq!(DateTime::<Utc>::from(Millis(2_003)), zoned);
}
