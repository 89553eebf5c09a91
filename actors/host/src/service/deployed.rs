//! Turns of deployments that hold no key. Each runs in a task of its own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use abide_model::command::{Form, Outcome};
use abide_model::id::InvocationId;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{ServiceTurnEnd, end_attempt, end_call, end_read, place, resolve};
use crate::deployed::{DeployedTurn, TurnResult, direct_time};
use crate::env::{BoundService, Env};
use crate::event::{Fields, StartAttempt};
use crate::port::{DirectCall, Port};
use crate::turn::Messages;
use crate::{throttle, watched};

impl From<TurnResult> for ServiceTurnEnd {
    fn from(result: TurnResult) -> Self {
        match result {
            Ok(output) => Self { outcome: Outcome::success(output.value), messages: output.messages },
            Err(failure) => Self { outcome: Outcome::failure(failure), messages: Messages::default() },
        }
    }
}

/// Requests the committed state for a direct call of a shared handler.
///
/// The state of an activation would need a check after the deployment's response. Every flow that ends meanwhile fails
/// that check, so a busy key would starve its reads.
pub(crate) fn request_state<P: Port>(env: &Env<P>, id: InvocationId, call: DirectCall, leadership: u64) {
    let is_turn = call.invoke.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
    let leaves_record = call.invoke.idempotency_key.is_some() || call.invoke.execute_at > 0 || call.is_logged_first;
    if is_turn && !leaves_record { env.read_committed(call) } else { place(env, id, call, leadership) }
}

/// Runs a read, or a direct call of an un-keyed service.
pub(super) fn call<P: Port>(turn: DeployedTurn<P>, id: InvocationId, call: DirectCall, leadership: u64) {
    actix::spawn(async move {
        let env = &turn.env;
        let is_read = turn.service.is_keyed();
        match turn.run_direct(&call.invoke, Instant::now() + direct_time(&turn.service)).await.map(ServiceTurnEnd::from)
        {
            Some(end) if is_read => {
                env.count_read(&turn.service, turn.handler, &end.outcome);
                end_read(env, id, call, end.outcome);
            }
            Some(end) => end_call(env, id, call, leadership, end),
            None if is_read && call.responder.is_closed() => {}
            None => place(env, id, call, leadership),
        }
    });
}

/// Runs a read for a watch. It never enters the log.
pub(super) fn evaluate<P: Port>(
    env: &Rc<Env<P>>,
    service: &Rc<BoundService>,
    id: InvocationId,
    call: DirectCall,
    fields: Fields,
) {
    // The watching node may learn of a registration before or after this one. Its watch retries until both agree, or
    // ends because its own code has changed.
    let is_same_code = watched::deployment(&call.invoke) == Some(watched::registration(&*service.executable).as_str());
    let Some(handler) = resolve(service, &call.invoke).ok().filter(|_| is_same_code) else {
        return call.refuse(watched::unanswered());
    };
    let turn = DeployedTurn { env: Rc::clone(env), service: Rc::clone(service), handler, fields };
    actix::spawn(async move {
        match turn.run_watched(id, &call.invoke).await.map(ServiceTurnEnd::from) {
            Some(end) => end_read(&turn.env, id, call, end.outcome),
            None => call.refuse(watched::unanswered()),
        }
    });
}

/// The running attempts of such turns from the log.
#[derive(Default)]
pub(crate) struct DeployedAttempts(Rc<RefCell<BTreeMap<InvocationId, JoinHandle<()>>>>);

impl DeployedAttempts {
    /// Starts an attempt, and ends an older one of the same invocation.
    pub(super) fn start<P: Port>(&self, turn: DeployedTurn<P>, start: StartAttempt) {
        let id = start.work.id;
        self.abort(id);
        let running = Rc::clone(&self.0);
        let task = actix::spawn(async move {
            let env = &turn.env;
            if !env.slows(&turn.service, &start.work.target) || throttle::wait(env, || true).await {
                let ended = turn.run_logged(&start.work, start.failures).await;
                end_attempt(env, &start, ended.map(ServiceTurnEnd::from));
            }
            running.borrow_mut().remove(&id);
        });
        self.0.borrow_mut().insert(id, task);
    }

    pub(crate) fn contains(&self, id: InvocationId) -> bool {
        self.0.borrow().contains_key(&id)
    }

    pub(crate) fn abort(&self, id: InvocationId) {
        if let Some(task) = self.0.borrow_mut().remove(&id) {
            task.abort();
        }
    }

    pub(crate) fn abort_where(&self, matches: impl Fn(InvocationId) -> bool) {
        let ids: Vec<_> = self.0.borrow().keys().copied().filter(|id| matches(*id)).collect();
        ids.into_iter().for_each(|id| self.abort(id));
    }
}
