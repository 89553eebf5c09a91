//! After SIGTERM, a node finishes requests in flight, refuses new ones and loses nothing.

use std::time::{Duration, Instant};

use abide_model::id::InvocationId;
use e2e::ledger::LedgerGate;
use e2e::look::committed;
use e2e::{Answer, Lost, Program, ledger, wait};
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::app;

/// Time that a stopping node grants to requests in flight.
const DRAIN_TIME: Duration = Duration::from_secs(5);

async fn until_line(program: &Program, prefix: &str, line: &str) {
    wait::until("the handler runs", || async {
        let lines = ledger::read(&program.ledger(), prefix);
        if lines.iter().any(|known| known == line) { Ok(()) } else { Err(lines) }
    })
    .await;
}

/// Asserts that a request in flight was answered. Returns an error if it outlasted the drain, so that the case is
/// repeated.
fn drained(answer: Result<Answer, Lost>, terminated_at: Instant) -> Result<Answer, Lost> {
    answer.inspect_err(|lost| assert!(terminated_at.elapsed() >= DRAIN_TIME, "{lost}"))
}

#[tokio::test]
async fn slow_turn_is_answered_and_later_requests_are_refused() {
    wait::until("the turn ends during the drain", stop_during_turn).await;
}

async fn stop_during_turn() -> Result<(), Lost> {
    let program = Program::new(app("actors"));
    let process = program.start();
    assert_eq!(process.ingress.json("/Counter/c/add", 41).ok::<i64>().await, 41);
    let gate = LedgerGate::close(&program.ledger());
    let slow = tokio::spawn(process.ingress.json("/Counter/c/slow", 0).answer());
    until_line(&program, "c", "slow").await;
    let address = process.ingress.base().trim_start_matches("http://");
    let mut idle = TcpStream::connect(address).await.unwrap();
    let terminated_at = Instant::now();
    process.terminate();
    wait::until("the listener is closed", || async { TcpStream::connect(address).await.err().ok_or("it accepts") })
        .await;
    let read = tokio::time::timeout(wait::PATIENCE, idle.read_u8()).await;
    assert!(matches!(read, Ok(Err(_))), "the idle connection is still open: {read:?}");
    e2e::Http::new(process.ingress.base().to_owned()).json("/Counter/late/add", 1).answer().await.unwrap_err();
    drop(gate);
    let answer = drained(slow.await.unwrap(), terminated_at)?;
    assert_eq!((answer.status, answer.json::<i64>()), (200, 42));
    let ended = process.ended();
    assert_eq!(ended.code, Some(0), "{ended:?}");

    let process = program.start();
    assert_eq!(process.ingress.get("/Counter/c/get").ok::<i64>().await, 42);
    assert_eq!(process.ingress.get("/Counter/late/get").ok::<i64>().await, 0);
    process.stop();
    Ok(())
}

#[tokio::test]
async fn flow_in_flight_completes_or_resumes_after_restart() {
    wait::until("the flow ends during the drain", stop_during_flow).await;
}

async fn stop_during_flow() -> Result<(), Lost> {
    let program = Program::new(app("actors"));
    let process = program.start();
    let plan = json!({ "steps": 4, "work_ms": 250, "gap_ms": 0 });
    let call = tokio::spawn(process.ingress.json("/Steps/f/run", plan).key("once").answer());
    until_line(&program, "f", "1").await;
    let terminated_at = Instant::now();
    process.terminate();
    let answer = drained(call.await.unwrap(), terminated_at)?;
    assert_eq!((answer.status, answer.json::<u64>()), (200, 6));
    let ended = process.ended();
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert_eq!(ledger::read(&program.ledger(), "f"), ["0", "1", "2", "3"]);
    Ok(())
}

#[tokio::test]
async fn drain_timeout_closes_connection_and_keeps_flow() {
    let program = Program::new(app("actors"));
    let process = program.start();
    let waiting = tokio::spawn(process.ingress.post("/Steps/z/wait").key("once").within(wait::PATIENCE).answer());
    let awakeable =
        wait::until("the flow waits", || async { ledger::read(&program.ledger(), "z").pop().ok_or("no line") }).await;
    // The step would run again if its commit outlasted the drain.
    let id = InvocationId::idempotent("Steps", Some("z"), "wait", "once").to_string();
    committed(&process.admin, &id, 1).await;
    process.stop();
    assert!(waiting.await.unwrap().is_err(), "there was no result yet");
    let process = program.start();
    let resolved = process.ingress.json(&format!("/restate/awakeables/{awakeable}/resolve"), "go").expect().await;
    assert_eq!(resolved.status, 202, "{}", resolved.text());
    until_line(&program, "z", "completed").await;
    assert_eq!(process.ingress.post("/Steps/z/wait").key("once").ok::<String>().await, "go");
    assert_eq!(ledger::read(&program.ledger(), "z"), [awakeable.as_str(), "completed"]);
    process.stop();
}

#[test]
fn stop_right_after_startup_exits_cleanly() {
    let program = Program::new(app("actors"));
    for _ in 0..5 {
        program.start().stop();
    }
}
