//! Common tasks of an operator. Each starts on the overview and has a budget of clicks.

use std::time::Instant;

use abide_api::{InvocationDetails, Time};
use e2e::{Browser, Cli, Cluster, Process, report, wait};
use serde_json::Value;

use super::{invocation, repeat, search, trouble, ui};
use crate::app;

/// Reports a task's duration and asserts its click budget.
async fn task(browser: &Browser, overview: &str, name: &str, clicks: u32, steps: impl Future<Output = ()>) {
    let begun = Instant::now();
    browser.open(overview).await;
    steps.await;
    report(&format!("browser: {name}: {} clicks, {:.1} s", browser.clicks(), begun.elapsed().as_secs_f64()));
    assert!(browser.clicks() <= clicks, "{name} takes {} clicks, but the budget is {clicks}", browser.clicks());
}

#[tokio::test]
async fn tasks_on_one_node_stay_within_their_clicks() {
    let Some((_program, process, browser)) = trouble().await else { return };
    let (process, browser, overview) = (&process, &browser, &ui(&process, ""));
    task(browser, overview, "explain a blocked key", 0, explain_blocked_key(browser)).await;
    task(browser, overview, "unblock the key", 2, unblock_key(process, browser)).await;
    task(browser, overview, "read failures and retry", 2, retry(process, browser)).await;
    task(browser, overview, "name the slowest step", 2, find_slowest_step(process, browser)).await;
    task(browser, overview, "answer the end of a chain", 3, answer_chain(process, browser)).await;
    task(browser, overview, "reschedule a call", 3, reschedule(process, browser)).await;
    task(browser, overview, "edit a field despite a conflict", 4, edit_field(process, browser)).await;
    task(browser, overview, "call a handler", 3, call_handler(browser)).await;
    task(browser, overview, "resume a paused key", 2, pause_and_resume(process, browser)).await;
}

async fn pause_and_resume(process: &Process, browser: &Browser) {
    browser.open(&ui(process, "/objects/Order/stock")).await;
    browser.click("", "Pause").await;
    browser.write("Pause Order/stock?", "reason", "stocktaking").await;
    browser.click("Pause Order/stock?", "Pause").await;
    browser.sees("is paused: stocktaking").await;
    assert_eq!(process.ingress.json("/Order/stock/add", "lamp").expect().await.status, 503);
    browser.open(&ui(process, "")).await;
    browser.click("stocktaking", "Resume").await;
    browser.click("Resume Order/stock?", "Resume").await;
    browser.sees_no("stocktaking").await;
    assert_eq!(process.ingress.json("/Order/stock/add", "lamp").ok::<usize>().await, 1);
}

async fn explain_blocked_key(browser: &Browser) {
    browser.sees("Order/o3/audit sleeps until").await;
    browser.sees("5 calls waiting").await;
}

async fn unblock_key(process: &Process, browser: &Browser) {
    browser.click("Order/o3/audit", "Cancel").await;
    browser.click("Stop Order/o3/audit?", "Cancel invocation").await;
    browser.sees_no("Order/o3/audit").await;
    assert_eq!(process.ingress.json("/Order/o3/add", "mirror").ok::<usize>().await, 6);
}

async fn retry(process: &Process, browser: &Browser) {
    let path = invocation(&process.admin, "handler=send").await;
    let failures = async || process.admin.get(&path).ok::<InvocationDetails>().await.attempts_failed;
    browser.click("connection refused", "Mail/send").await;
    browser.sees("failures since").await;
    browser.sees("connection refused by 10.0.0.7:25 Wait").await;
    let before = failures().await;
    browser.click("", "Retry now").await;
    browser.sees("Started the next attempt").await;
    wait::until("another attempt has failed", || async { (failures().await > before).then_some(()).ok_or(before) })
        .await;
}

async fn find_slowest_step(process: &Process, browser: &Browser) {
    let path = invocation(&process.admin, "service=Checkout status=completed").await;
    search(browser, "Checkout/pay").await;
    browser.click("Succeeded", "Checkout/pay").await;
    let found: InvocationDetails = process.admin.get(&path).ok().await;
    let slowest = found.journal.iter().filter_map(|entry| entry.took_ms).max().unwrap();
    // The step sleeps for 400 ms. The node's clock follows small corrections of the system clock.
    assert!(slowest >= 390, "{found:?}");
    browser.sees("Step charge the card").await;
    let widest = browser.run("return Math.max(...[...document.querySelectorAll('.track .s-steps')].map(bar => parseFloat(bar.getAttribute('width'))))").await;
    let total = found.completed_at.unwrap().0.0 - found.created_at.0.0;
    assert!((widest.as_f64().unwrap() - f64::from(slowest) * 100.0 / total as f64).abs() < 1.0, "{widest}: {found:?}");
    assert_eq!(found.spent.iter().map(|part| part.ms).sum::<u64>(), total);
}

async fn answer_chain(process: &Process, browser: &Browser) {
    search(browser, "Contract/draft").await;
    browser.click("", "Contract/draft/sign").await;
    browser.sees("Contract/owner/sign waits for an awakeable").await;
    browser.sees("Call Contract/owner/sign").await;
    let focus_survives_update = "const field = document.querySelector('#reply [name=value]'); field.focus();
        return new Promise(done => document.addEventListener('live:update', () => setTimeout(() => done(document.activeElement === field))))";
    assert_eq!(browser.run(focus_survives_update).await, true);
    browser.write("", "value", "\"Ada\"").await;
    browser.click("", "Answer").await;
    browser.sees("Result [ \"Ada\" ]").await;
    for key in ["owner", "board", "finance", "legal", "draft"] {
        assert_eq!(process.ingress.post(&format!("/Contract/{key}/signed")).ok::<Vec<String>>().await, ["Ada"]);
    }
}

async fn reschedule(process: &Process, browser: &Browser) {
    let path = invocation(&process.admin, "key=o4").await;
    browser.click("", "Schedules").await;
    browser.click("\"lamp\"", "Reschedule").await;
    browser.write("", "delay", "1m").await;
    browser.click("", "Reschedule call").await;
    // The other times on the page depend on the calendar.
    let shown = wait::until("the row of the call shows a start within a minute", || async {
        let shown = browser.run("return document.querySelector('[id^=inv_] time')?.dateTime").await;
        let start = shown.as_str().map(|text| text.parse::<Time>().unwrap());
        if start.is_some_and(|start| start.0.0 <= Time::now().0.0 + 60_000) { Ok(shown) } else { Err(shown) }
    })
    .await;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), process);
    let described = cli.ok(&path.replace("/invocations/", "invocations describe "));
    assert_eq!(described["scheduled_start_at"], shown);
}

async fn edit_field(process: &Process, browser: &Browser) {
    let add = |item: &str| process.ingress.json("/Order/o9/add", item).ok::<usize>();
    assert_eq!(add("lamp").await, 1);
    search(browser, "o9").await;
    browser.click("", "Order/o9").await;
    browser.click("items", "Edit").await;
    browser.write("", "value", "[\"chair\"]").await;
    assert_eq!(add("rug").await, 2);
    browser.click("", "Save").await;
    browser.sees("Couldn't save items The object has changed").await;
    browser.sees("Theirs, stored now [ \"lamp\", \"rug\" ]").await;
    browser.sees("- \"rug\" + \"chair\"").await;
    browser.click("", "Overwrite theirs").await;
    browser.sees("items [\"chair\"]").await;
}

async fn call_handler(browser: &Browser) {
    browser.click("", "Services").await;
    browser.click("Order", "audit").await;
    browser.write("", "key", "o5").await;
    browser.click("", "Call audit").await;
    browser.sees("Timeline").await;
    browser.sees("Order/o5/audit").await;
}

#[tokio::test]
async fn bulk_resume_handles_1000_invocations() {
    let Some((_program, process, browser)) = trouble().await else { return };
    repeat(999, 202, |_| process.ingress.post("/Mail/newsletter/send")).await;
    browser.open(&ui(&process, "")).await;
    browser.sees("Paused 1,000").await;
    let steps = async {
        browser.click("1,000 invocations", "Resume all").await;
        browser.click("", "Resume 1,000 invocations").await;
        browser.sees("1,000 of 1,000").await;
    };
    task(&browser, &ui(&process, ""), "resume a thousand", 3, steps).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_node_is_named_and_its_page_links_to_the_others() {
    let Some(browser) = Browser::start().await else { return };
    let mut cluster = Cluster::start(app("trouble"), 3).await;
    cluster.node(0).ingress.post("/Trouble/make").expect().await;
    for place in 0..cluster.len() {
        let admin = &cluster.node(place).admin;
        browser.open(&format!("{}/ui{}", admin.base(), invocation(admin, "key=draft").await)).await;
        browser.sees("Contract/owner/sign waits for an awakeable").await;
    }
    let overview = format!("{}/ui", cluster.node(0).admin.base());
    let survivor = cluster.node(1).admin.get("/cluster").ok::<Value>().await["asked"].as_str().unwrap().to_owned();
    let steps = async {
        browser.sees("3 of 3 nodes up").await;
        cluster.kill(2);
        browser.sees("has been unreachable").await;
        browser.sees("2 of 3 nodes up · 9 of 9 partitions have a leader").await;
    };
    task(&browser, &overview, "name a dead node", 0, steps).await;
    cluster.kill(0);
    browser.sees("Lost the connection").await;
    browser.click("", &format!("Open {survivor}")).await;
    browser.sees("1 of 3 nodes up").await;
}
