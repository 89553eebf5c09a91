//! `authorize` in a cluster, and while the code changes.

use abide::Registry;
use abide_model::erasure::KeySelection;
use abide_model::hold::HoldScope;

use super::*;
use crate::rolling::Trio;

mod unprotected {
    use super::*;

    #[object]
    pub(super) struct Ticket {
        owner: Option<String>,
        notes: Log<String>,
    }

    #[handlers]
    impl Ticket {
        pub(super) fn open(&mut self, cx: &mut Turn) {
            self.owner = cx.caller().map(str::to_owned);
        }

        pub(super) fn note(&mut self, _cx: &mut Turn, text: String) -> u64 {
            self.notes.push(text);
            self.notes.len()
        }
    }
}

mod retyped {
    use super::*;

    #[object(authorize = Self::allows)]
    pub(super) struct Ticket {
        owner: Option<u64>,
    }

    #[handlers]
    impl Ticket {
        fn allows(&self, _: &AccessRequest) -> bool {
            self.owner.is_none()
        }

        pub(super) fn open(&mut self, _cx: &mut Turn) {}
    }
}

mod renamed {
    use super::*;

    #[object(was = "Ticket", authorize = Self::allows)]
    pub(super) struct Case {
        owner: Option<String>,
    }

    #[handlers]
    impl Case {
        fn allows(&self, request: &AccessRequest) -> bool {
            request.has_state() && !["take", "type"].contains(&request.handler())
        }

        #[handler(was = "open")]
        pub(super) fn take(&mut self, _cx: &mut Turn) {}

        pub(super) fn r#type(&mut self, _cx: &mut Turn) {}

        pub(super) fn owner(&self, _cx: &Read) -> Option<String> {
            self.owner.clone()
        }
    }
}

fn protected() -> Registry {
    Registry::builder().bind::<Ticket>().build()
}

#[abide::test(bind(Ticket))]
async fn state_that_does_not_decode_refuses_without_its_value(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    world.deploy(World::builder().bind::<retyped::Ticket>().accept_loss("Ticket.owner")).await;
    let bob = world.client_as("bob", &[]).object::<retyped::Ticket>("1");
    for error in [bob.open().await.unwrap_err().to_string(), bob.open().send().await.unwrap_err().to_string()] {
        assert!(error.contains("cannot read the state") && !error.contains("ada"), "{error}");
    }
    assert!(world.unfinished().is_empty());
}

#[abide::test(bind(Ticket))]
async fn function_sees_one_name_for_every_spelling_of_a_handler(world: World) {
    ticket(&world, "ada").open().await.unwrap();
    world.deploy(World::builder().bind::<renamed::Case>()).await;
    let bob = world.client_as("bob", &[]);
    for (service, handler) in [("Ticket", "open"), ("Case", "take"), ("Case", "type"), ("Case", "r#type")] {
        assert_refused(bob.call_raw(service, Some("1"), handler, &()).await);
        assert_refused(bob.call_raw(service, Some("1"), handler, &()).send().await);
    }
    assert_eq!(bob.object::<renamed::Case>("1").owner().await.unwrap().as_deref(), Some("ada"));
    assert_refused(bob.object::<renamed::Case>("2").owner().await);
}

#[test]
fn followers_refuse_a_stranger_through_a_change_of_leader() {
    Trio::run(protected(), async |trio| {
        let client = trio.client(2).await;
        let ada = client.acting_as("ada", &[]).unwrap().object::<Ticket>("1");
        let stranger = client.acting_as("bob", &[]).unwrap();
        let bob = stranger.object::<Ticket>("1");
        ada.open().await.unwrap();
        let mut watch = ada.count().watch();
        assert_eq!(watch.next().await.unwrap().unwrap(), 0);
        for leader in [0, 1] {
            trio.lead(leader).await;
            assert_eq!(ada.note("x".into()).idempotency_key("k").await.unwrap(), 1);
            let id = ada.note("x".into()).idempotency_key("k").send().await.unwrap().id;
            assert_refused(bob.note("x".into()).idempotency_key("k").await);
            assert_refused(bob.note("x".into()).await);
            assert_refused(bob.note("x".into()).send().await);
            assert_refused(bob.hold().await);
            assert_refused(bob.count().header("x-abide-read", "stale").await);
            assert_refused(stranger.invocation(id).output::<u64>().await);
        }
        assert_eq!(watch.next().await.unwrap().unwrap(), 1);
        client.object::<Ticket>("1").assign("bob".into()).await.unwrap();
        assert_refused(watch.next().await.unwrap());
        assert_withheld(ada.note("x".into()).idempotency_key("k").await);
    });
}

#[test]
fn stranger_is_refused_if_either_node_has_the_function() {
    Trio::run(Registry::builder().bind::<unprotected::Ticket>().build(), async |trio| {
        let old = trio.client(2).await;
        let ada = old.acting_as("ada", &[]).unwrap().object::<unprotected::Ticket>("1");
        ada.open().await.unwrap();
        let id = ada.note("x".into()).send().await.unwrap().id;
        trio.deploy(1, protected()).await;
        trio.lead(0).await;
        trio.advance(SECOND * 3).await;

        let bob = trio.client(1).await.acting_as("bob", &[]).unwrap().object::<Ticket>("1");
        assert_fails(bob.note("x".into()).await, "only some nodes have the code");
        assert_fails(bob.note("x".into()).send().await, "only some nodes have the code");

        trio.lead(1).await;
        let bob = old.acting_as("bob", &[]).unwrap();
        let note = || bob.object::<unprotected::Ticket>("1").note("x".into());
        assert_refused(note().await);
        assert_fails(note().send().await, "only some nodes have the code");
        assert_fails(bob.invocation(id).output::<u64>().await, "only some nodes have the code");
        assert_eq!(ada.note("x".into()).await.unwrap(), 2);
    });
}

#[test]
fn redrive_by_an_operator_is_checked_as_the_original_caller() {
    Trio::run(protected(), async |trio| {
        let client = trio.client(0).await;
        let engine = trio.engine(0).await;
        let trusted = client.object::<Ticket>("1");
        let ada = client.acting_as("ada", &[]).unwrap().object::<Ticket>("1");
        ada.open().await.unwrap();
        ada.note("late".into()).send_after(SECOND * 2).await.unwrap();
        trusted.assign("bob".into()).await.unwrap();
        trio.advance(SECOND * 3).await;

        for (owner, notes) in [("bob", 0), ("ada", 1)] {
            trusted.assign(owner.into()).await.unwrap();
            let letters = engine.inspection().letters(None, 10, None).await.unwrap().items;
            assert_eq!(letters.len(), 1, "{owner}");
            let answer = engine.redrive(&letters[0].at).await.unwrap();
            assert!(matches!(answer, OrderAnswer::Created(_)), "{answer:?}");
            trio.advance(SECOND).await;
            assert_eq!(trusted.count().await.unwrap(), notes, "{owner}");
        }
        assert!(engine.inspection().letters(None, 10, None).await.unwrap().items.is_empty());
    });
}

#[test]
fn reason_of_a_wider_pause_ends_before_an_erased_key() {
    Trio::run(protected(), async |trio| {
        trio.advance(SECOND * 2).await;
        let engine = trio.engine(0).await;
        let scope = HoldScope::parse("Ticket/note").unwrap();
        engine.holds().pause(scope, "adam saw it fail for bob.1, and for ada.".into()).await.unwrap();
        for (keys, reason) in [
            (KeySelection::key("Ticket", "ada"), "adam saw it fail for bob.1, and for"),
            (KeySelection::prefix("Ticket", "bob."), "adam saw it fail for"),
        ] {
            engine.erasures().start(keys).await.unwrap();
            engine.erasures().settle().await.unwrap();
            assert_eq!(engine.holds().list()[0].reason, reason);
        }
    });
}
