//! Only operators receive the text of a panic or of a step's last error.

use abide_engine::client::LocalTransport;
use abide_sdk::prelude::*;
use abide_sdk::{Client, Registry};
use serde::{Deserialize, Serialize};

use super::client::request;
use super::*;

const SECRET: &str = "postgres://shop:PASSWORD@db";
const NOTICE: &str = "only operators can read the cause";
const HANDLERS: [&str; 5] = ["panic", "own_policy", "handler_policy", "pass_on", "wrap"];

#[derive(Debug, Serialize, Deserialize, thiserror::Error, HandlerError)]
enum MapError {
    #[error("no map")]
    #[code(502)]
    Unavailable { cause: String },
}

async fn connect() -> Result<(), StepError> {
    Err(StepError::retryable(SECRET))
}

#[object(retry(max_attempts = 1, exhausted = "fail"))]
struct Atlas {}

#[handlers]
impl Atlas {
    fn panic(&mut self, _cx: &mut Turn) {
        panic!("{SECRET}");
    }

    fn read(&self, _cx: &Read) {
        panic!("{SECRET}");
    }

    async fn own_policy(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("connect", connect).retry(RetryPolicy::attempts(1)).await
    }

    async fn handler_policy(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("connect", connect).await
    }

    async fn pass_on(&self, cx: &mut Flow) -> Result<(), Terminal> {
        Ok(cx.object::<Self>("callee").panic().await?)
    }

    async fn wrap(&self, cx: &mut Flow) -> Result<(), MapError> {
        let connected = cx.run("connect", connect).retry(RetryPolicy::attempts(1)).await;
        connected.map_err(|error| MapError::Unavailable { cause: format!("{error:?}") })
    }
}

async fn start(is_required: bool) -> TestIngress {
    let mut config = config::Config::default();
    config.auth.required = is_required;
    let node = Headless::founded(Registry::builder().bind::<Atlas>().build()).await;
    TestIngress::serve(node, Arc::default(), &config, settings(), Duration::ZERO)
}

/// Returns the bodies of the failures by every route that ends with one response.
async fn failures(ingress: &TestIngress, token: &str, key: &str) -> Vec<String> {
    let bearer = format!("Bearer {token}");
    let send = async |line: String, more: &[(&str, &str)], body: String| {
        let headers = [&[("content-type", "application/json"), ("authorization", &*bearer)], more].concat();
        request(ingress.addr, &line, &headers, &body).await.body
    };
    let item = |key: &str, handler: &str| json!({ "service": "Atlas", "key": key, "handler": handler });

    let mut bodies = Vec::new();
    for handler in HANDLERS {
        let call = format!("POST /Atlas/{key}/{handler}");
        bodies.push(send(call.clone(), &[("idempotency-key", "i")], String::new()).await);
        bodies.push(send(call, &[("idempotency-key", "i"), ("x-abide-retry-age", "1")], String::new()).await);
        for mode in ["attach", "output"] {
            bodies.push(
                send(format!("GET /restate/invocation/Atlas/{key}/{handler}/i/{mode}"), &[], String::new()).await,
            );
        }
        bodies.push(send("POST /restate/batch/call".into(), &[], json!([item(key, handler)]).to_string()).await);
    }
    let parts = json!([item("a", "panic"), item("b", "panic")]);
    bodies.push(send("POST /abide.transaction/run".into(), &[], parts.to_string()).await);
    bodies
}

#[tokio::test]
async fn cause_by_any_route_reaches_only_operators() {
    let ingress = start(true).await;
    for (role, is_operator) in [("invoke", false), ("operate", true), ("admin", true)] {
        let token = ingress.token(role, role, json!({})).await;
        for body in failures(&ingress, &token, role).await {
            assert_eq!((body.contains(SECRET), body.contains(NOTICE)), (is_operator, !is_operator), "{role}: {body}");
        }
    }
}

#[tokio::test]
async fn cause_on_a_node_without_tokens_is_concealed() {
    for body in failures(&start(false).await, "none", "k").await {
        assert!(body.contains(NOTICE) && !body.contains(SECRET), "{body}");
    }
}

#[tokio::test]
async fn cause_inside_the_process_reaches_only_the_trusted_client() {
    let ingress = start(false).await;
    let trusted = Client::new(Arc::new(LocalTransport::new(ingress.node.engine.clone())));
    let bob = trusted.acting_as("bob", &[]).unwrap();
    for (client, is_trusted) in [(&trusted, true), (&bob, false), (&bob.allow_private(), false)] {
        let atlas = client.object::<Atlas>("k");
        let sent = client.invocation(atlas.own_policy().send().await.unwrap().id);
        let Err(CallError::Domain(MapError::Unavailable { cause })) = atlas.wrap().await else {
            panic!("the error has lost its type");
        };
        for text in [
            cause,
            format!("{:?}", atlas.pass_on().await),
            format!("{:?}", sent.attach::<()>().await),
            format!("{:?}", sent.output::<()>().await),
            format!("{:?}", atlas.read().watch().next().await),
            format!("{:?}", client.batch(vec![atlas.panic()]).await),
            format!("{:?}", client.transaction((atlas.panic(), client.object::<Atlas>("b").panic())).await),
        ] {
            assert_eq!((text.contains(SECRET), text.contains(NOTICE)), (is_trusted, !is_trusted), "{text}");
        }
    }
}
