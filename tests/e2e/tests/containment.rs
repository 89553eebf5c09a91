//! A faulty handler stops only its own key.
//!
//! `E2E_FAULTY` names another executable for the nodes. Its file name must be `faulty`.

mod cell;
mod client;
mod crashes;
mod pauses;
mod shares;
mod side_threads;
mod stuck;
mod table;
mod trial;

use e2e::trap::{Bug, Place, Trap};
use e2e::{Http, Process, Program, Sent, wait};
use hyper::Method;
use serde_json::{Value, json};

const HELD: &str = "AB0548";

fn faulty() -> String {
    e2e::told("E2E_FAULTY").unwrap_or_else(|| crate::app("faulty").to_owned())
}

/// All keys share one handler thread, whatever the machine.
fn lone_node() -> Program {
    Program::new(&faulty()).env("ABIDE_DRIVERS", "1").env("ABIDE_HANDLERS__THREADS", "1")
}

fn impatient_node() -> Program {
    lone_node().env("ABIDE_HANDLERS__STUCK_AFTER", "1s")
}

fn arm(program: &Program, place: Place, key: &str, bug: Bug) -> Trap {
    let trap = Trap::new(&program.ledger(), place, key);
    trap.arm(bug);
    trap
}

/// Returns each hold as its cause and scope, such as `stuck Orders/alice/*`.
async fn holds(admin: &Http) -> Vec<String> {
    let list: Value = admin.get("/holds").ok().await;
    let describe = |hold: &Value| format!("{} {}", hold["cause"].as_str().unwrap(), hold["scope"].as_str().unwrap());
    list["holds"].as_array().unwrap().iter().map(describe).collect()
}

async fn wait_for_hold(admin: &Http, expected: &str) {
    wait::until(expected, || async {
        let holds = holds(admin).await;
        if holds.iter().any(|hold| hold == expected) { Ok(()) } else { Err(holds) }
    })
    .await;
}

async fn resume_all(admin: &Http) {
    wait::until("all holds end", || client::succeed(admin.json("/holds/resume", json!({ "service": "*" })))).await;
}

async fn wait_for_blocked(process: &Process, count: usize) {
    wait::until(&format!("{count} calls block a thread"), || async {
        let list: Value = process.admin.get("/holds").ok().await;
        if list["blocked"].as_array().unwrap().len() == count { Ok(()) } else { Err(list) }
    })
    .await;
}

async fn send(process: &Process, path: &str, label: &str) -> String {
    process.ingress.json(&format!("{path}/send"), label).expect().await.invocation()
}

async fn kill(admin: &Http, invocation: &str) {
    admin.request(Method::PATCH, &format!("/invocations/{invocation}/kill")).ok::<Value>().await;
}

/// Returns the text of the refusal.
async fn assert_held(call: Sent) -> String {
    let answer = call.expect().await;
    assert!(answer.status == 503 && answer.text().contains(HELD), "{answer:?}");
    answer.text()
}

async fn assert_tally_becomes(ingress: &Http, key: &str, expected: &[u64]) {
    let entries = wait::until(&format!("the tally of {key} is complete"), || async {
        let entries = client::tally(ingress, key).await?;
        if entries.len() >= expected.len() { Ok(entries) } else { Err(format!("{entries:?}")) }
    })
    .await;
    assert_eq!(entries, expected, "{key}");
}
