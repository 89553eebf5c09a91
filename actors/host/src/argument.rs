//! Lets accepted messages wait while the code cannot decode their argument.
//!
//! A message that fails becomes a dead letter, although its sender has committed the other half of the work. So a
//! message that was readable when it was accepted ([`Target::waits_for_code`]) waits like one for a missing handler.
//! Any other bad argument fails, so that it cannot block a key.

use std::sync::Arc;

use abide_model::command::{Invoke, Outcome, OutcomeKind, Target};
use abide_model::effect::Work;
use abide_model::hold::{CodePhase, CodeSite};
use abide_model::protocol::Failure;
use abide_sdk::host::Executable;
use bytes::Bytes;

use crate::containment::{Containment, marker};
use crate::env::{BoundService, Env};
use crate::fault::AttemptFault;
use crate::guard::catch;
use crate::port::Port;

/// The code of the failure for an argument that does not decode.
const BAD_ARGUMENT: u32 = 400;

/// The argument of a message that is about to be accepted.
#[derive(Clone, Copy)]
pub struct NewArgument<'a> {
    pub service: &'a Arc<dyn Executable>,
    /// The index of the handler.
    pub handler: usize,
    pub site: CodeSite<'a>,
    pub input: &'a Bytes,
}

impl<'a> NewArgument<'a> {
    #[must_use]
    pub fn of(service: &'a Arc<dyn Executable>, handler: usize, invoke: &'a Invoke) -> Self {
        Self { service, handler, site: CodeSite::of_invoke(invoke), input: &invoke.input }
    }

    /// Returns whether the handler is native, is not held and can decode the argument. It decodes on a side thread.
    pub async fn is_readable(self, containment: &Containment) -> bool {
        if self.service.remote().is_some() {
            return false;
        }
        let service = Arc::clone(self.service);
        let input = self.input.clone();
        let decodes = move || service.check_argument(self.handler, &input).is_ok();
        containment.check(self.site, CodePhase::Argument, decodes).await.unwrap_or(false)
    }

    /// Like [`Self::is_readable`], on a thread that runs user code anyway.
    #[must_use]
    pub fn is_readable_here(self, containment: &Containment) -> bool {
        if self.service.remote().is_some() || containment.holds().for_check(self.site, CodePhase::Argument).is_some() {
            return false;
        }
        let _entered = marker::enter(self.site, CodePhase::Argument);
        catch(|| self.service.check_argument(self.handler, self.input)) == Ok(Ok(()))
    }
}

/// Sets [`Target::waits_for_code`].
pub fn wait_for_code(invoke: &mut Invoke) {
    if let Some(target) = &mut invoke.target {
        target.waits_for_code = true;
    }
}

/// Fails if an invocation must wait because the handler at index `handler` cannot decode its argument.
pub(crate) fn check(
    service: &BoundService,
    handler: usize,
    target: &Target,
    input: &Bytes,
) -> Result<(), AttemptFault> {
    if !target.waits_for_code {
        return Ok(());
    }
    // A panic repeats in the attempt, which reports it.
    match catch(|| service.executable.check_argument(handler, input)) {
        Ok(Err(failure)) => Err(AttemptFault::unreadable(&failure)),
        Ok(Ok(())) | Err(_) => Ok(()),
    }
}

/// Like [`check`], for a turn that has ended with `outcome`. Only a failed turn decodes its argument a second time.
pub(crate) fn check_after_turn<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    handler: usize,
    work: &Work,
    outcome: &Outcome,
) -> Result<(), AttemptFault> {
    if !matches!(outcome.kind, Some(OutcomeKind::Failure(Failure { code: BAD_ARGUMENT, .. }))) {
        return Ok(());
    }
    check(service, handler, &work.target, &work.input).inspect_err(|fault| {
        if service.may_warn(env.now()) {
            let id = work.id;
            let target = format_args!("{}/{}", work.target.service, work.target.handler);
            let failure = fault.failure.message.as_str();
            tracing::warn!(%target, failure, "a message waits for other code; `abide invocations describe {id}` shows more");
        }
    })
}
