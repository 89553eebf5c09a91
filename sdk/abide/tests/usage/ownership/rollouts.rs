//! Access rules that only some nodes have.

use abide::{IndexRequest, Registry};
use tokio::time::timeout;

use super::*;
use crate::rolling::Trio;

const ELSEWHERE: &str = "only some nodes have the code";

/// Declares a build whose type and index have the given options.
macro_rules! build {
    ($name:ident, [$($of_type:tt)*], [$($of_index:tt)*]) => {
        mod $name {
            use super::*;

            #[object(index(by_coins(coins), $($of_index)*), $($of_type)*)]
            pub(super) struct Purse {
                coins: u64,
            }

            #[handlers]
            impl Purse {
                pub(super) fn add(&mut self, _cx: &mut Turn) {
                    self.coins += 1;
                }

                pub(super) async fn add_slowly(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    cx.sleep(SECOND / 10).await?;
                    self.coins += 1;
                    Ok(())
                }

                pub(super) fn coins(&self, _cx: &Read) -> u64 {
                    self.coins
                }
            }

            pub(super) fn registry() -> Registry {
                Registry::builder().bind::<Purse>().build()
            }
        }
    };
}

build!(open, [], [public]);
build!(claimed, [require = "agent"], [public]);
build!(operated, [require = "operate"], [public]);
build!(guarded, [authorize = is_agent], [public, authorize = is_query_of_agent]);

use open::Purse;

fn is_query_of_agent(request: &IndexRequest) -> bool {
    request.has_claim("agent")
}

/// Gives node 1 another build, and waits for its reports. Node 0 leads.
async fn deploy(trio: &Trio, registry: Registry) {
    trio.deploy(1, registry).await;
    trio.lead(0).await;
    trio.advance(SECOND).await;
}

#[test]
fn rule_of_one_node_holds_on_the_others_until_its_rollback() {
    Trio::run(open::registry(), async |trio| {
        let trusted = trio.client(2).await;
        let bob = trusted.acting_as("bob", &[]).unwrap();
        let agent = trusted.acting_as("cy", &["agent"]).unwrap();
        let purse = |key| bob.object::<Purse>(key);
        let query = || bob.find(Purse::by_coins().range(0..));
        let id = purse("1").add().send().await.unwrap().id;
        trio.advance(SECOND).await;
        for (registry, is_claim) in
            [(claimed::registry(), true), (operated::registry(), false), (guarded::registry(), false)]
        {
            let mut watch = purse("1").coins().watch();
            let before = watch.next().await.unwrap().unwrap();
            let mut live = query().watch();
            live.next().await.unwrap().unwrap();
            deploy(&trio, registry).await;

            assert_fails(purse("1").add().await, ELSEWHERE);
            assert_fails(purse("1").add().send().await, ELSEWHERE);
            assert_fails(purse("1").add_slowly().await, ELSEWHERE);
            assert_fails(purse("1").coins().header("x-abide-read", "stale").await, ELSEWHERE);
            assert_fails(bob.invocation(id).output::<()>().await, ELSEWHERE);
            assert_fails(query().await, ELSEWHERE);
            assert!(bob.transaction((purse("1").add(), purse("2").add())).await.is_err());
            assert_eq!(agent.object::<Purse>("1").coins().await.is_ok(), is_claim);
            trusted.object::<Purse>("1").add().await.unwrap();
            assert!(timeout(SECOND, watch.next()).await.is_err());
            assert_fails(live.next().await.unwrap(), ELSEWHERE);

            deploy(&trio, open::registry()).await;
            assert_eq!(watch.next().await.unwrap().unwrap(), before + 1);
            purse("1").add().await.unwrap();
        }
    });
}

#[test]
fn stored_requests_wait_for_a_leader_with_the_new_function() {
    Trio::run(open::registry(), async |trio| {
        let trusted = trio.client(2).await;
        let mut sent = Vec::new();
        for (name, is_allowed) in [("agent", true), ("stranger", false)] {
            let caller = trusted.acting_as(name, &[name]).unwrap();
            let turn = caller.object::<Purse>(name).add().send_after(SECOND * 5).await.unwrap();
            let flow = caller.object::<Purse>(format!("{name}.2")).add_slowly().send_after(SECOND * 5).await.unwrap();
            sent.extend([(turn.id, is_allowed), (flow.id, is_allowed)]);
        }
        deploy(&trio, guarded::registry()).await;
        trio.advance(SECOND * 5).await;
        trio.lead(1).await;
        for (id, is_allowed) in sent {
            assert_eq!(trusted.invocation(id).attach::<()>().await.is_ok(), is_allowed);
        }
    });
}
