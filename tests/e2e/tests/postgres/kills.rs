//! A projection and `cx.transact` on three nodes, while nodes and Postgres are killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use e2e::cluster::Plan;
use e2e::http::call_once;
use e2e::postgres::TestPostgres;
use e2e::random::Random;
use e2e::{Http, wait};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::app;

const KILLS_DEFAULT: u64 = 10;
const STEPS_PER_KILL_DEFAULT: u64 = 30;
const CLIENTS: usize = 8;
/// The number of tallies that only grow, and of those that are also deleted.
const TALLIES: u64 = 25;

/// The trigger sees every version of a row, which a poll would not. `steps` has no constraint that hides a repetition.
const SETUP: &str = "
    CREATE TABLE steps (id bigserial, number bigint);
    CREATE TABLE versions (key text, old_count jsonb, new_count jsonb);
    CREATE FUNCTION record_version() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO versions VALUES (OLD.key, OLD.state -> 'count', NEW.state -> 'count');
        RETURN NULL;
    END $$;
    CREATE TRIGGER versions AFTER UPDATE OR DELETE ON abide.tally_state
        FOR EACH ROW WHEN (OLD.key LIKE 'growing%') EXECUTE FUNCTION record_version()";
const TALLY_ROWS: &str = "
    SELECT key, count,
        (SELECT string_agg(value::text, ',' ORDER BY entry_index) FROM abide.tally_recent WHERE key = t.key)
    FROM abide.tally t ORDER BY key";

struct StepLoad {
    nodes: Vec<Http>,
    /// Spreads the steps over the kills.
    allowed: Semaphore,
    started: AtomicU64,
    finished: AtomicU64,
}

impl StepLoad {
    /// Returns the rows that its steps reported.
    async fn run_client(self: Arc<Self>) -> Vec<String> {
        let mut rows = Vec::new();
        let mut nodes = self.nodes.clone();
        while let Ok(permit) = self.allowed.acquire().await {
            permit.forget();
            nodes.rotate_left(1);
            let number = self.started.fetch_add(1, Ordering::Relaxed);
            let key = number.to_string();
            let tally = number % TALLIES;
            call_once::<u64>(&nodes, &format!("/Tally/growing{tally:02}/add"), number, &key).await;
            let id: i64 = call_once(&nodes, "/StepRecorder/record", number, &key).await;
            rows.push(format!("{number}|{id}"));
            if number.is_multiple_of(3) {
                call_once::<u64>(&nodes, &format!("/Tally/passing{tally:02}/delete"), (), &key).await;
            } else {
                call_once::<u64>(&nodes, &format!("/Tally/passing{tally:02}/add"), number, &key).await;
            }
            self.finished.fetch_add(1, Ordering::Relaxed);
        }
        rows
    }

    async fn wait_for_steps(&self, count: u64) {
        wait::until(&format!("{count} steps have finished"), || async {
            let finished = self.finished.load(Ordering::Relaxed);
            if finished >= count { Ok(()) } else { Err(finished) }
        })
        .await;
    }
}

/// Returns the objects in the form of [`TALLY_ROWS`].
async fn stored_tallies(nodes: &[Http]) -> Vec<String> {
    let mut rows = Vec::new();
    for kind in ["growing", "passing"] {
        for key in (0..TALLIES).map(|tally| format!("{kind}{tally:02}")) {
            let shown: Option<String> = call_once(nodes, &format!("/Tally/{key}/show"), (), "last").await;
            rows.extend(shown.map(|shown| format!("{key}|{shown}")));
        }
    }
    rows
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_of_nodes_and_postgres_lose_and_repeat_no_row() {
    let Some(mut postgres) = TestPostgres::start().await else { return };
    let kills = e2e::told("E2E_KILLS").unwrap_or(KILLS_DEFAULT);
    let steps_per_kill = e2e::told::<u64>("E2E_STEPS").map_or(STEPS_PER_KILL_DEFAULT, |steps| steps.div_ceil(kills));
    let steps = kills * steps_per_kill;
    let mut random = Random::from_environment();
    let plan = Plan::new(app("tallies")).env("DATABASE_URL", postgres.url()).env("ABIDE_PARTITIONS", "4");
    let mut cluster = plan.start(3).await;
    postgres.wait_for(TALLY_ROWS, &[]).await;
    postgres.rows(SETUP).await;

    let load = StepLoad { nodes: cluster.doors(), allowed: Semaphore::new(0), started: 0.into(), finished: 0.into() };
    let load = Arc::new(load);
    let clients: JoinSet<_> = (0..CLIENTS).map(|_| Arc::clone(&load).run_client()).collect();
    for kill in 0..kills {
        load.allowed.add_permits(steps_per_kill as usize);
        load.wait_for_steps(kill * steps_per_kill + 1 + random.below(steps_per_kill.div_ceil(2))).await;
        if kill.is_multiple_of(2) {
            let place = cluster.leader_of(&format!("p{}", random.below(4))).await;
            cluster.kill(place);
            cluster.restart(place);
        } else {
            postgres.kill();
            postgres.restart().await;
        }
    }
    load.wait_for_steps(steps).await;
    load.allowed.close();

    let mut reported = clients.join_all().await.concat();
    reported.sort();
    assert_eq!(reported.len() as u64, steps);
    assert_eq!(postgres.rows("SELECT number || '|' || id FROM steps ORDER BY 1").await, reported);

    let stored = stored_tallies(&load.nodes).await;
    postgres.wait_for(TALLY_ROWS, &stored.iter().map(String::as_str).collect::<Vec<_>>()).await;
    assert_eq!(
        postgres.rows("SELECT sum(count) FROM abide.tally WHERE key LIKE 'growing%'").await,
        [steps.to_string()]
    );
    let orphans = "SELECT count(*) - (SELECT count(*) FROM abide.tally_recent) FROM abide.tally_state_entries";
    postgres.wait_for(orphans, &["0"]).await;
    let went_back = postgres.rows("SELECT * FROM versions WHERE new_count IS NULL OR new_count < old_count").await;
    assert!(went_back.is_empty(), "{went_back:?}");
    let versions = postgres.rows("SELECT count(*) FROM versions").await.concat();
    assert_ne!(versions, "0");
    e2e::report(&format!("postgres: {kills} kills, {steps} steps, {versions} updates of rows"));
    cluster.end();
}
