use super::*;

const PATH: &str = "/internal/invocations_batch_operations";

pub(super) async fn batch(api: &TestApi, order: &str, body: Value) -> Value {
    let (status, done) = api.send(Method::POST, &format!("/v3{PATH}/{order}"), &body.to_string()).await;
    assert_eq!(status, 200, "{done}");
    done
}

#[tokio::test]
async fn batch_of_ids_reports_each_result() {
    let api = TestApi::default();
    let ids = [api.scheduled().await, UNKNOWN, api.completed().await].map(|id| id.to_string());
    let done = batch(&api, "kill", json!({ "invocation_ids": ids })).await;
    assert_eq!(done["succeeded"], json!([ids[0]]));
    assert_fields(&done["failed"][0], &json!({ "invocation_id": ids[1], "abide_code": "AB0404" }));
    assert_eq!(done["failed"][1]["error"], format!("The invocation '{}' was already completed.", ids[2]));

    let restart = |from: u32| json!({ "invocation_ids": [ids[2]], "from": from, "deployment": "keep" });
    assert_eq!(batch(&api, "restart-as-new", restart(99)).await["failed"][0]["abide_code"], "AB0400");
    let done = batch(&api, "restart-as-new", restart(2)).await;
    assert_eq!(done["succeeded"][0]["old_invocation_id"], ids[2]);
    let new = done["succeeded"][0]["new_invocation_id"].as_str().unwrap();
    assert_eq!(api.get(&format!("/invocations/{new}")).await["restarted_from"], ids[2]);
}

/// Returns a payment that has failed with `ending`, after a cancellation or after its signal.
async fn failed_payment(api: &TestApi, ending: &str, is_cancelled: bool) -> String {
    let key = format!("{ending}-{is_cancelled}");
    let id = api.invoke("Payment", "pay", json!({ "key": key, "input": ending })).await;
    // A flow that has not begun leaves no record of its cancellation.
    while api.get(&format!("/invocations/{id}")).await["journal_size"].as_u64() < Some(2) {}
    if is_cancelled {
        api.send(Method::PATCH, &format!("/invocations/{id}/cancel"), "").await;
    } else {
        api.engine.signal(id, "go".into(), SignalResult::Value(Content { content: "null".into() })).await.unwrap();
    }
    api.listed(&format!("key={key} status=failed"), 1).await.remove(0)
}

#[tokio::test]
async fn restart_by_filter_skips_cancelled_invocations_unless_it_names_them() {
    let api = TestApi::new(Headless::with(fixtures::payments()));
    let declined = failed_payment(&api, "reworded", false).await;
    let cancelled = failed_payment(&api, "unchanged", true).await;
    failed_payment(&api, "reworded", true).await;
    failed_payment(&api, "failed-undo", true).await;

    let dry_run = async |order, filter: &str| batch(&api, order, json!({ "filter": filter, "dry_run": true })).await;
    for filter in ["status=failed", "result=failure", "service=Payment"] {
        assert_eq!(dry_run("restart-as-new", filter).await["invocation_ids"], json!([declined]), "{filter}");
    }
    for filter in ["error=cancelled".to_owned(), format!("id={cancelled}")] {
        assert_eq!(dry_run("restart-as-new", &filter).await["invocation_ids"], json!([cancelled]), "{filter}");
    }
    assert_eq!(dry_run("purge", "status=failed").await["matched"], 4);

    let by_filter = batch(&api, "restart-as-new", json!({ "filter": "status=failed" })).await;
    assert_eq!((&by_filter["matched"], &by_filter["succeeded"][0]["old_invocation_id"]), (&json!(1), &json!(declined)));
    let by_id = batch(&api, "restart-as-new", json!({ "invocation_ids": [cancelled] })).await;
    assert_eq!(by_id["succeeded"][0]["old_invocation_id"], cancelled);
}

pub(super) async fn ui(api: &TestApi, method: Method, path: &str, form: String) -> Response {
    let request = Request::builder().method(method).uri(path).header("host", "localhost");
    let request = request.header("origin", "http://localhost").header("sec-fetch-site", "same-origin");
    let request = request.header("content-type", "application/x-www-form-urlencoded");
    api.router.clone().oneshot(request.body(Body::from(form)).unwrap()).await.unwrap()
}

pub(super) async fn html(response: Response) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

/// Cancels a new invocation in the UI, and returns the address of the job's page.
async fn begin_job(api: &TestApi) -> String {
    api.send(Method::POST, "/services/Desk/handlers/wait/invoke", r#"{"key": "a"}"#).await;
    let form = "of=invocations&order=cancel&filter=service%3DDesk";
    let question = html(ui(api, Method::POST, "/ui/do", form.to_owned()).await).await;
    let token = question.split_once(r#"name="sure" value=""#).expect(&question).1.split('"').next().unwrap();
    let begun = ui(api, Method::POST, "/ui/do", format!("{form}&sure={token}")).await;
    begun.headers()["location"].to_str().unwrap().to_owned()
}

#[tokio::test]
async fn job_of_the_ui_is_in_the_audit_log_before_its_response() {
    let api = TestApi::new(Headless::founded(fixtures::registry()).await);
    let page = begin_job(&api).await;
    let path = page.split('?').next().unwrap();
    let entry = async || {
        let entries = api.get("/audit").await["entries"].take();
        entries.as_array().unwrap().iter().find(|entry| entry["path"] == path).cloned().unwrap_or_default()
    };
    // The entry precedes the response, and the job may have ended since.
    assert_fields(&entry().await, &json!({ "detail": "order=cancel invocations=1" }));
    let ended = async { while entry().await["status"] == 499 {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), ended).await.unwrap();
    assert_eq!(entry().await["status"], 200);
    assert!(html(ui(&api, Method::GET, &page, String::new()).await).await.contains("1 of 1 accepted"));
}

#[tokio::test]
async fn job_of_a_stopped_node_is_reported_and_never_shown_as_another_job() {
    let page = begin_job(&TestApi::with_desk()).await;
    let restarted = TestApi::with_desk();
    begin_job(&restarted).await;
    let report = html(ui(&restarted, Method::GET, &page, String::new()).await).await;
    for part in ["Cancel 1 invocation", "Outcome unknown", "service=Desk"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[tokio::test]
async fn batch_with_a_filter_supports_dry_runs_and_cursors() {
    let api = TestApi::default();
    api.completed().await;
    for _ in 0..4 {
        api.scheduled().await;
    }
    let filter = "service=Counter";
    assert_eq!(batch(&api, "purge", json!({ "filter": filter, "dry_run": true })).await["matched"], 1);
    let dry = batch(&api, "kill", json!({ "filter": filter, "dry_run": true, "limit": 3 })).await;
    assert_fields(&dry, &json!({ "matched": 4, "dry_run": true, "more": true, "succeeded": [], "failed": [] }));

    let first = batch(&api, "reschedule", json!({ "filter": filter, "delay": "2h", "limit": 3 })).await;
    assert_fields(&first, &json!({ "matched": 3, "succeeded": dry["invocation_ids"] }));
    let last = batch(&api, "reschedule", json!({ "filter": filter, "delay": "2h", "after": first["next"] })).await;
    assert_fields(&last, &json!({ "matched": 1, "next": null }));

    let refused = batch(&api, "resume", json!({ "filter": filter, "limit": 4 })).await;
    assert_fields(&refused, &json!({ "matched": 4, "more": false, "dry_run": false }));
    assert_eq!(refused["failed"].as_array().unwrap().len(), 4);
}

#[tokio::test]
async fn invalid_batch_changes_nothing() {
    let api = TestApi::default();
    let id = api.scheduled().await;
    let many = json!({ "invocation_ids": vec![id.to_string(); 1_001] }).to_string();
    for (verb, body, status) in [
        ("kill", "{", 400),
        ("kill", "[]", 422),
        ("kill", "{\"ids\":[]}", 422),
        ("kill", "{}", 400),
        ("kill", "{\"invocation_ids\":[],\"filter\":\"key=later\"}", 400),
        ("kill", "{\"invocation_ids\":[\"inv_x\"]}", 400),
        ("kill", "{\"filter\":\" \"}", 400),
        ("kill", "{\"filter\":\"colour=red\"}", 400),
        ("kill", "{\"filter\":\"key=later\",\"limit\":0}", 400),
        ("kill", &many, 400),
        ("kill", &json!({ "invocation_ids": [id.to_string()], "dry_run": true }).to_string(), 400),
        ("explode", "{\"filter\":\"key=later\"}", 404),
        ("reschedule", "{\"filter\":\"key=later\"}", 400),
    ] {
        let (answered, body) = api.send(Method::POST, &format!("{PATH}/{verb}"), body).await;
        assert_eq!(answered, status, "{body}");
    }
    api.listed("status=scheduled", 1).await;
}

#[tokio::test]
async fn dry_run_with_a_large_limit_lists_more_than_one_batch() {
    let api = TestApi::default();
    for _ in 0..12 {
        futures_util::future::join_all((0..100).map(|_| api.scheduled())).await;
    }
    let body = |dry_run: bool| json!({ "filter": "status=scheduled", "dry_run": dry_run, "limit": 5_000 });
    assert_eq!(batch(&api, "kill", body(true)).await["invocation_ids"].as_array().unwrap().len(), 1_200);
    assert_eq!(api.send(Method::POST, &format!("{PATH}/kill"), &body(false).to_string()).await.0, 400);
}

#[tokio::test]
async fn waiting_flows_are_found_signalled_and_killed() {
    let api = TestApi::default();
    let engine = &api.engine;
    let mut ids = Vec::new();
    for n in 0..10 {
        let accepted = engine.send(Headless::request(&format!("k{n}"), "wait", "", None)).await.unwrap();
        ids.push(accepted.invocation);
    }
    api.listed("service=Counter handler=wait status=running,suspended", 10).await;
    assert_eq!(api.listed("key=k3", 1).await, [ids[3].to_string()]);
    assert_eq!(api.listed(&format!("id={}", ids[4]), 1).await, [ids[4].to_string()]);
    assert_eq!(api.listed("older=1h", 0).await, [""; 0]);

    let value = SignalResult::Value(Content { content: Bytes::from_static(b"\"now\"") });
    engine.signal(ids[3], "go".into(), value).await.unwrap();
    let done = engine.attach(ids[3]).await.unwrap();
    assert_eq!(done.outcome, Outcome::success("\"now\"".into()));
    let (_, details) = api.send(Method::GET, &format!("/invocations/{}", ids[3]), "").await;
    assert_eq!((&details["status"], &details["outcome"]["value"]), (&json!("completed"), &json!("\"now\"")));

    let path = "/internal/invocations_batch_operations/kill";
    let dry_run_result =
        json!({ "filter": "handler=wait status=running,suspended", "limit": 4, "dry_run": true }).to_string();
    let (_, dry_run_result) = api.send(Method::POST, path, &dry_run_result).await;
    assert_eq!((&dry_run_result["matched"], &dry_run_result["more"]), (&json!(9), &json!(true)));
    let kill = json!({ "filter": "handler=wait status=running,suspended" }).to_string();
    let (_, killed) = api.send(Method::POST, path, &kill).await;
    assert_eq!((killed["succeeded"].as_array().unwrap().len(), &killed["failed"]), (9, &json!([])));
    api.listed("handler=wait status=running,suspended", 0).await;
}

#[tokio::test]
async fn pages_of_failures_follow_the_order_of_the_dry_run() {
    let api = TestApi::new(Headless::with(fixtures::payments()));
    let mut failed = Vec::new();
    for number in 0..12 {
        failed.push(failed_payment(&api, &format!("declined{number}"), false).await);
    }
    failed.sort_by_key(|id| id.parse::<abide_model::id::InvocationId>().unwrap());

    let dry_run = batch(&api, "purge", json!({ "filter": "status=failed", "limit": 5, "dry_run": true })).await;
    assert_eq!((&dry_run["matched"], &dry_run["invocation_ids"]), (&json!(12), &json!(failed[..5])));
    batch(&api, "purge", json!({ "filter": "status=failed", "limit": 5 })).await;
    let rest = batch(&api, "purge", json!({ "filter": "status=failed", "dry_run": true })).await;
    assert_eq!(rest["invocation_ids"], json!(failed[5..]));
}
