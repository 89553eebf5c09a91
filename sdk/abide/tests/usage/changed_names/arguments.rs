//! Accepted messages whose argument a release cannot decode.

use abide::prelude::*;
use abide::testing::{World, WorldBuilder};
use abide::{Registry, Schedule};
use serde_json::json;

use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

const DELAY: Duration = Duration::from_secs(10);
/// Longer than the pause between two attempts of an invocation without code.
const RETRY_TIME: Duration = Duration::from_secs(130);

macro_rules! release {
    ($name:ident, $field:ident) => {
        mod $name {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Amount {
                pub(super) $field: u32,
            }

            #[object]
            pub(super) struct Wallet {
                pub(super) balance: u32,
            }

            #[handlers]
            impl Wallet {
                fn credit(&mut self, _cx: &mut Turn, amount: Amount) {
                    self.balance += amount.$field;
                }

                async fn credit_in_flow(&mut self, _cx: &mut Flow, amount: Amount) {
                    self.balance += amount.$field;
                }

                fn refuse(&mut self, _cx: &mut Turn, _amount: Amount) -> Result<(), Terminal> {
                    Err(Terminal::new(400, "argument of `refuse`: the handler does not like it"))
                }
            }

            #[service]
            pub(super) struct Teller;

            #[handlers]
            impl Teller {
                fn pass_on(&self, cx: &mut Turn, amount: Amount) {
                    cx.object::<Wallet>("service").credit(amount).send();
                }

                fn pay_later(&self, cx: &mut Turn) {
                    cx.object::<Wallet>("turn").credit(Amount { $field: 5 }).send_after(DELAY);
                    cx.object::<Wallet>("flow").credit_in_flow(Amount { $field: 5 }).send_after(DELAY);
                    cx.service::<Teller>().pass_on(Amount { $field: 5 }).send_after(DELAY);
                }

                async fn pay_later_in_flow(&self, cx: &mut Flow) {
                    let _ = cx.object::<Wallet>("from flow").credit(Amount { $field: 5 }).send_after(DELAY);
                }

                async fn call_untyped(&self, cx: &mut Flow) -> String {
                    cx.call_raw("Wallet", Some("a"), "credit", &json!("much")).await.unwrap_err().to_string()
                }
            }

            pub(super) fn builder() -> WorldBuilder {
                World::builder().bind::<Wallet>().bind::<Teller>()
            }
        }
    };
}

release!(old, cents);
release!(new, units);

#[test]
fn accepted_messages_with_unreadable_argument_wait_for_rollback() {
    old::builder().run(async |world| {
        let client = world.client();
        let once = Schedule::at("once", (world.now().0 + 10_000).to_string()).call("Wallet", "credit").key("schedule");
        let once = once.input(&old::Amount { cents: 5 });
        world.deploy(old::builder().schedule(once.clone())).await;
        client.service::<old::Teller>().pay_later().await.unwrap();
        client.service::<old::Teller>().pay_later_in_flow().await.unwrap();
        client.object::<old::Wallet>("outside").credit(old::Amount { cents: 5 }).send_after(DELAY).await.unwrap();

        world.deploy(new::builder().schedule(once)).await;
        world.advance(RETRY_TIME * 20).await;
        let keys = ["turn", "flow", "service", "from flow", "outside", "schedule"];
        let waiting = world.unfinished();
        assert_eq!(waiting.len(), keys.len(), "{waiting:#?}");
        for invocation in waiting {
            let message = invocation.last_failure.clone().unwrap().message;
            assert!(message.contains("deploy code that can read it") && message.contains("`units`"), "{message}");
            assert_eq!(invocation.retry_count, 0, "waiting for code must not use up the retries");
        }

        world.deploy(old::builder()).await;
        world.advance(RETRY_TIME).await;
        assert_eq!(keys.map(|key| world.state::<old::Wallet>(key).balance), [5; 6]);
    });
}

#[test]
fn waiting_message_is_reported_after_its_first_attempt() {
    Trio::run(Registry::builder().bind::<old::Wallet>().build(), async |trio| {
        trio.deploy(1, Registry::builder().bind::<new::Wallet>().build()).await;
        trio.lead(1).await;
        trio.client(2).await.object::<old::Wallet>("a").credit(old::Amount { cents: 5 }).send().await.unwrap();
        trio.advance(SECOND).await;
        let problems = trio.engine(2).await.overview().now().await.problems;
        let [problem] = &problems[..] else { panic!("{problems:#?}") };
        assert_eq!(problem.name, "Wallet/a/credit");
        assert!(problem.why.as_ref().unwrap().text.contains("the argument no longer decodes"), "{problem:#?}");
    });
}

#[test]
fn argument_that_never_decoded_fails_and_frees_its_key() {
    let misfit = Schedule::every("misfit", "1s").call("Wallet", "credit").key("a").input("much");
    old::builder().schedule(misfit).run(async |world| {
        let client = world.client();
        for handler in ["credit", "credit_in_flow"] {
            assert_fails(client.call_raw("Wallet", Some("a"), handler, &"much").await, "argument of");
            client.call_raw("Wallet", Some("a"), handler, &"much").send().await.unwrap();
        }
        assert!(client.service::<old::Teller>().call_untyped().await.unwrap().contains("argument of `credit`"));
        client.object::<old::Wallet>("a").refuse(old::Amount { cents: 1 }).send().await.unwrap();
        world.advance(SECOND * 3).await;

        client.object::<old::Wallet>("a").credit(old::Amount { cents: 5 }).await.unwrap();
        assert_eq!(world.state::<old::Wallet>("a").balance, 5);
        assert!(world.schedule("misfit").unwrap().row.failed > 0);
    });
}
