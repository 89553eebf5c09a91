use abide_model::command::{FieldChange, StateEdit};
use abide_model::id::ObjectId;
use abide_sdk::Registry;
use abide_sdk::host::READERS;
use abide_sdk::prelude::*;
use abide_sdk::service::Fields;

use super::{Body, Duration, Headless, Method, Request, ServiceExt as _, TestApi, Value, json, text};

fn to_cents(fields: &mut Fields) {
    if let Some(price) = fields.remove("price") {
        let price: u32 = serde_json::from_slice(&price).unwrap();
        fields.insert("cents".to_owned(), (price * 100).to_string().into());
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Seller {
    #[serde(alias = "nick")]
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent: Option<Box<Seller>>,
}

#[object(migrate = to_cents, removed = ["legacy"])]
struct Offer {
    cents: u32,
    seller: Seller,
}

#[handlers]
impl Offer {
    fn raise(&mut self, _cx: &mut Turn) {
        self.cents += 1;
    }

    async fn hold(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.signal::<()>("go").await
    }
}

/// Returns the record of a migrated offer.
fn readers() -> Value {
    json!({ "retired": ["legacy", "price"], "fields": ["cents", "seller"] })
}

async fn founded() -> TestApi {
    TestApi::new(Headless::founded(Registry::builder().bind::<Offer>().build()).await)
}

async fn store(api: &TestApi, key: &str, fields: Value) {
    let change =
        |(field, value): (&String, &Value)| FieldChange { field: field.clone(), value: Some(value.to_string().into()) };
    let changes = fields.as_object().unwrap().iter().map(change).collect();
    let object = ObjectId { service: "Offer".into(), key: key.into() };
    let (_, edited) = api.engine.edit(object, &StateEdit { expected: None, replace: true, changes }).unwrap();
    edited.await.unwrap().unwrap();
}

/// Returns the number of migrated objects and the keys of the skipped ones.
async fn migrate_all(api: &TestApi) -> (u64, Vec<String>) {
    let mut migrated = 0;
    let mut skipped = Vec::new();
    let mut after = String::new();
    loop {
        let (status, page) = api.send(Method::POST, &format!("/services/Offer/migrate?limit=2{after}"), "").await;
        assert_eq!(status, 200, "{page}");
        let page: abide_api::Migrated = serde_json::from_value(page).unwrap();
        migrated += page.migrated;
        skipped.extend(page.skipped.into_iter().map(|object| object.key));
        let Some(next) = page.next else { break };
        after = format!("&after={next}");
    }
    skipped.sort();
    (migrated, skipped)
}

#[tokio::test]
async fn migration_rewrites_idle_objects_and_names_the_others() {
    let api = founded().await;
    for key in ["a", "b", "c", "held"] {
        store(&api, key, json!({ "price": 7, "legacy": 1, "seller": { "nick": "ada" } })).await;
    }
    store(&api, "current", json!({ "cents": 5, "seller": { "name": "bob", "later": 1 }, "later": 2 })).await;
    store(&api, "broken", json!({ "cents": "many" })).await;
    // A flow that runs would migrate its object itself.
    assert_eq!(api.send(Method::POST, "/holds/pause", r#"{"service":"Offer","handler":"hold"}"#).await.0, 200);
    api.invoke("Offer", "hold", json!({ "key": "held" })).await;

    // `current` gains only the record of its readers.
    assert_eq!(migrate_all(&api).await, (4, vec!["broken".to_owned(), "held".to_owned()]));
    let migrated = api.get("/services/Offer/state/b").await;
    assert_eq!(migrated["fields"], json!({ READERS: readers(), "cents": 700, "seller": { "name": "ada" } }));
    assert_eq!(api.get("/services/Offer/state/current").await["fields"]["seller"]["later"], 1);
    assert_eq!(migrate_all(&api).await.0, 0);
}

#[tokio::test]
async fn record_of_readers_survives_edits_and_is_not_previewed() {
    let api = founded().await;
    store(&api, "a", json!({ "price": 7, "legacy": 1 })).await;
    assert_eq!(migrate_all(&api).await, (1, Vec::new()));
    assert_eq!(migrate_all(&api).await, (0, Vec::new()));

    let path = "/services/Offer/state/a";
    assert_eq!(api.send(Method::PATCH, path, r#"{"set":{"cents":24680}}"#).await.0, 200);
    assert_eq!(api.get(path).await["fields"][READERS], readers());
    let list = api.page("objects?service=Offer").await;
    assert!(list.contains("24680") && !list.contains(READERS), "{list}");
}

#[tokio::test]
async fn state_deeper_than_serde_limit_is_exported_shown_and_repaired() {
    let api = founded().await;
    let deep = (0..200).fold(json!({ "name": "innermost" }), |agent, _| json!({ "name": "", "agent": agent }));
    store(&api, "a", json!({ "cents": 1, "seller": deep })).await;
    let path = "/services/Offer/state/a";

    // `TestApi::send` parses each response into a `Value`, which has the same limit.
    let request = Request::get(path).body(Body::empty()).unwrap();
    let (_, exported) = text(api.router.clone().oneshot(request).await.unwrap()).await;
    let exported: abide_api::State = serde_json::from_str(&exported).unwrap();
    assert_eq!(exported.fields["seller"].get(), deep.to_string());
    for page in ["objects/Offer/a", "do?of=field&order=set&service=Offer&key=a&field=seller"] {
        assert!(api.page(page).await.contains("innermost"), "{page}");
    }
    assert_eq!(migrate_all(&api).await, (0, vec!["a".to_owned()]));

    let set = async |fields: Value| api.send_raw(Method::PATCH, path, json!({ "set": fields }).to_string()).await;
    assert_eq!(set(json!({ "cents": 2 })).await.0, 200);
    let (status, refusal) = set(json!({ "seller": deep["agent"] })).await;
    assert!(status == 400 && refusal.contains("seller") && refusal.contains("recursion limit"), "{status} {refusal}");
    assert_eq!(set(json!({ "seller": { "name": "ada" } })).await.0, 200);
    assert_eq!(api.get(path).await["fields"], json!({ "cents": 2, "seller": { "name": "ada" } }));
    assert_eq!(migrate_all(&api).await, (1, Vec::new()));
}

#[tokio::test]
async fn repair_behind_a_failing_message_applies_and_lets_it_run() {
    let api = founded().await;
    store(&api, "a", json!({ "cents": "many" })).await;
    let id = api.invoke("Offer", "raise", json!({ "key": "a" })).await;
    let invocation = format!("/invocations/{id}");
    while !api.get(&invocation).await.to_string().contains("AB0502") {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // Otherwise the edit could arrive during an attempt.
    assert!(api.send_raw(Method::PATCH, &format!("{invocation}/pause"), String::new()).await.0 < 300);

    let path = "/services/Offer/state/a";
    assert_eq!(api.send(Method::PATCH, path, r#"{"set":{"cents":5}}"#).await.0, 200);
    assert_eq!(api.get(path).await["fields"]["cents"], 5);
    assert!(api.send_raw(Method::PATCH, &format!("{invocation}/resume"), String::new()).await.0 < 300);
    while api.get(path).await["fields"]["cents"] != 6 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
