//! A projection after outages and losses on either side.

use e2e::postgres::TestPostgres;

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
