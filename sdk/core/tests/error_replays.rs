//! A replay decodes an error as the first attempt did, or has a journal mismatch.

use abide::__private::macro_support::failure_of;
use abide::host::outline::{decoding_losses, first_undecoded};
use abide::prelude::*;
use abide::{Handlers, TransactionError};
use abide_model::protocol::{Code, Failure, NotificationId, NotificationResult, Value};
use bytes::Bytes;

use crate::machine::{Ended, World, id, json};

/// The ways in which a flow receives an error.
const PATHS: [&str; 9] = [
    "step",
    "call",
    "untyped call",
    "transaction",
    "converted transaction",
    "attach",
    "converted attach",
    "output",
    "converted output",
];

/// Defines one release of a shop. Its flow reports the error that it has received, after a wait for a signal.
macro_rules! release {
    ($module:ident, $(#[$attribute:meta])* { $($variants:tt)* }, $declined:expr) => {
        mod $module {
            use super::*;

            #[derive(Debug, Serialize, Deserialize, thiserror::Error, HandlerError)]
            #[code(402)]
            $(#[$attribute])*
            pub(super) enum ShopError {
                $($variants)*
                #[error(transparent)]
                Terminal(Terminal),
            }

            pub(super) fn declined() -> ShopError {
                $declined
            }

            #[object]
            pub(super) struct Wallet {}

            #[handlers]
            impl Wallet {
                fn pay(&mut self, _cx: &mut Turn) -> Result<(), ShopError> {
                    Err(declined())
                }
            }

            async fn transfer(cx: &Flow) -> Result<((), ()), TransactionError> {
                cx.transaction((cx.object::<Wallet>("a").pay(), cx.object::<Wallet>("b").pay())).await
            }

            async fn pay(cx: &Flow, path: &str) -> Result<(), ShopError> {
                match path {
                    "step" => cx.run("pay", || async { Err(StepError::domain(declined())) }).typed::<ShopError>().await?,
                    "call" => cx.object::<Wallet>("a").pay().await?,
                    "untyped call" => {
                        let call = cx.call_raw("Wallet", Some("a"), "pay", &serde_json::Value::Null);
                        call.await.map_err(CallError::typed::<ShopError>)?;
                    }
                    "transaction" => {
                        let own = transfer(cx).await.unwrap_err().domain();
                        return Err(own.unwrap_or(ShopError::Terminal(Terminal::new(402, "declined"))));
                    }
                    "converted transaction" => transfer(cx).await?.0,
                    "attach" => cx.attach(id()).typed::<ShopError>().await?,
                    "converted attach" => cx.attach(id()).await?,
                    "output" => cx.output(id()).typed::<ShopError>().await?.unwrap_or(()),
                    _ => cx.output(id()).await?.unwrap_or(()),
                }
                Ok(())
            }

            #[service]
            pub(super) struct Shop;

            #[handlers]
            impl Shop {
                async fn order(&self, cx: &mut Flow, path: String) -> Result<String, Terminal> {
                    let error = format!("{:?}", pay(cx, &path).await.unwrap_err());
                    cx.signal::<()>("go").await?;
                    cx.sleep(Duration::from_secs(1)).await?;
                    cx.signal::<()>("end").await?;
                    Ok(error.split(['(', ' ']).next().unwrap().to_owned())
                }
            }
        }
    };
}

release!(first, { #[error("declined")] Declined { reason: u8 }, }, ShopError::Declined { reason: 1 });
release!(
    new_field,
    { #[error("declined")] Declined { reason: u8, can_retry: bool }, },
    ShopError::Declined { reason: 1, can_retry: true }
);
release!(
    compatible,
    { #[error("was declined")] #[serde(alias = "Declined")] Refused { reason: u8, #[serde(default)] can_retry: bool }, },
    ShopError::Refused { reason: 1, can_retry: true }
);
release!(renamed, { #[error("declined")] Refused { reason: u8 }, }, ShopError::Refused { reason: 1 });
release!(
    new_variant,
    { #[error("declined")] Declined { reason: u8 }, #[error("stolen")] Stolen, },
    ShopError::Stolen
);
release!(
    untagged,
    #[serde(untagged)] { #[error("declined")] Declined { reason: u8 }, },
    ShopError::Declined { reason: 1 }
);
release!(
    ambiguous,
    #[serde(untagged)] { #[error("declined")] Blocked { reason: u8 }, #[error("declined")] Declined { reason: u8 }, },
    ShopError::Declined { reason: 1 }
);

/// Fails the latest call or attach of the flow.
fn fail(world: &mut World, failure: Failure) {
    let completion = world.journal.iter().rev().find_map(|row| row.message().completion_ids().ok()?.pop()).unwrap();
    world.answer_call(completion, Err(failure));
}

fn signal(world: &mut World, name: &str) {
    let value = NotificationResult::Value(Value { content: json(()) });
    world.notify(Code::SIGNAL, NotificationId::SignalName(name.to_owned()), value);
}

/// Returns a flow that has received `failure`, and has journaled no command since.
fn waiting<T: Handlers>(path: &str, failure: Failure) -> World {
    let mut world = World::new::<T>("order", json(path));
    if path != "step" {
        assert!(matches!(world.run(), Ended::Waiting(_)));
        fail(&mut world, failure);
    }
    assert!(matches!(world.run(), Ended::Waiting(_)), "{path}");
    world
}

/// Like [`waiting`], with a command after the error and without the records that earlier releases lack.
fn waiting_since_earlier_release<T: Handlers>(path: &str, failure: Failure) -> World {
    let mut world = waiting::<T>(path, failure);
    signal(&mut world, "go");
    assert!(matches!(world.run(), Ended::Waiting(_)));
    world.journal.retain(|row| row.message().code != Code::GATE);
    world
}

/// Returns the variant that the flow reports when it finishes on the code of `T`.
fn finish<T: Handlers>(world: &mut World) -> String {
    world.deploy::<T>("order");
    signal(world, "go");
    signal(world, "end");
    assert_eq!(world.run(), Ended::Done);
    serde_json::from_str(&world.outcome.clone().unwrap().unwrap()).unwrap()
}

fn assert_mismatch<T: Handlers>(world: &mut World, path: &str) {
    world.deploy::<T>("order");
    let failure = world.start().rehearse().expect_err(path);
    assert!(failure.code == 570 && failure.message.contains("`ShopError`"), "{path}: {failure:?}");
    let entries = world.journal.len();
    assert!(matches!(world.run(), Ended::Failed(failure, None) if failure.code == 570), "{path}");
    assert_eq!(world.journal.len(), entries, "{path}");
}

#[test]
fn received_error_that_stops_decoding_is_a_mismatch_until_the_rollback() {
    for path in PATHS {
        let mut world = waiting::<first::Shop>(path, failure_of(first::declined()));
        assert_mismatch::<new_field::Shop>(&mut world, path);
        assert_mismatch::<renamed::Shop>(&mut world, path);
        assert_eq!(finish::<first::Shop>(&mut world), "Declined", "{path}");
    }
}

#[test]
fn received_error_decodes_after_a_compatible_change() {
    for path in PATHS {
        let mut world = waiting::<first::Shop>(path, failure_of(first::declined()));
        assert_eq!(finish::<compatible::Shop>(&mut world), "Refused", "{path}");
    }
}

#[test]
fn received_error_keeps_its_variant_when_a_new_one_matches_first() {
    for path in PATHS {
        let mut world = waiting::<untagged::Shop>(path, failure_of(untagged::declined()));
        assert_eq!(finish::<ambiguous::Shop>(&mut world), "Declined", "{path}");
    }
}

#[test]
fn ambiguous_error_keeps_its_variant_on_every_path() {
    for path in PATHS {
        let mut world = waiting::<ambiguous::Shop>(path, failure_of(ambiguous::declined()));
        assert_eq!(finish::<ambiguous::Shop>(&mut world), "Declined", "{path}");
    }
}

#[test]
fn failure_that_never_decoded_stays_one_after_a_deploy() {
    let failures = [
        failure_of(new_variant::declined()),
        failure_of(new_field::ShopError::Terminal(Terminal::cancelled())),
        failure_of(Terminal::new(402, "declined")),
        Failure::new(500, "killed"),
    ];
    for (path, failure) in PATHS[1..].iter().flat_map(|path| failures.iter().map(move |failure| (path, failure))) {
        let mut world = waiting::<first::Shop>(path, failure.clone());
        world.deploy::<new_variant::Shop>("order");
        let ((rehearsed, undecoded), _) = decoding_losses(|| first_undecoded(|| world.start().rehearse()));
        assert_eq!((rehearsed, undecoded), (Ok(()), None), "{path}: {failure:?}");
        assert_eq!(finish::<new_variant::Shop>(&mut world), "Terminal", "{path}: {failure:?}");
    }
}

#[test]
fn journal_without_records_replays_as_its_release_did() {
    let cases = [
        ("call", failure_of(untagged::declined()), "Blocked"),
        ("call", failure_of(ambiguous::declined()), "Blocked"),
        ("call", failure_of(new_variant::declined()), "Terminal"),
        ("converted transaction", failure_of(untagged::declined()), "Blocked"),
        ("converted attach", failure_of(untagged::declined()), "Terminal"),
    ];
    for (path, failure, expected) in cases {
        let mut world = waiting_since_earlier_release::<ambiguous::Shop>(path, failure);
        assert_eq!(finish::<ambiguous::Shop>(&mut world), expected, "{path}");
    }
}

#[test]
fn journal_without_records_fails_the_check_only_for_a_changed_variant() {
    for (failure, is_reported) in [(failure_of(first::declined()), true), (failure_of(new_variant::declined()), false)]
    {
        let mut world = waiting_since_earlier_release::<first::Shop>("call", failure);
        world.deploy::<new_field::Shop>("order");
        let ((_, undecoded), _) = decoding_losses(|| first_undecoded(|| world.start().rehearse()));
        assert_eq!(undecoded.is_some_and(|reason| reason.contains("can_retry")), is_reported);
        // The replay has added no record that would outlast a rollback.
        assert!(matches!(world.run(), Ended::Waiting(_)));
        assert_eq!(finish::<first::Shop>(&mut world), if is_reported { "Declined" } else { "Terminal" });
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error, HandlerError)]
enum OrderError {
    #[error("declined")]
    #[code(402)]
    Declined { reason: u8 },
    /// thiserror writes this conversion, so only the end of the flow can restore an error.
    #[error(transparent)]
    Terminal(#[from] Terminal),
}

#[service]
struct Relay;

#[handlers]
impl Relay {
    async fn attach(&self, cx: &mut Flow) -> Result<(), OrderError> {
        Ok(cx.attach(id()).await?)
    }

    async fn step(&self, cx: &mut Flow) -> Result<(), OrderError> {
        Ok(cx.run("pay", || async { Err(StepError::domain(OrderError::Declined { reason: 1 })) }).await?)
    }

    async fn hide(&self, cx: &mut Flow) -> Result<(), OrderError> {
        Ok(cx.attach(id()).typed::<OrderError>().await.or_terminal()?)
    }

    async fn first_of_two(&self, cx: &mut Flow) -> Result<(), OrderError> {
        let first = cx.attach::<()>(id()).await;
        let second = cx.attach::<()>(id()).await;
        Ok(first.and(second)?)
    }
}

#[test]
fn returned_terminal_regains_its_type_unless_it_is_hidden_or_ambiguous() {
    let declined = || CallError::Domain(OrderError::Declined { reason: 1 });
    let plain = || CallError::Terminal { code: 402, message: "declined".into() };
    for (handler, expected) in
        [("attach", declined()), ("step", declined()), ("hide", plain()), ("first_of_two", plain())]
    {
        let mut world = World::new::<Relay>(handler, Bytes::new());
        let mut reason = 0;
        while world.run() != Ended::Done {
            reason += 1;
            fail(&mut world, failure_of(OrderError::Declined { reason }));
        }
        assert_eq!(CallError::from_failure(&world.outcome.unwrap().unwrap_err()), expected, "{handler}");
    }
}
