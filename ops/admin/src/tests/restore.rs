//! The restore of one object to an earlier state.

use abide_api::{RawEntry, RestorePortion, StateRestore, Time};
use abide_engine::shutdown::Stop;
use abide_model::collection::{EntryChange, EntryRow};
use abide_model::id::ObjectId;
use abide_model::image::{EntryChunk, StateImage};
use abide_model::index::claim::taken_field;
use abide_model::table::{Entries, FieldsPlace, ObjectRow, Objects};
use abide_model::testing::MemoryView;
use abide_sdk::prelude::*;
use abide_sdk::{Log, LogPage, Map, Registry};

use super::*;

/// More entries than one command may have.
const ORDERS: u64 = 12_000;

#[object]
struct Member {
    #[index(unique)]
    email: Option<String>,
    #[index]
    balance: i64,
    orders: Map<u64, u64>,
    events: Log<String>,
}

#[handlers]
impl Member {
    fn rename(&mut self, _cx: &mut Turn, email: Option<String>) {
        self.email = email;
    }

    fn order(&mut self, _cx: &mut Turn, first: u64) {
        self.orders.extend((first..first + ORDERS / 2).map(|number| (number, number)));
        self.balance += 1;
        self.events.push("ordered".into());
    }

    fn spoil(&mut self, _cx: &mut Turn) {
        self.email = None;
        self.balance = 0;
        self.orders.clear();
        self.events.push("spoiled".into());
    }

    fn count(&self, _cx: &Read) -> usize {
        self.orders.iter().count()
    }

    fn history(&self, _cx: &Read) -> &Log<String> {
        &self.events
    }
}

fn registry() -> Registry {
    Registry::builder().bind::<Member>().build()
}

fn ada() -> ObjectId {
    ObjectId { service: "Member".into(), key: "ada".into() }
}

async fn try_call(api: &TestApi, key: &str, handler: &str, input: &str) -> Result<Bytes, Failure> {
    let request = InvokeRequest { service: "Member".into(), ..Headless::request(key, handler, input, None) };
    match api.engine.call(request).unwrap().1.await.unwrap().unwrap().outcome.kind.unwrap() {
        abide_model::command::OutcomeKind::Success(output) => Ok(output),
        abide_model::command::OutcomeKind::Failure(failure) => Err(failure),
    }
}

async fn call(api: &TestApi, key: &str, handler: &str, input: &str) -> Bytes {
    try_call(api, key, handler, input).await.unwrap()
}

async fn digest(api: &TestApi, field: &str) -> String {
    api.get("/services/Member/digest?key=ada").await[field].as_str().unwrap().to_owned()
}

async fn post(api: &TestApi, path: &str, body: &impl serde::Serialize) -> (u16, Value) {
    api.send(Method::POST, &format!("/services/{path}"), &serde_json::to_string(body).unwrap()).await
}

async fn history(api: &TestApi) -> LogPage<String> {
    serde_json::from_slice(&call(api, "ada", "history", "0").await).unwrap()
}

/// Copies the object into a view, like the one that a replay yields.
async fn backup(api: &TestApi) -> MemoryView {
    let (image, _) = api.engine.inspection().digest(ada()).await.unwrap().unwrap();
    let mut view = MemoryView::default();
    for collection in &image.collections {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let field = collection.field.clone().unwrap();
            let page = api.engine.inspection().entries(ada(), field, from, 1_000).await.unwrap().unwrap();
            next = page.entries.last().filter(|_| page.more).map(|(key, _)| key.to_vec());
            for (key, value) in page.entries {
                view.put::<Entries>(&(ada(), collection.id, key), &EntryRow { value });
            }
        }
    }
    let fields = FieldsPlace::here(&image.fields);
    view.put::<Objects>(&ada(), &ObjectRow { fields, collections: image.collections, ..ObjectRow::default() });
    view
}

fn raw(entries: &[EntryChange]) -> Vec<RawEntry> {
    entries.iter().map(RawEntry::from).collect()
}

#[tokio::test]
async fn large_object_returns_exactly_across_a_restart() {
    let mut api = TestApi::new(Headless::founded(registry()).await);
    let declaration = tokio::spawn(api.engine.indexes().clone().declare(Stop::default()));
    call(&api, "ada", "rename", r#""ada@example.com""#).await;
    call(&api, "ada", "order", "0").await;
    call(&api, "ada", "order", "6000").await;
    api.get("/indexes/Member/by_balance?eq=2").await;
    declaration.abort();
    let view = backup(&api).await;
    let image = StateImage::read(&view, &ada()).unwrap();
    let wanted = image.digest(&view, &ada()).unwrap();
    assert_eq!(digest(&api, "digest").await, wanted);
    let stale = digest(&api, "version").await;
    call(&api, "ada", "spoil", "").await;
    call(&api, "bob", "rename", r#""ada@example.com""#).await;
    let before = history(&api).await;
    let spoiled = digest(&api, "digest").await;
    assert_ne!(spoiled, wanted);

    let version = digest(&api, "version").await;
    let mut restore = StateRestore::new("ada".into(), version.clone(), Time(Millis(1_000)), &image);
    restore.collections[0].entries = raw(&EntryChunk::read(&view, &ada(), &image.collections[0], &[]).unwrap().entries);
    restore.collections[0].rows = 2;
    let orders = &mut restore.collections[1];
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let portion = EntryChunk::read(&view, &ada(), &image.collections[1], &from).unwrap();
        let body = RestorePortion {
            key: "ada".into(),
            version: version.clone(),
            collection: orders.collection.clone(),
            staged: orders.staged.clone(),
            entries: raw(&portion.entries),
        };
        let (status, answer) = post(&api, "Member/restore/portions", &body).await;
        assert!(matches!(status, 200 | 202), "{answer}");
        orders.staged = Some(answer["staged"].as_str().unwrap().to_owned());
        orders.rows += portion.entries.len() as u64;
        next = portion.next;
        if from.is_empty() {
            api = TestApi::new(api.headless.take().unwrap().restart(registry()).await);
        }
    }

    let (status, answer) = post(&api, "Member/restore", &StateRestore { version: stale, ..restore.clone() }).await;
    assert!(status == 409 && answer["message"].as_str().unwrap().contains("has changed"), "{answer}");
    let (status, answer) = post(&api, "Member/restore", &restore).await;
    assert_eq!((status, taken_field(answer["message"].as_str().unwrap())), (409, Some("email")));
    assert_eq!(answer["abide_code"], "AB0528", "the command retries a restore with this code");
    assert_eq!(digest(&api, "digest").await, spoiled);
    call(&api, "bob", "rename", "null").await;
    let (status, answer) = post(&api, "Member/restore", &restore).await;
    assert_eq!(status, 200, "{answer}");

    assert_eq!(digest(&api, "digest").await, wanted);
    assert_eq!(call(&api, "ada", "count", "").await, ORDERS.to_string());
    assert_eq!(api.get("/indexes/Member/by_balance?eq=2").await["hits"][0]["key"], "ada");
    assert_eq!(try_call(&api, "bob", "rename", r#""ada@example.com""#).await.unwrap_err().code, 409);
    call(&api, "ada", "order", "0").await;
    let after = history(&api).await;
    assert_eq!((after.created_at, after.end, after.epoch_at(2)), (before.created_at, 3, before.epoch_at(2)));
    assert_ne!(after.epoch_at(3), before.epoch_at(3), "the offset after the lost entry is gone");
    let audit = api.get("/audit?limit=1000").await.to_string();
    assert!(audit.contains("as_of=") && !audit.contains(&restore.fields["email"]), "{audit}");
}

#[tokio::test]
async fn restore_of_a_workflow_is_refused() {
    let restore = StateRestore { key: "ada".into(), version: "absent.1".into(), ..StateRestore::default() };
    let api = TestApi::default();
    assert_eq!(post(&api, "Signup/restore", &restore).await.0, 422);
}
