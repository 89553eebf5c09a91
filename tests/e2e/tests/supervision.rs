//! A node under service managers, container runtimes and load balancers.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use e2e::{Http, Process, Program, wait};
use hyper::Method;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::app;

const ABIDE: &str = env!("CARGO_BIN_EXE_e2e-abide");

async fn until_logged(process: &Process, text: &str) {
    wait::until(text, || async { if process.said().contains(text) { Ok(()) } else { Err(process.said()) } }).await;
}

async fn until_unhealthy(admin: &Http, phase: &str) {
    wait::until(phase, || async {
        match admin.get("/health").answer().await {
            Ok(answer) if answer.status == 503 && answer.text().contains(phase) => Ok(()),
            other => Err(other),
        }
    })
    .await;
}

/// Opens `count` connections and leaves them idle. Every second one sends a request first.
async fn idle_clients(http: &Http, count: usize) -> Vec<TcpStream> {
    let mut clients = Vec::new();
    for number in 0..count {
        let mut stream = TcpStream::connect(http.base().trim_start_matches("http://")).await.unwrap();
        if number % 2 == 0 {
            stream.write_all(b"GET /restate/health HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        }
        clients.push(stream);
    }
    clients
}

#[tokio::test]
async fn idle_clients_beyond_the_file_limit_do_not_block_others() {
    let own = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: own.maximum, ..own }).unwrap();
    let mut program = Program::new(app("actors")).env("ABIDE_STORAGE__CHECKPOINT_INTERVAL", "50ms");
    program.set_prelude(Some("ulimit -Sn 256; ulimit -Hn 1024"));
    let process = program.start();
    assert!(process.said().contains("limit of 1024 open files allows only 384"), "{}", process.said());

    let _idle = tokio::join!(idle_clients(&process.ingress, 5_000), idle_clients(&process.admin, 500));
    for sum in 1..=20 {
        let fresh = Http::new(process.ingress.base().to_owned());
        assert_eq!(fresh.json("/Counter/c/add", 1).ok::<i64>().await, sum);
    }
    let open = fs::read_dir(format!("/proc/{}/fd", process.id())).unwrap().count();
    assert!(open < 600, "{open} files are open");
    let metrics = process.admin.get("/metrics").expect().await.text();
    let evicted = metrics.lines().find(|line| line.contains(r#""ingress",reason="evicted""#)).unwrap();
    assert!(evicted.rsplit(' ').next().unwrap().parse::<u32>().unwrap() > 4_000, "{evicted}");
    let log = process.said();
    assert!(log.contains("closing idle connections") && log.lines().count() < 50, "{log}");
    process.stop();
}

#[tokio::test]
async fn shutdown_delay_fails_health_checks_and_keeps_serving() {
    let program = Program::new(app("actors")).env("ABIDE_INGRESS__SHUTDOWN_DELAY", "1h");
    let process = program.start();
    process.terminate();
    until_unhealthy(&process.admin, "stopping").await;
    assert_eq!(process.ingress.get("/restate/health").expect().await.status, 503);
    for sum in 1..=20 {
        let fresh = Http::new(process.ingress.base().to_owned());
        assert_eq!(fresh.json("/Counter/c/add", 1).ok::<i64>().await, sum);
    }
    process.kill();
}

#[tokio::test]
async fn starting_node_fails_health_checks_and_handles_signals() {
    let silent_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    // No other test uses this address, so the port stays free.
    let admin = TcpListener::bind("127.0.29.1:0").unwrap().local_addr().unwrap();
    let program = Program::new(app("actors"))
        .env("ABIDE_JOIN", silent_peer.local_addr().unwrap().to_string())
        .env("ABIDE_ADMIN", admin.to_string());
    let process = program.begin();
    until_unhealthy(&Http::new(format!("http://{admin}")), "starting").await;
    for (path, status) in [("/live", 200), ("/ready", 503)] {
        assert_eq!(Http::new(format!("http://{admin}")).get(path).expect().await.status, status, "{path}");
    }
    process.signal("HUP");
    process.stop();
}

/// The kernel drops signals to process 1 unless it has a handler.
#[tokio::test]
async fn process_1_stops_on_sigterm_during_startup() {
    let unshare = ["unshare", "--pid", "--fork", "--kill-child"];
    if !Command::new(unshare[0]).args(&unshare[1..]).arg("true").output().is_ok_and(|output| output.status.success()) {
        e2e::skip("PID namespaces are not permitted");
        return;
    }
    let silent_peer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut program = Program::new(app("actors")).env("ABIDE_JOIN", silent_peer.local_addr().unwrap().to_string());
    program.set_wrapper(unshare.map(str::to_owned).to_vec());
    // `/proc` belongs to the outer namespace, so it shows the id that this test can signal.
    program.set_prelude(Some("read -r pid rest </proc/self/stat; echo $pid >pid"));
    let process = program.begin();
    let _joining = tokio::time::timeout(wait::PATIENCE, silent_peer.accept()).await.unwrap().unwrap();
    let pid = fs::read_to_string(program.path("pid")).unwrap();
    assert!(Command::new("kill").args(["-TERM", pid.trim()]).status().unwrap().success());
    let ended = process.ended();
    assert!(ended.code == Some(0) && ended.stderr.contains("stopped by a signal"), "{ended:?}");
}

#[tokio::test]
async fn sighup_reloads_the_log_filter_and_certificates() {
    let mut program =
        Program::new(app("actors")).env("ABIDE_PEER__TLS", "require").env("ABIDE_PEER__CERTS", "certs/n1");
    let create = ["cluster", "certs", "create", "--node", "n1", "--dir"];
    assert!(Command::new(ABIDE).args(create).arg(program.path("certs")).output().unwrap().status.success());
    program.set_env("ABIDE_CONFIG", "abide.toml");
    let configure = |filter| fs::write(program.path("abide.toml"), format!("admin.log_filter = '{filter}'")).unwrap();
    configure("warn");
    let process = program.start();

    configure("inof");
    process.signal("HUP");
    until_logged(&process, "is not a log level").await;
    assert!(!process.said().contains("INFO"), "{}", process.said());

    configure("info");
    fs::write(program.path("certs/n1/node.pem"), "").unwrap();
    process.signal("HUP");
    until_logged(&process, "reloaded the log filter").await;
    until_logged(&process, "PE005").await;
    assert_eq!(process.ingress.json("/Counter/c/add", 1).ok::<i64>().await, 1);
    process.stop();
}

#[test]
fn systemd_is_notified_of_readiness_and_shutdown() {
    let mut command = Program::new(ABIDE);
    command.set_prelude(Some(r#"exec "$0" serve"#));
    for mut program in [Program::new(app("actors")), command] {
        let path = program.path("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_nonblocking(true).unwrap();
        let receive = || {
            let mut buffer = [0; 64];
            let length = socket.recv(&mut buffer).ok()?;
            Some(String::from_utf8_lossy(&buffer[..length]).trim().to_owned())
        };
        program.set_env("NOTIFY_SOCKET", path.to_str().unwrap());
        let process = program.start();
        assert_eq!((receive().as_deref(), receive()), (Some("READY=1"), None));
        process.stop();
        assert_eq!(receive().as_deref(), Some("STOPPING=1"));
    }
}

#[test]
fn log_in_a_file_has_no_colour() {
    let program = Program::new(app("actors")).env("RUST_LOG", "info").env("NO_COLOR", "");
    let process = program.start();
    process.terminate();
    let log = process.ended().stderr;
    assert!(log.contains("INFO") && !log.contains('\x1b'), "{log:?}");
}

#[test]
fn log_on_a_terminal_has_colour_unless_no_color_is_set() {
    // The node warns about the low limit of open files, and then exits because its port is taken.
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    for (no_color, has_colour) in [("", true), ("1", false)] {
        let mut program = Program::new(app("actors"))
            .env("ABIDE_ADMIN", taken.local_addr().unwrap().to_string())
            .env("RUST_LOG", "warn")
            .env("NO_COLOR", no_color);
        program.set_prelude(Some(r#"ulimit -n 1024; SHELL=/bin/sh exec script -qc "'$0'" /dev/null >&2"#));
        let log = program.run().stderr;
        assert!(log.contains("WARN") && log.contains('\x1b') == has_colour, "{log:?}");
    }
}

#[tokio::test]
async fn health_checks_accept_head() {
    let program = Program::new(app("actors"));
    let process = program.start();
    for (http, path) in [(&process.ingress, "/restate/health"), (&process.admin, "/health")] {
        for http in [http.clone(), Http::multiplexed(http.base().to_owned())] {
            let answer = http.request(Method::HEAD, path).expect().await;
            assert_eq!((answer.status, answer.body.len()), (200, 0), "{path}");
        }
    }
}

#[tokio::test]
async fn compressed_body_gets_415() {
    let program = Program::new(app("actors"));
    let process = program.start();
    for (http, path) in
        [(&process.ingress, "/Counter/c/add"), (&process.ingress, "/restate/lookup"), (&process.admin, "/query")]
    {
        for encoding in ["gzip", "identity, BR"] {
            let answer = http.json(path, 1).header("content-encoding", encoding).expect().await;
            assert!(answer.status == 415 && answer.text().contains(encoding), "{path}: {answer:?}");
        }
    }
    assert_eq!(process.ingress.json("/Counter/c/add", 1).header("content-encoding", "Identity").ok::<i64>().await, 1);
}
