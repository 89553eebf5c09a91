//! Reads of tables while a message between partitions is late.

use std::pin::pin;

use abide::Registry;
use abide::prelude::*;
use abide_model::id::{ObjectId, PartitionId};
use abide_model::table::{Objects, Table as _};
use abide_model::view::View as _;
use abide_node::request::Freshness;
use futures_util::FutureExt as _;

use super::{DAY, SHORT_FLOW, first, last};
use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

#[object]
struct Jar {
    #[index]
    coins: i64,
}

#[handlers]
impl Jar {
    fn add(&mut self, _cx: &mut Turn, coins: i64) -> i64 {
        self.coins += coins;
        self.coins
    }

    fn pledge(&mut self, cx: &mut Turn) {
        cx.object::<Self>(first()).add(1).send_after(DAY);
    }

    async fn hold(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(SHORT_FLOW).await
    }
}

fn registry() -> Registry {
    Registry::builder().bind::<Jar>().build()
}

#[test]
fn reads_of_tables_pass_an_undecided_transaction_and_await_a_committed_one() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(1).await;
        let engine = trio.engine(1).await;
        let [from, to] = [first(), last()].map(|key| client.object::<Jar>(key));
        let count = async || client.count(Jar::by_coins()).await.map(|found| found.count);
        count().await.unwrap();
        for _ in 0..10 {
            to.hold().send().await.unwrap();
        }
        client.transaction((from.add(-30), to.add(30))).send().await.unwrap();
        trio.advance(SECOND / 2).await;
        trio.cluster().lose_messages(true);
        assert_eq!(client.count(Jar::by_coins().eq(-30)).await.unwrap().count, 0);
        assert_eq!(to.add(0).await, Ok(30));

        let object = ObjectId { service: "Jar".into(), key: first() };
        assert_fails(count().await, "lacks its decision");
        let (count, state, tables, sums, ()) = tokio::join!(
            count(),
            engine.inspection().state(object.clone()),
            engine.reader().tables(PartitionId(0), &[Objects::TAG], Freshness::Linear),
            client.transaction((from.add(0), to.add(0))).into_future(),
            async {
                trio.advance(SECOND / 2).await;
                trio.cluster().lose_messages(false);
            }
        );
        assert_eq!((count.unwrap(), sums.unwrap()), (2, (-30, 30)));
        assert!(state.unwrap().fields.into_iter().any(|(_, value)| value == "-30"));
        assert!(!tables.unwrap().view.get::<Objects>(&object).unwrap().unwrap().is_stateless());
    });
}

#[test]
fn check_counts_a_message_once_whenever_it_changes_its_partition() {
    Trio::run(registry(), async |trio| {
        let engine = trio.engine(0).await;
        for round in 1..=7 {
            trio.cluster().lose_messages(true);
            trio.client(0).await.object::<Jar>(last()).pledge().await.unwrap();
            let mut check = pin!(abide_node::check_registry(&engine, registry()));
            // Each poll starts one more read.
            for _ in 0..round {
                assert!((&mut check).now_or_never().is_none());
                trio.advance(SECOND / 20).await;
            }
            trio.cluster().lose_messages(false);
            trio.advance(3 * SECOND).await;
            assert_eq!(check.await.unwrap().read.messages, round);
        }
    });
}
