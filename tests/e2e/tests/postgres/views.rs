//! The rows and columns of a projection.

use e2e::cluster::Plan;
use e2e::postgres::TestPostgres;
use e2e::{Cli, wait};

use super::cards::{CENTS, book, call, cli, program, wait_for_status};
use crate::app;

const TYPES: &str = "SELECT string_agg(data_type, ',' ORDER BY ordinal_position) FROM information_schema.columns \
                     WHERE table_name = 'gift_card'";

#[tokio::test]
async fn views_behind_pgbouncer_follow_fields_entries_deletions_and_erasures() {
    let Some(mut postgres) = TestPostgres::start().await else { return };
    let program = program(&postgres.start_bouncer().await);
    let node = program.start();
    call(&node, "a/fill", "Zoë").await;
    call(&node, "a/book", ("bakery", i64::MIN)).await;
    book(&node, "a", 0).await;
    book(&node, "b", i64::MAX).await;
    let rows = [
        r#"a|-9223372036854775808|Zoë|18446744073709551615|1.5|t|{"for": ["Zoë"]}|own|7|["first"]|{"3": true}"#,
        "b|9223372036854775807||0|NULL|f|NULL||0|[]|{}",
    ];
    postgres.wait_for("SELECT * FROM abide.gift_card ORDER BY key", &rows).await;
    let types = "text,bigint,text,numeric,double precision,boolean,jsonb,text,bigint,jsonb,jsonb";
    assert_eq!(postgres.rows(TYPES).await, [types]);
    let odd_names = r#"SELECT "key:1", "it's ""odd""; \" FROM abide.gift_card WHERE key = 'a'"#;
    assert_eq!(postgres.rows(odd_names).await, ["own|7"]);

    let log = "SELECT entry_index, value FROM abide.gift_card_entries WHERE key = 'a' ORDER BY 1";
    let map = "SELECT entry_key, value FROM abide.gift_card_shops WHERE key = 'a' ORDER BY 1";
    postgres.wait_for(log, &["0|-9223372036854775808", "1|0"]).await;
    postgres.wait_for(map, &["bakery|-9223372036854775808", "kiosk|0"]).await;
    call(&node, "a/tidy", "bakery").await;
    postgres.wait_for(log, &["1|0"]).await;
    postgres.wait_for(map, &["kiosk|0"]).await;
    let stored_entries = "SELECT count(*) FROM abide.gift_card_state_entries";
    call(&node, "a/forget_shops", ()).await;
    postgres.wait_for(stored_entries, &["3"]).await;

    call(&node, "a/delete", ()).await;
    postgres.wait_for("SELECT key FROM abide.gift_card", &["b"]).await;
    let digest_indexes = "SELECT count(*) FROM pg_indexes WHERE indexdef LIKE '%(digest)'";
    assert_eq!(postgres.rows(digest_indexes).await, ["0"]);
    cli(&node).ok("erase GiftCard b --yes");
    postgres.wait_for(CENTS, &[]).await;
    assert_eq!(postgres.rows(digest_indexes).await, ["2"]);
    postgres.wait_for(stored_entries, &["0"]).await;
    book(&node, "a", 4).await;
    postgres.wait_for(log, &["0|4"]).await;

    let longest_key: String = (0..1024_u32).map(|n| format!("{:04x}", n.wrapping_mul(2_654_435_761) >> 16)).collect();
    call(&node, &format!("{longest_key}/fill"), "nul\0 \\u0000").await;
    let unusual = "SELECT length(key), holder FROM abide.gift_card WHERE is_active";
    postgres.wait_for(unusual, &["4096|nul\u{fffd} \\u0000"]).await;
    let projection = wait_for_status(&node, "current", "").await;
    assert!(projection["last_error"].is_null(), "{projection}");
    wait::until("the two replacements are counted", || async {
        let metrics = node.admin.get("/metrics").expect().await.text();
        metrics.contains("abide_projection_replaced_values_total{service=\"GiftCard\"} 2\n").then_some(()).ok_or(())
    })
    .await;
}

#[tokio::test]
async fn views_after_a_deploy_and_a_rollback_keep_their_columns_and_readers() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let mut program = program(&postgres.url());
    let node = program.start();
    for key in ["a", "b"] {
        call(&node, &format!("{key}/fill"), "Ada").await;
        book(&node, key, 5).await;
    }
    postgres.wait_for(CENTS, &["a|5", "b|5"]).await;
    wait_for_status(&node, "current", "").await;
    let reader = r#"CREATE ROLE "The Reader"; GRANT USAGE ON SCHEMA abide TO "The Reader";
                    GRANT SELECT ON abide.gift_card TO "The Reader""#;
    postgres.rows(&format!("{reader}; CREATE VIEW report AS {CENTS}")).await;
    node.stop();

    // `cents` becomes `numeric`, which the dependent view prevents.
    program.set_exe(app("vouchers"));
    let node = program.start();
    wait_for_status(&node, "failing", "view report depends on").await;
    postgres.rows("DROP VIEW report").await;
    wait_for_status(&node, "current", "").await;
    call(&node, "b/hand_over", "Bob").await;
    postgres.wait_for("SELECT * FROM abide.voucher ORDER BY key", &["a|0|5|Ada|t", "b|1|5|Bob|t"]).await;
    let both_names = r#"SET ROLE "The Reader"; SELECT holder, owner, rate FROM abide.gift_card ORDER BY key"#;
    assert_eq!(postgres.rows(both_names).await, ["Ada|Ada|1.5", "Bob|Bob|1.5"]);
    postgres.wait_for("SELECT * FROM abide.voucher_notes ORDER BY 1, 2", &["a|0|first", "b|0|first", "b|1|Bob"]).await;
    assert_eq!(postgres.rows("SELECT * FROM abide.voucher_stamps ORDER BY 1").await, ["a|3|t", "b|3|t"]);
    for view in ["voucher_bookings", "gift_card_entries"] {
        assert_eq!(postgres.rows(&format!("SELECT * FROM abide.{view} ORDER BY 1")).await, ["a|0|5", "b|0|5"]);
    }
    node.stop();

    program.set_exe(app("cards"));
    let node = program.start();
    book(&node, "a", 1).await;
    wait_for_status(&node, "current", "").await;
    let rolled_back = "SELECT cents, holder, added FROM abide.gift_card ORDER BY key";
    postgres.wait_for(rolled_back, &["6|Ada|0", "5|Bob|1"]).await;
    for view in ["gift_card", "voucher"] {
        let newer_fields = format!("SELECT cents, owner, added FROM abide.{view} ORDER BY key");
        assert_eq!(postgres.rows(&newer_fields).await, ["6|Ada|0", "5|Bob|1"], "{view}");
    }
    node.stop();

    // These forms need a collection of many megabytes, or a build with other types.
    let edit = r#"UPDATE abide.gift_card_state SET state = '{"cents": 1.5, "serial": "x", "rate": [1], "is_active": 0,
        "notes": {"$collection": "0", "rest": {"7": ["x", "y"]}},
        "stamps": {"$collection": "0", "rest": {"9": false}}}'"#;
    postgres.rows(edit).await;
    let misfits = "SELECT DISTINCT cents, serial, rate, is_active FROM abide.gift_card";
    assert_eq!(postgres.rows(misfits).await, ["NULL|NULL|NULL|NULL"]);
    assert_eq!(postgres.rows("SELECT * FROM abide.voucher_notes WHERE key = 'a'").await, ["a|7|x", "a|8|y"]);
    assert_eq!(postgres.rows("SELECT * FROM abide.voucher_stamps WHERE key = 'a'").await, ["a|9|f"]);

    // The builds have different defaults for this field, and that of the running build applies to both views.
    postgres.rows("UPDATE abide.gift_card_state SET state = '{}'").await;
    let defaults = "SELECT is_active FROM abide.gift_card UNION SELECT is_active FROM abide.voucher";
    assert_eq!(postgres.rows(defaults).await, ["f"]);
}

#[tokio::test]
async fn expired_object_leaves_both_tables() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let mut program = program(&postgres.url());
    program.set_exe(app("coupons"));
    let node = program.start();
    wait_for_status(&node, "current", "").await;
    wait::until("the coupon is copied before it expires", || async {
        node.ingress.post("/Coupon/a/redeem").expect().await;
        postgres.rows("SELECT key FROM abide.coupon_uses").await.pop().ok_or(())
    })
    .await;
    postgres.wait_for("SELECT id FROM abide.coupon_state UNION SELECT id FROM abide.coupon_state_entries", &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_builds_that_lead_in_turn_fill_the_views_of_both_names() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let plan = Plan::new(app("cards")).env("DATABASE_URL", postgres.url()).env("ABIDE_PARTITIONS", "1");
    let mut cluster = plan.start(3).await;
    cluster.kill(1);
    cluster.set_exe(1, app("vouchers"));
    cluster.restart(1);
    cluster.wait_healthy().await;
    for (place, path, holder, expected) in [
        (1, "/Voucher/a/hand_over", "Ada", &["Ada|1"][..]),
        (2, "/GiftCard/b/fill", "Bob", &["Ada|1", "Bob|0"]),
        (1, "/Voucher/b/hand_over", "Cy", &["Ada|1", "Cy|1"]),
    ] {
        let id = wait::until("it serves", || async { cluster.id(&cluster.status().await, place).ok_or(()) }).await;
        let node = cluster.node(place);
        let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &node.admin, &node.ingress);
        // The other build lacks the handler, so the leadership must return after an election.
        wait::until("the leader is pinned", || async {
            let pinned = cli.run(&format!("cluster leader pin p0 {id}"));
            if pinned.code == 0 { Ok(()) } else { Err(pinned) }
        })
        .await;
        // A transfer is faster than the pin, but can time out on a busy machine.
        wait::until("the node leads", || async {
            let leads = cluster.leader_of("p0").await == place;
            if leads { Ok(()) } else { Err(cli.run(&format!("cluster leader transfer p0 {id}"))) }
        })
        .await;
        assert_eq!(node.ingress.json(path, holder).expect().await.status, 200);
        for view in ["gift_card", "voucher"] {
            postgres.wait_for(&format!("SELECT owner, added FROM abide.{view} ORDER BY key"), expected).await;
        }
    }
}
