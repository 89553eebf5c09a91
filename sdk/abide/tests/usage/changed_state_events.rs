//! A renamed field and a new collection meet the ends of flows, operators' orders and expiry, while old and new code
//! lead in turn.

use abide::Map;
use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, World};

use crate::SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Ending {
    Success,
    Error,
    Panic,
    Cancel,
    Kill,
    PauseAndResume,
    Restart,
}

/// Declares a `Wallet` whose flow adds 1 to `$field`, waits, and ends in the given way.
macro_rules! wallet {
    ($module:ident, $field:ident, { $($fields:tt)* }, { $($handlers:tt)* }) => {
        mod $module {
            use super::*;

            #[object(state_ttl = "1d", journal_retention = "1h")]
            pub(super) struct Wallet { $($fields)* }

            #[handlers]
            impl Wallet {
                $($handlers)*

                #[handler(retry(max_attempts = 2, exhausted = "fail"))]
                pub(super) async fn earn(&mut self, cx: &mut Flow, ending: Ending) -> Result<(), Terminal> {
                    self.$field += 1;
                    cx.sleep(60 * SECOND).await?;
                    assert_ne!(ending, Ending::Panic);
                    if ending == Ending::Error { Err(Terminal::new(422, "refused")) } else { Ok(()) }
                }
            }
        }
    };
}

wallet!(old, total, { total: u64 }, {
    pub(super) fn open(&mut self, _cx: &mut Turn) {
        self.total = 10;
    }
});
wallet!(new, balance, { #[serde(alias = "total")] pub(super) balance: u64, pub(super) cards: Map<String, u64> }, {
    pub(super) fn add_card(&mut self, _cx: &mut Turn) {
        self.cards.insert("ä\0".to_owned(), 7);
    }
});

#[test]
fn data_of_both_builds_after_any_end_of_a_flow_is_kept_until_it_expires() {
    use Ending::{Cancel, Error, Kill, Panic, PauseAndResume, Restart, Success};
    let old = || World::builder().bind::<old::Wallet>();
    let new = || World::builder().bind::<new::Wallet>();
    for ending in [Success, Error, Panic, Cancel, Kill, PauseAndResume, Restart] {
        old().run(async |world| {
            let client = world.client();
            client.object::<old::Wallet>("a").open().await.unwrap();
            world.deploy(new()).await;
            client.object::<new::Wallet>("a").add_card().await.unwrap();
            let id = client.object::<new::Wallet>("a").earn(ending).send().await.unwrap().id;
            world.advance(SECOND).await;
            let order = async |order| world.control(id, order).await.unwrap();
            if ending == PauseAndResume {
                order(OperatorOrder::Pause).await;
            }
            world.deploy(old()).await;
            let deployment = OrderDeployment::Latest;
            match ending {
                Cancel => drop(order(OperatorOrder::Cancel).await),
                Kill => drop(order(OperatorOrder::Kill).await),
                PauseAndResume => drop(order(OperatorOrder::Resume { deployment }).await),
                Restart => {
                    world.advance(120 * SECOND).await;
                    let answer = order(OperatorOrder::Restart { from: 0, deployment }).await;
                    assert!(matches!(answer, OrderAnswer::Created(_)), "{answer:?}");
                }
                Success | Error | Panic => {}
            }
            world.advance(600 * SECOND).await;
            assert!(world.unfinished().is_empty(), "{ending:?}");
            world.deploy(new()).await;
            let wallet = world.state::<new::Wallet>("a");
            let runs = if ending == Restart { 2 } else { 1 };
            assert_eq!((wallet.balance, wallet.cards.get("ä\0")), (10 + runs, Some(7)), "{ending:?}");

            world.deploy(old()).await;
            world.advance(2 * 86_400 * SECOND).await;
            world.deploy(new()).await;
            let wallet = world.state::<new::Wallet>("a");
            assert_eq!((wallet.balance, wallet.cards.len()), (0, 0), "{ending:?}");
        });
    }
}
