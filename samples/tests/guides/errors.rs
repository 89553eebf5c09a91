//! The guide on errors and retries.

mod own_type;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::testing::{Status, World};
use axum::http::{Response, StatusCode};

const HOUR: Duration = Duration::from_secs(60 * 60);

// ANCHOR: own_error
#[derive(Debug, Serialize, Deserialize, thiserror::Error, HandlerError)]
enum ShopError {
    #[error("{missing} cents are missing")]
    #[code(402)]
    TooLow { missing: u64 },
    #[error("the card was declined")]
    #[code(402)]
    Declined,
    /// A cancellation, a timeout or another failure without a variant of its own.
    #[error(transparent)]
    Terminal(Terminal),
}

#[object]
struct Wallet {
    cents: u64,
}

#[handlers]
impl Wallet {
    fn pay(&mut self, _cx: &mut Turn, cents: u64) -> Result<(), ShopError> {
        if cents > self.cents {
            return Err(ShopError::TooLow { missing: cents - self.cents });
        }
        self.cents -= cents;
        Ok(())
    }
}
// ANCHOR_END: own_error

/// A mail server that fails a number of requests and then recovers.
#[derive(Clone, Default)]
struct MailServer {
    failures: u32,
    requests: Arc<AtomicU32>,
}

impl MailServer {
    async fn send(&self, to: &str) -> std::io::Result<()> {
        let earlier = self.requests.fetch_add(1, Ordering::SeqCst);
        if to == "slow@example.org" {
            tokio::time::sleep(HOUR).await;
        }
        if earlier < self.failures { Err(std::io::Error::other("connection refused")) } else { Ok(()) }
    }

    fn post(&self) -> std::future::Ready<std::io::Result<Response<()>>> {
        let is_busy = self.requests.fetch_add(1, Ordering::SeqCst) < self.failures;
        let busy = Response::builder().status(StatusCode::TOO_MANY_REQUESTS).header("retry-after", "120");
        std::future::ready(if is_busy { busy.body(()).map_err(std::io::Error::other) } else { Ok(Response::new(())) })
    }
}

fn authorize(card: &str) -> std::future::Ready<std::io::Result<bool>> {
    std::future::ready(Ok(card != "expired"))
}

#[service]
struct Shop {
    mail: MailServer,
}

#[handlers]
impl Shop {
    // ANCHOR: question_mark
    async fn sell(&self, cx: &mut Flow, customer: String) -> Result<(), ShopError> {
        cx.object::<Wallet>(&customer).pay(450).await?;
        let mail = cx.run("mail", || async { Ok(self.mail.send(&customer).await?) });
        cx.timeout(Duration::from_secs(60), mail).await??;
        Ok(())
    }
    // ANCHOR_END: question_mark

    // ANCHOR: match_call
    async fn buy(&self, cx: &mut Flow, customer: String) -> Result<String, ShopError> {
        match cx.object::<Wallet>(customer).pay(450).await {
            Ok(()) => Ok("paid".to_owned()),
            Err(CallError::Domain(ShopError::TooLow { missing })) => Ok(format!("please add {missing} cents")),
            Err(other) => Err(other.into()),
        }
    }
    // ANCHOR_END: match_call

    // ANCHOR: own_step_error
    async fn charge(&self, cx: &mut Flow, card: String) -> Result<String, ShopError> {
        let charge = cx.run("charge", || async {
            let is_accepted = authorize(&card).await?;
            if is_accepted { Ok(()) } else { Err(StepError::domain(ShopError::Declined)) }
        });
        match charge.typed().await {
            Ok(()) => Ok("paid".to_owned()),
            Err(CallError::Domain(ShopError::Declined)) => Ok("please use another card".to_owned()),
            Err(other) => Err(other.into()),
        }
    }
    // ANCHOR_END: own_step_error

    // ANCHOR: step
    async fn welcome(&self, cx: &mut Flow, to: String) -> Result<(), Terminal> {
        cx.run("mail", || async {
            if !to.contains('@') {
                return Err(StepError::terminal(400, "not an address"));
            }
            Ok(self.mail.send(&to).await?)
        })
        .await
    }
    // ANCHOR_END: step

    // ANCHOR: retry_after
    async fn newsletter(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("mail", || async {
            let response = self.mail.post().await?;
            if !response.status().is_success() {
                return Err(StepError::retry_after(response.headers().get("retry-after"), response.status()));
            }
            Ok(())
        })
        .await
    }
    // ANCHOR_END: retry_after

    // ANCHOR: step_policy
    async fn try_welcome(&self, cx: &mut Flow, to: String) -> Result<bool, Terminal> {
        let policy = RetryPolicy::attempts(5).initial(Duration::from_secs(1));
        match cx.run("mail", || async { Ok(self.mail.send(&to).await?) }).retry(policy).await {
            Ok(()) => Ok(true),
            Err(error) if error.is_cancelled() => Err(error),
            Err(_) => Ok(false),
        }
    }
    // ANCHOR_END: step_policy

    async fn welcome_quickly(&self, cx: &mut Flow, to: String) -> Result<(), Terminal> {
        let step = cx.run("mail", || async { Ok(self.mail.send(&to).await?) });
        cx.timeout(Duration::from_secs(60), step).await?
    }

    #[handler(retry(max_attempts = 3, exhausted = "fail"))]
    async fn welcome_or_ignore(&self, cx: &mut Flow, to: String) -> Result<bool, Terminal> {
        Ok(cx.run("mail", || async { Ok(self.mail.send(&to).await?) }).await.is_ok())
    }

    fn broken(&self, _cx: &mut Turn) {
        self.mail.requests.fetch_add(1, Ordering::SeqCst);
        panic!("a bug");
    }
}

/// Runs `test` with a mail server that fails `failures` requests. Returns the number of requests that it received.
fn count_requests(failures: u32, test: impl AsyncFnOnce(World)) -> u32 {
    let mail = MailServer { failures, ..MailServer::default() };
    let requests = Arc::clone(&mail.requests);
    World::builder().bind_with(move || Shop { mail: mail.clone() }).run(test);
    requests.load(Ordering::SeqCst)
}

fn ada() -> String {
    "ada@example.org".to_owned()
}

#[abide::test(bind(Shop, Wallet))]
async fn own_error_reaches_callers_with_its_type(world: World) {
    let client = world.client();
    let error = client.object::<Wallet>("ada").pay(30).await.unwrap_err();
    assert_eq!(error.code(), 402);
    assert!(matches!(error, CallError::Domain(ShopError::TooLow { missing: 30 })));
    assert_eq!(client.service::<Shop>().buy("ada".into()).await.unwrap(), "please add 450 cents");
}

#[abide::test(bind(Shop, Wallet))]
async fn question_mark_passes_on_the_error_of_a_callee(world: World) {
    let error = world.client().service::<Shop>().sell(ada()).await.unwrap_err();
    assert!(matches!(error, CallError::Domain(ShopError::TooLow { missing: 450 })), "{error:?}");
}

#[abide::test(bind(Shop))]
async fn declined_card_reaches_the_flow_without_a_retry(world: World) {
    assert_eq!(world.client().service::<Shop>().charge("expired".into()).await.unwrap(), "please use another card");
    assert_eq!(world.client().service::<Shop>().charge("valid".into()).await.unwrap(), "paid");
    assert_eq!(world.elapsed(), Duration::ZERO);
}

#[test]
fn failing_step_is_retried_until_it_succeeds() {
    let requests = count_requests(3, async |world| world.client().service::<Shop>().welcome(ada()).await.unwrap());
    assert_eq!(requests, 4);
}

#[test]
fn step_with_retry_after_waits_as_requested() {
    let requests = count_requests(2, async |world| {
        world.client().service::<Shop>().newsletter().await.unwrap();
        assert_eq!(world.elapsed().as_secs(), 240);
    });
    assert_eq!(requests, 3);
}

#[abide::test(bind(Shop))]
async fn terminal_step_error_is_not_retried(world: World) {
    assert_eq!(world.client().service::<Shop>().welcome("ada".into()).await.unwrap_err().code(), 400);
    assert_eq!(world.elapsed(), Duration::ZERO);
}

#[test]
fn default_policy_after_70_attempts_pauses() {
    let requests = count_requests(u32::MAX, async |world| {
        let sent = world.client().service::<Shop>().welcome(ada()).send().await.unwrap();
        world.advance(HOUR).await;
        assert_ne!(world.invocation(sent.id).unwrap().status, Status::Paused);
        world.advance(HOUR / 2).await;
        assert_eq!(world.invocation(sent.id).unwrap().status, Status::Paused);
    });
    assert_eq!(requests, 70);
}

#[test]
fn exhausted_step_policy_returns_the_error_to_the_flow() {
    let requests = count_requests(u32::MAX, async |world| {
        assert!(!world.client().service::<Shop>().try_welcome(ada()).await.unwrap());
    });
    assert_eq!(requests, 5);
}

#[test]
fn exhausted_handler_policy_ends_the_flow_without_its_code() {
    let requests = count_requests(u32::MAX, async |world| {
        assert_eq!(world.client().service::<Shop>().welcome_or_ignore(ada()).await.unwrap_err().code(), 500);
    });
    assert_eq!(requests, 3);
}

#[abide::test(bind(Shop))]
async fn timeout_of_a_slow_step_fails_with_408(world: World) {
    let error = world.client().service::<Shop>().welcome_quickly("slow@example.org".into()).await.unwrap_err();
    assert_eq!(error.code(), 408);
    assert_eq!(world.elapsed(), Duration::from_secs(60));
}

#[test]
fn timeout_of_a_failing_step_spans_its_retries() {
    let requests = count_requests(u32::MAX, async |world| {
        assert_eq!(world.client().service::<Shop>().welcome_quickly(ada()).await.unwrap_err().code(), 408);
    });
    assert!((2..70).contains(&requests), "{requests}");
}

#[test]
fn panicking_turn_with_a_caller_fails_after_three_attempts() {
    let requests = count_requests(0, async |world| {
        assert_eq!(world.client().service::<Shop>().broken().await.unwrap_err().code(), 500);
    });
    assert_eq!(requests, 3);
}
