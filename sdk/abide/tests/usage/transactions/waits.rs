//! Reads, turns and time beside a prepared part.

use abide::prelude::*;
use abide::testing::{Status, World};
use futures_util::future::{join, join_all};

use super::{
    DAY, HOLD, MINUTE, Purse, assert_moved, assert_part_fails, balances, bank, first, keys, last, prepare, transfer,
};
use crate::SECOND;
use crate::combined::Ending;

const LOG_LATENCY: Duration = Duration::from_millis(5);

#[abide::test(world = bank().idle(SECOND))]
async fn reads_and_shared_flows_wait_for_a_prepared_part_beyond_the_idle_time(world: World) {
    let purse = world.client().object::<Purse>(first());
    prepare(&world, transfer(&world.client(), 30)).await;
    let reads = [purse.balance(), purse.balance().idempotency_key("r"), purse.balance_in_flow()];
    assert_eq!(join_all(reads.map(|read| read.call())).await, [Ok(-30), Ok(-30), Ok(-30)]);
    prepare(&world, transfer(&world.client(), -1_000)).await;
    assert_eq!(join(purse.balance().call(), purse.add(0).call()).await, (Ok(-30), Ok(-30)));
}

#[abide::test(world = bank())]
async fn held_read_runs_before_a_backlog_of_transactions(world: World) {
    let client = world.client();
    let purse = client.object::<Purse>(first());
    prepare(&world, transfer(&client, 1)).await;
    for _ in 1..50 {
        transfer(&client, 1).send().await.unwrap();
    }
    assert_eq!(join(purse.balance().call(), purse.balance_in_flow().call()).await, (Ok(-1), Ok(-1)));
    assert_moved(&world, 50).await;
}

#[abide::test(world = bank())]
async fn watch_shows_a_commit_and_never_an_aborted_change(world: World) {
    let client = world.client();
    let mut watch = client.object::<Purse>(first()).balance().watch();
    assert_eq!(watch.next().await, Some(Ok(0)));
    prepare(&world, transfer(&client, -1_000)).await;
    transfer(&client, 30).send().await.unwrap();
    assert_eq!(watch.next().await, Some(Ok(-30)));
}

#[abide::test(world = bank())]
async fn later_part_behind_an_exclusive_flow_fails_after_five_seconds(world: World) {
    let client = world.client();
    let holder = client.object::<Purse>(last()).hold(MINUTE).send().await.unwrap().id;
    assert_part_fails(transfer(&client, 30).await, 1, 409, &holder.to_string());
    assert_eq!(world.elapsed().as_secs(), 5);
    assert_eq!(client.object::<Purse>(first()).add(0).await, Ok(0));
    world.advance(MINUTE).await;
    assert_moved(&world, 0).await;
}

#[abide::test(world = bank())]
async fn sends_behind_a_long_flow_free_their_first_key_and_commit_afterwards(world: World) {
    let client = world.client();
    let holder = client.object::<Purse>(last()).hold(2 * MINUTE).send().await.unwrap().id;
    let id = transfer(&client, 1).send().await.unwrap().id;
    for _ in 1..6 {
        transfer(&client, 1).send().await.unwrap();
    }
    assert_eq!(client.object::<Purse>(first()).add(0).await, Ok(0));
    assert_eq!(world.elapsed().as_secs(), 0);
    world.crash().await;
    world.advance(MINUTE).await;
    let waiting = world.invocation(id).unwrap();
    assert_eq!(waiting.status, Status::BackingOff);
    assert!(waiting.summary.last_failure.unwrap().message.contains(&holder.to_string()));
    world.advance(2 * MINUTE).await;
    assert_moved(&world, 6).await;
}

#[abide::test(world = bank())]
async fn postponed_sends_keep_their_order_while_other_keys_pass(world: World) {
    let client = world.client();
    client.object::<Purse>(first()).add(1_000).await.unwrap();
    client.object::<Purse>(last()).hold(MINUTE).send().await.unwrap();
    for amount in 1..=20 {
        transfer(&client, amount).send().await.unwrap();
    }
    let other = keys().remove(1);
    let parts = (client.object::<Purse>(first()).add(-1), client.object::<Purse>(&other).add(1));
    client.transaction(parts).send().await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(world.state::<Purse>(&other).balance, 1);
    world.crash().await;
    for amount in 21..=30 {
        world.advance(10 * SECOND).await;
        transfer(&client, amount).send().await.unwrap();
    }
    world.advance(MINUTE).await;
    assert_eq!(Vec::from_iter(world.state::<Purse>(&last()).history.iter()), Vec::from_iter(1..=30));
}

#[abide::test(world = bank())]
async fn line_behind_short_flows_commits_in_each_gap(world: World) {
    const FLOW: Duration = Duration::from_millis(400);
    let client = world.client();
    for round in 1..=5 {
        client.object::<Purse>(last()).hold(FLOW).send().await.unwrap();
        for _ in 0..3 {
            transfer(&client, 1).send().await.unwrap();
        }
        world.advance(2 * FLOW).await;
        assert_eq!(world.state::<Purse>(&last()).balance, 3 * round);
    }
}

#[abide::test(world = bank())]
async fn calls_behind_an_old_flow_wait_side_by_side(world: World) {
    let client = world.client();
    let holder = client.object::<Purse>(last()).hold(MINUTE + 7 * SECOND).send().await.unwrap().id;
    world.advance(MINUTE).await;
    for result in join_all((0..6).map(|_| transfer(&client, 1).into_future())).await {
        assert_part_fails(result, 1, 409, &holder.to_string());
    }
    assert_eq!(world.elapsed().as_secs(), 65);
    assert_eq!(transfer(&client, 1).await, Ok((-1, 1)));
}

#[abide::test(world = bank())]
async fn part_yields_to_a_long_flow_that_takes_the_key_during_its_wait(world: World) {
    let client = world.client();
    super::occupy_last(&client).await;
    client.object::<Purse>(last()).hold(MINUTE).send().await.unwrap();
    transfer(&client, 1).send().await.unwrap();
    assert_eq!(client.object::<Purse>(first()).add(0).await, Ok(0));
    assert_eq!(world.elapsed().as_secs(), HOLD.as_secs());
}

#[abide::test(world = bank())]
async fn call_that_flows_keep_overtaking_queues_and_commits(world: World) {
    let client = world.client();
    let hold_forever = async || loop {
        client.object::<Purse>(last()).hold(2 * SECOND).await.unwrap();
    };
    tokio::select! {
        biased;
        _ = join(hold_forever(), hold_forever()) => unreachable!(),
        result = transfer(&client, 1).into_future() => assert_eq!(result, Ok((-1, 1))),
    }
}

#[abide::test(world = bank())]
async fn send_to_a_key_that_is_never_idle_commits(world: World) {
    let client = world.client();
    let hold = || client.object::<Purse>(last()).hold(MINUTE).send();
    hold().await.unwrap();
    transfer(&client, 1).send_after(SECOND).await.unwrap();
    for _ in 0..12 {
        hold().await.unwrap();
        world.advance(MINUTE).await;
    }
    assert_eq!(world.state::<Purse>(&last()).balance, 1);
}

#[test]
fn postponed_send_ends_with_an_order_or_the_erasure_of_its_first_key() {
    for ending in [Some(Ending::Cancel), Some(Ending::Kill), None] {
        bank().run(async |world| {
            world.client().object::<Purse>(last()).hold(MINUTE).send().await.unwrap();
            let id = transfer(&world.client(), 1).send().await.unwrap().id;
            world.advance(MINUTE / 2).await;
            match ending {
                Some(ending) => ending.interrupt(&world, id).await,
                None => world.erase::<Purse>(&first()).await.unwrap(),
            }
            world.advance(2 * MINUTE).await;
            assert_moved(&world, 0).await;
        });
    }
}

#[abide::test(world = bank())]
async fn postponed_send_ends_before_the_erasure_of_a_later_key_reaches_its_partition(world: World) {
    world.client().object::<Purse>(last()).hold(DAY).send().await.unwrap();
    let id = transfer(&world.client(), 1).send().await.unwrap().id;
    world.advance(6 * SECOND).await;
    world.faults().lose_messages(1.0 - f64::EPSILON);
    tokio::time::timeout(MINUTE, world.erase::<Purse>(&last())).await.unwrap_err();
    assert!(world.invocation(id).is_none_or(|it| it.status == Status::Completed));
    world.faults().lose_messages(0.0);
    world.advance(MINUTE).await;
    assert_moved(&world, 0).await;
}

#[abide::test(world = bank())]
async fn send_with_the_key_of_an_obstructed_call_commits_once(world: World) {
    let client = world.client();
    let holder = client.object::<Purse>(last()).hold(MINUTE).send().await.unwrap().id;
    let request = || transfer(&client, 1).idempotency_key("k");
    assert_part_fails(request().await, 1, 409, &holder.to_string());
    for _ in 0..2 {
        request().send().await.unwrap();
        world.advance(2 * MINUTE).await;
        assert_moved(&world, 1).await;
    }
}

#[abide::test(world = bank())]
async fn first_part_behind_an_exclusive_flow_waits_without_a_limit(world: World) {
    let client = world.client();
    client.object::<Purse>(first()).hold(MINUTE).send().await.unwrap();
    transfer(&client, 1).send().await.unwrap();
    assert_eq!(transfer(&client, 30).priority(Priority::High).await.unwrap(), (-30, 30));
    assert_moved(&world, 31).await;
}

#[abide::test(world = bank())]
async fn state_that_would_expire_under_a_prepared_part_stays(world: World) {
    let client = world.client();
    transfer(&client, 10).await.unwrap();
    world.advance(DAY - HOLD / 2).await;
    client.object::<Purse>(last()).add(0).await.unwrap();
    prepare(&world, transfer(&client, 20)).await;
    assert_moved(&world, 30).await;
    world.advance(DAY + MINUTE).await;
    assert_eq!(balances(&client).await, (0, 0));
}

#[abide::test(world = bank())]
async fn prepared_part_after_a_days_outage_agrees_with_its_result(world: World) {
    let id = prepare(&world, transfer(&world.client(), 30)).await;
    world.down_for(DAY).await;
    let result = world.client().invocation(id).attach::<()>().await;
    assert_moved(&world, if result.is_ok() { 30 } else { 0 }).await;
}

#[abide::test(world = bank())]
async fn concurrent_transfers_in_a_ring_all_commit_and_keep_the_total(world: World) {
    world.faults().uneven_log(LOG_LATENCY);
    let client = world.client();
    let purses: Vec<_> = keys().into_iter().step_by(4).map(|key| client.object::<Purse>(key)).collect();
    let read_all = || client.transaction(purses.iter().map(|purse| purse.balance()).collect::<Vec<_>>());
    let pay_next = async |from: usize| {
        for _ in 0..10 {
            client.transaction((purses[from].add(-1), purses[(from + 1) % purses.len()].add(1))).await.unwrap();
            assert_eq!(read_all().await.unwrap().iter().sum::<i64>(), 0);
        }
    };
    join_all((0..purses.len()).map(&pay_next)).await;
    assert_eq!(read_all().await.unwrap(), [0; 4]);
}
