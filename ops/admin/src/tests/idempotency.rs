use abide_engine::engine::OrderKey;

use super::*;

pub(super) const SCHEDULE: &str = r#"{"every":"1d","service":"Counter","handler":"add","key":"s","input":1}"#;
const ADD: &str = "/services/Counter/handlers/add/invoke";

impl TestApi {
    /// Sends a request twice at once and again after its invocation has ended. Returns the outcome of the only
    /// invocation.
    async fn thrice(&self, method: Method, path: &str, body: &str) -> Outcome {
        let send = || self.send(method.clone(), path, body);
        let (first, second) = tokio::join!(send(), send());
        assert_eq!((first.0, &first), (200, &second), "{path}");
        let id = first.1.as_object().unwrap().values().next().unwrap().as_str().unwrap().parse().unwrap();
        let outcome = self.engine.attach(id).await.unwrap().outcome;
        assert_eq!(send().await, first, "{path}");
        outcome
    }
}

#[tokio::test]
async fn each_key_starts_one_invocation() {
    let api = TestApi::default();
    assert_eq!(api.send(Method::PUT, "/schedules/s", SCHEDULE).await.0, 200);
    let restart = format!("/invocations/{}/restart-as-new", api.completed().await);
    for (method, path, body, results) in [
        (Method::POST, ADD, r#"{"key":"k","input":1}"#, ["1", "2"]),
        (Method::POST, "/services/Signup/handlers/run/invoke", r#"{"key":"k","input":"abc"}"#, ["3", "3"]),
        (Method::PATCH, "/schedules/s/trigger", "", ["1", "2"]),
        (Method::PATCH, &restart, "", ["140", "210"]),
        (Method::PATCH, &restart, r#"{"input":5}"#, ["215", "220"]),
    ] {
        for (key, result) in results.into_iter().enumerate() {
            let outcome = api.thrice(method.clone(), &format!("{path}?idempotency_key={key}"), body).await;
            assert_eq!(outcome, Outcome::success(result.into()), "{path}");
        }
    }
    assert_eq!(api.send(Method::PATCH, &format!("{restart}?from=1"), r#"{"input":5}"#).await.0, 400);
    for key in [String::new(), "%FF".to_owned(), "k".repeat(5_000)] {
        assert_eq!(api.send(Method::PATCH, &format!("{restart}?idempotency_key={key}"), "").await.0, 400);
    }
}

#[tokio::test]
async fn repeated_redrive_or_batch_starts_nothing() {
    let api = TestApi::default();
    api.completed().await;
    api.engine.attach(api.invoke("Counter", "refuse", json!({ "key": "k", "input": "no" })).await).await.unwrap();
    let letter = &api.get("/deadletters").await["deadletters"][0];
    let path = format!("/deadletters/Counter/{}/{}", letter["partition"].as_str().unwrap(), letter["seq"]);
    assert!(api.thrice(Method::POST, &format!("{path}/redrive?idempotency_key=k"), "").await.is_failure());
    for (path, body, completed) in [
        ("/deadletters/Counter/redrive", "", 4),
        ("/internal/invocations_batch_operations/restart-as-new", r#"{"filter":"handler=kept"}"#, 5),
    ] {
        for matched in [1, 0] {
            let request = Request::post(path).header("Idempotency-Key", "k").body(Body::from(body)).unwrap();
            assert_eq!(parse(api.router.clone().oneshot(request).await.unwrap()).await.1["matched"], matched, "{path}");
            api.listed("status=completed", completed).await;
        }
    }
}

#[tokio::test]
async fn invoke_with_wait_returns_the_outcome_in_time() {
    let api = TestApi::default();
    let invoke = async |wait, body| api.send(Method::POST, &format!("{ADD}?wait={wait}"), body).await;
    assert_eq!(invoke("2m", r#"{"key":"k","input":1}"#).await.0, 400);
    assert_eq!(invoke("1m", r#"{"key":"k","input":4}"#).await.1["outcome"]["value"], "4");
    let (status, later) = invoke("10ms", r#"{"key":"k","input":4,"delay":"1h"}"#).await;
    assert_eq!((status, &later["outcome"]), (200, &Value::Null));
}

#[tokio::test]
async fn repeat_of_an_interrupted_batch_is_a_conflict() {
    let api = TestApi::default();
    let restart = "/internal/invocations_batch_operations/restart-as-new";
    for (order, subject, path, body) in [
        ("redrive-all", "Counter", "/deadletters/Counter/redrive", ""),
        ("restart-all", " handler=kept", restart, r#"{"filter":"handler=kept"}"#),
    ] {
        assert!(api.engine.reserve(OrderKey::new(order, subject, "k")).await.unwrap());
        for (key, status) in [("k", 409), ("k", 409), ("new", 200), ("new", 200)] {
            assert_eq!(
                api.send(Method::POST, &format!("{path}?idempotency_key={key}"), body).await.0,
                status,
                "{path}"
            );
        }
    }
}
