//! The conversions of a derived error type, and a step that ends with one.

use abide::prelude::*;
use abide::testing::World;

use super::HOUR;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error, HandlerError)]
#[code(409)]
enum PlugError {
    #[error("the plug is busy")]
    Busy,
    #[error("the plug failed: {0}")]
    Failed(#[from] Terminal),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error, HandlerError)]
#[error("the site is closed")]
#[code(423)]
struct Closed;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error, HandlerError)]
enum SessionError {
    /// It has the JSON of [`PlugError::Busy`].
    #[error("the session is busy")]
    #[code(429)]
    Busy,
    #[error("declined with {0}")]
    #[code(402)]
    Declined(u32),
    #[error(transparent)]
    #[code(transparent)]
    Plug(PlugError),
    #[error("the session failed: {0}")]
    Platform(Terminal),
}

#[object]
struct Session {}

#[handlers]
impl Session {
    fn accept(&mut self, _cx: &mut Turn) {}

    fn decline(&mut self, _cx: &mut Turn) -> Result<(), SessionError> {
        Err(SessionError::Declined(7))
    }

    fn plug(&mut self, _cx: &mut Turn) -> Result<(), PlugError> {
        Err(PlugError::Busy)
    }

    async fn transact(&self, cx: &mut Flow, is_own: bool) -> Result<(), SessionError> {
        let (first, second) = (cx.object::<Self>("a").accept(), cx.object::<Self>("b"));
        if is_own {
            cx.transaction((first, second.decline())).await?;
        } else {
            cx.transaction((first, second.plug())).await?;
        }
        Ok(())
    }

    async fn wait(&mut self, cx: &mut Flow) -> Result<(), SessionError> {
        self.wait_briefly(cx).await
    }

    #[abide::helper]
    async fn wait_briefly(&mut self, cx: &Flow) -> Result<(), SessionError> {
        Ok(cx.timeout(HOUR, cx.sleep(2 * HOUR)).await??)
    }

    /// The sleep lets a crash replay the steps.
    async fn pay(&self, cx: &mut Flow) -> Result<Vec<SessionError>, SessionError> {
        let declined = || Err::<(), _>(StepError::domain(SessionError::Declined(51)));
        let results = [
            cx.run("own", || async { declined() }).typed::<SessionError>().await,
            cx.run_blocking("blocking", declined).typed().await,
            cx.run("untyped", || async { declined() }).await.map_err(|error| CallError::Domain(error.into())),
            cx.run("terminal", || async { Err(StepError::terminal(400, "no card")) }).typed().await,
        ];
        cx.sleep(HOUR).await?;
        Ok(results.into_iter().filter_map(Result::err).map(SessionError::from).collect())
    }
}

fn platform(code: u16, message: &str) -> SessionError {
    SessionError::Platform(Terminal::new(code, message))
}

fn terminal(code: u16, message: &str) -> CallError<SessionError> {
    CallError::Terminal { code, message: message.to_owned() }
}

#[test]
fn derived_code_is_that_of_the_variant_or_its_content() {
    assert_eq!(Closed.code(), 423);
    assert_eq!(SessionError::Declined(1).code(), 402);
    assert_eq!(SessionError::Plug(PlugError::Busy).code(), 409);
    assert_eq!(platform(408, "timed out").code(), 408);
}

#[test]
fn error_of_a_callee_is_converted_by_its_type() {
    assert_eq!(SessionError::from(CallError::Domain(SessionError::Busy)), SessionError::Busy);
    assert_eq!(SessionError::from(CallError::Domain(PlugError::Busy)), SessionError::Plug(PlugError::Busy));
    assert_eq!(SessionError::from(CallError::Domain(Closed)), platform(423, "the site is closed"));
    let missing = CallError::<SessionError>::NotFound { message: "Plug".into() };
    assert_eq!(SessionError::from(missing), platform(404, "not found: Plug"));
}

#[test]
fn cancellation_in_the_words_of_a_callee_stays_one() {
    let cancelled = || CallError::Domain(PlugError::from(Terminal::cancelled()));
    assert_eq!(SessionError::from(cancelled()), SessionError::Platform(Terminal::cancelled()));
    assert!(Terminal::from(cancelled()).is_cancelled());
}

#[abide::test(bind(Session))]
async fn error_of_a_transaction_stays_itself_only_with_the_same_type(world: World) {
    let client = world.client();
    let own = client.object::<Session>("s").transact(true).await;
    assert_eq!(own, Err(CallError::Domain(SessionError::Declined(7))));
    let other = client.object::<Session>("s").transact(false).await;
    assert_eq!(other, Err(CallError::Domain(SessionError::Plug(PlugError::Busy))));
}

#[abide::test(bind(Session))]
async fn timeout_in_a_helper_converts_to_408(world: World) {
    let result = world.client().object::<Session>("s").wait().await;
    assert_eq!(result, Err(terminal(408, "timed out")));
}

/// The flow waits inside a timeout, which must not report the cancellation as `Elapsed`.
#[abide::test(bind(Session))]
async fn cancellation_of_a_begun_flow_is_no_domain_error(world: World) {
    let client = world.client();
    let sent = client.object::<Session>("s").wait().idempotency_key("once").send().await.unwrap();
    world.advance(HOUR / 2).await;
    client.invocation(sent.id).cancel().await.unwrap();
    let result = client.object::<Session>("s").wait().idempotency_key("once").await;
    assert_eq!(result, Err(terminal(409, "cancelled")));
    let attached = client.invocation(sent.id).attach::<()>().await;
    assert_eq!(attached.map_err(CallError::typed), result);
}

#[abide::test(bind(Session))]
async fn own_error_of_a_step_keeps_its_type_in_a_replay(world: World) {
    let client = world.client();
    client.object::<Session>("s").pay().idempotency_key("once").send().await.unwrap();
    world.advance(HOUR / 2).await;
    world.crash().await;
    let errors = client.object::<Session>("s").pay().idempotency_key("once").await.unwrap();
    let declined = SessionError::Declined(51);
    assert_eq!(errors, [declined.clone(), declined, platform(402, "declined with 51"), platform(400, "no card")]);
}
