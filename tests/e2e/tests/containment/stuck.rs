//! Code that does not return costs one thread.

use e2e::trap::{Bug, Place};
use e2e::{Http, Process, Program, Sent};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{
    arm, assert_held, assert_tally_becomes, holds, impatient_node, kill, send, wait_for_blocked, wait_for_hold,
};

const HANDLER_THREADS: usize = 32;
/// The shared thread is one of the 96.
const BLOCKING_THREADS: usize = 3 * HANDLER_THREADS - 1;

async fn assert_hang_spares_listeners(place: Place, request: impl Fn(&Http) -> Sent) {
    let program = impatient_node();
    let process = program.start();
    let trap = arm(&program, place, "bad", Bug::Deadlock);
    tokio::spawn(request(&process.ingress).answer());
    trap.wait_for_hits(1).await;
    assert_eq!(process.admin.get("/live").expect().await.status, 200);
    process.ingress.json("/Tally/other/push", 1).ok::<()>().await;
    tokio::task::block_in_place(|| process.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn hang_in_argument_of_send_spares_live_and_sigterm() {
    assert_hang_spares_listeners(Place::Argument, |ingress| ingress.json("/InArgument/bad/write/send", "bad")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hang_in_authorize_of_index_spares_live_and_sigterm() {
    assert_hang_spares_listeners(Place::Index, |ingress| ingress.get("/restate/index/InIndex/by_owner?eq=bad")).await;
}

#[tokio::test]
async fn slow_direct_turn_on_replaced_thread_answers_and_runs_once() {
    let program = impatient_node();
    let process = program.start();
    let trap = arm(&program, Place::Turn, "slow", Bug::Gate);
    let call = tokio::spawn(process.ingress.json("/InTurn/slow/write", "slow").ok::<()>());
    trap.wait_for_hits(1).await;
    process.ingress.json("/Tally/other/push", 1).ok::<()>().await;
    trap.arm(Bug::Slow);
    call.await.unwrap();

    // This turn follows any duplicate of the first.
    process.ingress.json("/InTurn/slow/write/send", "next").expect().await.invocation();
    assert_tally_becomes(&process.ingress, "next", &[1]).await;
    assert_tally_becomes(&process.ingress, "slow", &[1]).await;
    assert_eq!(trap.hits().len(), 1);
}

#[tokio::test]
async fn slow_message_to_service_on_replaced_thread_runs_once() {
    let program = impatient_node();
    let process = program.start();
    let trap = arm(&program, Place::Keyless, "slow", Bug::Gate);
    send(&process, "/InKeyless/write", "slow").await;
    trap.wait_for_hits(1).await;
    process.ingress.json("/Tally/other/push_in_flow", 1).ok::<()>().await;
    trap.arm(Bug::Slow);
    assert_tally_becomes(&process.ingress, "slow", &[1]).await;
    assert_eq!(trap.hits().len(), 1);
}

#[tokio::test]
async fn work_behind_stuck_turn_finishes_without_repeating_step() {
    let program = impatient_node();
    let process = program.start();
    let ingress = &process.ingress;
    let step = arm(&program, Place::Step, "running", Bug::Gate);
    let flow = tokio::spawn(ingress.json("/InStep/running/flow", "running").ok::<()>());
    step.wait_for_hits(1).await;
    let turn = arm(&program, Place::Turn, "bad", Bug::Deadlock);
    tokio::spawn(ingress.json("/InTurn/bad/write", "bad").answer());
    turn.wait_for_hits(1).await;

    let keys: Vec<_> = (0..24).map(|number| format!("trapped{number}")).collect();
    join_all(keys.iter().map(|key| ingress.json(&format!("/InTurn/{key}/write"), key).ok::<()>())).await;
    // The trap stays armed, so that it counts a repeat.
    step.arm(Bug::Slow);
    flow.await.unwrap();
    for key in keys.iter().map(String::as_str).chain(["running"]) {
        assert_tally_becomes(ingress, key, &[1]).await;
    }
    assert_eq!(step.hits().len(), 1);
    assert_eq!(turn.hits().len(), 1);
}

#[tokio::test]
async fn stuck_key_after_kill_and_resume_runs_its_queue() {
    let program = impatient_node();
    let process = program.start();
    let trap = arm(&program, Place::Turn, "bad", Bug::Deadlock);
    let culprit = process.ingress.json("/InTurn/alice/write/send", "bad").expect().await.invocation();
    wait_for_hold(&process.admin, "stuck InTurn/alice/*").await;
    process.ingress.json("/InTurn/alice/write/send", "queued").expect().await.invocation();
    assert_held(process.ingress.json("/InTurn/alice/write", "refused")).await;

    kill(&process.admin, &culprit).await;
    process.admin.json("/holds/resume", json!({ "service": "InTurn", "key": "alice" })).ok::<Value>().await;
    assert_tally_becomes(&process.ingress, "queued", &[1]).await;
    process.ingress.json("/InTurn/alice/write", "later").ok::<()>().await;
    assert_tally_becomes(&process.ingress, "refused", &[]).await;
    assert_eq!(holds(&process.admin).await, [""; 0]);
    assert_eq!(trap.hits().len(), 1);
}

#[tokio::test]
async fn resume_of_stuck_key_refuses_only_its_own_call() {
    let program = impatient_node();
    let process = program.start();
    let slow = arm(&program, Place::Read, "slow", Bug::Gate);
    let slow_call = tokio::spawn(process.ingress.json("/InRead/slow/read", "slow").ok::<String>());
    wait_for_hold(&process.admin, "stuck InRead/slow/read").await;
    process.ingress.json("/InRead/slow/write", "beside").ok::<()>().await;
    arm(&program, Place::Turn, "bad", Bug::Deadlock);
    let bad_call = tokio::spawn(assert_held(process.ingress.json("/InTurn/bad/write", "bad")));
    wait_for_hold(&process.admin, "stuck InTurn/bad/*").await;
    process.ingress.json("/Tally/other/push", 1).ok::<()>().await;

    process.admin.json("/holds/resume", json!({ "service": "InTurn" })).ok::<Value>().await;
    bad_call.await.unwrap();
    slow.disarm();
    slow_call.await.unwrap();
}

#[tokio::test]
async fn stuck_steps_on_all_threads_of_handler_spare_others_and_yield_to_kill() {
    let program = impatient_node();
    let process = program.start();
    arm(&program, Place::Step, "bad", Bug::Deadlock);
    let mut culprits = Vec::new();
    for key in 0..HANDLER_THREADS {
        culprits.push(send(&process, &format!("/InStep/{key}/flow"), "bad").await);
    }
    wait_for_blocked(&process, HANDLER_THREADS).await;
    send(&process, "/InFlow/a/flow", "bad").await;
    wait_for_blocked(&process, HANDLER_THREADS + 1).await;
    process.ingress.json("/InFlow/b/flow", "other").ok::<()>().await;

    send(&process, "/InStep/good/flow", "good").await;
    kill(&process.admin, &culprits[0]).await;
    assert_tally_becomes(&process.ingress, "good", &[1]).await;
}

/// Marks `InFlow/flow` as blocking, and then leaks all regular threads for such flows through another handler.
async fn leak_flow_threads(program: &Program, process: &Process) {
    let trap = arm(program, Place::Step, "first", Bug::Gate);
    send(process, "/InFlow/first/flow", "first").await;
    wait_for_blocked(process, 1).await;
    trap.disarm();
    wait_for_blocked(process, 0).await;

    arm(program, Place::Step, "bad", Bug::Deadlock);
    let paths: Vec<_> = (0..BLOCKING_THREADS).map(|key| format!("/InStep/{key}/flow")).collect();
    let mut leaked = 0;
    for round in paths.chunks(HANDLER_THREADS) {
        let culprits = join_all(round.iter().map(|path| send(process, path, "bad"))).await;
        leaked += culprits.len();
        wait_for_blocked(process, leaked).await;
        join_all(culprits.iter().map(|culprit| kill(&process.admin, culprit))).await;
    }
}

#[tokio::test]
async fn blocking_handler_after_leak_of_all_threads_gets_spare_one() {
    let program = impatient_node();
    let process = program.start();
    leak_flow_threads(&program, &process).await;
    // These flows would take every spare thread if their handler could use them.
    for key in 0..HANDLER_THREADS {
        send(&process, &format!("/InStep/more{key}/flow"), "bad").await;
    }

    let trap = arm(&program, Place::Step, "spare", Bug::Gate);
    send(&process, "/InFlow/spare/flow", "spare").await;
    trap.wait_for_hits(1).await;
    process.ingress.json("/Tally/other/push_in_flow", 1).ok::<()>().await;
    trap.disarm();
    assert_tally_becomes(&process.ingress, "spare", &[1]).await;
    assert_eq!(trap.hits().len(), 1);
}

#[tokio::test]
async fn flow_behind_leaked_thread_moves_to_freed_spare_one() {
    let program = impatient_node();
    let process = program.start();
    leak_flow_threads(&program, &process).await;
    let trap = arm(&program, Place::Step, "killed", Bug::Gate);
    let killed = send(&process, "/InFlow/a/flow", "killed").await;
    wait_for_blocked(&process, BLOCKING_THREADS + 1).await;
    kill(&process.admin, &killed).await;
    send(&process, "/InFlow/a/flow", "waiting").await;
    // This flow starts later, so the waiting one has been placed when it returns.
    process.ingress.json("/Tally/other/push_in_flow", 1).ok::<()>().await;
    trap.disarm();
    assert_tally_becomes(&process.ingress, "waiting", &[1]).await;
}
