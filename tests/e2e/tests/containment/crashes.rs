//! The holds that follow repeated deaths of one node.

use abide_model::codec;
use abide_model::hold::{Hold, HoldCause, HoldScope};
use e2e::trap::{Bug, Place};
use e2e::wait;
use serde_json::{Value, json};

use super::{
    arm, assert_held, assert_tally_becomes, holds, lone_node, resume_all, send, wait_for_blocked, wait_for_hold,
};

/// Crashes without a suspect from which a node starts paused.
const UNEXPLAINED_CRASHES: usize = 5;

#[tokio::test]
async fn handler_with_three_bad_keys_is_held() {
    let program = lone_node();
    let mut process = program.start();
    let trap = arm(&program, Place::Turn, "bad", Bug::Abort);
    for key in ["a", "b", "c"] {
        process.ingress.json("/InTurn/healthy/write", "healthy").ok::<()>().await;
        let _ = process.ingress.json(&format!("/InTurn/{key}/write"), "bad").answer().await;
        assert_eq!(process.ended().code, None);
        process = program.start();
        assert_held(process.ingress.json(&format!("/InTurn/{key}/write"), "bad")).await;
    }
    wait_for_hold(&process.admin, "quarantined InTurn/write").await;
    assert_held(process.ingress.json("/InTurn/d/write", "bad")).await;
    process.ingress.json("/InTurn/d/flow", "healthy").ok::<()>().await;
    assert_eq!(trap.hits().len(), 3);
}

#[tokio::test]
async fn node_after_five_crashes_in_spawned_thread_starts_paused_and_accuses_no_call() {
    let program = lone_node();
    let bystander = arm(&program, Place::Step, "innocent", Bug::Gate);
    for round in 1..=UNEXPLAINED_CRASHES {
        let process = program.start();
        process.ingress.json("/InStep/innocent/flow/send", "innocent").key("once").expect().await.invocation();
        bystander.wait_for_hits(round).await;
        let trap = arm(&program, Place::Read, "bad", Bug::AbortInThread);
        process.ingress.json("/InRead/bad/read", "bad").ok::<String>().await;
        trap.disarm();
        assert_eq!(process.ended().code, None);
    }
    let process = program.start();
    assert_held(process.ingress.json("/Tally/other/push", 1)).await;
    assert_eq!(holds(&process.admin).await, ["paused *"]);
    for probe in [process.admin.get("/ready"), process.ingress.get("/restate/ready")] {
        let answer = probe.expect().await;
        assert!(answer.status == 503 && answer.text().contains("repeated crashes"), "{answer:?}");
    }
    resume_all(&process.admin).await;
    wait::until("the node is ready", || super::client::succeed(process.admin.get("/ready"))).await;
    process.ingress.json("/Tally/other/push", 1).ok::<()>().await;
    process.kill();
    assert_eq!(holds(&program.start().admin).await, [""; 0]);
}

#[tokio::test]
async fn action_of_run_blocking_is_named_only_when_it_crashes() {
    let program = lone_node();
    let process = program.start();
    let trap = arm(&program, Place::Step, "bad", Bug::Gate);
    let culprit = send(&process, "/InKeyless/block", "bad").await;
    trap.wait_for_hits(1).await;
    // This plain step starts later, so the watchdog has seen the action for longer when it reports the step.
    let plain = arm(&program, Place::Step, "plain", Bug::Gate);
    send(&process, "/InStep/plain/flow", "plain").await;
    wait_for_blocked(&process, 1).await;
    let list: Value = process.admin.get("/holds").ok().await;
    assert_eq!(list["blocked"][0]["scope"], "InStep/plain/flow");
    plain.disarm();

    trap.arm(Bug::Overflow);
    assert_eq!(process.ended().code, None);
    let process = program.start();
    wait_for_hold(&process.admin, "quarantined InKeyless/block").await;
    let list: Value = process.admin.get("/holds").ok().await;
    assert_eq!(list["holds"][0]["culprit"], culprit);
    process.ingress.json("/InKeyless/block", "healthy").ok::<()>().await;
    assert_eq!(trap.hits().len(), 1);
}

#[tokio::test]
async fn blocking_step_through_repeated_kills_is_not_held() {
    let program = lone_node();
    let mut process = program.start();
    let trap = arm(&program, Place::Step, "innocent", Bug::Gate);
    process.ingress.json("/InStep/innocent/flow/send", "innocent").expect().await.invocation();
    for _ in 0..UNEXPLAINED_CRASHES {
        wait::until("the node reports the step", || async {
            let list: Value = process.admin.get("/holds").ok().await;
            if list["blocked"][0]["step"] == "work" { Ok(()) } else { Err(list) }
        })
        .await;
        process.kill();
        process = program.start();
        assert_eq!(holds(&process.admin).await, [""; 0]);
    }
    trap.disarm();
    assert_tally_becomes(&process.ingress, "innocent", &[1]).await;
}

#[tokio::test]
async fn crash_record_of_a_key_whose_erasure_the_node_missed_is_dropped() {
    let program = lone_node();
    let file = program.data().join("CRASHES");
    let process = program.start();
    let trap = arm(&program, Place::Read, "bad", Bug::AbortInThread);
    process.ingress.json("/InRead/bad/read", "bad").ok::<String>().await;
    trap.disarm();
    assert_eq!(process.ended().code, None);
    // A short record has its length in the byte where a stored value has its version.
    let mut death = std::fs::read(&file).unwrap();
    death[0] = codec::encode(&Hold::default())[0];
    let death: Hold = codec::decode("hold", &death.into()).unwrap();
    let record = |key| {
        let scope = HoldScope::parse(&format!("InTurn/{key}/write")).unwrap();
        let mut bytes = codec::encode(&Hold { scope, cause: HoldCause::Quarantined.into(), ..death.clone() }).to_vec();
        bytes[0] = u8::try_from(bytes.len() - 1).unwrap();
        bytes
    };

    let process = program.start();
    wait::until("the erasure ends", || {
        super::client::succeed(process.admin.json("/erasures", json!({ "service": "InTurn", "prefix": "ada" })))
    })
    .await;
    wait::until("the erasure is audited", || async {
        let audit = process.admin.get("/audit").expect().await.text();
        if audit.contains("ERASE") { Ok(()) } else { Err(audit) }
    })
    .await;
    process.stop();

    // Like a node that catches up from a snapshot, this one never applies the erasure to these records.
    std::fs::write(&file, ["ada1", "bob"].map(record).concat()).unwrap();
    let process = program.start();
    wait::until("only the other key stays", || async {
        let is_reported = std::fs::read(&file).unwrap().is_empty();
        let holds = holds(&process.admin).await;
        if is_reported && holds == ["quarantined InTurn/bob/write"] { Ok(()) } else { Err(holds) }
    })
    .await;
}
