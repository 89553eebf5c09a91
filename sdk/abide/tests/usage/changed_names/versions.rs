//! The first release that gives a type a version.

use abide::Registry;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder};
use abide_node::engine::{Deployment, Order};

const NAP: Duration = Duration::from_secs(60);

mod unversioned {
    use super::*;

    #[object]
    pub(super) struct Desk {
        answers: Vec<String>,
    }

    #[handlers]
    impl Desk {
        async fn answer(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.sleep(NAP).await
        }

        async fn unchanged(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.sleep(NAP).await
        }
    }
}

mod versioned {
    use super::*;

    #[object(version = 3)]
    pub(super) struct Desk {
        pub(super) answers: Vec<String>,
        #[serde(skip)]
        pub(super) clerk: &'static str,
    }

    impl Desk {
        async fn answer_as(&self, cx: &mut Flow, version: &str) -> Result<String, Terminal> {
            cx.sleep(NAP).await?;
            Ok(format!("{version} by {}", self.clerk))
        }
    }

    #[handlers]
    impl Desk {
        async fn answer(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            let answer = self.answer_as(cx, "current").await?;
            self.answers.push(answer);
            Ok(())
        }

        async fn unchanged(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            let answer = self.answer_as(cx, "unchanged").await?;
            self.answers.push(answer);
            Ok(())
        }
    }

    #[handlers(version = 1)]
    impl Desk {
        #[handler(name = "answer")]
        async fn answer_v1(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            let answer = self.answer_as(cx, "first").await?;
            self.answers.push(answer);
            Ok(())
        }
    }

    #[handlers(version = 2, unversioned)]
    impl Desk {
        #[handler(name = "answer")]
        async fn answer_v2(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            let answer = self.answer_as(cx, "second").await?;
            self.answers.push(answer);
            Ok(())
        }
    }

    #[service(version = 2, bound_with)]
    pub(super) struct Mailer {
        pub(super) host: &'static str,
    }

    #[handlers]
    impl Mailer {
        async fn mail(&self, _cx: &mut Flow) -> String {
            self.host.to_owned()
        }
    }

    #[handlers(version = 1)]
    impl Mailer {
        #[handler(name = "mail")]
        async fn mail_v1(&self, _cx: &mut Flow) -> String {
            self.host.to_owned()
        }
    }
}

use versioned::{Desk, DeskV1, DeskV2, Mailer, MailerV1};

fn prepared(builder: WorldBuilder) -> WorldBuilder {
    builder.bind_prepared::<Desk>(|desk| desk.clerk = "ann")
}

/// Returns the answers of a flow that has begun, one that is queued behind it, and one of a handler that is not kept.
fn answers_after(release: WorldBuilder, order: Option<Order>) -> Vec<String> {
    World::builder().bind::<unversioned::Desk>().run(async |world| {
        let client = world.client();
        let begun = client.object::<unversioned::Desk>("a").answer().send().await.unwrap().id;
        client.object::<unversioned::Desk>("a").answer().send().await.unwrap();
        client.object::<unversioned::Desk>("b").unchanged().send().await.unwrap();
        world.settle().await;
        if order.is_some() {
            world.control(begun, Order::Pause).await.unwrap();
        }
        world.deploy(release).await;
        if let Some(order) = order {
            world.control(begun, order).await.unwrap();
        }
        world.advance(NAP * 3).await;
        [world.state::<Desk>("a").answers, world.state::<Desk>("b").answers].concat()
    })
}

#[test]
fn unversioned_flow_finishes_on_prepared_version_1() {
    for release in [prepared(World::builder()).keep::<DeskV1>(), prepared(World::builder().keep::<DeskV1>())] {
        assert_eq!(answers_after(release, None), ["first by ann", "current by ann", "unchanged by ann"]);
    }
}

#[test]
fn unversioned_flow_prefers_version_that_claims_it() {
    assert_eq!(answers_after(prepared(World::builder()).keep::<DeskV1>().keep::<DeskV2>(), None)[0], "second by ann");
}

#[test]
fn unversioned_flow_without_kept_code_continues_on_current_version() {
    assert_eq!(answers_after(prepared(World::builder()), None)[0], "current by ann");
}

#[test]
fn unversioned_flow_resumed_on_latest_leaves_kept_version() {
    let latest = Order::Resume { deployment: Deployment::Latest };
    assert_eq!(answers_after(prepared(World::builder()).keep::<DeskV1>(), Some(latest))[0], "current by ann");
}

#[test]
fn kept_service_gets_instances_from_bind_with() {
    let registry = Registry::builder().keep::<MailerV1>().bind_with(|| Mailer { host: "mail" }).build();
    assert!(registry.version("Mailer", "1").unwrap().instantiate(&Default::default()).is_ok());
}
