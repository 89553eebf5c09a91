//! Workflows over HTTP: once per key, with promises, and forgotten after their retention.

use std::time::{Duration, Instant};

use e2e::look::lines;
use e2e::{Http, Program, wait};
use serde_json::{Value, json};

use crate::app;

async fn output(http: &Http) -> u16 {
    http.get("/restate/workflow/Approval/w/output").expect().await.status
}

#[tokio::test]
async fn workflow_runs_once_and_is_readable_throughout() {
    let program = Program::new(app("life")).env("ABIDE_HANDLERS__SUSPEND_AFTER", "50ms");
    let process = program.start();
    let http = &process.ingress;
    // Before the run.
    assert_eq!(http.get("/Approval/w/status").ok::<String>().await, "");
    assert_eq!(http.post("/Approval/w/decision").ok::<Option<String>>().await, None);
    assert_eq!(output(http).await, 404);
    let submitted = http.json("/Approval/w/run/send", "letter").expect().await;
    assert_eq!((submitted.status, submitted.field("status")), (202, json!("Accepted")), "{}", submitted.text());
    let id = submitted.invocation();
    let again = http.json("/Approval/w/run/send", "another letter").expect().await;
    assert_eq!((again.status, again.field("status")), (202, json!("PreviouslyAccepted")), "{}", again.text());
    assert_eq!(again.invocation(), id);
    let lookup = json!({ "target": "workflow", "workflowName": "Approval", "workflowKey": "w" });
    let found: Value = http.json("/restate/lookup", &lookup).ok().await;
    assert_eq!(found["invocationId"], id.as_str());
    // During the run, across a kill. The first step must be committed by then, or it runs again.
    wait::until("it waits for the decision", || async {
        let status: String = http.get("/Approval/w/status").ok().await;
        if status == "waiting" { Ok(()) } else { Err(status) }
    })
    .await;
    assert_eq!(http.json("/Approval/w/run", "letter").expect().await.status, 409);
    let keyed = http.json("/Approval/other/run", "letter").key("idempotent").expect().await;
    assert_eq!(keyed.status, 400, "{}", keyed.text());
    assert_eq!(output(http).await, 470);
    process.kill();
    let process = program.start();
    let http = &process.ingress;
    assert_eq!(http.get("/Approval/w/status").ok::<String>().await, "waiting");
    assert_eq!(output(http).await, 470);
    let attached = tokio::spawn(http.get("/restate/workflow/Approval/w/attach").ok::<String>());
    http.json("/Approval/w/decide", "granted").ok::<()>().await;
    let second = http.json("/Approval/w/decide", "denied").expect().await;
    assert_eq!((second.status, second.header("x-restate-error-source")), (409, "invocation"), "{}", second.text());
    assert_eq!(attached.await.unwrap(), "letter: granted");
    // After the run and another kill.
    process.kill();
    let process = program.start();
    let http = &process.ingress;
    assert_eq!(http.get("/Approval/w/status").ok::<String>().await, "granted");
    assert_eq!(http.post("/Approval/w/decision").ok::<Option<String>>().await, Some("granted".to_owned()));
    assert_eq!(http.get("/restate/workflow/Approval/w/output").ok::<String>().await, "letter: granted");
    assert_eq!(http.get(&format!("/restate/invocation/{id}/attach")).ok::<String>().await, "letter: granted");
    assert_eq!(http.json("/restate/output", &lookup).ok::<String>().await, "letter: granted");
    let again = http.json("/Approval/w/run/send", "letter").expect().await;
    assert_eq!(again.field("status"), "PreviouslyAccepted", "{}", again.text());
    assert_eq!(http.json("/Approval/w/run", "letter").expect().await.status, 409);
    assert_eq!(lines(&program, "w", 2).await, ["begun", "ended"]);
    process.stop();
}

#[tokio::test]
async fn expired_workflow_can_run_again() {
    let program = Program::new(app("life")).env("ABIDE_RETENTION__WORKFLOW", "1s");
    let process = program.start();
    let http = &process.ingress;
    for (document, decision) in [("first", "granted"), ("second", "denied")] {
        // No state, promise or result remains from the earlier run.
        assert_eq!(http.get("/Approval/w/status").ok::<String>().await, "", "{document}");
        assert_eq!(http.post("/Approval/w/decision").ok::<Option<String>>().await, None, "{document}");
        let submitted = http.json("/Approval/w/run/send", document).expect().await;
        assert_eq!(submitted.field("status"), "Accepted", "{document}: {}", submitted.text());
        let decided_at = Instant::now();
        http.json("/Approval/w/decide", decision).ok::<()>().await;
        let result = http.get("/restate/workflow/Approval/w/attach").expect().await;
        let status: String = http.get("/Approval/w/status").ok().await;
        // On a slow machine, the workflow can expire before these reads.
        let may_have_expired = decided_at.elapsed() >= Duration::from_secs(1);
        if result.status != 404 || !may_have_expired {
            assert_eq!(result.json::<String>(), format!("{document}: {decision}"));
        }
        assert!(status == decision || status.is_empty() && may_have_expired, "{status}");
        wait::until("it is forgotten", || async {
            let status = output(http).await;
            if status == 404 { Ok(()) } else { Err(status) }
        })
        .await;
    }
    process.stop();
}
