//! A handler's error keeps its variant on the way to every client, and a check finds a change of its type.

use std::sync::Arc;

use abide::Server;
use abide::client::HttpTransport;
use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;
use crate::changed_names::nodes::start;

/// Implements `Display` with a fixed message.
macro_rules! message {
    ($error:ty, $message:literal) => {
        impl std::fmt::Display for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str($message)
            }
        }
    };
}

/// Serde cannot write `Unknown` with a tag.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, HandlerError)]
#[serde(tag = "type")]
enum ShelfError {
    #[code(404)]
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, HandlerError)]
#[serde(tag = "type")]
enum PurchaseError {
    #[code(transparent)]
    Shelf(ShelfError),
    Terminal(Terminal),
}

message!(ShelfError, "no such product");
message!(PurchaseError, "the purchase failed");

#[object]
struct Shelf {}

#[handlers]
impl Shelf {
    fn count(&mut self, _cx: &mut Turn) {}

    fn take(&mut self, cx: &mut Turn) -> Result<(), ShelfError> {
        Err(ShelfError::Unknown(cx.key_str().to_owned()))
    }
}

#[workflow]
struct Purchase;

#[handlers]
impl Purchase {
    async fn run(&mut self, cx: &mut Flow, path: String) -> Result<(), PurchaseError> {
        let take = cx.object::<Shelf>("sofa").take();
        match path.as_str() {
            "call" => take.await?,
            "attach" => cx.attach(take.send().invocation_id().await?).await?,
            "transaction" => cx.transaction((cx.object::<Shelf>("lamp").count(), take)).await?.1,
            earlier_run => cx.workflow_handle::<Self>(earlier_run).attach().await?,
        }
        Ok(())
    }
}

#[tokio::test]
async fn error_without_json_reaches_both_clients_on_every_path() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Shelf>().bind::<Purchase>()).await;
    let over_http = Client::new(Arc::new(HttpTransport::new(&node.ingress_url()).unwrap()));
    let unknown = || ShelfError::Unknown("sofa".to_owned());
    for (name, client) in [("http", over_http), ("local", node.client())] {
        let take = || client.object::<Shelf>("sofa").take();
        let expected = Err(CallError::Domain(unknown()));
        assert_eq!(take().idempotency_key(name).await, expected);
        assert_eq!(take().idempotency_key(name).await, expected, "a retained result");
        assert_eq!(client.batch(vec![take()]).await[0], expected);

        let invocation = client.invocation(take().idempotency_key(name).send().await.unwrap().id);
        assert_eq!(invocation.attach::<()>().await.map_err(CallError::typed), expected);
        assert_eq!(invocation.output::<()>().await.map(drop).map_err(CallError::typed), expected);
        let failed = client.transaction((client.object::<Shelf>("lamp").count(), take())).await;
        assert_eq!(failed.unwrap_err().domain(), Some(unknown()));

        let expected = Err(CallError::Domain(PurchaseError::Shelf(unknown())));
        for path in ["call", "attach", "transaction", &format!("{name} call")] {
            let key = format!("{name} {path}");
            assert_eq!(client.workflow::<Purchase>(&key).run(path.to_owned()).await, expected, "{key}");
            let attached = client.workflow_handle::<Purchase>(&key).attach::<()>().await;
            assert_eq!(attached.map_err(CallError::typed), expected, "{key}");
        }
    }
    node.stop().await;
}

/// Declares a build of `Till` whose error has these fields.
macro_rules! till {
    ($module:ident, $($(#[$attribute:meta])* $field:ident),*) => {
        mod $module {
            use super::*;

            #[derive(Debug, Default, Serialize, Deserialize, HandlerError)]
            #[code(402)]
            struct Declined {
                $($(#[$attribute])* $field: bool,)*
            }

            message!(Declined, "declined");

            #[service]
            pub(super) struct Till;

            #[handlers]
            impl Till {
                pub(super) async fn charge(&self, cx: &mut Flow) -> Result<bool, Terminal> {
                    let charge = cx.run("charge", || async { Err::<(), _>(StepError::domain(Declined::default())) });
                    let is_declined = matches!(charge.typed::<Declined>().await, Err(CallError::Domain(_)));
                    cx.signal::<()>("mail").await?;
                    Ok(is_declined)
                }
            }
        }
    };
}

till!(first, is_expired);
till!(required, is_expired, can_retry);
till!(
    optional,
    is_expired,
    #[serde(default)]
    can_retry
);

#[abide::test(bind(first::Till))]
async fn check_fails_if_a_received_error_gains_a_required_field(world: World) {
    world.client().service::<first::Till>().charge().send().await.unwrap();
    world.advance(SECOND).await;
    let report = world.check(World::builder().bind::<required::Till>()).await;
    assert!(
        report.findings.iter().any(|it| it.id == "stuck:Till.charge" && it.message.contains("can_retry")),
        "{report}"
    );
    let report = world.check(World::builder().bind::<optional::Till>()).await;
    assert!(report.findings.is_empty(), "{report}");
}
