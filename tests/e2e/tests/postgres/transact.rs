//! Steps in Postgres transactions.

use e2e::cluster::Plan;
use e2e::postgres::TestPostgres;
use e2e::{Answer, Cli, Http, Process, Program, wait};
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::app;

const ABIDE: &str = env!("CARGO_BIN_EXE_e2e-abide");
const HELD_COMMITS: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
const LOCK_WAITS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";

struct InvoiceDatabase(TestPostgres);

impl InvoiceDatabase {
    async fn start() -> Option<Self> {
        let postgres = TestPostgres::start().await?;
        let client = postgres.client().await;
        for statement in [
            "CREATE TABLE invoices (id bigserial, customer text, \
             idle_timeout text DEFAULT current_setting('idle_in_transaction_session_timeout'))",
            "ALTER SYSTEM SET synchronous_commit = local",
            "ALTER SYSTEM SET synchronous_standby_names = 'absent'",
            "SELECT pg_reload_conf()",
        ] {
            client.batch_execute(statement).await.unwrap();
        }
        // The checkpointer puts the list of standbys into force. This uses a new connection, because the server
        // forwards the reload before it accepts one.
        postgres.rows("CHECKPOINT").await;
        Some(Self(postgres))
    }

    fn program(&self) -> Program {
        Program::new(app("billing")).env("DATABASE_URL", self.0.url())
    }

    async fn invoices(&self, customer: &str) -> Vec<f64> {
        let ids = self.0.rows(&format!("SELECT id FROM invoices WHERE customer = '{customer}' ORDER BY id")).await;
        ids.iter().map(|id| id.parse().unwrap()).collect()
    }

    /// Starts a flow, and returns its id once its commit is in flight.
    async fn hold_commit(&self, node: &Process, handler: &str, mut plan: Value) -> String {
        plan["fault"] = json!("HeldCommit");
        let id = send(&node.ingress, handler, plan).await;
        self.0.wait_for(&format!("SELECT count(*) {HELD_COMMITS}"), &["1"]).await;
        id
    }

    /// Completes the held commit, and closes its connection without a response.
    async fn lose_response(&self) {
        assert_eq!(self.0.rows(&format!("SELECT pg_terminate_backend(pid, 30000) {HELD_COMMITS}")).await, ["t"]);
    }

    /// Blocks inserts into `table` until the result is dropped.
    async fn lock(&self, table: &str) -> Client {
        let client = self.0.client().await;
        client.batch_execute(&format!("BEGIN; LOCK {table} IN SHARE MODE")).await.unwrap();
        client
    }

    async fn wait_blocked(&self, transactions: usize) {
        self.0.wait_for(LOCK_WAITS, &[&transactions.to_string()]).await;
    }

    /// Accepts more than `minimum` inserts, because each unplanned change of the leader adds one.
    async fn wait_blocked_inserts(&self, minimum: usize) {
        self.0.wait_for(&format!("SELECT ({LOCK_WAITS} AND query LIKE 'INSERT%') >= {minimum}"), &["t"]).await;
    }

    /// Asserts that the customer has one invoice, and that the flow has returned its id.
    async fn assert_billed_once(&self, ingress: &Http, flow: &str, customer: &str) {
        let id: f64 = result(ingress, flow).await.json();
        assert_eq!(self.invoices(customer).await, [id], "{customer}");
    }
}

async fn send(ingress: &Http, handler: &str, plan: Value) -> String {
    ingress.json(&format!("/Trial/{handler}/send"), plan).expect().await.invocation()
}

async fn result(ingress: &Http, flow: &str) -> Answer {
    wait::until("the flow has a result", || async {
        let answer = ingress.get(&format!("/restate/invocation/{flow}/attach")).expect().await;
        if matches!(answer.status, 503 | 504) { Err(answer.text()) } else { Ok(answer) }
    })
    .await
}

/// Returns the message of an ended flow's failure, as operators see it.
async fn stored_failure(node: &Process, flow: &str) -> String {
    let details: Value = node.admin.get(&format!("/invocations/{flow}")).ok().await;
    details["outcome"]["failure"]["message"].to_string()
}

fn order(node: &Process, verb: &str, flow: &str) {
    Cli::new(ABIDE, node).ok(&format!("--yes inv {verb} {flow}"));
}

#[tokio::test]
async fn steps_behind_pgbouncer_commit_once_and_failed_ones_roll_back() {
    let Some(mut database) = InvoiceDatabase::start().await else { return };
    let program = Program::new(app("billing")).env("DATABASE_URL", database.0.start_bouncer().await);
    let node = program.start();
    // These steps all find the table missing.
    let plans = vec![json!({ "customer": "many", "attempts": 1 }); 20];
    let mut ids: Vec<f64> = node.ingress.json("/Trial/many", plans).ok().await;
    ids.sort_by(f64::total_cmp);
    assert_eq!(database.invoices("many").await, ids);
    assert_eq!(database.0.rows("SELECT DISTINCT idle_timeout FROM invoices").await, ["30s"]);

    for (fault, status, text) in [("Terminal", 402, "no credit"), ("Retryable", 500, "busy"), ("Nan", 500, "NaN")] {
        let plan = json!({ "customer": "failed", "fault": fault, "attempts": 2 });
        let flow = send(&node.ingress, "once", plan).await;
        assert_eq!(result(&node.ingress, &flow).await.status, status, "{fault}");
        let failure = stored_failure(&node, &flow).await;
        assert!(failure.contains(text), "{fault}: {failure}");
    }
    assert!(database.invoices("failed").await.is_empty());
    assert_eq!(
        database.0.rows("SELECT count(value), count(failure) FROM abide_steps.results WHERE length(step) = 32").await,
        ["20|3"]
    );
}

#[tokio::test]
async fn interrupted_step_returns_its_true_outcome() {
    let Some(mut database) = InvoiceDatabase::start().await else { return };
    // The cancellations below must give up on their blocked steps.
    let program = database.program().env("ABIDE_HANDLERS__STOP_WAIT", "0s");
    let node = program.start();

    let flow = database.hold_commit(&node, "once", json!({ "customer": "crash" })).await;
    node.kill();
    let node = program.start();
    database.wait_blocked(1).await;
    database.lose_response().await;
    database.assert_billed_once(&node.ingress, &flow, "crash").await;

    // On a slow machine, the step can time out before its commit. Another flow then repeats the case.
    let flow = e2e::wait::until("a commit begins before its timeout", || async {
        let plan = json!({ "customer": "late", "fault": "HeldCommit", "timeout_ms": 3_000 });
        let flow = send(&node.ingress, "once", plan).await;
        let is_held = e2e::wait::until("the commit is held or the step times out", || async {
            let is_held = database.0.rows(&format!("SELECT count(*) {HELD_COMMITS}")).await == ["1"];
            let output = node.ingress.get(&format!("/restate/invocation/{flow}/output")).expect().await;
            if is_held || output.status == 408 { Ok(is_held) } else { Err(output) }
        })
        .await;
        if is_held { Ok(flow) } else { Err(flow) }
    })
    .await;
    database.wait_blocked(1).await;
    database.lose_response().await;
    database.assert_billed_once(&node.ingress, &flow, "late").await;

    // The flow sees the cancellation exactly once, and keeps the step's value.
    for handler in ["continued", "joined"] {
        let flow = database.hold_commit(&node, handler, json!({ "customer": handler })).await;
        order(&node, "cancel", &flow);
        database.wait_blocked(1).await;
        database.lose_response().await;
        assert_eq!(result(&node.ingress, &flow).await.json::<[u16; 3]>(), [200, 409, 200], "{handler}");
        assert_eq!(database.invoices(handler).await.len(), 1);
    }

    let lock = database.lock("invoices").await;
    let flow = send(&node.ingress, "continued", json!({ "customer": "early" })).await;
    database.wait_blocked(1).await;
    order(&node, "cancel", &flow);
    database.wait_blocked(2).await;
    drop(lock);
    assert_eq!(result(&node.ingress, &flow).await.json::<[u16; 3]>(), [409, 200, 200]);
    let plan = json!({ "customer": "early", "fault": "Retryable", "attempts": 100, "timeout_ms": 50 });
    assert_eq!(node.ingress.json("/Trial/once", plan).expect().await.status, 408);
    let plan = json!({ "customer": "early", "fault": "Rollback" });
    assert!(node.ingress.json("/Trial/once", plan).expect().await.text().contains("ran COMMIT or ROLLBACK"));
    assert!(database.invoices("early").await.is_empty());

    let flow = database.hold_commit(&node, "once", json!({ "customer": "last attempt", "attempts": 1 })).await;
    database.0.kill();
    database.0.restart().await;
    database.assert_billed_once(&node.ingress, &flow, "last attempt").await;
}

#[tokio::test]
async fn result_serves_only_its_flow_and_outlasts_pauses_and_restores() {
    let Some(database) = InvoiceDatabase::start().await else { return };
    let program = database.program();
    let node = program.start();
    let other_program = database.program();
    let other = other_program.start();
    let bill = |node: &Process| node.ingress.json("/Billing/bill", "ada").key("same").expect();
    let reused = bill(&node).await.header("x-restate-id").to_owned();
    assert_eq!(bill(&other).await.json::<i64>(), 2, "another cluster has its own rows");
    other.stop();
    order(&node, "purge", &reused);
    assert_eq!(bill(&node).await.json::<i64>(), 3, "a reused id has its own rows");

    let paused = database.hold_commit(&node, "once", json!({ "customer": "paused" })).await;
    order(&node, "pause", &paused);
    let offline = Cli::new(ABIDE, &node);
    node.stop();
    database.lose_response().await;

    // The first step of a process starts a cleanup. One cleanup marks a row, and a later one removes it.
    database.0.rows("UPDATE abide_steps.results SET ended = false").await;
    let rows = "SELECT encode(value, 'escape'), ended, due_at > now() + interval '6 days' FROM abide_steps.results \
                WHERE value < '5' ORDER BY 1";
    for expected in [&["1|t|t", "2|f|f", "3|t|t", "4.0|f|f"][..], &["2|f|f", "4.0|f|f"]] {
        database.0.rows("UPDATE abide_steps.results SET due_at = now() - interval '1 year'").await;
        let node = program.start();
        node.ingress.json("/Billing/bill", "bob").ok::<i64>().await;
        database.0.wait_for(rows, expected).await;
        node.stop();
    }

    let store = program.path("snapshots");
    offline.ok(&format!("snapshot create --data {} --to {}", program.data().display(), store.display()));
    let restored = database.program();
    offline.ok(&format!("cluster restore --from {} --data {}", store.display(), restored.data().display()));
    for program in [program, restored] {
        let node = program.start();
        order(&node, "resume", &paused);
        database.assert_billed_once(&node.ingress, &paused, "paused").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_repeats_no_step() {
    let Some(database) = InvoiceDatabase::start().await else { return };
    let plan = Plan::new(app("billing")).env("DATABASE_URL", database.0.url()).env("ABIDE_PARTITIONS", "1");
    let mut cluster = plan.start(3).await;

    // The leader freezes inside its transaction, and wakes while its successor waits for the row.
    let lock = database.lock("invoices").await;
    let flow = send(&cluster.node(0).ingress, "once", json!({ "customer": "frozen" })).await;
    database.wait_blocked_inserts(1).await;
    let leader = cluster.leader_of("p0").await;
    cluster.pause(leader);
    database.wait_blocked_inserts(2).await;
    drop(lock);
    cluster.resume(leader);
    database.assert_billed_once(&cluster.node(0).ingress, &flow, "frozen").await;
    cluster.wait_healthy().await;

    // Without a quorum, the leader cannot tell a new row from one that the cleanup has removed.
    let lock = database.lock("abide_steps.results").await;
    let flow = send(&cluster.node(0).ingress, "once", json!({ "customer": "cut off" })).await;
    database.wait_blocked_inserts(1).await;
    let leader = cluster.leader_of("p0").await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.into_iter().for_each(|place| cluster.kill(place));
    drop(lock);
    database.0.wait_for("SELECT count(*) FROM pg_locks WHERE relation = 'abide_steps.results'::regclass", &["0"]).await;
    assert!(database.invoices("cut off").await.is_empty());
    cluster.restart_at_once(&followers);
    database.assert_billed_once(&cluster.node(0).ingress, &flow, "cut off").await;
}

/// Waits until the flow's description contains all of `texts`.
async fn wait_for_report(node: &Process, flow: &str, texts: &[&str]) {
    wait::until(&format!("the flow reports {texts:?}"), || async {
        let report = node.admin.get(&format!("/invocations/{flow}")).expect().await.text();
        if texts.iter().all(|text| report.contains(text)) { Ok(()) } else { Err(report) }
    })
    .await;
}

#[tokio::test]
async fn droppable_ambiguous_or_oversized_step_is_refused_and_a_dropped_one_pauses() {
    let Some(database) = InvoiceDatabase::start().await else { return };
    let program = database.program();
    let node = program.start();
    let plan = json!({ "customer": "refused" });
    assert_eq!(node.ingress.json("/Trial/raced", &plan).ok::<[u16; 3]>().await, [500; 3]);
    assert_eq!(node.ingress.json("/Trial/oversized", &plan).expect().await.status, 413);
    assert!(database.invoices("refused").await.is_empty());

    for (rounds, statuses) in [
        (json!([["a", "b"]]), [200, 200]),
        (json!([["serial"], ["serial"]]), [200, 200]),
        (json!([["same", "same"]]), [200, 500]),
    ] {
        assert_eq!(node.ingress.json("/Trial/staggered", &rounds).ok::<[u16; 2]>().await, statuses, "{rounds}");
    }
    assert_eq!(database.invoices("serial").await.len(), 2);
    assert_eq!(database.invoices("same").await.len(), 1);

    let flow = send(&node.ingress, "dropped", json!({ "fault": "HeldCommit" })).await;
    wait_for_report(&node, &flow, &["\"paused\"", "may have committed"]).await;
}

#[tokio::test]
async fn step_runs_again_after_a_restart_redrive_or_erasure_but_not_after_a_deploy() {
    let Some(database) = InvoiceDatabase::start().await else { return };
    let mut program = database.program().env("ABIDE_RETENTION__JOURNAL", "1h");
    let node = program.start();
    let cli = Cli::new(ABIDE, &node);
    let count = |customer| format!("SELECT count(*) FROM invoices WHERE customer = '{customer}'");

    let flow = send(&node.ingress, "once", json!({ "customer": "restarted" })).await;
    database.assert_billed_once(&node.ingress, &flow, "restarted").await;
    let mut confirmation = String::new();
    for (from, invoices) in [(2, 1), (0, 2)] {
        let restart = node
            .admin
            .request(hyper::Method::PATCH, &format!("/invocations/{flow}/restart-as-new?from={from}{confirmation}"))
            .ok::<Value>()
            .await;
        let repeat = restart["new_invocation_id"].as_str().unwrap();
        confirmation = format!("&again={repeat}");
        let id: f64 = result(&node.ingress, repeat).await.json();
        let all = database.invoices("restarted").await;
        assert_eq!((all.len(), all.last()), (invoices, Some(&id)));
    }

    // The stored failure of the first invocation must not decide the second.
    database.0.rows("ALTER TABLE invoices ADD CONSTRAINT closed CHECK (customer <> 'redriven')").await;
    let flow = send(&node.ingress, "once", json!({ "customer": "redriven", "attempts": 1 })).await;
    assert!(!result(&node.ingress, &flow).await.text().contains("violates"), "the caller is no operator");
    let failure = stored_failure(&node, &flow).await;
    assert_eq!(failure.matches("violates check constraint").count(), 1, "{failure}");
    database.0.rows("ALTER TABLE invoices DROP CONSTRAINT closed").await;
    cli.ok("deadletters redrive --service Trial -y");
    database.0.wait_for(&count("redriven"), &["1"]).await;

    // The erasure rolls the open transaction back, and the same request then counts as new.
    let lock = database.lock("invoices").await;
    let pay = |path| node.ingress.json(path, json!({ "customer": "erased" }));
    pay("/Payer/ada/once/send").expect().await;
    database.wait_blocked(1).await;
    cli.ok("erase Payer ada --yes");
    drop(lock);
    let id: f64 = pay("/Payer/ada/once").ok().await;
    assert_eq!(database.invoices("erased").await, [id]);

    let flow = database.hold_commit(&node, "changed", json!({ "customer": "deployed" })).await;
    node.kill();
    database.lose_response().await;
    program.set_env("BILLING_BUILD", "retyped");
    let node = program.start();
    wait_for_report(&node, &flow, &["a value of another type"]).await;
    node.kill();
    program.set_env("BILLING_BUILD", "renamed");
    let node = program.start();
    wait_for_report(&node, &flow, &["\"paused\"", "another name has committed"]).await;
    node.kill();
    program.set_env("BILLING_BUILD", "extended");
    let node = program.start();
    order(&node, "resume", &flow);
    database.assert_billed_once(&node.ingress, &flow, "deployed").await;

    let flow = database.hold_commit(&node, "moved", json!({ "customer": "moved" })).await;
    node.kill();
    database.lose_response().await;
    program.set_env("BILLING_BUILD", "renamed");
    wait_for_report(&program.start(), &flow, &["\"paused\"", "another name has committed"]).await;
    assert_eq!(database.invoices("moved").await.len(), 1);
}

#[tokio::test]
async fn step_with_its_own_role_or_settings_commits_durably_or_names_the_cause() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let setup = format!(
        "CREATE ROLE tenant; CREATE ROLE app LOGIN PASSWORD '{}' IN ROLE tenant;
         ALTER ROLE app SET synchronous_commit = off; CREATE SCHEMA abide_steps AUTHORIZATION app;
         CREATE TABLE invoices (id int UNIQUE INITIALLY DEFERRED, customer text); CREATE TABLE seen (line text);
         GRANT ALL ON invoices, seen TO tenant;
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           INSERT INTO seen VALUES (concat_ws(' ', current_user, current_setting(TG_ARGV[0]))); RETURN NULL; END $$;
         CREATE CONSTRAINT TRIGGER note AFTER INSERT ON invoices INITIALLY DEFERRED
           FOR EACH ROW EXECUTE FUNCTION note('transaction_isolation')",
        e2e::postgres::PASSWORD
    );
    postgres.rows(&setup).await;
    let program = Program::new(app("billing")).env("DATABASE_URL", postgres.url().replace("tester", "app"));
    let database = InvoiceDatabase(postgres);
    let node = program.start();
    let watch_commits = "CREATE TRIGGER note AFTER UPDATE OF value ON abide_steps.results \
                         FOR EACH ROW EXECUTE FUNCTION note('synchronous_commit')";
    for (statements, status, text) in [
        ("SET LOCAL ROLE tenant; INSERT INTO invoices VALUES (1)", 200, ""),
        (watch_commits, 200, ""),
        ("SET ROLE tenant; SET LOCAL synchronous_commit = off; INSERT INTO invoices VALUES (2)", 200, ""),
        ("INSERT INTO invoices VALUES (1)", 422, "SQLSTATE 23505"),
        ("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", 500, ".isolation(level)"),
        ("SET TRANSACTION READ ONLY", 500, "use `cx.run`"),
    ] {
        let answer = node.ingress.json("/Trial/sql", statements).expect().await;
        assert!(answer.status == status && answer.text().contains(text), "{statements}: {}", answer.text());
    }
    assert_eq!(database.0.rows("SELECT DISTINCT line FROM seen ORDER BY 1").await, ["app on", "tenant serializable"]);

    let warning = "ran COMMIT itself";
    assert!(!node.said().contains(warning));
    assert_eq!(node.ingress.json("/Trial/sql", "COMMIT").expect().await.status, 200);
    let has_warned = || async { node.said().contains(warning).then_some(()).ok_or("no warning") };
    e2e::wait::within(e2e::wait::PATIENCE, std::time::Duration::from_millis(30), warning, has_warned).await;

    // Overlapping serializable steps do not conflict in the table of results.
    let lock = database.lock("invoices").await;
    let mut flows = Vec::new();
    for _ in 0..3 {
        flows.push(send(&node.ingress, "sql", json!("INSERT INTO invoices VALUES (NULL)")).await);
    }
    database.wait_blocked(flows.len()).await;
    // A timeout ends a statement that still waits.
    assert_eq!(node.ingress.json("/Trial/once", json!({ "timeout_ms": 300 })).expect().await.status, 408);
    drop(lock);
    for flow in flows {
        let answer = result(&node.ingress, &flow).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
}

/// A session keeps the setting of its start, as a connection keeps its server when the address moves to the new primary.
#[tokio::test]
async fn read_only_connections_are_replaced_after_a_failover() {
    let Some(mut database) = InvoiceDatabase::start().await else { return };
    let operator = database.0.client().await;
    // The first step also finds the table missing.
    for route in ["direct", "pgbouncer"] {
        operator.batch_execute("ALTER DATABASE postgres SET default_transaction_read_only = on").await.unwrap();
        let url = if route == "direct" { database.0.url() } else { database.0.start_bouncer().await };
        let node = Program::new(app("billing")).env("DATABASE_URL", url).start();
        let flow = send(&node.ingress, "once", json!({ "customer": route })).await;
        wait_for_report(&node, &flow, &["in a read-only transaction"]).await;
        operator.batch_execute("ALTER DATABASE postgres RESET default_transaction_read_only").await.unwrap();
        database.assert_billed_once(&node.ingress, &flow, route).await;
    }
}
