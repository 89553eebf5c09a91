//! A killed flow resumes after its last committed step.

use e2e::look::committed;
use e2e::{Process, Program, ledger, wait};
use serde_json::json;

use crate::app;

const STEPS: u64 = 5;
const SUM: u64 = STEPS * (STEPS - 1) / 2;

async fn begin(process: &Process, key: &str, work_ms: u64, gap_ms: u64) -> String {
    let plan = json!({ "steps": STEPS, "work_ms": work_ms, "gap_ms": gap_ms });
    process.ingress.json(&format!("/Steps/{key}/run/send"), plan).expect().await.invocation()
}

/// Waits until the ledger has the line of this step.
async fn ran(program: &Program, key: &str, step: u64) {
    wait::until("the step runs", || async {
        let lines = ledger::read(&program.ledger(), key);
        if lines.contains(&step.to_string()) { Ok(()) } else { Err(lines) }
    })
    .await;
}

/// Restarts the program and checks the result and the ledger. Only the last step before the kill may run again, unless
/// it is among the first `committed`. On a slow machine, that step is later than the one that the test has seen.
async fn resumes(program: &Program, key: &str, id: &str, committed: u64) {
    let begun = ledger::read(&program.ledger(), key).len() as u64;
    assert!(begun >= committed, "{begun} lines");
    let twice = (begun > committed).then(|| begun - 1);
    let process = program.start();
    let result: u64 = process.ingress.get(&format!("/restate/invocation/{id}/attach")).ok().await;
    assert_eq!(result, SUM);
    let state: u64 = process.ingress.get(&format!("/Steps/{key}/done")).ok().await;
    assert_eq!(state, SUM);
    process.stop();
    let mut lines: Vec<u64> = ledger::read(&program.ledger(), key).iter().map(|line| line.parse().unwrap()).collect();
    let all = lines.clone();
    assert!(lines.is_sorted(), "{lines:?}");
    lines.dedup();
    assert_eq!(lines, (0..STEPS).collect::<Vec<_>>(), "{all:?}");
    for step in 0..STEPS {
        let times = all.iter().filter(|ran| **ran == step).count();
        assert!(times == 1 || (times == 2 && twice == Some(step)), "step {step} ran {times} times: {all:?}");
    }
}

#[tokio::test]
async fn kill_within_step_repeats_at_most_this_step() {
    let program = Program::new(app("actors"));
    for step in 0..STEPS {
        let key = format!("within-{step}");
        let process = program.start();
        let id = begin(&process, &key, 40, 0).await;
        ran(&program, &key, step).await;
        process.kill();
        resumes(&program, &key, &id, step).await;
    }
}

#[tokio::test]
async fn kill_at_end_of_step_repeats_at_most_this_step() {
    // Minimize the time between a step's ledger line and its commit.
    let program = Program::new(app("actors"));
    for step in 0..STEPS {
        let key = format!("end-{step}");
        let process = program.start();
        let id = begin(&process, &key, 0, 15).await;
        ran(&program, &key, step).await;
        process.kill();
        resumes(&program, &key, &id, step).await;
    }
}

#[tokio::test]
async fn kill_after_commit_of_step_repeats_nothing() {
    let program = Program::new(app("actors"));
    for step in 0..STEPS - 1 {
        let key = format!("after-{step}");
        let process = program.start();
        let id = begin(&process, &key, 0, 1_000).await;
        committed(&process.admin, &id, usize::try_from(step).unwrap() + 1).await;
        process.kill();
        resumes(&program, &key, &id, step + 1).await;
    }
}

#[tokio::test]
async fn flow_survives_any_number_of_kills() {
    let program = Program::new(app("actors"));
    let mut process = program.start();
    let id = begin(&process, "often", 20, 0).await;
    for step in 0..STEPS {
        ran(&program, "often", step).await;
        process.kill();
        process = program.start();
    }
    let result: u64 = process.ingress.get(&format!("/restate/invocation/{id}/attach")).ok().await;
    assert_eq!(result, SUM);
    let lines = ledger::read(&program.ledger(), "often");
    // Each kill repeats at most the running step. A late kill hits the next step, so two kills can hit the same one.
    assert!(lines.len() as u64 <= 2 * STEPS, "{lines:?}");
    let mut steps: Vec<u64> = lines.iter().map(|line| line.parse().unwrap()).collect();
    steps.dedup();
    assert!(steps.into_iter().eq(0..STEPS), "{lines:?}");
    process.stop();
}
