//! `--check` against a node on loopback and against its snapshots.

use std::ffi::OsString;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::ExitCode;

use abide::prelude::*;
use abide::{Config, Handlers, Registry, Running, Server, ServerBuilder};
use abide_node::check::NewBuild;
use abide_peer::certs::{CertOptions, create_ca, create_node};
use axum::Router;
use axum::routing::get;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

mod old {
    use super::*;

    #[object]
    pub(super) struct Meter {
        value: i64,
        marks: abide::Log<i64>,
    }

    #[handlers]
    impl Meter {
        pub(super) fn set(&mut self, _cx: &mut Turn, value: i64) {
            self.value = value;
            for mark in 0..value {
                self.marks.push(mark);
            }
        }

        pub(super) async fn wait(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.signal("go").await
        }
    }
}

mod new {
    use super::*;

    #[object]
    pub(super) struct Meter {
        value: u64,
        marks: abide::Log<i64>,
    }

    #[handlers]
    impl Meter {
        fn set(&mut self, _cx: &mut Turn, _value: u64) {}
    }
}

fn config(folder: &Path) -> Config {
    let mut config = Config { data: folder.join("data"), partitions: 2, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
    config
}

fn start(runtime: &Runtime, folder: &Path, configure: impl FnOnce(&mut Config)) -> Running {
    let mut config = config(folder);
    configure(&mut config);
    runtime.block_on(Server::builder().bind::<old::Meter>().config(config).start()).unwrap()
}

/// Returns the URL of a mock of the admin API.
fn serve_mock(runtime: &Runtime, router: Router) -> String {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(async { axum::serve(listener, router).await });
    url
}

/// Checks as `main` does, so the check knows that `node` runs the same program.
fn passes(server: ServerBuilder, node: &Running, flags: &[&str]) -> bool {
    let url = node.admin_url();
    let code = server.serve_with(["--check", &url].iter().chain(flags).map(OsString::from));
    assert_ne!(code, ExitCode::from(2));
    code == ExitCode::SUCCESS
}

/// Returns the exit code and the output of a build with `T`.
fn check<T: Handlers>(flags: &[&str]) -> (u8, String) {
    let build = NewBuild::of(Registry::builder().bind::<T>().build());
    let flags: Vec<_> = flags.iter().map(OsString::from).collect();
    let mut out = Vec::new();
    let code = abide_node::check::run(&build, &flags, &mut out);
    (code, String::from_utf8(out).unwrap())
}

fn check_json<T: Handlers>(source: &str, flags: &[&str]) -> (u8, Value) {
    let (code, out) = check::<T>(&[&["--check", source, "--json"][..], flags].concat());
    (code, serde_json::from_str(&out).unwrap())
}

#[track_caller]
fn assert_unchecked((code, report): (u8, Value), expected: &str) {
    assert!(code == 2 && report["error"].as_str().unwrap().contains(expected), "{code}: {report}");
}

fn create_snapshots(node: &Running) {
    let mut admin = TcpStream::connect(node.admin()).unwrap();
    let request =
        "POST /cluster/snapshots HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    admin.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    admin.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

/// Overwrites the start of each snapshot part below `folder`, and keeps its size.
fn damage_parts(folder: &Path) {
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            damage_parts(&path);
        } else if std::fs::metadata(&path).unwrap().len() > 4_000 {
            std::fs::File::options().write(true).open(&path).unwrap().write_all(&[0; 64]).unwrap();
        }
    }
}

#[test]
fn node_and_its_snapshots_give_the_same_findings() {
    let runtime = Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    let location = backup.to_str().unwrap();
    let node = start(&runtime, folder.path(), |config| config.snapshot.to = location.to_owned());
    runtime.block_on(async {
        let meter = |key| node.client().object::<old::Meter>(key);
        meter("a").set(5_000).await.unwrap();
        meter("b").set(-1).await.unwrap();
        meter("c").wait().send().await.unwrap();
    });
    let url = node.admin_url();
    let (code, live) = check_json::<new::Meter>(&url, &[]);
    let ids: Vec<_> = live["findings"].as_array().unwrap().iter().map(|finding| &finding["id"]).collect();
    assert_eq!((code, json!(ids)), (1, json!(["unreadable:Meter.value", "stuck:Meter.wait"])), "{live}");
    assert_eq!((&live["read"]["entries"], &live["rollback"]["verdict"]), (&json!(5_000), &json!("unsafe")));

    let (code, text) = check::<old::Meter>(&["--check", &url]);
    assert!(code == 0 && text.contains("Deploy:   safe"), "{text}");
    assert!(text.contains("roll back to it, your verdict is `Deploy`"), "{text}");
    assert_eq!(check_json::<old::Meter>(&url, &["--require-rollback"]).0, 1);
    assert_eq!(check_json::<old::Meter>(&url, &["--require-rollback", "--accept", "unknown:Meter.flows"]).0, 0);
    let serve = Server::builder().bind::<new::Meter>().serve_with([format!("--check={url}").into()]);
    assert_eq!(serve, ExitCode::from(1));

    create_snapshots(&node);
    runtime.block_on(node.stop());
    let (code, saved) = check_json::<new::Meter>(location, &[]);
    assert_eq!((code, &saved["findings"], &saved["read"]), (1, &live["findings"], &live["read"]));
    assert_eq!(saved["rollback"]["verdict"], "unknown");
    assert_eq!(check_json::<old::Meter>(location, &[]).0, 0);
    damage_parts(&backup);
    assert_unchecked(check_json::<old::Meter>(location, &[]), "cannot read p");
}

#[test]
fn passed_check_explains_its_risks_only_on_request() {
    let runtime = Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let node = start(&runtime, folder.path(), |_| {});
    let url = node.admin_url();

    let (code, summary) = check::<old::Meter>(&["--check", &url]);
    assert!(code == 0 && summary.lines().count() == 5, "{summary}");
    assert!(
        summary.contains("Risks of a rollback: unknown:Meter.flows\n") && summary.contains("--details"),
        "{summary}"
    );

    for (flag, expected) in [("--details", 0), ("--require-rollback", 1)] {
        let (code, details) = check::<old::Meter>(&["--check", &url, flag]);
        assert!(code == expected && details.contains("Remedy: test them"), "{details}");
    }
    runtime.block_on(node.stop());
}

#[test]
fn missing_dependency_fails_the_check_and_the_start() {
    #[service]
    struct Mailer {
        _relay: abide::Provided<std::net::SocketAddr>,
    }

    #[handlers]
    impl Mailer {
        fn mail(&self, _cx: &mut Turn) {}
    }

    let runtime = Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let refused = runtime.block_on(Server::builder().bind::<Mailer>().config(config(folder.path())).start());
    assert!(format!("{:?}", refused.err().unwrap()).contains("SocketAddr"));

    let node = start(&runtime, folder.path(), |_| {});
    assert_unchecked(check_json::<Mailer>(&node.admin_url(), &[]), "SocketAddr");
    assert!(passes(Server::builder().bind::<old::Meter>().bind::<Mailer>().provide(node.admin()), &node, &[]));
    runtime.block_on(node.stop());
}

#[test]
fn closed_node_needs_its_authority_and_a_token() {
    let runtime = Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let certs = folder.path().join("certs");
    create_ca(&certs, CertOptions::for_ca()).unwrap();
    let files = create_node(&certs, &certs, None, &["127.0.0.1".to_owned()], CertOptions::for_node()).unwrap();
    let node = start(&runtime, folder.path(), |config| {
        config.auth.required = true;
        config.admin.tls_cert.clone_from(&files.certificate);
        config.admin.tls_key.clone_from(&files.key);
    });
    let url = node.admin_url();
    let ca = files.ca.to_str().unwrap();
    let token_file = folder.path().join("data/admin-token");
    assert_unchecked(check_json::<old::Meter>(&url, &[]), "certificate");
    assert_unchecked(check_json::<old::Meter>(&url, &["--ca", ca, "--token", "wrong"]), "role `read`");
    let (code, report) = check_json::<old::Meter>(&url, &["--ca", ca, "--token-file", token_file.to_str().unwrap()]);
    assert_eq!(code, 0, "{report}");
    runtime.block_on(node.stop());
}

#[test]
fn unusable_source_or_flag_exits_with_2() {
    let runtime = Runtime::new().unwrap();
    let serve = |router| serve_mock(&runtime, router);
    let earlier_release = serve(Router::new());
    assert_unchecked(check_json::<old::Meter>(&earlier_release, &[]), "pass the location of its snapshots");
    let index = async || export_index().to_string();
    let empty_pages = serve(Router::new().route("/export", get(index)).route("/export/0", get(async || "")));
    assert_unchecked(check_json::<old::Meter>(&empty_pages, &[]), "incomplete");

    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("missing");
    assert_unchecked(check_json::<old::Meter>(missing.to_str().unwrap(), &[]), "no snapshots");
    assert!(!missing.exists());
    assert_unchecked(check_json::<old::Meter>("x", &["--data", "y"]), "`--data` is not a flag");
    assert_eq!(check::<old::Meter>(&["--check"]).0, 2);
    assert!(check::<old::Meter>(&["--check", "--help"]).1.contains("--require-rollback"));
}

#[test]
fn identical_program_passes_require_rollback_only_with_the_same_bindings() {
    let runtime = Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let node = start(&runtime, folder.path(), |_| {});
    assert!(passes(Server::builder().bind::<old::Meter>(), &node, &["--require-rollback"]));
    assert!(!passes(Server::builder().bind::<new::Meter>(), &node, &["--require-rollback"]));
    runtime.block_on(node.stop());
}

/// Returns the answer to `GET /export` of one node without code.
fn export_index() -> serde_json::Value {
    json!({
        "partitions": 1, "nodes": 1, "deployed": [], "code": null, "declared_indexes": [], "has_other_builds": false,
        "switches_once": false, "columns": {},
    })
}

/// A page with only `is_last`.
const LAST_PAGE: &[u8] = &[15 << 3, 1];

#[test]
fn cluster_with_different_programs_has_an_unknown_risk() {
    let runtime = Runtime::new().unwrap();
    for has_other_builds in [false, true] {
        let mut index = export_index();
        index["nodes"] = json!(3);
        index["code"] = json!({ "kept": [], "current": [], "public_indexes": [] });
        index["has_other_builds"] = json!(has_other_builds);
        let index = index.to_string();
        let export = Router::new().route("/export", get(async move || index));
        let url = serve_mock(&runtime, export.route("/export/0", get(async || LAST_PAGE)));
        let (code, report) = check_json::<old::Meter>(&url, &[]);
        assert_eq!(code, 0, "{report}");
        assert_eq!(report["rollback"]["risks"][0]["id"] == "unknown:", has_other_builds, "{report}");
    }
}

#[test]
fn dead_letter_of_a_record_without_a_key_is_no_finding() {
    // A page with a dead letter (kind 4) for `Meter/set`, whose target is exclusive and has no key.
    const PAGE: &[u8] = b"\x1a\x12\x08\x04\x1a\x0e\x0a\x05Meter\x12\x03set\x20\x01\x78\x01";
    let runtime = Runtime::new().unwrap();
    let index = async || export_index().to_string();
    let export = Router::new().route("/export", get(index)).route("/export/0", get(async || PAGE));
    let (code, report) = check_json::<old::Meter>(&serve_mock(&runtime, export), &[]);
    assert_eq!((code, &report["findings"]), (0, &json!([])), "{report}");
    assert_ne!(report["read"]["dead_letters"], 0);
}

mod texts {
    use super::*;

    #[object]
    pub(super) struct Patient {
        name: String,
        visits: abide::Log<String>,
    }

    #[handlers]
    impl Patient {
        pub(super) fn set(&mut self, _cx: &mut Turn, text: String) {
            self.visits.push(text.clone());
            self.name = text;
        }

        pub(super) async fn read(&self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.run("read", || async { Ok("private result".to_owned()) }).await?;
            cx.signal("go").await
        }

        pub(super) async fn tell(&self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.object::<Self>("other").set("private message".to_owned()).send();
            cx.signal("go").await
        }
    }
}

mod numbers {
    use super::*;

    #[object]
    pub(super) struct Patient {
        name: u64,
        visits: abide::Log<u64>,
    }

    #[handlers]
    impl Patient {
        fn set(&mut self, _cx: &mut Turn, _number: u64) {}

        async fn read(&self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.run("read", || async { Ok(1_u64) }).await?;
            cx.signal("go").await
        }

        async fn tell(&self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.object::<Self>("other").set(1).send();
            cx.signal("go").await
        }
    }
}

#[test]
fn report_quotes_stored_values_only_on_request() {
    let runtime = Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let server = Server::builder().bind::<texts::Patient>().config(config(folder.path()));
    let node = runtime.block_on(server.start()).unwrap();
    runtime.block_on(async {
        let patient = |key| node.client().object::<texts::Patient>(key);
        patient("a").set("private state".to_owned()).await.unwrap();
        patient("b").set("private argument".to_owned()).send_after(Duration::from_secs(3_600)).await.unwrap();
        patient("c").read().send().await.unwrap();
        patient("d").tell().send().await.unwrap();
    });
    let url = node.admin_url();
    let expected = ["unreadable:Patient.name", "unreadable:Patient.visits", "stuck:Patient.set"];
    let expected = [&expected[..], &["stuck:Patient.read", "stuck:Patient.tell"]].concat();

    // The flows cause their findings once they have journaled their first commands.
    let mut reports = (0..6_000).map(|_| {
        std::thread::sleep(Duration::from_millis(10));
        check::<numbers::Patient>(&["--check", &url]).1
    });
    let text = reports.find(|text| expected.iter().all(|id| text.contains(id))).unwrap();
    let json = check_json::<numbers::Patient>(&url, &[]).1.to_string();
    for report in [text, json] {
        assert!(!report.contains("private") && report.contains("invalid type: string, expected u64"), "{report}");
    }

    let (_, shown) = check::<numbers::Patient>(&["--check", &url, "--show-values"]);
    for value in ["private state", "private argument", "private result", "private message"] {
        assert!(shown.contains(value), "{value}: {shown}");
    }
    runtime.block_on(node.stop());
}

#[cfg(feature = "postgres")]
#[test]
fn postgres_column_that_changes_its_type_or_view_fails_the_check() {
    use abide::Postgres;

    #[object(name = "Meter")]
    struct Renamed {
        #[serde(alias = "value")]
        reading: i64,
        #[serde(alias = "marks")]
        ticks: abide::Log<i64>,
    }

    #[handlers]
    impl Renamed {
        fn set(&mut self, _cx: &mut Turn, _value: i64) {}
    }

    let runtime = Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    // The check needs no database, so this one never answers.
    let database = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let target = Postgres::new(format!("postgres://app@{}/app", database.local_addr().unwrap()));
    let old = |target| Server::builder().bind::<old::Meter>().project::<old::Meter>(target);
    let node = runtime.block_on(old(target).config(config(folder.path())).start()).unwrap();

    let unset = || Postgres::from_env("METER_DATABASE_URL");
    assert!(passes(old(unset()), &node, &[]));
    assert!(!passes(old(unset().name("gauge")), &node, &[]));
    assert!(passes(Server::builder().bind::<Renamed>().project::<Renamed>(unset()), &node, &[]));
    let retyped = || Server::builder().bind::<new::Meter>().project::<new::Meter>(unset());
    assert!(!passes(retyped(), &node, &[]));
    assert!(passes(retyped(), &node, &["--accept", "changed:Meter.column(meter.value)"]));
    runtime.block_on(node.stop());
}
