//! A projection after outages and losses on either side.

use std::fs;
use std::process::Command;

use abide_model::id::{PartitionId, PartitionKey};
use e2e::postgres::TestPostgres;
use futures_util::future::join_all;

use super::cards::{CENTS, book, cli, program, wait_for_status};

const BACK_UP: &str = "CREATE TABLE old_rows AS TABLE abide.gift_card_state; \
                       CREATE TABLE old_positions AS TABLE abide.positions";
const GO_BACK: &str = "DELETE FROM abide.positions; INSERT INTO abide.positions TABLE old_positions; \
                       DELETE FROM abide.gift_card_state; INSERT INTO abide.gift_card_state TABLE old_rows";

#[tokio::test]
async fn projection_after_an_outage_lost_commits_or_a_dropped_table_catches_up() {
    let Some(mut postgres) = TestPostgres::start().await else { return };
    let program = program(&postgres.url()).env("ABIDE_PARTITIONS", "1");
    let node = program.start();
    book(&node, "a", 1).await;
    postgres.wait_for(CENTS, &["a|1"]).await;
    wait_for_status(&node, "current", "").await;
    postgres.rows(BACK_UP).await;

    postgres.kill();
    book(&node, "a", 1).await;
    wait_for_status(&node, "failing", "refused").await;
    postgres.restart().await;
    postgres.wait_for(CENTS, &["a|2"]).await;

    // Only the condition on the position reveals that `a` must be copied again.
    postgres.rows(GO_BACK).await;
    book(&node, "b", 1).await;
    postgres.wait_for(CENTS, &["a|2", "b|1"]).await;

    postgres.rows("DROP TABLE abide.gift_card_state CASCADE").await;
    book(&node, "b", 1).await;
    postgres.wait_for(CENTS, &["a|2", "b|2"]).await;
}

#[tokio::test]
async fn first_pass_of_several_batches_fills_new_tables_and_replaces_unexpected_rows() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let program = program(&postgres.url()).env("ABIDE_PARTITIONS", "1");
    let node = program.start();
    // Each card also has two entries, so the first batch writes both tables.
    let keys: Vec<_> = (0..400).map(|key| key.to_string()).collect();
    for group in keys.chunks(50) {
        join_all(group.iter().map(|key| book(&node, key, 1))).await;
    }
    let totals = "SELECT sum(cents), (SELECT count(*) FROM abide.gift_card_state_entries) FROM abide.gift_card";
    postgres.wait_for(totals, &["400|800"]).await;

    postgres.rows("DROP SCHEMA abide CASCADE").await;
    book(&node, "0", 1).await;
    postgres.wait_for(totals, &["401|801"]).await;

    // The next pass still expects empty tables.
    postgres.rows("DELETE FROM abide.positions").await;
    book(&node, "0", 1).await;
    postgres.wait_for(totals, &["402|802"]).await;
}

#[tokio::test]
async fn restored_cluster_writes_nothing_until_a_reset_which_stops_the_original() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let restored = program(&postgres.url());
    let store = restored.path("snapshots").display().to_string();
    let program = program(&postgres.url()).env("ABIDE_SNAPSHOT__TO", &store);
    let original = program.start();
    book(&original, "a", 1).await;
    postgres.wait_for(CENTS, &["a|1"]).await;
    cli(&original).ok("snapshot create");
    cli(&original).ok(&format!("cluster restore --from {store} --data {}", restored.data().display()));
    for key in ["a", "b", "c", "d", "e"] {
        book(&original, key, 1).await;
    }
    let later = ["a|2", "b|1", "c|1", "d|1", "e|1"];
    postgres.wait_for(CENTS, &later).await;

    let copy = restored.start();
    book(&copy, "z", 9).await;
    wait_for_status(&copy, "stopped", "another cluster").await;
    assert_eq!(postgres.rows(CENTS).await, later);

    cli(&copy).ok("projections reset GiftCard --yes");
    book(&original, "a", 100).await;
    wait_for_status(&original, "stopped", "another cluster").await;
    postgres.wait_for(CENTS, &["a|1", "z|9"]).await;
    postgres.wait_for("SELECT count(*) FROM abide.gift_card_state_entries", &["4"]).await;
}

#[tokio::test]
async fn copied_or_reverted_folder_writes_nothing_until_a_reset_but_a_moved_one_continues() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let [first, moved, copied] = [(); 3].map(|()| program(&postgres.url()));
    let original = first.start();
    book(&original, "a", 1).await;
    postgres.wait_for(CENTS, &["a|1"]).await;
    original.stop();
    assert!(Command::new("cp").arg("-a").arg(first.data()).arg(copied.data()).status().unwrap().success());
    fs::rename(first.data(), moved.data()).unwrap();

    // The copy starts first, and has exactly the position of the tables.
    let copy = copied.start();
    book(&copy, "z", 9).await;
    wait_for_status(&copy, "stopped", "another copy").await;
    let original = moved.start();
    book(&original, "a", 1).await;
    postgres.wait_for(CENTS, &["a|2"]).await;

    cli(&copy).ok("projections reset GiftCard --yes");
    book(&original, "a", 100).await;
    wait_for_status(&original, "stopped", "another copy").await;
    postgres.wait_for(CENTS, &["a|1", "z|9"]).await;

    // A disk that returns to a snapshot keeps its files, but forgets the later starts.
    copy.stop();
    let lineage = copied.data().join("LINEAGE");
    let earlier = fs::read(&lineage).unwrap();
    wait_for_status(&copied.start(), "current", "").await;
    fs::write(&lineage, earlier).unwrap();
    wait_for_status(&copied.start(), "stopped", "another copy").await;
}

#[tokio::test]
async fn mixed_snapshots_in_as_many_or_more_partitions_replace_all_rows_after_a_reset() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let mut saved = program(&postgres.url());
    let store = saved.path("snapshots");
    saved.set_env("ABIDE_SNAPSHOT__TO", store.display().to_string());
    let original = saved.start();
    let offline = cli(&original);
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let mut cuts = Vec::new();
    for _ in 0..2 {
        for key in keys {
            book(&original, key, 1).await;
        }
        cuts.push(offline.ok("snapshot create"));
    }
    for key in keys {
        book(&original, &format!("lost-{key}"), 1).await;
    }
    postgres.wait_for("SELECT sum(cents) FROM abide.gift_card", &["24"]).await;
    original.kill();
    let newest = cuts[1]["snapshots"].as_array().unwrap().iter().find(|it| it["partition"] == "p0").unwrap();
    let files = e2e::files::snapshot(&store);
    fs::write(files.keys().find(|path| path.ends_with(newest["id"].as_str().unwrap())).unwrap(), "damaged").unwrap();

    let expected = keys.map(|key| format!("{key}|{}", 1 + PartitionId::of(PartitionKey::of(key), 2).0));
    let expected = expected.each_ref().map(String::as_str);
    for partitions in ["6", "2"] {
        let restored = program(&postgres.url()).env("ABIDE_PARTITIONS", partitions);
        let places = format!("--from {} --data {}", store.display(), restored.data().display());
        offline.ok(&format!("cluster restore {places} --newest-of-each --partitions {partitions}"));
        let node = restored.start();
        wait_for_status(&node, "stopped", "another cluster").await;
        cli(&node).ok("projections reset GiftCard --yes");
        wait_for_status(&node, "current", "").await;
        assert_eq!(postgres.rows(CENTS).await, expected);
        assert_eq!(
            postgres.rows("SELECT key, count(*) FROM abide.gift_card_entries GROUP BY 1 ORDER BY 1").await,
            expected
        );
        for key in keys {
            book(&node, key, 10).await;
        }
        postgres.wait_for("SELECT count(*) FROM abide.gift_card WHERE cents > 10", &["8"]).await;
    }
}

#[tokio::test]
async fn copy_for_tests_touches_no_table_until_a_reset() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let copied = program(&postgres.url());
    let store = copied.path("snapshots").display().to_string();
    let original = program(&postgres.url()).env("ABIDE_SNAPSHOT__TO", &store).start();
    book(&original, "a", 1).await;
    postgres.wait_for(CENTS, &["a|1"]).await;
    let cli_of_original = cli(&original);
    original.stop();
    cli_of_original.ok(&format!("cluster restore --copy --from {store} --data {}", copied.data().display()));
    // Any other cluster would create its tables in the empty database.
    postgres.rows("DROP SCHEMA abide CASCADE").await;

    let copy = copied.start();
    cli(&copy).ok("resume *");
    book(&copy, "z", 9).await;
    wait_for_status(&copy, "stopped", "a copy for tests").await;
    assert_eq!(postgres.rows("SELECT count(*) FROM pg_namespace WHERE nspname = 'abide'").await, ["0"]);
    cli(&copy).ok("projections reset GiftCard --yes");
    postgres.wait_for(CENTS, &["a|1", "z|9"]).await;
    copy.kill();
    let copy = copied.start();
    book(&copy, "z", 1).await;
    postgres.wait_for(CENTS, &["a|1", "z|10"]).await;
}
