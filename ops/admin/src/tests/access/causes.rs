//! Only the role `operate` reads the text of a panic or of a step's error.

use abide_api::Recording;
use abide_engine::check::{FindingKind, NewBuild, check_source};
use abide_engine::testing::rehearse;
use abide_model::protocol::Code;
use abide_sdk::Registry;
use abide_sdk::prelude::*;

use super::random_secrets::FetchedExport;
use super::*;

const SECRET: &str = "cannot connect to the database with the PASSWORD";

#[object]
struct Atlas {
    note: String,
}

#[handlers]
impl Atlas {
    #[handler(retry(max_attempts = 1, exhausted = "fail"))]
    fn panic(&mut self, _cx: &mut Turn) {
        panic!("{SECRET}");
    }

    #[handler(retry(max_attempts = 1, exhausted = "pause"))]
    async fn connect(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("connect", || async { Err(StepError::retryable(SECRET)) }).await
    }

    async fn recover(&mut self, cx: &mut Flow, reads_text: bool) -> Result<(), Terminal> {
        let connecting = cx.run("connect", || async { Err::<(), _>(StepError::retryable(SECRET)) });
        let error = connecting.retry(RetryPolicy::attempts(1)).await.unwrap_err();
        let is_database = reads_text && error.to_string().contains("database");
        cx.run(if is_database { "use the replica" } else { "give up" }, || async { Ok(()) }).await?;
        cx.signal("go").await
    }

    fn write(&mut self, _cx: &mut Turn, note: String) {
        self.note = note;
    }
}

fn registry() -> Registry {
    Registry::builder().bind::<Atlas>().build()
}

async fn start() -> SecuredApi {
    SecuredApi::with(registry()).await
}

/// Starts a flow that survives the failure of a step, and waits until its next step is in the journal.
async fn recover(api: &SecuredApi, reads_text: bool) -> InvocationId {
    let text = reads_text.to_string();
    let request = InvokeRequest { key: Some(text.clone()), input: text.into(), ..request("recover") };
    let id = api.0.engine.send(request).await.unwrap().invocation;
    loop {
        let flow = api.0.engine.inspection().recording(id).await.unwrap().unwrap();
        if flow.journal.iter().filter(|entry| entry.code == u32::from(Code::RUN_DONE.0)).count() == 2 {
            return id;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn has_secret(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(SECRET)
}

fn request(handler: &str) -> InvokeRequest {
    InvokeRequest {
        service: "Atlas".into(),
        handler: handler.into(),
        key: Some(handler.into()),
        ..InvokeRequest::default()
    }
}

/// Waits until the response to `line` quotes the secret.
async fn await_secret(api: &SecuredApi, line: &str) -> Value {
    let found = async {
        loop {
            let document = api.admin(line, Value::Null).await;
            if document.to_string().contains("PASSWORD") {
                return document;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), found).await.unwrap_or_else(|_| panic!("{line} shows no cause"))
}

#[tokio::test(flavor = "multi_thread")]
async fn cause_in_any_report_reaches_only_operators() {
    let api = start().await;
    api.0.engine.send(request("panic")).await.unwrap();
    let paused = api.0.engine.send(request("connect")).await.unwrap().invocation;
    let letters = await_secret(&api, "GET /deadletters?service=Atlas").await;
    let letter = &letters["deadletters"][0];
    let lines = [
        format!("GET /invocations/{paused}"),
        format!("GET /deadletters/Atlas/{}/{}", letter["partition"].as_str().unwrap(), letter["seq"]),
        "GET /deadletters?service=Atlas".to_owned(),
        "GET /invocations".to_owned(),
        "GET /invocations?sort=newest".to_owned(),
        "GET /now".to_owned(),
    ];
    for line in &lines {
        await_secret(&api, line).await;
    }

    for role in ["view", "read", "operate"] {
        let token = api.token(role, role, "1h").await;
        let is_operator = role == "operate";
        for line in &lines {
            let (status, document) = api.send(&token, line, &Value::Null).await;
            let text = document.to_string();
            assert_eq!(text.contains("PASSWORD"), is_operator, "{role}, {line}: {text}");
            assert!(status == 403 || is_operator || text.contains("only operators"), "{role}, {line}: {text}");
        }
        for query in ["error%3DPASSWORD", "error%3DPASSWORD&sort=newest", "search%3DPASSWORD&sort=newest"] {
            let (_, page) = api.send(&token, &format!("GET /invocations?filter={query}"), &Value::Null).await;
            assert_eq!(page["invocations"] != json!([]), is_operator, "{role}, {query}: {page}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recording_for_a_reader_lacks_the_cause_and_replays_unless_the_flow_reads_it() {
    let api = start().await;
    for reads_text in [false, true] {
        let id = recover(&api, reads_text).await;
        for (role, is_operator) in [("read", false), ("operate", true)] {
            let token = api.token(&format!("{role}-{reads_text}"), role, "1h").await;
            let (_, document) = api.send(&token, &format!("GET /invocations/{id}/recording"), &Value::Null).await;
            let recording: Recording = serde_json::from_value(document.clone()).unwrap();
            assert_eq!(recording.journal.iter().any(|entry| has_secret(&entry.payload.0)), is_operator, "{role}");

            match rehearse(&registry(), &document.to_string()) {
                Ok(_) => assert!(is_operator || !reads_text),
                Err(flows) => assert!(reads_text && !is_operator && flows.0[0].contains("`operate`"), "{flows}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn state_that_resembles_a_cause_reaches_a_reader_unchanged() {
    let api = start().await;
    let note = "step `one`: boil the water";
    let sent = api.0.engine.send(InvokeRequest { input: json!(note).to_string().into(), ..request("write") }).await;
    sent.unwrap();

    let token = api.token("reader", "read", "1h").await;
    let line = "GET /services/Atlas/state/write";
    while !api.send(ADMIN_JWT, line, &Value::Null).await.1.to_string().contains(note) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let (_, state) = api.send(&token, line, &Value::Null).await;
    assert!(state.to_string().contains(note), "{state}");
}

#[tokio::test(flavor = "multi_thread")]
async fn export_for_a_reader_lacks_the_cause_and_leaves_only_flows_that_read_it_unchecked() {
    let api = start().await;
    recover(&api, false).await;
    recover(&api, true).await;
    for (role, is_operator) in [("read", false), ("operate", true)] {
        let token = api.token(role, role, "1h").await;
        let mut pages = Vec::new();
        for partition in 0..api.0.engine.partitions() {
            let request = build(&token, &format!("GET /export/{partition}"), Body::empty());
            let response = api.0.router.clone().oneshot(request).await.unwrap();
            pages.push(axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap());
        }
        assert_eq!(has_secret(&pages.concat()), is_operator, "{role}");

        let index = serde_json::from_value(api.send(&token, "GET /export", &Value::Null).await.1).unwrap();
        let report = check_source(&NewBuild::of(registry()), &FetchedExport { index, pages }, &|_| {}).unwrap();
        let findings: Vec<_> = report.findings.iter().map(|finding| (finding.kind, finding.count)).collect();
        assert_eq!(findings, Vec::from_iter((!is_operator).then_some((FindingKind::Unchecked, 1))), "{report}");
    }
}
