//! Failures, operators' orders and erasures while a part is prepared.

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, World};
use futures_util::future::join;

use super::{Mirror, Purse, assert_moved, assert_part_fails, balances, bank, first, last, prepare, transfer};
use crate::SECOND;
use crate::combined::{Ending, RESUME, order};

const LOG_LATENCY: Duration = Duration::from_millis(10);

#[abide::test(world = bank())]
async fn error_or_panic_of_any_part_fails_the_transaction_without_a_retry(world: World) {
    let client = world.client();
    for (changed, failing) in [(first(), last()), (last(), first())] {
        let ending = |ending| {
            client.transaction((client.object::<Purse>(&changed).add(1), client.object::<Purse>(&failing).end(ending)))
        };
        assert_eq!(ending(Ending::Error).await.unwrap_err().domain(), Some(Terminal::new(422, "refused")));
        assert_part_fails(ending(Ending::Panic).await, 1, 500, "a bug");
    }
    assert_eq!(world.elapsed().as_secs(), 0);
    assert_moved(&world, 0).await;
}

#[test]
fn cancel_or_kill_at_any_moment_applies_all_parts_or_none() {
    for ending in [Ending::Cancel, Ending::Kill] {
        let commits_after = |writes: u32| {
            bank().run(async |world| {
                let client = world.client();
                world.faults().slow_log(LOG_LATENCY);
                let id = transfer(&client, 30).send().await.unwrap().id;
                tokio::time::sleep(LOG_LATENCY * writes).await;
                ending.interrupt(&world, id).await;
                let has_committed = client.invocation(id).attach::<()>().await.is_ok();
                assert_moved(&world, if has_committed { 30 } else { 0 }).await;
                has_committed
            })
        };
        let outcomes: Vec<_> = (0..8).map(commits_after).collect();
        assert_eq!(outcomes.last(), Some(&true));
    }
}

#[abide::test(world = bank())]
async fn cancel_or_kill_of_a_prepared_part_aborts_its_waiting_successor(world: World) {
    let client = world.client();
    for (ending, key) in [(Ending::Cancel, "cancel"), (Ending::Kill, "kill")] {
        let keyed = || transfer(&client, 30).idempotency_key(key);
        ending.interrupt(&world, prepare(&world, keyed()).await).await;
        let error = Terminal::from(keyed().await.unwrap_err());
        assert_eq!(error.is_cancelled(), ending == Ending::Cancel, "{error}");
        assert_moved(&world, 0).await;
    }
}

#[abide::test(world = bank())]
async fn order_that_would_run_one_part_alone_is_refused(world: World) {
    let id = prepare(&world, transfer(&world.client(), 30)).await;
    let restart = OperatorOrder::Restart { from: 0, deployment: OrderDeployment::Latest };
    let assert_refused = async |order: OperatorOrder| {
        let answer = world.control(id, order.clone()).await.unwrap();
        assert!(matches!(&answer, OrderAnswer::Refused(failure) if failure.code == 409), "{order:?}: {answer:?}");
    };
    for order in [OperatorOrder::Pause, RESUME, OperatorOrder::Purge, restart.clone()] {
        assert_refused(order).await;
    }
    assert_moved(&world, 30).await;
    assert_refused(restart).await;
    order(&world, id, OperatorOrder::Purge).await;
    assert!(world.invocation(id).is_none());
    assert_moved(&world, 30).await;
}

#[abide::test(world = bank())]
async fn erasure_of_the_prepared_or_the_waiting_key_aborts_the_transaction(world: World) {
    let client = world.client();
    for key in [first(), last()] {
        let id = prepare(&world, transfer(&client, 30)).await;
        let (result, erased) = join(client.invocation(id).attach::<()>(), world.erase::<Purse>(&key)).await;
        erased.unwrap();
        // The prepared part ends with the cancellation of its successor.
        assert_eq!(result.unwrap_err().code(), if key == first() { 409 } else { 410 });
        assert_moved(&world, 0).await;
    }
    assert_eq!(transfer(&client, 1).await.unwrap(), (-1, 1));
}

#[test]
fn erasure_at_any_moment_removes_the_key_and_keeps_the_messages_whole() {
    for writes in 0..8 {
        bank().run(async |world| {
            let client = world.client();
            world.faults().slow_log(LOG_LATENCY);
            transfer(&client, 30).send().await.unwrap();
            tokio::time::sleep(LOG_LATENCY * writes).await;
            world.erase::<Purse>(&first()).await.unwrap();
            world.advance(SECOND).await;
            assert_eq!(balances(&client).await, (0, -world.state::<Mirror>(&first()).balance));
            assert!(world.state::<Purse>(&first()).history.is_empty());
        });
    }
}
