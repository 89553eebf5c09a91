use abide_api::Time;
use abide_model::command::OutcomeKind;

use super::*;

#[tokio::test]
async fn invoke_passes_key_input_and_delay() {
    let api = TestApi::with_desk();
    let id = api.invoke("Greeter", "hi", json!({ "input": "Ada" })).await;
    assert_eq!(api.engine.attach(id).await.unwrap().outcome, Outcome::success("\"Ada\"".into()));

    let earliest = api.engine.clock().plus(3_600_000);
    let id = api.invoke("Desk", "hidden", json!({ "key": "k", "delay": "1h" })).await;
    let details = api.get(&format!("/invocations/{id}")).await;
    assert_eq!(details["target"], "Desk/k/hidden");
    let Time(start) = details["scheduled_start_at"].as_str().unwrap().parse().unwrap();
    assert!((earliest..=api.engine.clock().plus(3_600_000)).contains(&start), "{details}");

    for (handler, body, status) in
        [("hi", r#"{"keys":1}"#, 422), ("hi", r#"{"delay":"soon"}"#, 400), ("nothing", "{}", 404)]
    {
        let path = format!("/services/Greeter/handlers/{handler}/invoke");
        assert_eq!(api.send(Method::POST, &path, body).await.0, status, "{body}");
    }
}

#[tokio::test]
async fn signals_and_awakeables_reach_the_flow() {
    let api = TestApi::with_desk();
    let post = async |id: InvocationId, route: &str, body: &str| {
        api.send(Method::POST, &format!("/invocations/{id}/{route}"), body).await.0
    };
    for (handler, route, body, outcome) in [
        ("approve", "awakeables/17", r#"{"value":"yes"}"#, Outcome::success("\"yes\"".into())),
        ("wait", "signals/go", "", Outcome::success(Bytes::new())),
        ("wait", "signals/go", r#"{"failure":"no"}"#, Outcome::failure(Failure::new(500, "no"))),
    ] {
        let id = api.invoke("Desk", handler, json!({ "key": "k" })).await;
        api.listed("status=running,suspended", 1).await;
        assert_eq!(post(id, route, body).await, 200, "{route} {body}");
        let mut actual = api.engine.attach(id).await.unwrap().outcome;
        if let Some(OutcomeKind::Failure(failure)) = &mut actual.kind {
            failure.metadata.clear();
        }
        assert_eq!(actual, outcome);
        assert_eq!(post(id, route, body).await, 409, "{route} {body}");
    }
    for (route, body, status) in [
        ("signals/go", r#"{"failure":"no","value":1}"#, 400),
        ("awakeables/1", "", 400),
        ("awakeables/x", "", 400),
        ("signals/go", "", 404),
    ] {
        assert_eq!(post(UNKNOWN, route, body).await, status, "{route} {body}");
    }
}
