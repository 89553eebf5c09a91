//! `POST /query` and `abide sql` on real nodes.

mod indexes;
mod journals;
mod transactions;

use abide_api::QueryTable;
use e2e::cluster::Plan;
use e2e::{Cli, Http, Program, Sent, wait};
use serde_json::{Value, json};

const BANK: &str = env!("CARGO_BIN_EXE_e2e-sql");

fn query(admin: &Http, text: &str) -> Sent {
    admin.json("/query", json!({ "query": text })).header("accept", QueryTable::MEDIA_TYPE)
}

pub(crate) async fn rows(admin: &Http, text: &str) -> Value {
    query(admin, text).ok::<Value>().await["rows"].take()
}

pub(crate) async fn until_rows(admin: &Http, text: &str, expected: Value) {
    wait::until(text, || async {
        let answer = query(admin, text).expect().await;
        if answer.json::<Value>()["rows"] == expected { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

/// Creates 12 accounts with 78 in total, 12 results, one failure with a dead letter, and 3 scheduled invocations.
async fn fill(ingress: &Http, admin: &Http) {
    for number in 0..13 {
        ingress.json(&format!("/Account/k{number}/deposit/send"), number).expect().await.invocation();
    }
    for number in 0..3 {
        ingress.json(&format!("/Account/k{number}/deposit/send?delay=1h"), 1).expect().await.invocation();
    }
    assert_filled(admin).await;
}

async fn assert_filled(admin: &Http) {
    // The first form reads counters, and the second one reads rows.
    for count in ["count(*)", "count(id)"] {
        let text = format!("SELECT status, {count} FROM sys_invocation GROUP BY 1 ORDER BY 1");
        until_rows(admin, &text, json!([["completed", 13], ["scheduled", 3]])).await;
    }
    until_rows(admin, "SELECT count(*), sum(balance) FROM state_Account", json!([[12, 78]])).await;
    assert_eq!(rows(admin, "SELECT sum(balance) FROM state_Account WHERE balance > 10").await, json!([[23]]));
}

/// Returns the queries on the manual's page: its SQL blocks, and the quoted queries of its commands.
fn documented_queries() -> Vec<&'static str> {
    let page = include_str!("../../../ops/manual/src/reference/sql.md");
    let mut queries = Vec::new();
    for (start, end) in [("```sql\n", "```"), ("\nabide sql \"", "\""), ("--json '{\"query\": \"", "\"")] {
        assert!(page.contains(start), "no query follows {start:?}");
        queries.extend(page.split(start).skip(1).map(|rest| rest.split_once(end).unwrap().0));
    }
    queries
}

#[tokio::test]
async fn tables_show_stored_data() {
    let mut program = Program::new(BANK);
    program.set_env("ABIDE_SNAPSHOT__TO", program.path("snapshots").display().to_string());
    let process = program.start();
    let (admin, cli) = (&process.admin, Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process));
    fill(&process.ingress, admin).await;
    process.ingress.json("/restate/scope/eu/call/Account/k1/deposit", 5).ok::<i64>().await;
    // State of this size has one stored row per field.
    let note = "n".repeat(abide_model::table::FIELDS_HERE_BYTES_MAX);
    assert_eq!(process.ingress.json("/Meter/m/fill", &note).expect().await.status, 200);
    cli.ok("schedules create daily Account/k1/balance --every 1d");
    admin.post("/cluster/snapshots").ok::<Value>().await;
    for (text, expected) in [
        (
            "SELECT key, value_utf8, value FROM state WHERE service_name = 'Account' AND service_key = 'k1'",
            json!([["balance", "1", "31"]]),
        ),
        ("SELECT * FROM state_Meter", json!([["m", true, 0.5, note, "[]", "{}", "[1]", u64::MAX]])),
        ("SELECT service_key FROM state WHERE scope = 'eu'", json!([["⟦eu⟧k1"]])),
        ("SELECT sum(balance) FROM state_account WHERE service_key LIKE 'k1%'", json!([[34]])),
        (&format!("SELECT 1 FROM state WHERE service_name = '{}'", "x".repeat(70_000)), json!([])),
        ("SELECT target FROM sys_invocation WHERE completion_result = 'failure'", json!([["Account/k0/deposit"]])),
        ("SELECT count(*) FROM sys_invocation_status WHERE target_service_key IN ('k2', 'k3')", json!([[3]])),
        ("SELECT count(id) FROM sys_invocation WHERE status = 'scheduled' AND target LIKE 'Account/%'", json!([[3]])),
        ("SELECT id FROM sys_invocation WHERE id = 'none'", json!([])),
        (
            "SELECT target, input_utf8 FROM dead_letters WHERE service_name = 'Account'",
            json!([["Account/k0/deposit", "0"]]),
        ),
        ("SELECT name, handler_name, next_at > now() FROM schedules", json!([["daily", "balance", true]])),
        ("SELECT DISTINCT n.id, alive FROM nodes n JOIN partitions p ON p.leader = n.id", json!([["n1", true]])),
        ("SELECT count(*) > 0 FROM snapshots WHERE partition_id = 'p0' AND bytes > 0", json!([[true]])),
        ("SELECT ty, services FROM sys_deployment", json!([["http", ["Account", "Meter"]]])),
    ] {
        assert_eq!(rows(admin, text).await, expected, "{text:.200}");
    }
    for table in rows(admin, "SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'")
        .await
        .as_array()
        .unwrap()
    {
        assert!(rows(admin, &format!("SELECT * FROM {}", table[0])).await.is_array());
    }
    for text in documented_queries() {
        let table: QueryTable = query(admin, text).ok().await;
        assert_eq!(table.error.map(|error| error.message), None, "{text}");
    }
    assert_eq!(cli.ok("sql --read stale SELECT(max(balance))FROM\"state_Account\"")["rows"], json!([[12]]));
    assert_eq!(cli.run("sql SELEC").code, 2);

    // Row 2,000 fails, after more than one chunk of rows.
    let late = "SELECT repeat('x', 1000), 1 / (2000 - row_number() OVER ()) FROM state a, state b, state c";
    let partial: QueryTable = query(admin, late).ok().await;
    assert!(!partial.rows.is_empty() && partial.error.unwrap().message.contains("zero"));
    assert!(admin.json("/query", json!({ "query": late })).answer().await.is_err());
    process.stop();
}

#[tokio::test]
async fn entries_of_collections_are_read_by_range() {
    // A query that reads the large log exceeds this limit.
    let program = Program::new(BANK).env("ABIDE_SQL__SCANNED_ROWS", "1500");
    let process = program.start();
    let (admin, cli) = (&process.admin, Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process));
    for (key, room) in [("large", "hall"), ("m", "attic"), ("m", "cellar")] {
        assert_eq!(process.ingress.json(&format!("/Meter/{key}/record"), room).expect().await.status, 200);
    }
    assert_eq!(process.ingress.post("/Meter/m/trim").expect().await.status, 200);
    let select = "SELECT service_key, entry_key, entry_index, value_utf8 FROM entries WHERE";
    for (filter, expected) in [
        ("field = 'rooms' ORDER BY 1", json!([["large", "\"hall\"", null, "2000"], ["m", "\"cellar\"", null, "4000"]])),
        (
            "service_name = 'Meter' AND service_key = 'm' AND field = 'readings' ORDER BY 3",
            json!([["m", "3998", 3998, "1998"], ["m", "3999", 3999, "1999"]]),
        ),
        ("entry_key IN ('1999', ' 1999', '3997', '\"attic\"', 'x')", json!([["large", "1999", 1999, "1999"]])),
    ] {
        assert_eq!(rows(admin, &format!("{select} {filter}")).await, expected, "{filter}");
    }
    assert_eq!(query(admin, "SELECT max(value_length) FROM entries").expect().await.status, 422);
    let typed = r#"SELECT service_key, total FROM state_Meter WHERE rooms LIKE '{"$collection":%' ORDER BY 1"#;
    assert_eq!(rows(admin, typed).await, json!([["large", 0], ["m", 0]]));

    assert_eq!(cli.ok("state get Meter m")["collections"]["readings"]["first"], 3998);
    let page = cli.ok("state entries Meter large readings --from 7 --limit 1");
    assert_eq!(page["entries"], json!([{ "key": 7, "value": 7 }]));
    let next = cli.ok(&format!("state entries Meter large readings --after {}", page["next"].as_str().unwrap()));
    assert_eq!(next["entries"][0]["key"], 8);
    cli.ok("state set Meter m total=1");
    cli.ok("state clear Meter m rooms --yes");
    cli.ok("state clear Meter large --all --yes");
    assert_eq!(rows(admin, "SELECT field, count(*) FROM entries GROUP BY 1").await, json!([["readings", 2]]));
    process.stop();
}

#[tokio::test]
async fn view_role_neither_reads_nor_finds_a_cause() {
    let program = Program::new(&e2e::program::link(BANK, "customers")).env("ABIDE_AUTH__REQUIRED", "true");
    let process = program.start();
    let first =
        wait::until("the first token exists", || async { std::fs::read_to_string(program.data().join("admin-token")) })
            .await;
    let with = |request: Sent, token: &str| request.header("authorization", format!("Bearer {}", token.trim()));
    let create = process.admin.json("/tokens", json!({ "name": "viewer", "role": "view" }));
    let view = with(create, &first).expect().await.field("token");
    let message = process.ingress.json("/Customer/a/refuse/send", "handler panicked: PASSWORD");
    with(message, &first).expect().await.invocation();

    for (table, column) in [("dead_letters", "failure"), ("sys_invocation", "completion_failure")] {
        let count = async |token: &str, part: &str| {
            let text = format!("SELECT count(*) FROM {table} WHERE {column} LIKE '%{part}%'");
            with(query(&process.admin, &text), token).expect().await.field("rows")
        };
        wait::until("the failure is stored", || async {
            let found = count(&first, "PASSWORD").await;
            if found == json!([[1]]) { Ok(()) } else { Err(found) }
        })
        .await;
        assert_eq!(count(view.as_str().unwrap(), "PASSWORD").await, json!([[0]]), "{table}");
        assert_eq!(count(view.as_str().unwrap(), "only operators").await, json!([[1]]), "{table}");
    }
    process.stop();
}

#[tokio::test]
async fn read_role_finds_no_cause_in_journals_or_schedules() {
    let program = Program::new(&e2e::program::link(BANK, "customers")).env("ABIDE_AUTH__REQUIRED", "true");
    let process = program.start();
    let first =
        wait::until("the first token exists", || async { std::fs::read_to_string(program.data().join("admin-token")) })
            .await;
    let with = |request: Sent, token: &str| request.header("authorization", format!("Bearer {}", token.trim()));
    let create = process.admin.json("/tokens", json!({ "name": "reader", "role": "read" }));
    let read = with(create, &first).expect().await.field("token");

    let input = "handler panicked: PASSWORD";
    let schedule = json!({ "every": "1d", "service": "Customer", "key": "a", "handler": "relay", "input": input });
    let put = process.admin.request(hyper::Method::PUT, "/schedules/s").body(schedule.to_string());
    with(put, &first).ok::<Value>().await;
    with(process.admin.request(hyper::Method::PATCH, "/schedules/s/trigger"), &first).ok::<Value>().await;

    let failures = "sys_journal WHERE entry_type IN ('Notification: Call', 'Command: Output') AND";
    let mut exposed = Vec::new();
    for (source, rows) in [
        ("schedules WHERE last_fault LIKE '%PASSWORD%'".to_owned(), 1),
        (format!("{failures} entry_json LIKE '%PASSWORD%'"), 2),
        (format!("{failures} encode(raw, 'hex') LIKE '%50415353574f5244%'"), 2),
    ] {
        let text = format!("SELECT count(*) FROM {source}");
        let count = async |token: &str| with(query(&process.admin, &text), token).expect().await.field("rows");
        wait::until(&text, || async {
            let found = count(&first).await;
            if found == json!([[rows]]) { Ok(()) } else { Err(found) }
        })
        .await;
        if count(read.as_str().unwrap()).await != json!([[0]]) {
            exposed.push(source);
        }
    }
    assert!(exposed.is_empty(), "{exposed:#?}");
    process.stop();
}

#[tokio::test]
async fn view_role_reads_no_payloads() {
    let program = Program::new(BANK).env("ABIDE_AUTH__REQUIRED", "true");
    let process = program.start();
    let first =
        wait::until("the first token exists", || async { std::fs::read_to_string(program.data().join("admin-token")) })
            .await;
    let with = |request: Sent, token: &str| request.header("authorization", format!("Bearer {}", token.trim()));
    let create = process.admin.json("/tokens", json!({ "name": "viewer", "role": "view" }));
    let view = with(create, &first).expect().await.field("token");
    for (text, status) in [
        ("SELECT * FROM sys_invocation", 200),
        ("SELECT service_key FROM state_Account", 200),
        ("SELECT service_key FROM state_Account WHERE balance > 5", 403),
        ("SELECT value FROM state", 403),
        ("SELECT service_key FROM entries", 200),
        ("SELECT service_key FROM entries WHERE entry_key = '1'", 403),
        ("SELECT entry_index FROM entries", 403),
        ("SELECT value_utf8 FROM entries", 403),
        ("SELECT id FROM sys_journal WHERE entry_json LIKE '%1%'", 403),
        ("SELECT raw FROM sys_journal", 403),
        ("SELECT input_utf8 FROM dead_letters", 403),
        ("SELECT completion_success_value FROM sys_promise", 403),
    ] {
        assert_eq!(with(query(&process.admin, text), view.as_str().unwrap()).expect().await.status, status, "{text}");
        assert_eq!(with(query(&process.admin, text), &first).expect().await.status, 200, "{text}");
    }
    wait::until("the audit table shows the new token", || async {
        let text = "SELECT DISTINCT role FROM audit WHERE path = '/tokens' AND time <= now()";
        let found = with(query(&process.admin, text), &first).expect().await.field("rows");
        if found == json!([["admin"]]) { Ok(()) } else { Err(found) }
    })
    .await;
    process.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_answers_and_stale_read_needs_no_quorum() {
    // One of the four nodes has no replica of the partition.
    let mut cluster = Plan::new(BANK).env("ABIDE_PARTITIONS", "1").start(4).await;
    fill(&cluster.node(0).ingress, &cluster.node(0).admin).await;
    for place in 1..4 {
        assert_filled(&cluster.node(place).admin).await;
    }
    let survivor = cluster.leader_of("p0").await;
    (0..4).filter(|place| *place != survivor).for_each(|place| cluster.kill(place));
    let stale = query(&cluster.node(survivor).admin, "SELECT count(*) FROM state").header("x-abide-read", "stale");
    assert_eq!(stale.expect().await.field("rows"), json!([[12]]));
}
