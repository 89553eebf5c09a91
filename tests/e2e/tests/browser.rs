//! Troubleshooting tasks in a real browser, with a click budget and no page reloads.

use std::time::Instant;

use e2e::{Browser, Cluster, Process, Program, report, told, wait};
use futures_util::future::join_all;
use serde_json::Value;

/// Starts the trouble sample and a browser, if one is installed. `E2E_FINISHED` sets the number of calls to complete
/// first, each on its own key.
async fn trouble() -> Option<(Program, Process, Browser)> {
    let browser = Browser::start().await?;
    let program = Program::new(env!("CARGO_BIN_EXE_e2e-trouble"));
    let process = program.start();
    let finished: usize = told("E2E_FINISHED").unwrap_or(0);
    let send = async |key: usize| {
        let sent = process.ingress.json(&format!("/Order/z{key}/add/send"), "lamp").expect().await;
        assert_eq!(sent.status, 202, "{}", sent.text());
    };
    for keys in (0..finished).collect::<Vec<_>>().chunks(100) {
        join_all(keys.iter().copied().map(send)).await;
    }
    process.ingress.post("/Trouble/make").expect().await;
    Some((program, process, browser))
}

fn ui(process: &Process, path: &str) -> String {
    format!("{}/ui{path}", process.admin.base())
}

/// Reports a task's duration and asserts its click budget.
fn done(browser: &Browser, task: &str, begun: Instant, clicks: u32) {
    report(&format!("browser: {task}: {} clicks, {:.1} s", browser.clicks(), begun.elapsed().as_secs_f64()));
    assert!(browser.clicks() <= clicks, "{task} takes {} clicks, and {clicks} are the most", browser.clicks());
}

#[tokio::test]
async fn held_key_is_explained_and_freed() {
    let Some((_program, process, browser)) = trouble().await else { return };
    let begun = Instant::now();
    browser.open(&ui(&process, "")).await;
    browser.sees("Order/o3/audit holds its key and is asleep and wakes up at").await;
    browser.sees("5 others wait for its key").await;
    done(&browser, "why is Order/o3 stuck, by whom, until when", begun, 0);
    let begun = Instant::now();
    browser.click("Order/o3/audit", "Cancel").await;
    browser.click("Order/o3/audit", "Yes, cancel").await;
    browser.sees_no("Order/o3/audit").await;
    done(&browser, "free it", begun, 2);
    browser.open(&ui(&process, "/objects/Order/o3")).await;
    browser.sees("[\"lamp\",\"chair\",\"table\",\"shelf\",\"rug\"]").await;
}

#[tokio::test]
async fn failing_invocation_is_shown_and_retried() {
    let Some((_program, process, browser)) = trouble().await else { return };
    browser.open(&ui(&process, "")).await;
    browser.sees("Mail/newsletter is paused after it failed 4 times").await;
    let begun = Instant::now();
    browser.click("", "Mail/newsletter").await;
    browser.sees("4 failed attempts").await;
    browser.sees("newsletter.html has no title").await;
    browser.click("", "Resume").await;
    browser.sees("8 failed attempts").await;
    done(&browser, "every attempt, and the next ones", begun, 2);
}

#[tokio::test]
async fn awakeable_is_resolved_from_root_of_call_chain() {
    let Some((_program, process, browser)) = trouble().await else { return };
    let id = wait::until("the contract is on its way", || async {
        let found: Value = process.admin.get("/invocations?filter=key%3Ddraft").ok().await;
        found["invocations"][0]["id"].as_str().map(str::to_owned).ok_or(found.to_string())
    })
    .await;
    let begun = Instant::now();
    browser.open(&ui(&process, &format!("/invocations/{id}"))).await;
    browser.sees("at the end of a chain of 5, Contract/owner/sign waits for an awakeable").await;
    browser.write("", "value", "\"Ada\"").await;
    browser.click("", "Answer").await;
    // The result of a send is not stored, but the node caches it for inspection.
    browser.sees("It returned [\"Ada\"]").await;
    done(&browser, "answer the last of five", begun, 3);
    for key in ["owner", "board", "finance", "legal", "draft"] {
        assert_eq!(
            process.ingress.post(&format!("/Contract/{key}/signed")).ok::<Vec<String>>().await,
            ["Ada"],
            "{key}"
        );
    }
}

#[tokio::test]
async fn delayed_call_is_rescheduled() {
    let Some((_program, process, browser)) = trouble().await else { return };
    let begun = Instant::now();
    browser.open(&ui(&process, "")).await;
    browser.click("", "Schedules").await;
    browser.write("Order/o4/add", "delay", "1s").await;
    browser.click("Order/o4/add", "Reschedule").await;
    browser.sees("No delayed calls").await;
    done(&browser, "move a delayed call", begun, 3);
}

#[tokio::test]
async fn state_edit_applies_unless_stale() {
    let Some((_program, process, browser)) = trouble().await else { return };
    let audit = |item: &str| process.ingress.json("/Order/o9/add", item);
    assert_eq!(audit("lamp").ok::<usize>().await, 1);
    let begun = Instant::now();
    browser.open(&ui(&process, "/objects?service=Order")).await;
    browser.write("", "prefix", "o9").await;
    browser.click("", "Find keys").await;
    browser.click("", "o9").await;
    browser.click("items", "Edit").await;
    browser.write("items", "value", "[\"chair\"]").await;
    browser.click("items", "Save").await;
    browser.sees("[\"chair\"]").await;
    done(&browser, "change a field", begun, 4);
    browser.click("items", "Edit").await;
    assert_eq!(audit("rug").ok::<usize>().await, 2);
    browser.click("items", "Save").await;
    browser.sees("Request failed").await;
    browser.click("", "Go back").await;
    browser.sees("[\"chair\",\"rug\"]").await;
}

#[tokio::test]
async fn handler_call_and_bulk_action_succeed() {
    let Some((_program, process, browser)) = trouble().await else { return };
    let begun = Instant::now();
    browser.open(&ui(&process, "/services/Order")).await;
    browser.click("add", "Call").await;
    browser.write("add", "key", "o5").await;
    browser.write("add", "value", "lamp").await;
    browser.click("add", "Call add").await;
    browser.sees("It returned 1").await;
    done(&browser, "call a handler", begun, 3);
    for _ in 0..30 {
        process.ingress.post("/Mail/newsletter/send").expect().await;
    }
    let paused = "status%3Dpaused";
    wait::until("all are paused", || async {
        let found: Value = process.admin.get(&format!("/invocations?filter={paused}")).ok().await;
        let count = found["invocations"].as_array().map_or(0, Vec::len);
        if count == 31 { Ok(()) } else { Err(count) }
    })
    .await;
    let begun = Instant::now();
    browser.open(&ui(&process, &format!("/invocations?filter={paused}"))).await;
    browser.click("", "Kill…").await;
    browser.sees("Do you want to kill 31 invocations?").await;
    browser.click("", "Yes, kill 31 invocations").await;
    browser.sees("31 invocations: kill done").await;
    browser.sees("31 of 31").await;
    done(&browser, "end all that match", begun, 3);
}

#[tokio::test]
async fn slowest_step_of_checkout_stands_out() {
    let Some((_program, process, browser)) = trouble().await else { return };
    let id = wait::until("the checkout has ended", || async {
        let found: Value = process.admin.get("/invocations?filter=service%3DCheckout+status%3Dcompleted").ok().await;
        found["invocations"][0]["id"].as_str().map(str::to_owned).ok_or(found.to_string())
    })
    .await;
    let begun = Instant::now();
    browser.open(&ui(&process, "/invocations?filter=service%3DCheckout")).await;
    browser.click("", "Checkout/pay").await;
    browser.sees("charge the card").await;
    browser.sees("own code").await;
    done(&browser, "name the slowest step", begun, 2);
    let told: Value = process.admin.get(&format!("/invocations/{id}")).ok().await;
    let entries = told["journal"].as_array().unwrap();
    let took = |name: &str| {
        let step = entries.iter().find(|entry| entry["name"] == name).unwrap();
        let result =
            |entry: &&Value| entry["type"] == "RunCompletion" && entry["completion_id"] == step["completion_id"];
        entries.iter().find(result).unwrap()["took_ms"].as_u64().unwrap()
    };
    assert!(took("charge the card") >= 400 && took("charge the card") > took("order a parcel"), "{told}");
    let parts: u64 = told["spent"].as_array().unwrap().iter().map(|part| part["ms"].as_u64().unwrap()).sum();
    let time = |field: &str| told[field].as_str().unwrap().parse::<abide_api::Time>().unwrap().0.0;
    assert_eq!(parts, time("completed_at") - time("created_at"), "{told}");
}

#[tokio::test]
async fn bulk_resume_handles_1000_invocations() {
    let Some((_program, process, browser)) = trouble().await else { return };
    for _ in 1..1_000 {
        process.ingress.post("/Mail/newsletter/send").expect().await;
    }
    let dry = serde_json::json!({ "filter": "status=paused", "dry_run": true });
    wait::until("all are paused", || async {
        let tried: Value = process.admin.json("/internal/invocations_batch_operations/resume", &dry).ok().await;
        if tried["matched"] == 1_000 { Ok(()) } else { Err(tried["matched"].clone()) }
    })
    .await;
    let begun = Instant::now();
    browser.open(&ui(&process, "/invocations?filter=status%3Dpaused")).await;
    browser.click("", "Resume…").await;
    browser.click("", "Yes, resume 1,000 invocations").await;
    browser.sees("1000 of 1000").await;
    done(&browser, "resume a thousand", begun, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_show_same_data_and_dead_node() {
    let Some(browser) = Browser::start().await else { return };
    let mut cluster = Cluster::start(env!("CARGO_BIN_EXE_e2e-trouble"), 3).await;
    cluster.node(0).ingress.post("/Trouble/make").expect().await;
    for place in 0..cluster.len() {
        let admin = &cluster.node(place).admin;
        wait::until("the node tells the end of the chain, wherever that runs", || async {
            let found: Value = admin.get("/invocations?filter=key%3Ddraft").ok().await;
            let id = found["invocations"][0]["id"].as_str().ok_or_else(|| found.to_string())?;
            let told: Value = admin.get(&format!("/invocations/{id}")).ok().await;
            let text = told["why"]["text"].as_str().unwrap_or_default();
            let end = "at the end of a chain of 5, Contract/owner/sign waits for an awakeable";
            if text.contains(end) { Ok(()) } else { Err(text.to_owned()) }
        })
        .await;
    }
    browser.open(&format!("{}/ui", cluster.node(0).admin.base())).await;
    browser.sees("Order/o3/audit holds its key").await;
    let begun = Instant::now();
    cluster.kill(2);
    browser.sees("has been unreachable").await;
    browser.sees("9 of 9 partitions have a leader").await;
    done(&browser, "who is dead", begun, 0);
}
