//! Queues the turns that need no activation. Handlers take turns, and the queue yields by time like a busy key.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use abide_model::collection::StoredCollections;
use abide_model::hold::{CodePhase, CodeSite, HoldCause};

use super::tickets::AttemptTicket;
use crate::containment::{JobSource, LaneKey, marker};
use crate::env::Env;
use crate::event::{AttemptRef, Fields, StartAttempt};
use crate::flow::submit_in_background;
use crate::port::{DirectCall, Port, Refusal};
use crate::rotation::{GroupId, Rotation};

pub(crate) enum StatelessTurn {
    /// A direct call of an un-keyed service, or with `state` a read of a replica.
    Call {
        call: Box<DirectCall>,
        leadership: u64,
        state: Option<ReplicaState>,
    },
    Attempt {
        start: Box<StartAttempt>,
        ticket: AttemptTicket,
    },
}

pub(crate) struct ReplicaState {
    pub(crate) fields: Fields,
    pub(crate) collections: Option<StoredCollections>,
}

impl StatelessTurn {
    fn site(&self) -> CodeSite<'_> {
        match self {
            Self::Call { call, .. } => CodeSite::of_invoke(&call.invoke),
            Self::Attempt { start, .. } => start.site(),
        }
    }

    pub(super) fn run<P: Port>(self, env: &Rc<Env<P>>) {
        if env.is_draining() {
            return self.refuse(env, Refusal::ShuttingDown);
        }
        if matches!(&self, Self::Attempt { ticket, .. } if !ticket.move_to(Some(marker::current()))) {
            return;
        }
        if let Some(hold) = env.holds().find(|| self.site()) {
            match (&self, env.refusing_hold(self.site())) {
                (Self::Attempt { start, .. }, _) => {
                    return submit_in_background(env, AttemptRef::of(start).defer(&hold));
                }
                (_, Some(hold)) => return self.refuse(env, Refusal::Invalid(hold.failure())),
                (Self::Call { state: None, .. }, None) if hold.cause() == HoldCause::Stuck => {
                    return self.refuse(env, Refusal::Invalid(hold.failure()));
                }
                (Self::Call { state: None, .. }, None) => {}
                // A stale read needs no quorum, unless this build may misread the state.
                _ if hold.cause() == HoldCause::Unconfirmed && !env.holds().awaits_admission() => {}
                // The leader delays the read.
                _ => return self.refuse(env, Refusal::NotLeader),
            }
        }
        let site = self.site();
        if env.must_run_aside(|| site) && env.service(site.service).is_some_and(|service| !service.is_deployed()) {
            return self.run_aside(env);
        }
        if matches!(&self, Self::Call { call, .. } if !call.responder.begin()) {
            return;
        }
        let _entered = marker::enter(site, if site.key.is_empty() { CodePhase::Turn } else { CodePhase::Read });
        let (mut call, leadership, state) = match self {
            Self::Attempt { start, .. } => return super::run_attempt(env, *start),
            Self::Call { call, leadership, state } => (*call, leadership, state),
        };
        if env.is_aside() {
            marker::current().calls.park(&mut call);
        }
        let service = call.invoke.target.as_ref().and_then(|target| env.service(&target.service));
        let (Some(service), Some(id)) = (service, call.invoke.id()) else { return call.refuse(Refusal::NotFound) };
        match state {
            Some(state) => super::read(env, &service, id, call, state.fields, state.collections, leadership),
            None => super::call(env, &service, id, call, leadership),
        }
    }

    fn run_aside<P: Port>(mut self, env: &Env<P>) {
        let lane = LaneKey::for_turns(self.site());
        if let Self::Attempt { ticket, .. } = &self {
            ticket.move_to(None);
        }
        if let Self::Call { call, .. } = &mut self {
            call.responder.unpark();
            if !env.settings.containment.lane_has_room(lane) {
                return self.refuse(env, Refusal::Overloaded);
            }
        }
        env.run_aside(lane, JobSource::Other, move |env| self.run(env));
    }

    /// The next leader finds a dropped attempt in the log.
    fn refuse<P: Port>(self, env: &Env<P>, refusal: Refusal) {
        if let Self::Call { call, .. } = self {
            env.metrics.calls_refused.increment(1);
            call.refuse(refusal);
        }
    }
}

#[derive(Default)]
pub(crate) struct TurnQueue {
    turns: RefCell<Rotation<StatelessTurn>>,
    /// Whether a task will continue with the queue.
    is_yielding: Cell<bool>,
}

impl TurnQueue {
    /// Refuses a call if its handler has a full mailbox of turns here. Slots bound the attempts.
    pub(crate) fn push<P: Port>(&self, env: &Env<P>, turn: StatelessTurn) {
        let group = GroupId::of_handler(turn.site());
        let mut turns = self.turns.borrow_mut();
        let is_direct = matches!(turn, StatelessTurn::Call { .. });
        if is_direct && self.is_yielding.get() && turns.len_of(group) >= env.settings.mailbox {
            return turn.refuse(env, Refusal::Overloaded);
        }
        turns.push(group, turn);
    }

    /// Runs turns for one slice, and the rest after the thread's other work.
    pub(crate) fn run<P: Port>(self: &Rc<Self>, env: &Rc<Env<P>>) {
        if self.is_yielding.get() {
            return;
        }
        env.begin_slice();
        while !env.is_slice_spent() {
            let Some(turn) = self.turns.borrow_mut().pop() else { return };
            turn.run(env);
        }
        self.is_yielding.set(true);
        let queue = Rc::clone(self);
        let env = Rc::clone(env);
        actix::spawn(async move {
            tokio::task::yield_now().await;
            queue.is_yielding.set(false);
            queue.run(&env);
        });
    }
}
