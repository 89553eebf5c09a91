//! The keys of a slow handler share its side threads.

use e2e::trap::{Bug, Place};
use e2e::{Process, Program};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{
    arm, assert_held, assert_tally_becomes, holds, impatient_node, kill, lone_node, resume_all, send, wait_for_blocked,
    wait_for_hold,
};

const SIDE_THREADS: usize = 8;

/// Two slow calls move their whole handler to side threads.
async fn make_slow(program: &Program, process: &Process, place: Place, paths: [&str; 2]) {
    for path in paths {
        let trap = arm(program, place, "first", Bug::Gate);
        let call = tokio::spawn(process.ingress.json(path, "first").ok::<Value>());
        wait_for_blocked(process, 1).await;
        trap.disarm();
        call.await.unwrap();
        wait_for_blocked(process, 0).await;
    }
}

#[tokio::test]
async fn busy_keys_on_all_side_threads_yield_to_another_key() {
    const TURNS_PER_KEY: usize = 20;
    let program = lone_node();
    let process = program.start();
    make_slow(&program, &process, Place::Turn, ["/InTurn/a/write", "/InTurn/b/write"]).await;
    let trap = arm(&program, Place::Turn, "busy", Bug::Slow);
    let paths: Vec<_> = (0..SIDE_THREADS).map(|key| format!("/InTurn/{key}/write")).collect();
    for _ in 0..TURNS_PER_KEY {
        join_all(paths.iter().map(|path| send(&process, path, "busy"))).await;
    }
    trap.wait_for_hits(SIDE_THREADS).await;
    process.ingress.json("/InTurn/ninth/write", "quick").ok::<()>().await;
    assert!(trap.hits().len() < SIDE_THREADS * TURNS_PER_KEY / 2);
    trap.disarm();
    assert_tally_becomes(&process.ingress, "busy", &[1; SIDE_THREADS * TURNS_PER_KEY]).await;
}

#[tokio::test]
async fn keys_behind_stuck_side_threads_serve_other_handlers() {
    const KEYS: usize = 3 * SIDE_THREADS;
    let program = impatient_node();
    let process = program.start();
    let trap = arm(&program, Place::Turn, "bad", Bug::Deadlock);
    for key in 0..KEYS {
        send(&process, &format!("/InTurn/{key}/write"), "bad").await;
    }
    trap.wait_for_hits(SIDE_THREADS).await;
    send(&process, "/InTurn/last/write", "bad").await;
    assert_held(process.ingress.json("/InTurn/caller/write", "refused")).await;
    // The idempotency key takes the read through the object's activation.
    process.ingress.json("/InTurn/last/read", "healthy").key("once").ok::<String>().await;
    assert!(trap.hits().len() < 2 * SIDE_THREADS);
}

#[tokio::test]
async fn service_turns_on_side_threads_survive_replacement_and_obey_kill() {
    let program = lone_node().env("ABIDE_HANDLERS__STUCK_AFTER", "2s");
    let process = program.start();
    make_slow(&program, &process, Place::Keyless, ["/InKeyless/write"; 2]).await;
    let trap = arm(&program, Place::Keyless, "slow", Bug::Slow);
    join_all((0..4 * SIDE_THREADS).map(|_| send(&process, "/InKeyless/write", "slow"))).await;
    let killed = arm(&program, Place::Keyless, "killed", Bug::Slow);
    kill(&process.admin, &send(&process, "/InKeyless/write", "killed").await).await;
    arm(&program, Place::Turn, "bad", Bug::Deadlock);
    send(&process, "/InTurn/bad/write", "bad").await;
    wait_for_hold(&process.admin, "stuck InTurn/bad/*").await;

    assert_tally_becomes(&process.ingress, "slow", &[1; 4 * SIDE_THREADS]).await;
    process.ingress.json("/InKeyless/write", "last").ok::<()>().await;
    assert_eq!(trap.hits().len(), 4 * SIDE_THREADS);
    assert!(killed.hits().is_empty());
}

#[tokio::test]
async fn call_behind_blocked_side_thread_is_refused_by_pause_and_never_runs() {
    let program = lone_node().env("ABIDE_HANDLERS__IDLE", "1s");
    let process = program.start();
    make_slow(&program, &process, Place::Turn, ["/InTurn/a/write", "/InTurn/b/write"]).await;
    let trap = arm(&program, Place::Turn, "ahead", Bug::Gate);
    let ahead = tokio::spawn(process.ingress.json("/InTurn/c/write", "ahead").ok::<()>());
    trap.wait_for_hits(1).await;
    let behind = tokio::spawn(assert_held(process.ingress.json("/InTurn/c/write", "behind")));
    wait_for_blocked(&process, 1).await;
    process.admin.json("/holds/pause", json!({ "service": "InTurn" })).ok::<Value>().await;
    behind.await.unwrap();

    trap.disarm();
    ahead.await.unwrap();
    resume_all(&process.admin).await;
    process.ingress.json("/InTurn/c/write", "later").ok::<()>().await;
    assert_tally_becomes(&process.ingress, "later", &[1]).await;
    assert_tally_becomes(&process.ingress, "behind", &[]).await;
}

#[tokio::test]
async fn many_stuck_calls_of_one_key_hold_only_that_key() {
    let program = impatient_node();
    let process = program.start();
    arm(&program, Place::Argument, "bad", Bug::Deadlock);
    // The delay keeps the messages from running.
    let send = |_| process.ingress.json("/InArgument/bad/write/send?delay=1h", "bad").expect();
    join_all((0..SIDE_THREADS).map(send)).await;
    wait_for_blocked(&process, SIDE_THREADS).await;
    assert_eq!(holds(&process.admin).await, ["stuck InArgument/bad/write"]);
}

#[tokio::test]
async fn stuck_calls_on_side_threads_hold_their_object_and_end_at_resume() {
    let program = lone_node().env("ABIDE_HANDLERS__STUCK_AFTER", "2s").env("ABIDE_HANDLERS__IDLE", "1s");
    let process = program.start();
    make_slow(&program, &process, Place::Keyless, ["/InKeyless/write"; 2]).await;
    make_slow(&program, &process, Place::Read, ["/InRead/a/read", "/InRead/b/read"]).await;
    arm(&program, Place::Keyless, "bad", Bug::Deadlock);
    arm(&program, Place::Read, "bad", Bug::Deadlock);
    let calls = ["/InKeyless/write", "/InRead/c/read"]
        .map(|path| tokio::spawn(assert_held(process.ingress.json(path, "bad").key("once"))));
    wait_for_hold(&process.admin, "stuck InRead/c/*").await;
    wait_for_hold(&process.admin, "stuck InKeyless/write").await;
    resume_all(&process.admin).await;
    for call in calls {
        call.await.unwrap();
    }
}

#[tokio::test]
async fn erased_key_on_blocked_side_thread_works_again() {
    let program = lone_node().env("ABIDE_HANDLERS__STUCK_AFTER", "1h");
    let process = program.start();
    make_slow(&program, &process, Place::Turn, ["/InTurn/a/write", "/InTurn/b/write"]).await;
    arm(&program, Place::Turn, "bad", Bug::Deadlock);
    send(&process, "/InTurn/c/write", "bad").await;
    wait_for_blocked(&process, 1).await;
    process.admin.json("/erasures", json!({ "service": "InTurn", "key": "c" })).ok::<Value>().await;
    send(&process, "/InTurn/c/write", "later").await;
    assert_tally_becomes(&process.ingress, "later", &[1]).await;
}
