//! Limits that hold for the whole cluster.

use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use abide_model::limits::LIMITS_PER_STEP_MAX;
use abide_model::permit::LimitSpec;

use super::{Flow, Operation};
use crate::attempt::replay::{OpId, Replay};
use crate::{Terminal, wire};

/// A named limit on concurrency or rate that holds for the whole cluster. Steps and flows wait for its permits in order.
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
/// All handlers that use the same name share the limit. If their numbers differ, those of the latest request apply. A limit has 1 to
/// 1,000,000 permits, a name of up to 256 bytes and a tenant of up to 4 KiB.
///
/// A release may change the numbers of a limit, rename it or remove it. Flows that already wait follow the new code. A renamed limit starts
/// with all its permits free.
///
/// The permits of a node that is cut off return once another node leads its partitions. The cut-off node drops its steps at about the same
/// time, but the requests that they have sent may still be in flight.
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
    /// Waits for a permit of `limit`. The flow holds the permit of a concurrency limit until it ends or is killed, also while it sleeps,
    /// backs off or moves to another node. Use [`crate::Step::limit`] to hold one only while a step runs.
    ///
    /// Dropping the future does not withdraw the request.
    ///
    /// # Errors
    /// The future returns a [`Terminal`] if the limit is invalid or the flow is cancelled.
    pub fn acquire(&self, limit: Limit) -> Operation<()> {
        let limit = limit.into_spec();
        if let Some(fault) = limit.fault() {
            return Operation::refused(Terminal::of(&fault));
        }
        let op = self.replay.borrow_mut().begin_acquire(limit);
        Operation::new(&self.replay, op)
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
        assert!(self.limits.len() < LIMITS_PER_STEP_MAX, "a step may have at most {LIMITS_PER_STEP_MAX} limits");
        self.limits.push(limit.into_spec());
    }

    pub(super) fn may_run(&mut self, op: OpId, completion: u32) -> bool {
        let Some(may_run) = self.replay.borrow_mut().may_run_limited(op, completion, &self.limits) else {
            return false;
        };
        self.claiming = Some(completion);
        may_run
    }

    /// Returns the permits of rate limits once the step's code has begun.
    pub(super) fn started(&mut self) {
        if !std::mem::replace(&mut self.has_started, true)
            && let Some(completion) = self.claiming.filter(|_| self.limits.iter().any(LimitSpec::is_rate))
        {
            self.replay.borrow_mut().release_step(completion, true);
        }
    }
}

impl Drop for StepLimits {
    fn drop(&mut self) {
        if let Some(completion) = self.claiming {
            self.replay.borrow_mut().release_step(completion, false);
        }
    }
}
