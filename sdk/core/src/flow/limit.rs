//! Limits that hold for the whole cluster.

use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use abide_model::permit::LimitSpec;

use super::{Flow, Operation};
use crate::attempt::replay::{OpId, Replay};
use crate::error::Terminal;
use crate::wire;

/// A named limit on concurrency or rate that holds for the whole cluster. Steps and flows wait for its permits in
/// order.
///
/// ```
/// # use std::time::Duration;
/// # use abide_sdk::{Flow, Limit, Terminal};
/// const CONNECTIONS: Limit = Limit::concurrency("mailer", 10);
/// const MAILS: Limit = Limit::rate("mails", 100, Duration::from_secs(60));
///
/// async fn mail(cx: &Flow, customer: &str) -> Result<(), Terminal> {
///     cx.run("mail", || async { Ok(()) }).limit(MAILS.tenant(customer)).limit(CONNECTIONS).await
/// }
/// ```
///
/// All handlers that use the same name share the limit. If their numbers differ, those of the latest request apply.
/// Rates with different periods count separately, so one name can have a rate per second and one per hour.
///
/// A limit has up to 1,000,000 permits, a name of up to 256 bytes and a tenant of up to 4 KiB. A limit of 0 holds all
/// work until a release or a later request raises it.
///
/// A release may change the numbers of a limit, rename it or remove it. Flows that already wait follow the new code. A
/// renamed limit starts with all its permits free, and so does a new period that a new flow requests first. During a
/// rolling deploy, a request of the old build restores the old number, also after a limit of 0.
///
/// The permits of a node that is cut off return once another node leads its partitions. The cut-off node drops its
/// steps at about the same time, but the requests that they have sent may still be in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    name: &'static str,
    tenant: Cow<'static, str>,
    max: u32,
    per: Option<Duration>,
}

impl Limit {
    /// Allows `max` holders at a time.
    #[must_use]
    pub const fn concurrency(name: &'static str, max: u32) -> Self {
        Self { name, tenant: Cow::Borrowed(""), max, per: None }
    }

    /// Allows `count` starts in any interval of length `per`.
    #[must_use]
    pub const fn rate(name: &'static str, count: u32, per: Duration) -> Self {
        Self { name, tenant: Cow::Borrowed(""), max: count, per: Some(per) }
    }

    /// Gives each tenant its own permits and queue.
    #[must_use]
    pub fn tenant(self, tenant: impl Into<String>) -> Self {
        Self { tenant: Cow::Owned(tenant.into()), ..self }
    }

    fn into_spec(self) -> LimitSpec {
        let per_ms = self.per.map_or(0, |per| wire::millis(per).max(1));
        LimitSpec { name: self.name.to_owned(), tenant: self.tenant.into_owned(), max: self.max, per_ms }
    }
}

impl Flow {
    /// Waits for a permit of `limit`. The flow holds the permit of a concurrency limit until it ends or calls
    /// [`Flow::release`], also while it sleeps, backs off or moves to another node. Use [`crate::Step::limit`] to hold
    /// one only while a step runs.
    ///
    /// Each call takes another permit. Dropping the future withdraws the request, and so does a cancellation.
    ///
    /// # Errors
    /// The future returns a [`Terminal`] if the limit is invalid, the flow already holds or awaits 1,024 permits, or it
    /// is cancelled.
    pub fn acquire(&self, limit: Limit) -> Operation<()> {
        let begun = self.replay.borrow_mut().begin_acquire(limit.into_spec());
        match begun {
            Ok(op) => Operation::new(&self.replay, op),
            Err(fault) => Operation::refused(Terminal::of(&fault)),
        }
    }

    /// Returns one permit of `limit` that [`Flow::acquire`] has taken. Does nothing if the flow holds none, as for a
    /// rate limit.
    ///
    /// The permit returns when the flow next waits. The call is not journaled, so a release of the code may add it
    /// freely.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use abide_sdk::{Flow, Limit, Terminal};
    /// const VAN: Limit = Limit::concurrency("van", 1);
    ///
    /// async fn deliver(cx: &Flow) -> Result<(), Terminal> {
    ///     cx.acquire(VAN).await?;
    ///     cx.sleep(Duration::from_secs(3_600)).await?;
    ///     cx.release(VAN);
    ///     cx.signal::<()>("paid").await
    /// }
    /// ```
    pub fn release(&self, limit: Limit) {
        let mut replay = self.replay.borrow_mut();
        replay.report_in_step("releases a permit");
        replay.release_acquired(&limit.into_spec().id());
    }
}

/// The limits of one step. Dropping them returns their permits.
pub(super) struct StepLimits {
    replay: Rc<RefCell<Replay>>,
    limits: Vec<LimitSpec>,
    /// The step's completion id, once this or an earlier attempt may have requested a permit.
    claiming: Option<u32>,
    has_started: bool,
}

impl StepLimits {
    pub(super) fn new(replay: &Rc<RefCell<Replay>>) -> Box<Self> {
        Box::new(Self { replay: Rc::clone(replay), limits: Vec::new(), claiming: None, has_started: false })
    }

    pub(super) fn add(&mut self, limit: Limit) {
        let limit = limit.into_spec();
        // A step that took two permits of one limit could wait for itself.
        match self.limits.iter_mut().find(|known| known.per_ms == limit.per_ms && known.id() == limit.id()) {
            Some(known) => known.max = known.max.min(limit.max),
            None => self.limits.push(limit),
        }
    }

    /// Returns the error that the step has as its result, instead of running.
    pub(super) fn refusal(&self) -> Option<Terminal> {
        self.replay.borrow().step_refusal(self.claiming?).as_ref().map(Terminal::of)
    }

    pub(super) fn may_run(&mut self, op: OpId, completion: u32) -> bool {
        let Some(may_run) = self.replay.borrow_mut().may_run_limited(op, completion, &self.limits) else {
            return false;
        };
        self.claiming = Some(completion);
        may_run
    }

    /// Records a poll of the step's code. The first one returns the permits of rate limits.
    pub(super) fn started(&mut self) {
        let Some(completion) = self.claiming else { return };
        let mut replay = self.replay.borrow_mut();
        if !std::mem::replace(&mut self.has_started, true) && self.limits.iter().any(LimitSpec::is_rate) {
            replay.release_step(completion, true);
        }
        replay.polled_limited(completion, !self.limits.iter().all(LimitSpec::is_rate));
    }
}

impl Drop for StepLimits {
    fn drop(&mut self) {
        if let Some(completion) = self.claiming {
            self.replay.borrow_mut().release_step(completion, false);
        }
    }
}
