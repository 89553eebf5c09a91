//! Moves a real Restate server into a node. `IMPORT_OBJECTS` sets the number of objects.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use abide_model::id::InvocationId;
use e2e::{Cli, told};
use futures_util::StreamExt as _;
use hyper::Method;

use super::*;

const ABIDE: &str = env!("CARGO_BIN_EXE_e2e-abide");

pub(super) fn moving(ledger: &Path) -> Option<Service> {
    let (folder, program) = installed("typescript", "node_modules/.bin/node")?;
    let mut command = Command::new(program);
    command.arg("moving.cjs").env("NODE_PATH", folder.join("node_modules")).env("LEDGER", ledger);
    command.env("RESTATE_LOGGING", "ERROR").current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("services"));
    Some(start_on_loopback(command, free_port()))
}

struct RestateServer {
    _process: Service,
    ingress: Http,
    admin: Http,
}

fn restate_server(folder: &Path) -> Option<RestateServer> {
    let platform = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let package = format!("node_modules/@restatedev/restate-server-linux-{platform}/bin/restate-server");
    let mut command = Command::new(installed("typescript", &package)?.1);
    let [ingress, admin, peer] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    command.env_clear().envs([("DO_NOT_TRACK", "1"), ("RESTATE_DISABLE_TELEMETRY", "true")]);
    command.envs([("RESTATE_INGRESS__BIND_ADDRESS", &ingress), ("RESTATE_ADMIN__BIND_ADDRESS", &admin)]);
    command.env("RESTATE_DEFAULT_NUM_PARTITIONS", "4").args(["--listen-mode=tcp", "--node-name=n", "--base-dir"]);
    command.arg(folder).args([format!("--bind-address={peer}"), format!("--advertised-address=http://{peer}")]);
    let [ingress, admin] = [ingress, admin].map(|address| Http::new(format!("http://{address}")));
    Some(RestateServer { _process: start(command, 0), ingress, admin })
}

impl RestateServer {
    async fn register(&self, service: &Service) {
        wait::until("Restate has the service", || async {
            let answer = self.admin.json("/deployments", json!({ "uri": service.uri })).answer().await;
            let is_ready = self.ingress.post("/Job/running").answer().await.is_ok_and(|answer| answer.status == 200);
            if is_ready { Ok(()) } else { Err(answer.map(|answer| answer.text())) }
        })
        .await;
    }

    fn import_command(&self) -> String {
        let [admin, ingress] = [&self.admin, &self.ingress].map(Http::base);
        format!("import restate {admin} --restate-ingress {ingress} --listen 127.0.0.1:{}", free_port())
    }
}

fn spawn_command(admin: &Http, line: &str) -> Service {
    let mut command = Command::new(ABIDE);
    command.args(["--admin", admin.base()]).args(line.split(' '));
    Service { child: command.stdout(Stdio::null()).spawn().unwrap(), uri: String::new() }
}

async fn until_finished(mut import: Service) {
    let deadline = Instant::now() + Duration::from_secs(600);
    while import.child.try_wait().unwrap().is_none() {
        assert!(Instant::now() < deadline, "the import does not end");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(import.child.wait().unwrap().success());
}

async fn until_cancelled(ingress: &Http, id: &str) {
    wait::until("the call is cancelled", || async {
        let status = ingress.get(&format!("/restate/invocation/{id}/output")).expect().await.status;
        if matches!(status, 404 | 409) { Ok(()) } else { Err(status) }
    })
    .await;
}

/// Returns the id of the accepted invocation.
pub(super) async fn accepted(request: e2e::http::Sent) -> String {
    let answer = request.expect().await;
    assert_eq!(answer.status, 202, "{}", answer.text());
    answer.field("invocationId").as_str().unwrap().to_owned()
}

async fn send(ingress: &Http, path: &str, argument: &str) -> String {
    accepted(ingress.json(path, argument)).await
}

async fn until_equal(ingress: &Http, path: &str, expected: Value) {
    wait::until(path, || async {
        let answer = ingress.post(path).expect().await;
        if answer.status == 200 && answer.json::<Value>() == expected { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

async fn awakeable(ingress: &Http, path: &str) -> String {
    wait::until("the key is locked", || async { ingress.post(path).ok::<Option<String>>().await.ok_or(()) }).await
}

async fn for_each<F: Future<Output = ()>>(count: usize, request: impl Fn(usize) -> F) {
    futures_util::stream::iter(0..count).for_each_concurrent(32, request).await;
}

#[tokio::test]
async fn pause_of_an_import_refuses_the_orders_of_an_operator() {
    let program = Program::new(app("bank"));
    let process = program.start();
    let pause = json!({ "service": "Account", "reason": abide_api::Hold::IMPORT_REASON });
    process.admin.json("/holds/pause", pause).ok::<Value>().await;

    for order in ["resume Account", "resume *", "pause Account"] {
        let refused = Cli::new(ABIDE, &process).run(order);
        assert!(refused.stderr.contains("is incomplete"), "{order}: {refused:?}");
    }
    assert!(process.admin.get("/now").expect().await.text().contains("wait for the import"));
    let forced: Value = process.admin.json("/holds/resume?force=true", json!({ "service": "Account" })).ok().await;
    assert_eq!(forced["remaining"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn import_that_is_killed_once_has_every_effect_exactly_once() {
    // The results then need more than one batch.
    let objects: usize = told("IMPORT_OBJECTS").unwrap_or(600);
    let some = objects / 100;
    let program = Program::new(app("bank"));
    let ledger = program.path("effects");
    let (Some(service), Some(source)) = (moving(&ledger), restate_server(&program.path("restate"))) else { return };
    let process = program.start();
    let Process { ingress, admin, .. } = &process;
    let old = &source.ingress;
    source.register(&service).await;

    for_each(objects, async |n| {
        drop(old.json(&format!("/Book/{n}/note"), format!("first {n}")).key("k").ok::<Value>().await)
    })
    .await;
    for_each(some, async |n| {
        send(old, &format!("/Order/done{n}/run/send"), "sales").await;
        old.json(&format!("/Order/done{n}/pay"), "ada").expect().await;
        old.get(&format!("/restate/workflow/Order/done{n}/attach")).ok::<Value>().await;
        send(old, &format!("/Order/open{n}/run/send"), &n.to_string()).await;
        until_equal(old, &format!("/Order/open{n}/facts"), json!([n.to_string(), null])).await;
    })
    .await;
    let mut timers = Vec::new();
    for n in 0..some {
        timers.push(send(old, "/Book/timers/note/send?delay=10h", &format!("timer {n}")).await);
    }
    // The import reads large arguments and results one at a time.
    let large = ["r", "a"].map(|letter| letter.repeat(100_000));
    old.json("/Book/large/note", &large[0]).key("k").ok::<Value>().await;
    timers.push(send(old, "/Book/large/note/send?delay=10h", &large[1]).await);
    let cancelled_timer = send(old, "/Book/timers/note/send?delay=10h", "cancelled").await;
    old.json("/restate/scope/eu/call/Book/0/note", "scoped").key("k").ok::<Value>().await;
    assert_eq!(old.post("/Book/0/refuse").key("r").expect().await.status, 422);
    accepted(old.post("/Book/locked/lock/send")).await;
    let lock = awakeable(old, "/Book/locked/awakeable").await;
    accepted(old.post("/restate/scope/eu/send/Book/locked/lock")).await;
    let scoped_lock = awakeable(old, "/restate/scope/eu/call/Book/locked/awakeable").await;
    let mut queued = Vec::new();
    for text in ["q1", "q2", "q3"] {
        queued.push(send(old, "/Book/locked/note/send", text).await);
    }
    let withdrawn = send(old, "/Book/locked/note/send", "withdrawn").await;
    timers.push(send(old, "/Book/locked/note/send?delay=10h", "kept").await);
    send(old, "/restate/scope/eu/send/Book/locked/note", "renamed").await;
    let private = source.admin.request(Method::PATCH, "/services/Job").header("content-type", "application/json");
    private.body(r#"{"public":false,"abort_timeout":"45m"}"#).ok::<Value>().await;
    let rule = source.admin.request(Method::PUT, "/limits/rules").header("content-type", "application/json");
    rule.body(r#"[{"pattern":"eu","limits":{"concurrency":7}}]"#).ok::<Value>().await;

    let cli = Cli::new(ABIDE, &process);
    let line = source.import_command();
    cli.ok("cluster config set state_bytes_max 50000");
    let refused = cli.run(&format!("{line} --dry-run"));
    assert!(refused.stderr.contains("some objects exceed 50000 bytes"), "{refused:?}");
    cli.ok("cluster config unset state_bytes_max");
    let plan = cli.ok(&format!("{line} --dry-run"));
    assert_eq!([&plan["delayed"], &plan["queued"]], [some + 3, 5], "{plan}");
    assert_eq!(plan["started"].as_array().unwrap().len(), some + 2);
    assert!(cli.run(&format!("{line} --yes")).stderr.contains("retain no journal"));
    let line = format!("{line} --allow-missing-journals");
    assert_eq!(cli.run(&line).code, 2, "it needs a confirmation");
    assert_eq!(source.admin.get("/deployments").ok::<Value>().await["deployments"].as_array().unwrap().len(), 1);
    assert_eq!(admin.get("/services/Book").expect().await.status, 404);

    // This timer becomes due on Restate or on Abide, or between the two.
    send(old, "/Book/soon/note/send?delay=2s", "soon").await;
    let spawn = |flags: &str| spawn_command(admin, &format!("{line} {flags}"));
    let killed = spawn("--yes");
    wait::until("the import has begun to copy", || async {
        let found: Value = admin.get("/invocations?filter=status=pending&limit=1").ok().await;
        if found["invocations"] == json!([]) { Err(found) } else { Ok(()) }
    })
    .await;
    drop(killed);
    let begun = Instant::now();
    let run = cli.run(&format!("{line} --yes"));
    report(&format!("import: {objects} objects in {:?}: {}", begun.elapsed(), run.document["moved"]));
    assert_eq!((run.code, run.document["started"].as_array().map(Vec::len)), (4, Some(some + 2)), "{run:?}");

    for_each(objects, async |n| {
        let first = json!([format!("first {n}")]);
        assert_eq!(ingress.json(&format!("/Book/{n}/note"), "again").key("k").ok::<Value>().await, first);
        assert_eq!(ingress.post(&format!("/Book/{n}/notes")).ok::<Value>().await, first);
    })
    .await;
    assert_eq!(ingress.json("/Book/large/note", "again").key("k").ok::<Value>().await, json!([large[0]]));
    let scoped = ingress.json("/restate/scope/eu/call/Book/0/note", "again").key("k");
    assert_eq!(scoped.ok::<Value>().await, json!(["scoped"]));
    assert_eq!(ingress.post("/Book/0/refuse").key("r").expect().await.status, 422);
    assert_eq!(ingress.json("/Order/done0/run", "sales").expect().await.status, 409);
    assert_eq!(ingress.post("/Order/done0/facts").ok::<Value>().await, json!(["sales", "ada"]));
    assert!(ingress.get("/restate/workflow/Order/done0/output").expect().await.text().contains("ada paid done0"));
    assert_eq!(ingress.post("/Job/running").expect().await.status, 400, "it stays private");
    assert_eq!(cli.ok("limits rules")["rules"][0]["limits"]["concurrency"], 7);
    for path in ["/Order/open0/pay", "/Book/locked/note", &format!("/restate/awakeables/{lock}/resolve")] {
        let refused = ingress.json(path, "lost").expect().await;
        assert!(refused.status == 503 && refused.text().contains("AB0560"), "{path}: {}", refused.text());
    }
    assert!(admin.get("/now").expect().await.text().contains(r#""kind":"import""#));
    assert_eq!(admin.get("/services/Book/state/locked").expect().await.status, 503);

    ingress.json("/Clerk/cancel", &withdrawn).expect().await;

    // The workflows on Restate must see this change, and those of their callbacks that come from Abide.
    ingress.json("/Book/0/note", "on Abide").ok::<Value>().await;
    let waiting = spawn("--wait");
    ingress.json("/Clerk/pay", "open0").expect().await;
    let result: Value = ingress.get("/restate/workflow/Order/open0/attach").ok().await;
    assert_eq!(result, json!(["first 0", "on Abide", "clerk paid open0"]));
    for_each(some - 1, async |n| drop(send(old, &format!("/Order/open{}/pay/send", n + 1), "bob").await)).await;
    assert_eq!(old.json("/Book/late/note", "late").ok::<Value>().await, json!(["late"]), "Restate forwards it");
    let forwarded = accepted(old.post("/Book/cancelled/lock/send")).await;
    awakeable(ingress, "/Book/cancelled/awakeable").await;
    for id in [&forwarded, &cancelled_timer] {
        source.admin.request(Method::PATCH, &format!("/invocations/{id}/cancel")).expect().await;
        until_cancelled(ingress, id).await;
    }
    accepted(ingress.post("/Book/new/lock/send")).await;
    let new_lock = awakeable(ingress, "/Book/new/awakeable").await;
    old.json("/Book/locked/resolve", &new_lock).expect().await;
    until_equal(ingress, "/Book/new/notes", json!(["from Restate"])).await;
    old.json(&format!("/restate/awakeables/{lock}/resolve"), "resolved").expect().await;
    ingress.json("/Clerk/unlock", &scoped_lock).expect().await;
    until_finished(waiting).await;

    let last: Value = ingress.get(&format!("/restate/invocation/{}/attach", queued[2])).ok().await;
    assert_eq!(last, json!(["resolved", "q1", "q2", "q3"]));
    until_equal(ingress, "/Book/locked/awakeable", Value::Null).await;
    until_equal(ingress, "/restate/scope/eu/call/Book/locked/notes", json!(["unlocked", "renamed"])).await;
    until_equal(ingress, "/Book/soon/notes", json!(["soon"])).await;
    for id in &timers {
        let moved = admin.request(Method::PATCH, &format!("/invocations/{id}/reschedule?delay=0s")).expect().await;
        assert_eq!(moved.status, 200, "{id} is still scheduled: {}", moved.text());
        ingress.get(&format!("/restate/invocation/{id}/attach")).ok::<Value>().await;
    }
    assert_eq!(cli.ok(&line)["moved"], json!({ "fields": 0, "results": 0, "calls": 0 }));
    assert!(!admin.get("/now").expect().await.text().contains(r#""kind":"import""#));
    assert_eq!(admin.get("/services/Job").ok::<Value>().await["abort_timeout"], "45m");
    assert_eq!(plan["without_journal"].as_array().unwrap().len(), some);

    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for line in std::fs::read_to_string(&ledger).unwrap().lines() {
        *counts.entry(line.to_owned()).or_default() += 1;
    }
    let fixed =
        ["scoped", "refused 0", "q1", "q2", "q3", "kept", "renamed", "soon", "on Abide", "late"].map(str::to_owned);
    let of_orders = (0..some).flat_map(|n| {
        let payer = if n == 0 { "clerk" } else { "bob" };
        let done = [format!("ordered done{n}"), format!("ada paid done{n}"), format!("timer {n}")];
        done.into_iter().chain([format!("ordered open{n}"), format!("{payer} paid open{n}")])
    });
    for expected in (0..objects).map(|n| format!("first {n}")).chain(of_orders).chain(fixed).chain(large) {
        assert_eq!(counts.remove(&expected), Some(1), "{expected}");
    }
    assert_eq!(counts, BTreeMap::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn signals_between_the_servers_arrive_once_and_ids_in_scopes_stay_valid() {
    let program = Program::new(app("bank"));
    let (Some(service), Some(source)) = (moving(&program.path("effects")), restate_server(&program.path("restate")))
    else {
        return;
    };
    let process = program.start();
    let Process { ingress, admin, .. } = &process;
    let old = &source.ingress;
    source.register(&service).await;
    let on_restate = accepted(old.post("/Book/old/listen/send")).await;
    old.json("/Clerk/signal", [&on_restate, "before"]).expect().await;
    until_equal(old, "/Book/old/notes", json!(["before"])).await;
    let second = accepted(old.post("/Book/second/listen/send")).await;
    let locked = accepted(old.post("/Book/locked/lock/send")).await;
    awakeable(old, "/Book/locked/awakeable").await;
    send(old, "/Order/open/run/send", "sales").await;
    until_equal(old, "/Order/open/facts", json!(["sales", null])).await;
    let mut timers = Vec::new();
    for text in ["by handler", "by operator", "by Restate", "kept"] {
        timers.push(send(old, "/restate/scope/eu/send/Book/timers/note?delay=10h", text).await);
    }
    let introspective = accepted(old.post("/restate/scope/eu/send/Book/timers/ownId?delay=10h")).await;
    let finished = accepted(old.json("/restate/scope/eu/send/Book/done/note", "done").key("k")).await;
    old.get(&format!("/restate/invocation/{finished}/attach")).ok::<Value>().await;

    let line = format!("{} --yes --allow-missing-journals", source.import_command());
    assert_eq!(Cli::new(ABIDE, &process).run(&line).code, 4);
    let import = || spawn_command(admin, &format!("{line} --wait"));
    let on_abide = accepted(ingress.post("/Book/new/listen/send")).await;
    let new_timer = send(ingress, "/Book/new/note/send?delay=10h", "never").await;
    let first_run = import();
    old.json("/Book/old/signal", [&on_abide, "a"]).expect().await;
    ingress.json("/Clerk/signal", [&second, "c"]).expect().await;
    until_equal(ingress, "/Book/new/notes", json!(["a"])).await;
    until_equal(old, "/Book/second/notes", json!(["c"])).await;
    drop(first_run);
    let second_run = import();
    for id in [&new_timer, &timers[2]] {
        old.json("/Book/old/cancel", id).expect().await;
        until_cancelled(ingress, id).await;
    }
    old.json("/Book/old/signal", [&on_abide, "b"]).expect().await;
    ingress.json("/Clerk/signal", [&second, "d"]).expect().await;
    until_equal(ingress, "/Book/new/notes", json!(["a", "b"])).await;
    until_equal(ingress, "/Book/second/notes", json!(["c", "d"])).await;
    ingress.json("/Clerk/waive", "open").expect().await;
    until_equal(ingress, "/Book/sales/notes", json!(["nobody paid open"])).await;
    ingress.json("/Clerk/cancel", &locked).expect().await;
    ingress.json("/Clerk/signal", [&on_restate, "after"]).expect().await;
    until_finished(second_run).await;
    until_equal(ingress, "/Book/old/notes", json!(["before", "after"])).await;

    for id in [&timers[0], &timers[1]] {
        assert_eq!(ingress.get(&format!("/restate/invocation/{id}/output")).expect().await.status, 470);
    }
    ingress.json("/Clerk/cancel", &timers[0]).expect().await;
    admin.request(Method::PATCH, &format!("/invocations/{}/cancel", timers[1])).expect().await;
    until_cancelled(ingress, &timers[0]).await;
    until_cancelled(ingress, &timers[1]).await;
    admin.request(Method::PATCH, &format!("/invocations/{}/reschedule?delay=0s", timers[3])).expect().await;
    assert_eq!(ingress.json("/Clerk/attach", &timers[3]).ok::<Value>().await, json!(["kept"]));
    assert_eq!(ingress.get(&format!("/restate/invocation/{finished}/attach")).ok::<Value>().await, json!(["done"]));
    admin.request(Method::PATCH, &format!("/invocations/{introspective}/reschedule?delay=0s")).expect().await;
    assert_eq!(ingress.get(&format!("/restate/invocation/{introspective}/attach")).ok::<String>().await, introspective);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reused_ids_and_queued_originals_lose_no_call_or_signal() {
    let program = Program::new(app("bank"));
    let ledger = program.path("effects");
    let (Some(service), Some(source)) = (moving(&ledger), restate_server(&program.path("restate"))) else { return };
    let process = program.start();
    let Process { ingress, admin, .. } = &process;
    let old = &source.ingress;
    source.register(&service).await;
    accepted(old.post("/Book/agent/agent/send")).await;
    let next_awakeable = async |used: &str| {
        wait::until("the agent waits", || async {
            let lines = std::fs::read_to_string(&ledger).unwrap_or_default();
            lines.lines().rfind(|line| line.starts_with("sign_")).filter(|id| *id != used).map(str::to_owned).ok_or(())
        })
        .await
    };
    let order = async |order: Value| {
        let id = next_awakeable("").await;
        old.json(&format!("/restate/awakeables/{id}/resolve"), &order).expect().await;
        if order[0] != "stop" {
            next_awakeable(&id).await;
        }
    };
    let reminder = |key| InvocationId::idempotent("Book", Some(key), "note", "k").to_string();
    let replace = async |key, delay_ms: u32| {
        order(json!(["cancel", reminder(key)])).await;
        order(json!(["remind", key, "new", delay_ms])).await;
    };
    for key in ["before", "during"] {
        order(json!(["remind", key, "old", 36_000_000])).await;
    }
    replace("before", 36_000_000).await;
    let line = format!("{} --yes", source.import_command());
    let cli = Cli::new(ABIDE, &process);
    assert_eq!(cli.run(&line).code, 4);

    // The second call runs on Abide while its original still waits in Restate's queue.
    for _ in 0..2 {
        accepted(old.post("/Book/queue/lock/send")).await;
    }
    assert_eq!(cli.run(&line).code, 4);
    let first = awakeable(ingress, "/Book/queue/awakeable").await;
    ingress.json(&format!("/restate/awakeables/{first}/resolve"), "first").expect().await;
    until_equal(ingress, "/Book/queue/notes", json!(["first"])).await;
    order(json!(["resolve", awakeable(ingress, "/Book/queue/awakeable").await, "second"])).await;
    replace("during", 1).await;
    accepted(ingress.post("/Book/withdrawn/compensate/send").key("k")).await;
    order(json!(["withdraw", "withdrawn"])).await;
    let import = spawn_command(admin, &format!("{line} --wait"));
    until_equal(ingress, "/Book/queue/notes", json!(["first", "second"])).await;
    until_equal(ingress, "/Book/during/notes", json!(["new"])).await;
    wait::until("the compensation has ended", || async {
        let notes: Vec<String> = ingress.post("/Book/withdrawn/notes").ok().await;
        if notes.last().is_some_and(|note| note == "compensated") { Ok(()) } else { Err(notes) }
    })
    .await;

    let caller = send(ingress, "/Clerk/idle/send", "agent").await;
    wait::until("the callee runs on Restate", || async {
        let listed: Value = admin.get("/invocations?filter=service=Book+handler=idle").ok().await;
        let id = listed["invocations"][0]["id"].as_str().unwrap_or("none");
        let why = admin.get(&format!("/invocations/{id}")).expect().await.text();
        if why.contains("its end on Restate") { Ok(()) } else { Err(why) }
    })
    .await;
    admin.request(Method::PATCH, &format!("/invocations/{caller}/kill")).expect().await;
    order(json!(["stop"])).await;
    until_finished(import).await;

    admin.request(Method::PATCH, &format!("/invocations/{}/reschedule?delay=0s", reminder("before"))).expect().await;
    until_equal(ingress, "/Book/before/notes", json!(["new"])).await;
}
