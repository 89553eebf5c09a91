//! Kafka clusters and subscriptions, with a stand-in for the brokers.

use std::sync::Arc;

use abide_engine::engine::{BrokerError, Brokers, SeekTarget};
use abide_model::subscription::{ClientProperties, SourcePosition, SourceRow};
use abide_sdk::Registry;
use abide_sdk::prelude::{Turn, handlers, object};

use super::*;

#[object]
struct Meter {
    total: u32,
}

#[handlers]
impl Meter {
    fn add(&mut self, _cx: &mut Turn, amount: u32) {
        self.total += amount;
    }
}

/// Each topic has two partitions with the offsets 10 to 19.
struct FixedBrokers;

impl Brokers for FixedBrokers {
    fn check(&self, _: &ClientProperties) -> Result<(), BrokerError> {
        Ok(())
    }

    fn locate(&self, _: &ClientProperties, _: &str, target: &SeekTarget) -> Result<Vec<SourceRow>, BrokerError> {
        let position = SourcePosition { epoch: 0, offset: if *target == SeekTarget::Latest { 20 } else { 10 } };
        Ok(vec![SourceRow { position, end: 20, ..SourceRow::default() }; 2])
    }
}

async fn founded() -> TestApi {
    TestApi::new(Headless::founded(Registry::builder().bind::<Meter>().build()).await)
}

async fn send(api: &TestApi, method: Method, path: &str, body: &Value, status: u16) -> Value {
    let (answered, text) = api.send_raw(method, path, body.to_string()).await;
    assert!(answered == status && !text.contains("hunter2"), "{path} {body}: {answered} {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

fn cluster() -> Value {
    json!({ "name": "main", "properties": { "sasl.password": "hunter2" } })
}

fn subscription() -> Value {
    json!({ "source": "kafka://main/t", "sink": "service://Meter/add", "options": { "ssl.key.pem": "hunter2" } })
}

/// Returns the path of a new subscription.
async fn subscribe(api: &TestApi) -> String {
    api.engine.sources().set_brokers(Arc::new(FixedBrokers));
    send(api, Method::POST, "/kafka-clusters", &cluster(), 201).await;
    let created = send(api, Method::POST, "/subscriptions", &subscription(), 201).await;
    format!("/subscriptions/{}", created["id"].as_str().unwrap())
}

#[tokio::test]
async fn node_without_a_client_refuses_new_clusters() {
    let api = founded().await;
    let refusal = send(&api, Method::POST, "/kafka-clusters", &cluster(), 422).await;
    assert!(refusal["message"].as_str().unwrap().contains("feature `kafka`"));
    assert_eq!(api.get("/subscriptions").await, json!({ "subscriptions": [] }));
}

#[tokio::test]
async fn repeated_subscription_is_returned_and_a_differing_one_refused() {
    let api = founded().await;
    let path = subscribe(&api).await;
    send(&api, Method::POST, "/subscriptions", &subscription(), 200).await;
    for (field, value, status) in [
        ("options", json!({}), 409),
        ("id", json!("sub_10000000000000000000000"), 409),
        ("id", json!("short"), 400),
        ("source", json!("kafka://other/t"), 400),
        ("source", json!("kafka://main/a b"), 400),
        ("sink", json!("service://Meter/unknown"), 400),
    ] {
        let mut body = subscription();
        body[field] = value;
        send(&api, Method::POST, "/subscriptions", &body, status).await;
    }
    assert_eq!(api.get("/subscriptions?sink=service://Meter/add").await["subscriptions"][0]["lag"], 20);
    assert_eq!(api.get("/subscriptions?source=kafka://main/u").await["subscriptions"], json!([]));
    send(&api, Method::DELETE, "/kafka-clusters/main", &Value::Null, 409).await;
    send(&api, Method::DELETE, "/kafka-clusters/main?force=true", &Value::Null, 202).await;
    send(&api, Method::GET, &path, &Value::Null, 404).await;
}

#[tokio::test]
async fn masked_secret_in_a_change_keeps_its_value() {
    let api = founded().await;
    subscribe(&api).await;
    send(&api, Method::POST, "/kafka-clusters", &cluster(), 409).await;
    let shown = send(&api, Method::GET, "/kafka-clusters/main?include_subscriptions=true", &Value::Null, 200).await;
    assert_eq!(shown["subscriptions"][0]["options"], json!({ "ssl.key.pem": "***" }));
    let change = json!({ "properties": { "sasl.password": "***", "client.id": "a" } });
    send(&api, Method::PATCH, "/kafka-clusters/main", &change, 200).await;
    let stored = api.engine.sources().definitions().await.unwrap();
    assert_eq!(stored.clusters["main"].properties.values["sasl.password"], "hunter2");
}

#[tokio::test]
async fn seek_moves_only_to_existing_offsets_and_ends_a_failure() {
    let api = founded().await;
    let path = subscribe(&api).await;
    let definitions = api.engine.sources().definitions().await.unwrap();
    let sources = api.engine.sources().led(&definitions, path.rsplit('/').next().unwrap());
    api.engine.sources().report_failure(&sources, "no client").await;
    assert_fields(&api.get(&path).await, &json!({ "status": "failing", "last_error": "no client" }));
    assert_fields(
        &api.get("/now").await["problems"]
            .as_array()
            .unwrap()
            .iter()
            .find(|row| row["kind"] == "subscription")
            .unwrap()
            .clone(),
        &json!({ "count": 20 }),
    );
    assert!(api.page("services").await.contains("no client"));

    let seek = format!("{path}/seek");
    send(&api, Method::PATCH, &seek, &json!({ "to": "2200-01-01T00:00Z" }), 400).await;
    for body in [
        json!({ "to": "15" }),
        json!({ "to": "21", "partition": 0 }),
        json!({ "to": "latest", "partition": 2 }),
        json!({ "to": "soon" }),
    ] {
        send(&api, Method::PATCH, &seek, &body, 400).await;
    }
    assert_eq!(send(&api, Method::PATCH, &seek, &json!({ "to": "15", "partition": 1 }), 200).await["lag"], 15);
    let moved = send(&api, Method::PATCH, &seek, &json!({ "to": "latest" }), 200).await;
    assert_fields(&moved, &json!({ "status": "reading", "lag": 0 }));
}
