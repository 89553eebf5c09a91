//! Projections into a database with its users' rights, constraints and reports.

use e2e::postgres::TestPostgres;
use e2e::{Process, Program};

use super::cards::{cli, wait_for_status};
use crate::app;

const NOTES: &str = "SELECT key, note FROM abide.staff ORDER BY key";
const REFUSED: &str = "SELECT DISTINCT key FROM abide.projection_refusals ORDER BY key";
const ATTACH: &str = "
    CREATE ROLE red; CREATE ROLE lead; CREATE ROLE keeper; CREATE ROLE intern;
    GRANT USAGE ON SCHEMA abide TO PUBLIC; GRANT SELECT ON abide.staff_state TO red;
    ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO intern, lead, PUBLIC;
    ALTER TABLE abide.staff_state ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON abide.staff_state USING (key = current_user);
    ALTER VIEW abide.staff SET (security_invoker, security_barrier); ALTER VIEW abide.staff OWNER TO keeper;
    GRANT SELECT, TRIGGER ON abide.staff TO lead WITH GRANT OPTION; REVOKE DELETE ON abide.staff FROM keeper;
    COMMENT ON VIEW abide.staff IS 'it''s ours'; COMMENT ON COLUMN abide.staff.salary IS 'gross';
    ALTER VIEW abide.staff ALTER note SET DEFAULT 'none';
    CREATE RULE keep AS ON DELETE TO abide.staff DO INSTEAD NOTHING;
    CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER skip INSTEAD OF INSERT ON abide.staff FOR EACH ROW EXECUTE FUNCTION skip();
    SET ROLE lead; GRANT SELECT (key) ON abide.staff TO red";
const ATTACHED: &str = "
    SELECT reloptions, relowner, ARRAY(SELECT unnest(relacl)::text ORDER BY 1), obj_description(oid), relhastriggers,
        (SELECT count(*) FROM pg_rewrite WHERE ev_class = attrelid), attacl, atthasdef, col_description(oid, attnum)
    FROM pg_class JOIN pg_attribute ON attrelid = oid WHERE relname = 'staff' AND attnum <= 3 ORDER BY attnum";

fn program(url: &str) -> Program {
    Program::new(app("staff")).env("DATABASE_URL", url).env("ABIDE_PARTITIONS", "1")
}

fn deploy(program: &mut Program, node: Process, build: &str) -> Process {
    node.stop();
    program.set_env("BUILD", build);
    program.start()
}

/// Waits until the presence of `text` among the problems equals `is_listed`.
async fn wait_for_problem(node: &Process, text: &str, is_listed: bool) {
    e2e::wait::until(text, || async {
        let problems = node.admin.get("/now").expect().await.field("problems").to_string();
        if problems.contains(text) == is_listed { Ok(()) } else { Err(problems) }
    })
    .await;
}

async fn set(node: &Process, key: &str, note: &str) {
    assert_eq!(node.ingress.json(&format!("/Staff/{key}/set"), note).expect().await.status, 200);
}

#[tokio::test]
async fn views_across_deploys_reports_and_a_restore_keep_their_attachments_and_types() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let mut program = program(&postgres.url());
    let node = program.start();
    set(&node, "red", "2026-02-03").await;
    wait_for_status(&node, "current", "").await;
    postgres.rows(ATTACH).await;
    let attached = postgres.rows(ATTACHED).await;

    let report = postgres.client().await;
    report.batch_execute("BEGIN; TABLE abide.staff").await.unwrap();
    let node = deploy(&mut program, node, "flattened");
    wait_for_status(&node, "failing", "a running query holds").await;
    set(&node, "blue", "b").await;
    postgres.wait_for(NOTES, &["blue|b", "red|2026-02-03"]).await;
    report.batch_execute("COMMIT").await.unwrap();
    wait_for_status(&node, "current", "").await;
    assert_eq!(postgres.rows(ATTACHED).await, attached);
    let types = "SELECT DISTINCT pg_typeof(note), pg_typeof(salary), pg_typeof(phone), pg_typeof(value) \
                 FROM abide.staff, abide.staff_notes";
    assert_eq!(postgres.rows(types).await, ["text|bigint|text|text"]);
    let added = "SELECT relowner::regrole, reloptions[1], has_table_privilege('intern', oid, 'SELECT'), \
                 has_table_privilege('lead', oid, 'SELECT') FROM pg_class WHERE relname = 'staff_reviews'";
    assert_eq!(postgres.rows(added).await, ["keeper|security_invoker=true|f|t"]);

    postgres.rows("CREATE TABLE starts AS TABLE abide.projection_starts").await;
    let node = deploy(&mut program, node, "widened");
    wait_for_status(&node, "current", "").await;
    assert_eq!(postgres.rows(ATTACHED).await, attached);
    assert_eq!(postgres.rows("SET ROLE red; SELECT key FROM abide.staff").await, ["red"]);

    let restore = "DROP VIEW abide.staff_notes; CREATE VIEW abide.staff_notes AS SELECT '' AS key; \
                   UPDATE abide.relations SET definition = '' WHERE name = 'staff_notes'; DELETE FROM abide.positions; \
                   UPDATE abide.projection_starts SET token = (SELECT token FROM starts)";
    postgres.rows(restore).await;
    set(&node, "blue", "c").await;
    postgres.wait_for("SELECT max(value) + 1 FROM abide.staff_notes", &["2026-02-04"]).await;
    node.stop();
    assert_times(&postgres).await;
}

async fn assert_times(postgres: &TestPostgres) {
    for (json, expected) in [
        (r#""2024-02-29T10:00:00.123456789Z""#, "2024-02-29 10:00:00.123457|2024-02-29"),
        (r#""2026-01-01T00:30:00+01:00[Europe/Berlin]""#, "2025-12-31 23:30:00|2026-01-01"),
        (r#""2026-01-01 10:00:00 UTC""#, "2026-01-01 10:00:00|2026-01-01"),
        (r#""2026-01-01T10:00:00""#, "2026-01-01 10:00:00|2026-01-01"),
        ("1767308400001", "2026-01-01 23:00:00.001|2026-01-01"),
        (r#""2100-02-29""#, "NULL|NULL"),
        (r#""now""#, "NULL|NULL"),
        ("18446744073709551615", "NULL|NULL"),
    ] {
        let query = format!(
            r#"UPDATE abide.staff_state SET state = '{{"seen": {json}, "born": {json}}}'; SET timezone = 9;
               SELECT DISTINCT seen AT TIME ZONE 'UTC', born FROM abide.staff"#
        );
        assert_eq!(postgres.rows(&query).await, [expected], "{json}");
    }
}

#[tokio::test]
async fn refused_rows_are_reported_without_state_and_retried_while_others_continue() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let staff = program(&postgres.url());
    let node = staff.start();
    set(&node, "held", "1").await;
    postgres.wait_for(NOTES, &["held|1"]).await;
    let rules = "CREATE INDEX numbers ON abide.staff_state (((state ->> 'note')::int));
                 CREATE INDEX entries ON abide.staff_state_entries (((value #>> '{}')::int));
                 CREATE TABLE badges (id bytea REFERENCES abide.staff_state INITIALLY DEFERRED);
                 INSERT INTO badges VALUES ('held');
                 CREATE FUNCTION pin() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE check_violation; END';
                 CREATE TRIGGER pin BEFORE DELETE ON abide.staff_state_entries
                     FOR EACH ROW WHEN (OLD.id = 'held' AND OLD.entry_key = '0') EXECUTE FUNCTION pin();
        -- These rows put the pinned entry on the second page of its deletion.
        INSERT INTO abide.staff_state_entries
            SELECT hash, pass, id, digest, '', int4send(n), to_jsonb(n), value
            FROM abide.staff_state_entries, generate_series(1, 10500) n;
        UPDATE abide.staff_state_entries SET pass = pass WHERE entry_key = '0'";
    let held_entries = "SELECT count(*) FROM abide.staff_state_entries WHERE id = 'held'";
    postgres.wait_for(held_entries, &["1"]).await;
    postgres.rows(rules).await;
    tokio::join!(set(&node, "a", "2"), set(&node, "odd", "SECRET"), set(&node, "z", "3"));
    let report = wait_for_status(&node, "failing", "`odd`").await;
    assert!(!report.to_string().contains("SECRET"), "{report}");
    set(&node, "late", "text").await;
    for key in ["held", "odd", "z"] {
        assert!(cli(&node).ok(&format!("erase Staff {key} --yes"))["warning"].is_string());
    }
    postgres.wait_for(NOTES, &["a|2", "held|1"]).await;
    postgres.wait_for(REFUSED, &["held", "late"]).await;
    assert_eq!(postgres.rows(held_entries).await, ["1"]);

    node.stop();
    postgres.rows("DROP INDEX abide.numbers, abide.entries; DROP TABLE badges; DROP FUNCTION pin CASCADE").await;
    let node = staff.start();
    assert!(wait_for_status(&node, "current", "").await["last_error"].is_null());
    assert_eq!(postgres.rows(NOTES).await, ["a|2", "late|text"]);
    assert_eq!(postgres.rows("SELECT value FROM abide.staff_notes ORDER BY 1").await, ["2", "text"]);
    assert_eq!(postgres.rows(held_entries).await, ["0"]);

    postgres.rows("CREATE DATABASE postgres_latin ENCODING 'LATIN1' TEMPLATE template0").await;
    wait_for_status(&program(&format!("{}_latin", postgres.url())).start(), "failing", "encoding LATIN1").await;

    // An earlier release could create its tables in such a database.
    node.stop();
    postgres.rows("UPDATE pg_database SET encoding = pg_char_to_encoding('LATIN1') WHERE datname = 'postgres'").await;
    let node = staff.start();
    tokio::join!(set(&node, "%E2%82%AC", "4"), set(&node, "a", "5"));
    postgres.wait_for(REFUSED, &[r"\u{20ac}"]).await;
    postgres.wait_for(NOTES, &["a|5", "late|text"]).await;
}

#[tokio::test]
async fn unwritten_objects_follow_conversions_and_erasures_reach_former_tables_or_warn() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let mut program = program(&postgres.url());
    let node = program.start();
    tokio::join!(set(&node, "a", "7"), set(&node, "b", "80"), set(&node, "odd", "text"));
    postgres.wait_for("SELECT count(*) FROM abide.staff", &["3"]).await;

    let node = deploy(&mut program, node, "migrated");
    postgres.wait_for("SELECT key, grade FROM abide.staff ORDER BY key", &["a|7", "b|80"]).await;
    wait_for_status(&node, "failing", "`odd`").await;

    let node = deploy(&mut program, node, "unprojected");
    let erasure = cli(&node).ok("erase Staff a --yes");
    assert!(erasure["warning"].as_str().unwrap().contains("no node projects"));
    let page = node.admin.get(&format!("/ui/objects?erasure={}", erasure["id"].as_str().unwrap())).expect().await;
    assert!(page.text().contains("no node projects"));
    wait_for_problem(&node, "no running node has its projection", true).await;

    program.set_env("NAME", "people");
    let node = deploy(&mut program, node, "converted");
    postgres.wait_for("SELECT key, letters FROM abide.people ORDER BY key", &["b|2", "odd|4"]).await;
    postgres.wait_for(NOTES, &["b|80"]).await;
    for key in ["b", "odd"] {
        cli(&node).ok(&format!("erase Staff {key} --yes"));
    }
    postgres.wait_for("SELECT id FROM abide.staff_state UNION SELECT id FROM abide.staff_state_entries", &[]).await;
    postgres.wait_for(REFUSED, &[]).await;
    wait_for_problem(&node, "has moved", false).await;

    program.set_env("ABIDE_POSTGRES__SCHEMA", "elsewhere");
    let node = deploy(&mut program, node, "converted");
    wait_for_problem(&node, "/postgres abide keep deleted and erased rows", true).await;
    assert!(cli(&node).ok("erase Staff b --yes")["warning"].as_str().unwrap().contains("has moved"));
    cli(&node).ok("feeds create Staff");
    wait_for_problem(&node, "has moved", false).await;
}

#[tokio::test]
async fn erasure_under_a_policy_that_hides_rows_from_the_node_is_a_problem_until_a_reset() {
    const WARNING: &str = "row-level security may keep";
    const ENTRIES: &str = "SELECT count(*) FROM abide.staff_state_entries";
    let Some(postgres) = TestPostgres::start().await else { return };
    let password = e2e::postgres::PASSWORD;
    postgres
        .rows(&format!("CREATE ROLE app LOGIN PASSWORD '{password}'; GRANT CREATE ON DATABASE postgres TO app"))
        .await;
    let staff = program(&postgres.url().replace("tester", "app"));
    let node = staff.start();
    tokio::join!(set(&node, "a", "1"), set(&node, "b", "2"));
    postgres.wait_for(ENTRIES, &["2"]).await;
    let policies = "ALTER TABLE abide.staff_state ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
                    CREATE POLICY own ON abide.staff_state USING (key = current_user);
                    CREATE POLICY node ON abide.staff_state TO app USING (true)";
    postgres.rows(policies).await;
    cli(&node).ok("erase Staff a --yes");
    postgres.wait_for(ENTRIES, &["1"]).await;
    assert!(!node.said().contains(WARNING));

    postgres.rows("DROP POLICY node ON abide.staff_state").await;
    cli(&node).ok("erase Staff b --yes");
    postgres.wait_for(ENTRIES, &["0"]).await;
    node.stop();
    let node = staff.start();
    wait_for_problem(&node, WARNING, true).await;
    postgres.rows("CREATE POLICY node ON abide.staff_state TO app USING (true)").await;
    cli(&node).ok("projections reset Staff --yes");
    postgres.wait_for(NOTES, &[]).await;
    wait_for_problem(&node, WARNING, false).await;
}
