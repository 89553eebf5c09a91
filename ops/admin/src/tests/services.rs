use super::*;

#[tokio::test]
async fn services_are_described() {
    let api = TestApi::with_desk();
    let (status, all) = api.send(Method::GET, "/services", "").await;
    let (_, desk) = api.send(Method::GET, "/services/Desk", "").await;
    assert_eq!((status, &all["services"][0]), (200, &desk));
    for (field, value) in [
        ("name", json!("Desk")),
        ("ty", json!("VirtualObject")),
        ("deployment_id", json!(abide_api::NATIVE_DEPLOYMENT)),
        ("revision", json!(1)),
        ("public", json!(true)),
        ("idempotency_retention", json!("1d")),
        ("inactivity_timeout", json!("30s")),
    ] {
        assert_eq!(desk[field], value, "{field}");
    }
    assert_eq!(
        desk["retry_policy"],
        json!({ "initial_interval": "500ms", "exponentiation_factor": 2.0, "max_attempts": 70, "max_interval": "1m",
                "on_max_attempts": "Pause" })
    );
    let (_, handlers) = api.send(Method::GET, "/services/Desk/handlers", "").await;
    assert_eq!(handlers["handlers"], desk["handlers"]);
    let (_, hidden) = api.send(Method::GET, "/services/Desk/handlers/hidden", "").await;
    assert_eq!((&hidden["ty"], &hidden["public"]), (&json!("Shared"), &json!(false)));
    assert_eq!(hidden["documentation"], "About hidden.");
    for path in ["/services/Nobody", "/services/Nobody/handlers", "/services/Desk/handlers/nothing", "/nothing"] {
        let (status, body) = api.send(Method::GET, path, "").await;
        assert_eq!(
            (status, &body["abide_code"], &body["restate_code"]),
            (404, &json!("AB0404"), &Value::Null),
            "{path}"
        );
    }
    assert_eq!(api.send(Method::POST, "/services", "").await.0, 405);
}

#[tokio::test]
async fn service_options_override_the_defaults() {
    let api = TestApi::with_desk();
    let (_, signup) = api.send(Method::GET, "/services/Signup", "").await;
    for (field, value) in [
        ("ty", json!("Workflow")),
        ("version", json!("v2")),
        ("workflow_completion_retention", json!("1m")),
        ("journal_retention", json!("1h")),
        ("rate", json!("5 per 1s")),
    ] {
        assert_eq!(signup[field], value, "{field}");
    }
    let (_, run) = api.send(Method::GET, "/services/Signup/handlers/run", "").await;
    assert_eq!((&run["ty"], &run["idempotency_retention"]), (&json!("Workflow"), &Value::Null));
}

#[tokio::test]
async fn handlers_report_their_effective_retentions() {
    let api = TestApi::with_desk();
    for prefix in ["", "/v2"] {
        let run = api.get(&format!("{prefix}/services/Signup/handlers/run")).await;
        assert_fields(&run, &json!({ "journal_retention": "1h", "workflow_completion_retention": "1m" }));
        let desk = api.get(&format!("{prefix}/services/Desk")).await;
        assert_fields(&desk["handlers"][0], &json!({ "journal_retention": "0s", "idempotency_retention": "1d" }));
    }
    let run = TestApi::default().get("/services/Signup/handlers/run").await;
    assert_eq!(run["workflow_completion_retention"], "1d");
}
