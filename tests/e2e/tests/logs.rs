//! The formats of the log, the ids in the lines of handlers, and a reader that stalls.

use std::fs::File;
use std::io::Read as _;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use e2e::{Program, wait};
use serde_json::Value;

use crate::app;

const TRACE: &str = "0123456789abcdef0123456789abcdef";
const TEXT: &str = "two\nlines \"}";

fn parse(log: &str) -> Vec<Value> {
    log.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"))).collect()
}

#[tokio::test]
async fn lines_of_turns_and_steps_carry_their_ids() {
    for format in ["text", "JSON"] {
        let program = Program::new(app("life")).env("ABIDE_LOG__FORMAT", format);
        let node = program.start();
        for path in ["/Diary/note", "/Diary/ponder"] {
            let request =
                node.ingress.json(path, TEXT).header("traceparent", format!("00-{TRACE}-00000000000000c1-00"));
            let (id, log) = (request.expect().await.header("x-restate-id").to_owned(), node.said());
            let line = log.lines().rfind(|line| line.contains("noted")).unwrap();
            if format == "text" {
                assert!(line.contains(&format!(" invocation_id={id} trace_id={TRACE} ")), "{line}");
            } else {
                let line = &parse(line)[0];
                assert_eq!([&line["invocation_id"], &line["trace_id"], &line["fields"]["text"]], [&id, TRACE, TEXT]);
            }
        }
    }
}

#[tokio::test]
async fn json_log_with_a_panic_or_a_failed_start_has_only_json() {
    let mut program = Program::new(app("life")).env("ABIDE_LOG__FORMAT", "json").env("RUST_LOG", "info");
    let node = program.start();
    let id = node.ingress.post("/Job/a/stumble/send").expect().await.invocation();
    wait::until("the attempt has failed", || async { node.said().find("an attempt failed").ok_or("not yet") }).await;
    program.set_log("second".to_owned());
    assert_eq!(parse(&program.run().stderr).last().unwrap()["level"], "ERROR");
    node.terminate();
    let lines = parse(&node.ended().stderr);
    let own: Vec<_> = lines.iter().filter(|line| line["invocation_id"] == id).collect();
    assert_eq!(own.iter().map(|line| &line["level"]).collect::<Vec<_>>(), ["ERROR", "WARN"], "{lines:#?}");
    assert!(own[0]["fields"]["message"].as_str().unwrap().contains("not today"));
}

#[tokio::test]
async fn refused_origin_or_host_is_logged_once_with_its_remedy() {
    let program = Program::new(app("life"));
    let node = program.start();
    for _ in 0..3 {
        for (name, value) in [("origin", "https://app.example"), ("host", "node.example")] {
            assert_eq!(node.ingress.json("/Diary/note", "hi").header(name, value).expect().await.status, 403);
        }
    }
    node.terminate();

    let log = node.ended().stderr;
    let lines: Vec<_> = log.lines().filter(|line| line.contains("refused a request")).collect();
    assert_eq!(lines.len(), 2, "{log}");
    assert!(lines[0].contains("`https://app.example`") && lines[0].contains("`ingress.origins`"), "{log}");
    assert!(lines[1].contains("`node.example`") && lines[1].contains("`ingress.hosts`"), "{log}");
}

/// Returns a program whose standard error is a pipe that has no reader yet.
fn piped_program(format: &str) -> Program {
    let mut program = Program::new(app("life")).env("ABIDE_LOG__FORMAT", format).env("RUST_BACKTRACE", "0");
    program.set_prelude(Some("ulimit -c 0; mkfifo pipe; exec 2<>pipe"));
    program
}

/// Reads the pipe until the process ends, more slowly than the process can write.
fn read_slowly(program: &Program) -> JoinHandle<String> {
    let pipe = File::open(program.path("pipe")).unwrap();
    thread::spawn(move || {
        let mut log = Vec::new();
        while (&pipe).take(32 << 10).read_to_end(&mut log).unwrap() > 0 {
            thread::sleep(Duration::from_millis(10));
        }
        String::from_utf8(log).unwrap()
    })
}

#[tokio::test]
async fn unread_log_blocks_no_handler_and_counts_its_dropped_lines() {
    const NOTES: usize = 30;
    for format in ["text", "json"] {
        let program = piped_program(format);
        let node = program.start();
        for _ in 0..NOTES {
            assert_eq!(node.ingress.json("/Diary/note", "x".repeat(50_000)).expect().await.status, 200);
        }
        let id = node.ingress.post("/Job/a/stumble/send").expect().await.invocation();
        wait::until("the panic has failed the attempt", || async {
            node.admin.get(&format!("/invocations/{id}")).expect().await.text().find("not today").ok_or("not yet")
        })
        .await;
        let metrics = node.admin.get("/metrics").expect().await.text();
        let counted = metrics.lines().find_map(|line| line.strip_prefix("abide_log_lines_dropped_total ")).unwrap();

        let reader = read_slowly(&program);
        node.stop();
        let log = reader.join().unwrap();
        let written = log.matches("noted").count();
        assert!(written < NOTES && written + counted.parse::<usize>().unwrap() >= NOTES, "{written}, {counted}");
        assert!(log.contains("dropped log lines"));
    }
}

#[tokio::test]
async fn slow_reader_receives_all_lines_of_a_dying_process_in_order() {
    for (format, ending) in [("text", "exit"), ("text", "abort"), ("json", "abort")] {
        let program = piped_program(format);
        let node = program.start();
        let reader = read_slowly(&program);
        // The process may end before it responds.
        let _ = node.ingress.json("/Diary/quit", ending).answer().await;
        assert_ne!(node.ended().code, Some(0));
        let log = reader.join().unwrap();
        let (before_panic, _) = log.split_once("last words").expect("the log has the panic");
        let numbers = before_panic.split("farewell ").skip(1).map(|rest| rest[..1_000].parse::<u32>().unwrap());
        assert_eq!(numbers.collect::<Vec<_>>(), Vec::from_iter(0..500), "{format}, {ending}");
    }
}

#[test]
fn failed_start_writes_its_cause_to_a_pipe() {
    let mut program = Program::new(app("life"));
    program.set_prelude(Some(r#"touch data; "$0" 2>&1 | cat >&2; exit"#));
    let log = program.run().stderr;
    assert!(log.contains("error: "), "{log}");
}
