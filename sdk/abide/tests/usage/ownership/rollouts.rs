//! Access rules that only some nodes have.

use abide::{IndexRequest, Registry};
use abide_model::authorization::AccessOperation;
use abide_model::command::Target;
use abide_model::protocol::{Header, caller};
use abide_node::engine::Requester;
use abide_node::request::InvokeRequest;
use tokio::time::timeout;

use super::*;
use crate::rolling::Trio;

const ELSEWHERE: &str = "only some nodes have the code";

/// Declares a build whose type and index have the given options.
macro_rules! build {
    ($name:ident, [$($of_type:tt)*], [$($of_index:tt)*] $(, $of_read:ident)?) => {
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

                $(#[handler($of_read)])?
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
build!(visited, [], [public], anonymous);
build!(hidden, [], [], private);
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

#[test]
fn new_private_and_removed_anonymous_hold_on_old_nodes() {
    Trio::run(visited::registry(), async |trio| {
        let engine = trio.engine(2).await;
        let admits = |name: Option<&str>| {
            let mut headers = vec![Header { key: caller::INGRESS_PATH_HEADER.into(), value: "/".into() }];
            headers.extend(name.map(|name| Header { key: caller::HEADER.into(), value: name.into() }));
            let read = InvokeRequest {
                service: "Purse".into(),
                handler: "coins".into(),
                key: Some("1".into()),
                headers,
                ..InvokeRequest::default()
            };
            engine.call(read).is_ok()
        };
        deploy(&trio, open::registry()).await;
        assert!(admits(None), "an open cluster needs no token");
        engine.cluster().configure_tokens();
        for (registry, expected) in [
            (open::registry(), [false, true]),
            (visited::registry(), [true, true]),
            (hidden::registry(), [false, false]),
        ] {
            deploy(&trio, registry).await;
            assert_eq!([admits(None), admits(Some("bob"))], expected);
        }
        let target = Target { service: "Purse".into(), handler: "coins".into(), ..Target::default() };
        for (requester, passes) in [(Requester::new(None), false), (Requester::new(None).with_awakeable(), true)] {
            assert_eq!(engine.authorizer().check(&target, &requester, AccessOperation::Signal).await.is_ok(), passes);
        }
        let bob = trio.client(2).await.acting_as("bob", &[]).unwrap();
        assert_fails(bob.object::<Purse>("1").coins().await, ELSEWHERE);
        assert_eq!(bob.allow_private().object::<Purse>("1").coins().await.unwrap(), 0);
        assert_fails(bob.find(Purse::by_coins().range(0..)).await, ELSEWHERE);
    });
}
