//! The history, the earlier state and the repair of objects, from a continuous backup in a folder.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use abide_api::{Cluster, Time};
use abide_model::id::Millis;
use e2e::played::{Field, Played, SET_STATE, message};
use e2e::{Cli, Process, Program, files, transactions, wait};
use serde_json::{Value, json};

use super::ABIDE;
use crate::app;

fn program(name: &str) -> Program {
    let program = Program::new(app(name));
    let store = program.path("backups").display().to_string();
    let settings = [("ABIDE_SNAPSHOT__WINDOW", "1h"), ("ABIDE_SNAPSHOT__KEY", "plain"), ("ABIDE_PARTITIONS", "2")];
    settings
        .into_iter()
        .fold(program.env("ABIDE_SNAPSHOT__TO", store), |program, (name, value)| program.env(name, value))
}

fn cli(program: &Program, node: &Process) -> Cli {
    Cli::new(ABIDE, node).env("ABIDE_SNAPSHOT__TO", program.path("backups").display().to_string())
}

fn clock() -> Time {
    Time(Millis(Millis::of(SystemTime::UNIX_EPOCH.elapsed().unwrap())))
}

/// Returns a time between the earlier and the later changes.
async fn moment() -> String {
    let time = clock();
    tokio::time::sleep(Duration::from_millis(2)).await;
    json!(time).as_str().unwrap().to_owned()
}

async fn until_uploaded(node: &Process) {
    let now = clock();
    wait::within(wait::PATIENCE, Duration::from_millis(50), "the store has all changes", || async {
        let backup = node.admin.get("/cluster").ok::<Cluster>().await.backups.continuous;
        let range = backup.as_ref().and_then(|backup| backup.ranges.last());
        if range.is_some_and(|range| range.until >= now) { Ok(()) } else { Err(backup) }
    })
    .await;
}

async fn start(program: &Program) -> Process {
    let node = program.start();
    until_uploaded(&node).await;
    node
}

async fn call(node: &Process, path: &str, input: Value) {
    let answer = node.ingress.json(path, input).header("x-api-key", "secret").expect().await;
    assert_eq!(answer.status, 200, "{path}: {answer:?}");
}

async fn show(node: &Process, key: &str) -> Value {
    node.ingress.get(&format!("/Member/{key}/show")).ok().await
}

/// Runs `abide state` without a node, and returns its exit code and output.
fn offline(program: &Program, line: &str) -> (i32, String) {
    // A bound socket that does not listen refuses connections, and keeps other tests from the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let mut command = Command::new(ABIDE);
    command
        .args(["--admin", &socket.local_addr().unwrap().to_string(), "state"])
        .args(line.split(' '))
        .stdin(Stdio::null());
    let output = command.env("ABIDE_SNAPSHOT__TO", program.path("backups")).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Returns the documents of one kind in the output of `history --json`.
fn lines(output: &str, kind: &str) -> Vec<Value> {
    let documents = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    documents.filter_map(|document| document.get(kind).cloned()).collect()
}

/// Returns the handler, the input and the differences of `field` for each change.
fn summary(output: &str, field: &str) -> Value {
    let one = |change: Value| {
        let differences = change["differences"].as_array().unwrap().iter().filter(|it| it["field"] == field);
        let differences = Vec::from_iter(differences.map(|it| json!([it["entry"], it["old"], it["new"]])));
        json!([change["causes"][0]["handler"], change["causes"][0]["input"], differences])
    };
    lines(output, "change").into_iter().map(one).collect()
}

fn keys(list: &Value) -> Vec<&str> {
    BTreeSet::from_iter(list["first"].as_array().unwrap().iter().map(|key| key.as_str().unwrap())).into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn history_across_a_restart_has_each_change_with_its_cause() {
    let program = program("members");
    let node = start(&program).await;
    call(&node, "/Member/ada/join", json!(["a\u{9b}@x", 1])).await;
    call(&node, "/Account/ada/deposit", json!(100)).await;
    let joined = moment().await;
    call(&node, "/Member/ada/order", json!(5)).await;
    call(&node, "/Account/ada/transfer", json!({ "to": "bob", "amount": 10 })).await;
    wait::until("the transfer arrives", || async {
        let balance = node.ingress.get("/Account/bob/balance").ok::<i64>().await;
        if balance == 10 { Ok(()) } else { Err(balance) }
    })
    .await;
    node.kill();

    let node = program.start();
    let cli = cli(&program, &node);
    call(&node, transactions::RUN, transactions::transfer("ada", "bob", 20)).await;
    cli.ok("state set Account ada balance=1");
    cli.ok("state set-entry Member ada orders 0 8");
    cli.ok("--yes state clear Account ada --all");
    let plan = &cli.ok(&format!("state restore Account bob --as-of {joined} --dry-run"))["plan"];
    let crossings = Vec::from_iter(plan["crossings"]["first"].as_array().unwrap().iter().map(|it| &it["kind"]));
    assert_eq!(json!([crossings, plan["delete"]["first"]]), json!([["received", "transaction"], ["bob"]]));
    let plan = &cli.ok(&format!("state restore Account --changed-by deposit --as-of {joined} --dry-run"))["plan"];
    assert_eq!(keys(&plan["restore"]), ["bob"]);
    node.stop();

    let (code, ada) = offline(&program, "history Account ada --json --since 2d");
    let expected = json!([
        ["deposit", 100, [[null, null, 100]]],
        ["transfer", { "to": "bob", "amount": 10 }, [[null, 100, 90]]],
        ["withdraw", 20, [[null, 90, 70]]],
        ["abide:edit", null, [[null, 70, 1]]],
        ["abide:edit", null, [[null, 1, null]]],
    ]);
    assert_eq!((code, summary(&ada, "balance")), (0, expected), "{ada}");
    assert_eq!(lines(&ada, "unknown")[0]["reason"], "the backup begins later");
    assert!(!ada.contains("secret"));
    let (ada, bob) = (lines(&ada, "change"), lines(&offline(&program, "history Account bob --json").1, "change"));
    assert_eq!(bob[0]["causes"][0]["invoked_by"], ada[1]["causes"][0]["invocation_id"]);
    let transaction = &ada[2]["causes"][0]["transaction"];
    assert!(transaction.is_string() && *transaction == bob[1]["causes"][0]["transaction"]);
    assert_eq!(ada[4]["deleted"], true);

    let (_, member) = offline(&program, &format!("history Member ada --json --since {joined}"));
    assert_eq!(summary(&member, "orders"), json!([["order", 5, [[5, null, 9]]], ["abide:edit", null, [[0, 7, 8]]]]));
    let (_, text) = offline(&program, &format!("history Member ada --until {joined}"));
    assert!(text.matches("inv_").count() == 1 && text.contains(r#"email: (none) → "a\u{9b}@x""#), "{text}");
    let (_, text) = offline(&program, &format!("entries Member ada orders --as-of {joined}"));
    assert_eq!(text, "KEY  VALUE\n0    7\n");
    let (code, text) = offline(&program, "get Account ada --as-of 2d");
    assert!(code == 3 && text.contains("the nearest moments are from"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_names_handlers_of_deployments_and_expiries() {
    let program = program("members");
    let node = start(&program).await;
    let cart = json!({ "name": "Cart", "ty": "VIRTUAL_OBJECT", "handlers": [{ "name": "add" }] });
    let manifest =
        json!({ "minProtocolVersion": 5, "maxProtocolVersion": 6, "protocolMode": "BIDI_STREAM", "services": [cart] });
    let mut played = Played::start(&manifest).await;
    assert_eq!(node.admin.json("/deployments", json!({ "uri": played.uri })).expect().await.status, 201);
    call(&node, "/Visit/k/touch", json!(1)).await;
    let run = async {
        let mut attempt = played.attempt().await;
        attempt.journal().await;
        attempt.say(SET_STATE, &[(1, Field::Text("count")), (3, Field::Bytes(&message(&[(1, Field::Text("3"))])))]);
        attempt.finish("null");
    };
    tokio::join!(call(&node, "/Cart/k/add", json!("tea")), run);
    wait::until("the state expires", || async {
        let state = node.admin.get("/services/Visit/state/k").ok::<Value>().await;
        if state["fields"] == json!({}) { Ok(()) } else { Err(state) }
    })
    .await;
    until_uploaded(&node).await;
    node.kill();
    let history = |service| summary(&offline(&program, &format!("history {service} k --json")).1, "count");
    assert_eq!(history("Cart"), json!([["add", "tea", [[null, null, 3]]]]));
    assert_eq!(history("Visit"), json!([["touch", 1, [[null, null, 1]]], ["abide:expiry", null, [[null, 1, null]]]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn victim_whose_correct_change_was_undone_is_listed_with_a_later_time() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    call(&node, "/Account/ada/deposit", json!(100)).await;
    let released = moment().await;
    for key in ["ada", "bob"] {
        call(&node, &format!("/Account/{key}/deposit"), json!(50)).await;
    }
    moment().await;
    call(&node, "/Account/ada/withdraw", json!(50)).await;
    cli.ok("--yes state clear Account bob --all");
    for (handler, victim) in [("withdraw", "ada"), ("abide:edit", "bob")] {
        let report = cli.ok(&format!("state restore Account --changed-by {handler} --as-of {released} --dry-run"));
        assert_eq!(report["plan"]["later_times"]["first"][0]["key"], victim, "{report}");
    }
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn erased_key_returns_only_if_its_erasure_is_undone() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    call(&node, "/Member/ada/join", json!(["private@x", 2])).await;
    let joined = moment().await;
    let before = show(&node, "ada").await;
    let id = cli.ok("--yes erase Member ada")["id"].as_str().unwrap().to_owned();
    let repair = format!("--yes state restore Member --prefix a --as-of {joined}");
    let report = cli.ok(&repair);
    assert_eq!((&report["restored"], &report["plan"]["erased"]["first"][0]["erasure"]), (&json!(0), &json!(id)));
    assert!(!report.to_string().contains("private"));
    assert_eq!(report["plan"]["erased"], json!({ "count": 1, "first": [{ "erasure": id, "count": 1 }] }));
    let named = cli.ok(&format!("state restore Member ada --as-of {joined} --dry-run"));
    assert_eq!(named["plan"]["erased"]["first"][0]["key"], "ada");
    for line in ["history Member ada".to_owned(), format!("get Member ada --as-of {joined}")] {
        let (_, text) = offline(&program, &line);
        assert!(text.contains(&id) && !text.contains("private"), "{text}");
        let (code, text) = offline(&program, &format!("{line} --undo-erasure {id}"));
        assert!(code == 0 && text.contains("private@x"), "{text}");
    }
    // A copy of the store may receive a segment before the record of its erasure.
    for cluster in fs::read_dir(program.path("backups")).unwrap() {
        let records = cluster.unwrap().path().join("erasures");
        if records.exists() {
            fs::remove_dir_all(records).unwrap();
        }
    }
    assert_eq!(cli.ok(&repair)["plan"]["erased"], report["plan"]["erased"]);
    let (_, text) = offline(&program, &format!("get Member ada --as-of {joined}"));
    assert!(text.contains(&id) && !text.contains("private"), "{text}");
    assert_eq!(cli.ok(&format!("{repair} --undo-erasure {id}"))["restored"], 1);
    assert_eq!(show(&node, "ada").await, before);
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_repair_keeps_later_changes_and_refuses_ages() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    call(&node, "/Member/ada/add", json!(1)).await;
    let good = moment().await;
    call(&node, "/Member/ada/add", json!(2)).await;
    let until = format!("--as-of {good} --changed-by add --until 0s");
    let open = format!("--as-of {good} --changed-by add");
    for (flags, advice) in
        [("--as-of 1s", "use `--as-of 2"), (until.as_str(), "use `--until 2"), (open.as_str(), "needs `--until`")]
    {
        let told = cli.run(&format!("--yes state restore Member ada {flags}"));
        assert!(told.code == 2 && format!("{told:?}").contains(advice), "{told:?}");
    }
    let repair = format!("--yes state restore Member ada --as-of {good}");
    assert_eq!(cli.ok(&repair)["restored"], 1);
    call(&node, "/Member/ada/add", json!(4)).await;
    let repeated = cli.run(&repair);
    assert_eq!((repeated.code, keys(&repeated.document["plan"]["repaired"])), (0, vec!["ada"]), "{repeated:?}");
    assert_eq!(cli.ok("state get Member ada")["fields"]["points"], 5);
    assert_eq!(cli.ok(&format!("{repair} --overwrite"))["restored"], 1);
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_lists_a_message_that_has_not_run_on_its_restored_receiver() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    call(&node, "/Account/x1/deposit", json!(100)).await;
    let good = moment().await;
    call(&node, "/Account/x2/deposit", json!(1)).await;
    cli.ok("--yes pause Account/deposit --reason test");
    call(&node, "/Account/x1/transfer", json!({ "to": "x2", "amount": 10 })).await;
    let plan = &cli.ok(&format!("state restore Account --prefix x --as-of {good} --dry-run"))["plan"];
    assert_eq!(keys(&plan["restore"]), ["x1", "x2"]);
    assert_eq!(json!([plan["crossings"]["count"], plan["crossings"]["first"][0]["kind"]]), json!([1, "sent"]));
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_of_another_cluster_is_read_only_by_its_id_and_never_repairs() {
    let (saved, other) = (program("members"), program("members"));
    let node = start(&saved).await;
    let id = node.admin.get("/cluster").ok::<Cluster>().await.cluster_id.unwrap();
    call(&node, "/Member/ada/add", json!(1)).await;
    let good = moment().await;
    until_uploaded(&node).await;
    node.kill();

    let node = other.start();
    let cli = cli(&saved, &node);
    let get = format!("state get Member ada --as-of {good}");
    let repair = format!("--yes state restore Member ada --as-of {good}");
    for line in [&get, &repair, &format!("{repair} --cluster {id} --overwrite")] {
        let refused = cli.run(line);
        assert_eq!(refused.code, 2, "{refused:?}");
    }
    assert_eq!(cli.ok(&format!("{get} --cluster {id}"))["fields"]["points"], 1);
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn store_without_the_newest_segments_is_refused() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    call(&node, "/Member/ada/add", json!(1)).await;
    let good = moment().await;
    until_uploaded(&node).await;
    let copy = program.path("copy");
    for (path, content) in files::snapshot(&program.path("backups")) {
        let target = copy.join(path.strip_prefix(program.path("backups")).unwrap());
        if let Some(content) = content {
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            fs::write(target, content).unwrap();
        }
    }
    cli.ok("--yes erase Member ada");
    for verb in ["get", "restore"] {
        let told = cli.run(&format!("--yes state {verb} Member ada --as-of {good} --from {}", copy.display()));
        assert!(told.code == 1 && told.stderr.contains("outdated copy"), "{told:?}");
    }
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_overtakes_a_paused_turn_and_lists_a_begun_flow() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    for key in ["turn", "flow", "begun"] {
        call(&node, &format!("/Member/{key}/join"), json!([format!("{key}@x"), 1])).await;
    }
    let good = moment().await;
    call(&node, "/Member/early/add", json!(1)).await;
    moment().await;
    // The restore of `turn` must reserve its earlier address.
    for (key, email) in [("turn", "spoiled@x"), ("flow", "flow@x"), ("begun", "begun@x"), ("early", "early@x")] {
        call(&node, &format!("/Member/{key}/spoil"), json!(email)).await;
    }
    let repair = format!("--yes state restore Member --changed-by Member/spoil --until {}", moment().await);
    cli.ok("--yes pause Member/add --reason test");
    cli.ok("--yes pause Member/order --reason test");
    for path in ["/Member/turn/add/send", "/Member/flow/order/send", "/Member/begun/hold/send"] {
        assert_eq!(node.ingress.json(path, 5).expect().await.status, 202);
    }
    wait::until("the flow has begun", || async {
        let shown = show(&node, "held").await;
        if shown[0] == "held@x" { Ok(()) } else { Err(shown) }
    })
    .await;

    let told = cli.run(&format!("{repair} --as-of {good}"));
    let plan = &told.document["plan"];
    assert_eq!((told.code, &told.document["restored"]), (1, &json!(1)), "{told:?}");
    assert_eq!(keys(&plan["waiting"]), ["turn"]);
    let held = &plan["held"]["first"];
    assert_eq!([&held[0]["key"], &held[1]["key"]], ["begun", "flow"]);
    let later = plan["later_times"]["first"][0]["as_of"].as_str().unwrap();
    assert_eq!(cli.ok(&format!("{repair} early --as-of {later}"))["restored"], 1);
    assert_eq!(show(&node, "early").await, json!([null, 1, 0, []]));
    cli.ok(&format!("--yes invocations kill {}", held[1]["invocation_id"].as_str().unwrap()));
    let repeated = cli.run(&format!("{repair} --as-of {good}")).document;
    assert_eq!((&repeated["restored"], keys(&repeated["plan"]["repaired"])), (&json!(1), vec!["early"]), "{repeated}");
    cli.ok("--yes resume Member/add");
    wait::until("the message has run on the restored state", || async {
        let shown = show(&node, "turn").await;
        if shown == json!(["turn@x", 5, 7, ["joined"]]) { Ok(()) } else { Err(shown) }
    })
    .await;
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn history_of_the_whole_window_names_the_flag_that_shortens_it() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    let since = moment().await;
    assert!(cli.run("state history Member ada").stderr.contains("--since"));
    assert!(!cli.run(&format!("state history Member ada --since {since}")).stderr.contains("--since"));
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_service_or_handler_is_refused() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    let time = moment().await;
    for line in [
        format!("state get Membr ada --as-of {time}"),
        "state history Membr ada".to_owned(),
        format!("state restore Member --changed-by spiol --as-of {time} --dry-run"),
    ] {
        let told = cli.run(&line);
        assert_eq!(told.code, 3, "{told:?}");
    }
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_restart_on_an_empty_disk_leaves_no_gap() {
    let mut program = program("members").env("ABIDE_SNAPSHOT__RESTORE", "if-empty");
    fs::create_dir(program.path("backups")).unwrap();
    let node = start(&program).await;
    call(&node, "/Member/ada/join", json!(["ada@x", 1])).await;
    let good = moment().await;
    node.stop();
    program.set_env("ABIDE_DATA", program.path("second").display().to_string());
    let node = start(&program).await;
    let cli = cli(&program, &node);
    call(&node, "/Member/ada/spoil", json!("spoiled@x")).await;
    let repair = format!("--yes state restore Member --changed-by spoil --as-of {good} --until {}", moment().await);
    assert_eq!(cli.ok(&repair)["restored"], 1);
    node.stop();
    let (code, text) = offline(&program, &format!("history Member ada --since {good}"));
    assert!(code == 0 && !text.contains("gap"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_that_omits_a_referred_collection_is_refused() {
    let program = program("members");
    let node = program.start();
    // The base64 of a reference to the collection 0.
    let reference = "eyIkY29sbGVjdGlvbiI6IjAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwIiwiZm9ybWF0IjoxfQ==";
    let body = json!({ "key": "ada", "version": "absent.1", "as_of": clock(), "fields": { "orders": reference }, "collections": [] });
    let answer = node.admin.json("/services/Member/restore", body).expect().await;
    assert!(answer.status == 400 && format!("{answer:?}").contains("omits"), "{answer:?}");
    node.stop();
}

fn segments(program: &Program) -> BTreeSet<PathBuf> {
    let is_segment = |path: &Path| path.ancestors().nth(3).is_some_and(|folder| folder.ends_with("log"));
    let files = files::snapshot(&program.path("backups")).into_iter().filter(|(_, content)| content.is_some());
    files.map(|(path, _)| path).filter(|path| is_segment(path)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_segment_is_reported_and_history_resumes_at_the_next_cut() {
    let program = program("members");
    let node = start(&program).await;
    call(&node, "/Member/ada/add", json!(1)).await;
    until_uploaded(&node).await;
    let sound = segments(&program);
    call(&node, "/Member/ada/add", json!(2)).await;
    let lost = moment().await;
    until_uploaded(&node).await;
    let damaged = &segments(&program) - &sound;
    cli(&program, &node).ok("snapshot create");
    call(&node, "/Member/ada/add", json!(4)).await;
    until_uploaded(&node).await;
    node.kill();
    for path in damaged {
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    let (code, output) = offline(&program, "history Member ada --json");
    let expected = json!([["add", 1, [[null, null, 1]]], ["add", 4, [[null, 3, 7]]]]);
    assert_eq!((code, summary(&output, "points")), (1, expected), "{output}");
    assert!(lines(&output, "unknown")[0]["reason"].as_str().unwrap().contains("lacks entries"), "{output}");
    let (code, text) = offline(&program, &format!("get Member ada --as-of {lost}"));
    assert!(code == 1 && text.contains("RS012"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_under_concurrent_writes_restores_only_its_plan_once() {
    let program = program("members");
    let node = start(&program).await;
    let cli = cli(&program, &node);
    // The large map needs chunks.
    for (key, orders) in [("a", 2), ("b", 2_500), ("busy", 1), ("later", 1)] {
        call(&node, &format!("/Member/{key}/join"), json!([format!("{key}@x"), orders])).await;
    }
    let before = [show(&node, "a").await, show(&node, "b").await];
    let good = moment().await;
    call(&node, "/Member/b/spoil", json!("b@spoiled")).await;
    wait::until("the value is released", || async {
        let answer = node.ingress.json("/Member/a/spoil", "b@x").expect().await;
        if answer.status == 200 { Ok(()) } else { Err(answer) }
    })
    .await;
    for key in ["busy", "later", "new"] {
        call(&node, &format!("/Member/{key}/spoil"), json!(format!("{key}@spoiled"))).await;
    }
    call(&node, "/Member/later/add", json!(5)).await;
    let spoiled = show(&node, "b").await;

    let repair = format!("--yes state restore Member --changed-by spoil --as-of {good} --until {}", moment().await);
    let is_done = AtomicBool::new(false);
    let mut added = 0;
    let writes = async {
        while !is_done.load(Ordering::Relaxed) {
            call(&node, "/Member/busy/add", json!(1)).await;
            added += 1;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let repairs = async {
        let cli = self::cli(&program, &node);
        let lines = [repair.clone(), format!("--yes state restore Member busy --as-of {good}")];
        let told = tokio::task::spawn_blocking(move || lines.map(|line| cli.run(&line))).await.unwrap();
        is_done.store(true, Ordering::Relaxed);
        told
    };
    let ((), [first, busy]) = tokio::join!(writes, repairs);
    let plan = &first.document["plan"];
    assert_eq!((first.code, &first.document["restored"]), (1, &json!(3)), "{first:?}");
    assert_eq!((keys(&plan["delete"]), keys(&plan["skipped"])), (vec!["new"], vec!["busy", "later"]));
    assert_eq!([show(&node, "a").await, show(&node, "b").await], before);
    assert_eq!(cli.ok("state get Member new")["fields"], json!({}));
    assert_eq!((busy.code, &busy.document["remaining"]), (1, &json!(1)), "{busy:?}");
    assert_eq!(show(&node, "busy").await[1], added);

    let version = cli.ok("state get Member b")["version"].take();
    let second = cli.run(&repair);
    assert!(!second.stderr.contains("repeat"), "{second:?}");
    let second = second.document;
    assert_eq!((&second["restored"], &second["remaining"]), (&json!(0), &json!(2)), "{second}");
    assert_eq!(cli.ok("state get Member b")["version"], version);
    assert_eq!(cli.ok(&format!("{repair} --prefix l --overwrite"))["plan"]["overwrite"]["first"], json!(["later"]));
    assert_eq!(show(&node, "later").await, json!(["later@x", 0, 7, ["joined"]]));

    let [as_of, until] = ["as_of", "until"].map(|name| first.document["undo"][name].as_str().unwrap());
    let undo = format!("--yes state restore Member --changed-by abide:restore --as-of {as_of} --until {until}");
    assert_eq!(cli.ok(&undo)["restored"], 3);
    assert_eq!(show(&node, "b").await, spoiled);
    let undone = cli.ok(&format!("{repair} --dry-run"));
    assert_eq!(undone["plan"]["repaired"]["count"], 0, "{undone}");
    node.stop();
}

/// Compares without regard to the kind of white space. `…` matches anything.
fn matches(text: &str, pattern: &str) -> bool {
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    let (text, pattern) = (format!("^{}$", words(text)), format!("^{}$", words(pattern)));
    pattern.split('…').try_fold(text.as_str(), |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

/// A comment or a block of text after a command is its output.
#[tokio::test(flavor = "multi_thread")]
async fn guide_runs_as_written() {
    let page = include_str!("../../../../ops/manual/src/operate/repair.md");
    let mut blocks = page.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap());
    let mut program = Program::new(app("bank"));
    let flags = Vec::from_iter(blocks.next().unwrap().1.split_once(" -- ").unwrap().1.split_whitespace());
    for [flag, value] in flags.as_chunks().0 {
        let is_path = ["--data", "--snapshot.to"].contains(flag);
        let value = if is_path { program.path(value).display().to_string() } else { (*value).to_owned() };
        program.set_env(&format!("ABIDE_{}", flag[2..].replace('.', "__").to_uppercase()), value);
    }
    let node = start(&program).await;
    // Each line runs in a new shell, so a file keeps the variables.
    fs::write(program.path("variables"), "").unwrap();
    let mut printed = String::new();
    for (language, block) in blocks {
        if language == "text" {
            assert!(matches(&printed, block), "expected:\n{block}\nprinted:\n{printed}");
            continue;
        }
        for line in block.lines() {
            let (line, expected) = line.split_once("  # ").unwrap_or((line, "…"));
            let line = line.replace("curl localhost:8080", &format!("curl --fail {}", node.ingress.base()));
            let script = format!(
                "set -ae; abide() {{ '{ABIDE}' \"$@\"; }}; . ./variables\n{line}\nexport -p | grep -E ' (released|stopped|ABIDE_SNAPSHOT__TO)=' > variables"
            );
            let mut shell = Command::new("bash");
            shell.args(["-c", &script]).current_dir(program.path("")).env("ABIDE_ADMIN", node.admin.base());
            let output = shell.stdin(Stdio::null()).output().unwrap();
            printed = String::from_utf8_lossy(&output.stdout).into_owned();
            assert!(output.status.success() && matches(&printed, expected), "`{line}`: {output:?}");
        }
    }
    node.stop();
}
