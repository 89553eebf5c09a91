//! The page of a flow shows what the flow did and where it failed, and refuses an answer of the wrong type.

use std::path::PathBuf;

use abide::prelude::*;
use abide::{Config, Log, Running, Server};
use abide_api::InvocationDetails;
use e2e::{Browser, Http, Program, wait};
use serde_json::{Value, json};

use super::ENTER;
use super::pages::audit;
use crate::app;

const TOOLS: [&str; 3] = ["search", "fetch", "summarize"];
const DAY: Duration = Duration::from_secs(86_400);
/// The row of `import` whose step fails.
const BAD_ROW: u32 = 1_500;

#[object]
struct Budget {
    spent: u32,
}

#[handlers]
impl Budget {
    fn reserve(&mut self, _cx: &mut Turn, cents: u32) {
        self.spent += cents;
    }

    fn settle(&mut self, _cx: &mut Turn, unused: u32) {
        self.spent -= unused;
    }
}

#[object]
struct Agent {
    status: String,
    updated_at: u64,
    messages: Log<String>,
}

#[handlers]
impl Agent {
    #[handler(journal_retention = "1h")]
    async fn ask(&mut self, cx: &mut Flow, question: String) -> Result<bool, Terminal> {
        self.messages.push(question);
        for round in 1..=2 {
            self.status = format!("thinking in round {round}");
            self.updated_at = cx.now().0;
            let budget = cx.object::<Budget>("acme");
            budget.reserve(5).await?;
            let seen = self.messages.iter().count();
            let answer = cx.run("llm", || async { Ok(format!("{seen} {}", "words ".repeat(50))) }).await?;
            budget.settle(2).send();
            self.messages.push(answer);
            for tool in TOOLS {
                let output = cx.run(tool, || async { Ok(format!("the output of {tool}")) }).await?;
                self.messages.push(output);
            }
        }
        self.status = "waiting".into();
        cx.timeout(DAY, cx.signal("approval")).await?
    }

    /// Skips one row that fails, and then waits for one name with two types.
    #[handler(journal_retention = "1h")]
    async fn import(&mut self, cx: &mut Flow, rows: u32) -> Result<String, Terminal> {
        for batch in (1..=rows).collect::<Vec<_>>().chunks(50) {
            let steps = batch.iter().map(|&row| {
                cx.run(&format!("row {row}"), move || async move {
                    if row == BAD_ROW { Err(StepError::terminal(422, "the row is malformed")) } else { Ok(row) }
                })
            });
            cx.join_all(steps).await;
        }
        if !cx.signal::<bool>("approval").await? {
            return Err(Terminal::new(403, "the import was declined"));
        }
        cx.signal("approval").await
    }

    async fn forget(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(Duration::from_millis(5)).await
    }
}

struct AgentNode {
    running: Running,
    ingress: Http,
    admin: Http,
    /// Stays after a failed test, because a node that loses its folder ends the whole process.
    folder: PathBuf,
}

impl AgentNode {
    async fn start() -> Self {
        Self::with(|_| ()).await
    }

    async fn with(configure: fn(&mut Config)) -> Self {
        let folder = tempfile::tempdir().unwrap().keep();
        let mut config = Config { data: folder.join("data"), partitions: 1, ..Config::default() };
        [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
        configure(&mut config);
        let running = Server::builder().bind::<Agent>().bind::<Budget>().config(config).start().await.unwrap();
        let ingress = Http::new(format!("http://{}", running.ingress()));
        let admin = Http::new(format!("http://{}", running.admin()));
        Self { running, ingress, admin, folder }
    }

    async fn stop(self) {
        self.running.stop().await;
        std::fs::remove_dir_all(self.folder).unwrap();
    }

    /// Starts a flow, and returns its id when it waits for its approval.
    async fn waiting(&self, handler: &str, input: Value) -> String {
        let id = self.ingress.json(&format!("/Agent/{handler}/{handler}/send"), input).expect().await.invocation();
        wait::until("the flow waits for its approval", || async {
            let found: InvocationDetails = self.admin.get(&format!("/invocations/{id}")).ok().await;
            let why = found.summary.why.map(|why| why.text).unwrap_or_default();
            if why.contains("signal `approval`") { Ok(()) } else { Err(why) }
        })
        .await;
        id
    }

    fn answer(&self, id: &str, body: Value) -> e2e::Sent {
        self.admin.json(&format!("/invocations/{id}/signals/approval"), body)
    }

    fn page(&self, id: &str) -> String {
        format!("{}/ui/invocations/{id}", self.admin.base())
    }
}

/// Waits until the row that the address names is in the window and contains `wanted`.
async fn has_jumped_to(browser: &Browser, wanted: &str) {
    let script = "const row = document.querySelector(':target'); const box = row?.getBoundingClientRect();
        return box && box.top >= 0 && box.bottom <= innerHeight ? row.textContent : ''";
    wait::until(wanted, || async {
        let row = browser.run(script).await;
        if row.as_str().unwrap().contains(wanted) { Ok(()) } else { Err(row) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_rounds_of_an_agent_fit_900_pixels_and_their_state_is_one_click_away() {
    let Some(browser) = Browser::start().await else { return };
    let node = AgentNode::start().await;
    let id = node.waiting("ask", json!("Plan my trip")).await;
    browser.open(&node.page(&id)).await;
    let script =
        "return [...document.querySelectorAll('li.step')].filter(row => row.getBoundingClientRect().bottom <= 900)
        .map(row => row.querySelector('.label').textContent.split(' ', 2).join(' '))";
    let rows: Vec<String> = serde_json::from_value(browser.run(script).await).unwrap();
    let round = "Call Budget/acme/reserve, Step llm, Send Budget/acme/settle, Step search, Step fetch, Step summarize";
    assert_eq!(rows.join(", "), format!("Start , {round}, {round}, Sleep , Wait for"));
    browser.sees_no("thinking in round 1").await;
    browser.run("document.querySelector('li.step summary').click()").await;
    browser.sees("Set status \"thinking in round 1\"").await;
    audit(&browser).await;

    browser.open(&node.page(&id)).await;
    browser.write("", "value", &format!("\"yes\"{ENTER}")).await;
    browser.sees("expected a boolean").await;
    browser.write("Answer the invocation", "value", "true").await;
    browser.click("", "Send answer").await;
    browser.sees("Result true").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flow_of_3000_steps_has_a_filter_and_jumps() {
    let Some(browser) = Browser::start().await else { return };
    let node = AgentNode::start().await;
    let id = node.waiting("import", json!(3_000)).await;
    browser.open(&node.page(&id)).await;
    browser.click("", "Jump to current step").await;
    has_jumped_to(&browser, "Wait for signal approval").await;
    browser.sees_no("row 1234 ").await;
    browser.write("", "step", &format!("ROW 123{ENTER}")).await;
    browser.sees("row 1234 ").await;
    browser.sees("11 matching steps").await;
    browser.write("", "step", &format!("row 2{ENTER}")).await;
    browser.sees("100 matching steps").await;
    browser.sees_no("row 289 ").await;
    browser.click("", "Search the rest").await;
    browser.sees("row 289 ").await;

    browser.click("", "Failed steps").await;
    browser.sees("1 matching step.").await;
    audit(&browser).await;
    let link = browser.run("return document.querySelector('a.entry').textContent").await;
    browser.click("", link.as_str().unwrap()).await;
    has_jumped_to(&browser, "row 1500").await;
    browser.sees("row 1499 ").await;

    assert_eq!(node.answer(&id, json!({ "value": false })).expect().await.status, 200);
    browser.run("scrollTo(0, 0)").await;
    browser.click("", "Jump to failure").await;
    has_jumped_to(&browser, "the import was declined").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_signal_of_another_type_is_refused_and_the_flow_continues() {
    let node = AgentNode::start().await;
    // The journal has more than one page.
    let id = node.waiting("import", json!(1_100)).await;
    for wrong in [json!({ "value": "yes" }), json!({})] {
        let refused = node.answer(&id, wrong).expect().await;
        assert!(refused.status == 400 && refused.text().contains("still waits"), "{}", refused.text());
    }
    assert_eq!(node.answer(&id, json!({ "value": true })).expect().await.status, 200);
    // The second wait for the same name has another type.
    assert_eq!(node.answer(&id, json!({ "value": true })).expect().await.status, 400);
    assert_eq!(node.answer(&id, json!({ "value": "yes" })).expect().await.status, 200);
    wait::until("the flow returns the answer", || async {
        let found: Value = node.admin.get(&format!("/invocations/{id}")).ok().await;
        if found["outcome"]["value"] == "\"yes\"" { Ok(()) } else { Err(found["status"].clone()) }
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn finished_flow_without_a_stored_journal_names_the_option_that_keeps_it() {
    let forgetful = AgentNode::with(|config| config.retention.recent.0 = 0).await;
    for (node, notice) in [(forgetful, "No journal is kept"), (AgentNode::start().await, "only in memory")] {
        let id = node.ingress.post("/Agent/a/forget/send").key("once").expect().await.invocation();
        node.ingress.post("/Agent/a/forget").key("once").expect().await;
        let page = node.admin.get(&format!("/ui/invocations/{id}")).expect().await.text();
        assert!(page.contains(notice) && page.contains("#[handler(journal_retention = &quot;1d&quot;)]"), "{page}");
        node.stop().await;
    }
}

#[tokio::test]
async fn panic_shows_its_file_and_line_to_operators_but_not_to_callers() {
    let program = Program::new(app("actors"));
    let process = program.start();
    for target in ["Counter/turn/explode", "Steps/flow/explode"] {
        let id = process.ingress.post(&format!("/{target}/send")).expect().await.invocation();
        wait::until("the list of failed steps names the place of the panic", || async {
            let page = process.admin.get(&format!("/ui/invocations/{id}?failed=true")).expect().await.text();
            let place = page.split_once("always panics (at ").and_then(|(_, rest)| rest.split_once("actors.rs:"));
            let has_line = place.is_some_and(|(_, line)| line.starts_with(char::is_numeric));
            if has_line && page.contains("1 matching step.") { Ok(()) } else { Err(page) }
        })
        .await;
    }

    // The handler slices a text that is shorter than this.
    let answer = process.ingress.json("/Echo/large", 1 << 20).expect().await.text();
    assert!(answer.contains("handler panicked") && !answer.contains("actors.rs"), "{answer}");
}
