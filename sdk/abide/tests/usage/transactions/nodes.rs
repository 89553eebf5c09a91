//! Transactions and unique fields on three simulated nodes.

use abide::Registry;
use abide_model::hold::HoldScope;

use super::unique::{LaxMember, Member, claim};
use super::{MINUTE, Mirror, Purse, assert_domain_errors, balances, first, last, occupy_last, transfer};
use crate::SECOND;
use crate::rolling::Trio;

fn registry() -> Registry {
    Registry::builder().bind::<Purse>().bind::<Mirror>().bind::<Member>().build()
}

#[test]
fn prepared_part_and_claims_survive_a_failover_and_a_lost_disk() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(2).await;
        assert_domain_errors(&client).await;
        assert!(claim(&client, "a", "x").await);
        occupy_last(&client).await;
        transfer(&client, 30).idempotency_key("t").send().await.unwrap();
        trio.advance(SECOND / 2).await;
        trio.cluster().lose_messages(true);
        assert_eq!(client.object::<Purse>(last()).add(0).await, Ok(30));
        trio.cluster().replace_disks(0, false);
        trio.cluster().lose_messages(false);
        assert_eq!(client.object::<Purse>(first()).balance().await, Ok(-30));
        assert_eq!(transfer(&client, 30).idempotency_key("t").await, Ok((-30, 30)));
        assert!(!claim(&client, "b", "x").await);
    });
}

#[test]
fn read_through_a_follower_runs_before_a_backlog_of_transactions() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(2).await;
        occupy_last(&client).await;
        for _ in 0..10 {
            transfer(&client, 1).send().await.unwrap();
        }
        assert_eq!(client.object::<Purse>(first()).balance().await, Ok(-1));
    });
}

#[test]
fn failed_send_leaves_one_dead_letter_whose_redrive_runs_all_parts() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(1).await;
        let engine = trio.engine(0).await;
        let letters = async || {
            trio.advance(SECOND).await;
            engine.inspection().letters(None, 10, None).await.unwrap().items
        };
        transfer(&client, -150).send().await.unwrap();
        for deposit in [0, 150] {
            let letters = letters().await;
            assert_eq!(letters.len(), 1);
            assert_eq!(balances(&client).await, (0, 0));
            client.object::<Purse>(last()).add(deposit).await.unwrap();
            engine.redrive(&letters[0].at).await.unwrap();
        }
        assert!(letters().await.is_empty());
        assert_eq!(balances(&client).await, (150, 0));
    });
}

#[test]
fn leader_with_old_code_applies_no_part_and_its_duplicate_is_reported() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(2).await;
        assert!(claim(&client, "a", "x").await);
        trio.deploy(1, Registry::builder().bind::<LaxMember>().build()).await;
        trio.lead(1).await;
        let parts = (client.object::<Member>(first()).set("y".to_owned()), client.object::<Purse>(last()).add(1));
        assert_eq!(client.transaction(parts).await.unwrap_err().part(), Some(1));
        assert!(claim(&client, "b", "x").await);
        trio.lead(0).await;
        assert!(!claim(&client, "c", "x").await);
        assert!(claim(&client, "c", "y").await);
        let problems = format!("{:?}", trio.engine(0).await.overview().now().await.problems);
        assert!(problems.contains("Duplicates"), "{problems}");
    });
}

#[test]
fn paused_later_part_frees_the_first_key_and_is_no_failure() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(0).await;
        let engine = trio.engine(0).await;
        let scope = HoldScope { service: "Purse".into(), key: last(), ..HoldScope::default() };
        for amount in [1, 2] {
            transfer(&client, amount).send_after(2 * SECOND).await.unwrap();
        }
        engine.holds().pause(scope.clone(), String::new()).await.unwrap();
        trio.advance(15 * SECOND).await;
        assert_eq!(client.object::<Purse>(first()).add(0).await, Ok(0));

        let now = engine.overview().now().await;
        assert_eq!(now.troubles, []);
        assert!(now.problems.iter().any(|problem| problem.cause.starts_with("waits for its next try")), "{now:?}");

        engine.holds().resume(scope).await.unwrap();
        trio.advance(MINUTE / 2).await;
        assert_eq!(balances(&client).await, (-3, 3));
    });
}
