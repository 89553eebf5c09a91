//! Tests of the admin API on an engine with in-memory disks.

mod access;
mod bulk;
mod collections;
mod erasures;
mod feeds;
mod fixtures;
mod holds;
mod idempotency;
mod indexes;
mod invocations;
mod invoke;
mod letters;
mod migrate;
mod node;
mod orders;
mod permits;
mod released;
mod repeats;
mod restore;
mod services;
mod sessions;
mod sorted;
mod state;
mod subscriptions;
mod transactions;

use std::time::Duration;

use abide_engine::headless::Headless;
use abide_engine::health::Phase;
use abide_engine::metrics::recorder;
use abide_engine::request::InvokeRequest;
use abide_host::Refusal;
use abide_model::command::Outcome;
use abide_model::id::{InvocationId, Millis, PartitionKey};
use abide_model::protocol::{Failure, SignalResult, Value as Content};
use axum::body::Body;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;

const UNKNOWN: InvocationId = InvocationId { partition_key: PartitionKey(1), unique: 1 };

pub(crate) struct TestApi {
    engine: Engine,
    health: Health,
    router: Router,
    headless: Option<Headless>,
}

/// Serves the `Counter` and `Signup` of [`Headless`].
impl Default for TestApi {
    fn default() -> Self {
        Self::new(Headless::default())
    }
}

impl Drop for TestApi {
    fn drop(&mut self) {
        if let Some(headless) = self.headless.take() {
            headless.stop().unwrap();
        }
    }
}

impl TestApi {
    /// Serves the services of [`fixtures`].
    pub(crate) fn with_desk() -> Self {
        Self::new(Headless::with(fixtures::registry()))
    }

    fn new(headless: Headless) -> Self {
        Self::with_config(headless, &Config::default())
    }

    fn with_config(headless: Headless, config: &Config) -> Self {
        let engine = headless.engine.clone();
        let health = Health::default();
        health.enter(Phase::Ready);
        let ingress = SocketAddr::from(([127, 0, 0, 1], 8080));
        let access = Authenticator::new(&engine, config).unwrap();
        let router =
            router(&engine, Transport::default(), config, ingress, recorder().clone(), health.clone(), &access);
        Self { engine, health, router, headless: Some(headless) }
    }

    /// Sends a request, and asserts that a success matches the OpenAPI documents of this build and of all releases.
    async fn response(&self, method: Method, path: &str, body: Body) -> Response {
        let request = Request::builder().method(&method).uri(path).body(body).unwrap();
        let uri = request.uri().clone();
        let response = self.router.clone().oneshot(request).await.unwrap();
        if response.status().is_success() {
            let unprefixed = ["/v2", "/v3", "/v4", "/v5"].iter().find_map(|prefix| uri.path().strip_prefix(prefix));
            let route = request::routes(&method, unprefixed.unwrap_or(uri.path())).next().unwrap();
            let mut listed = route.statuses.iter().chain(&route.empty_status);
            assert!(listed.any(|(status, _)| response.status() == *status), "{method} {path}: {}", response.status());
            return released::check_response(route, response).await;
        }
        response
    }

    pub(crate) async fn send(&self, method: Method, path: &str, body: &str) -> (u16, Value) {
        parse(self.response(method, path, body.to_owned().into()).await).await
    }

    pub(crate) async fn send_raw(&self, method: Method, path: &str, body: impl Into<Body>) -> (u16, String) {
        text(self.response(method, path, body.into()).await).await
    }

    async fn get(&self, path: &str) -> Value {
        let (status, body) = self.send(Method::GET, path, "").await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// Returns the HTML of the UI's page at `/ui/{path}`.
    async fn page(&self, path: &str) -> String {
        let request = Request::get(format!("/ui/{path}")).body(Body::empty()).unwrap();
        let (status, page) = text(self.router.clone().oneshot(request).await.unwrap()).await;
        assert_eq!(status, 200, "{path}: {page}");
        page
    }

    async fn invoke(&self, service: &str, handler: &str, body: Value) -> InvocationId {
        let path = format!("/services/{service}/handlers/{handler}/invoke");
        let (status, invoked) = self.send(Method::POST, &path, &body.to_string()).await;
        assert_eq!(status, 200, "{invoked}");
        invoked["invocation_id"].as_str().unwrap().parse().unwrap()
    }

    /// Returns a call that starts in an hour.
    async fn scheduled(&self) -> InvocationId {
        self.invoke("Counter", "add", json!({ "key": "later", "input": 1, "delay": "1h" })).await
    }

    /// Returns a completed flow that has kept its journal.
    async fn completed(&self) -> InvocationId {
        let id = self.invoke("Counter", "kept", json!({ "key": "done", "input": 70 })).await;
        self.engine.attach(id).await.unwrap();
        id
    }

    /// Polls a list until it has `count` invocations, and returns their ids.
    async fn listed(&self, filter: &str, count: usize) -> Vec<String> {
        for _ in 0..6_000 {
            let query = filter.replace('=', "%3D").replace(' ', "+");
            let (status, list) = self.send(Method::GET, &format!("/invocations?filter={query}"), "").await;
            if status == 503 {
                // Not all partitions are led yet.
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
            assert_eq!(status, 200, "{list}");
            let found = list["invocations"].as_array().unwrap();
            if found.len() == count {
                return found.iter().map(|invocation| invocation["id"].as_str().unwrap().to_owned()).collect();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("there are never {count} invocations with {filter}");
    }
}

async fn text(response: Response) -> (u16, String) {
    let (head, body) = response.into_parts();
    (head.status.as_u16(), String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap())
}

/// Returns a body that is not JSON as a string.
async fn parse(response: impl IntoResponse) -> (u16, Value) {
    let (status, text) = text(response.into_response()).await;
    (status, serde_json::from_str(&text).unwrap_or_else(|_| text.into()))
}

#[track_caller]
fn assert_fields(document: &Value, expected: &Value) {
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(&document[field], value, "`{field}` of {document}");
    }
}
