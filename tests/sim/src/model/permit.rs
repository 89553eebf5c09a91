//! The claims of invocations, and the queues of limits. The workload gives each rate one period, so it has one window.

use std::collections::VecDeque;

use abide_model::command::{OutboxBody, OutboxMessage};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::permit::{
    AcquireChange, Claimant, LimitId, LimitSpec, PermitAction, PermitClaim, PermitMessage, PermitRequest, StepRelease,
};
use abide_model::protocol::{Code, Failure, NotificationId, NotificationResult, Void};
use abide_model::table::Expiry;

use super::append::note;
use super::{ModelStatus, PartitionModel, binary};

#[derive(Debug, Default)]
pub(super) struct LimitModel {
    pub(super) spec: LimitSpec,
    pub(super) holders: Vec<Claimant>,
    pub(super) queue: VecDeque<Claimant>,
    /// The time at which each returned permit of a rate limit becomes free, and its number.
    pub(super) cooling: Vec<(u64, u64)>,
    /// Whether a permit has cooled or the tenant was erased, so that the rate also has a row under its alias.
    pub(super) has_alias: bool,
    pub(super) is_erased: bool,
}

/// Returns the id under which the permits of a limit expire.
pub(super) fn expiry_id(id: &LimitId) -> LimitId {
    id.alias().unwrap_or_else(|| id.clone())
}

impl PartitionModel {
    pub(super) fn erase_tenants(&mut self, key: &str) {
        for (id, limit) in &mut self.limits {
            if id.is_rate && id.tenant.split('/').any(|word| word == key) {
                limit.is_erased = true;
                limit.has_alias = true;
                self.counts.count("erased tenants");
            }
        }
    }

    pub(super) fn claim(&mut self, id: InvocationId, request: PermitRequest, for_step: bool) {
        let is_of_step = |claim: &PermitClaim| claim.for_step && claim.request.completion == request.completion;
        self.rescan_if_dropped(id, |it| {
            for_step && is_of_step(it) && it.request.index == request.index && it.request.limit != request.limit
        });
        let is_held = |it: &PermitClaim| is_of_step(it) && it.request.index == request.index && it.granted;
        if for_step && self.invocations.get(&id).is_some_and(|inv| !inv.claims.iter().any(is_held)) {
            self.release(id, |claim| is_of_step(claim) && claim.request.index > request.index);
        }
        if for_step && self.follow(id, &request.limit, |it| is_of_step(it) && it.request.index == request.index) {
            self.release(id, |claim| is_of_step(claim) && claim.request.index >= request.index);
        }
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        let is_same =
            |it: &&PermitClaim| (it.request.completion, it.request.index) == (request.completion, request.index);
        if let Some(known) = inv.claims.iter().find(is_same).cloned() {
            if !known.granted {
                self.send_claim(PermitAction::Request, id, known);
            }
            return;
        }
        self.lives += 1;
        let claim = PermitClaim { request, ticket: self.lives, for_step, granted: false, since: 0 };
        inv.claims.push(claim.clone());
        self.send_claim(PermitAction::Request, id, claim);
    }

    /// Gives the selected claim the numbers of `limit`. Returns whether it belongs to another limit instead.
    fn follow(&mut self, id: InvocationId, limit: &LimitSpec, selects: impl Fn(&PermitClaim) -> bool) -> bool {
        let claim = self.invocations.get_mut(&id).and_then(|inv| inv.claims.iter_mut().find(|claim| selects(claim)));
        let Some(claim) = claim.filter(|claim| claim.request.limit != *limit && limit.fault().is_none()) else {
            return false;
        };
        if claim.request.limit.id() != limit.id() {
            return true;
        }
        claim.request.limit = limit.clone();
        let updated = claim.clone();
        self.send_claim(PermitAction::Update, id, updated);
        false
    }

    pub(super) fn change_acquire(&mut self, id: InvocationId, change: AcquireChange) {
        let AcquireChange { completion, limit, is_withdrawn } = change;
        let is_acquired = |claim: &PermitClaim| !claim.for_step && claim.request.completion == completion;
        let is_waiting = |claim: &PermitClaim| is_acquired(claim) && !claim.granted;
        let waits = self.invocations.get(&id).is_some_and(|inv| inv.claims.iter().any(is_waiting));
        self.rescan_if_dropped(id, |claim| {
            is_acquired(claim) && limit.as_ref().map_or(!is_withdrawn, |limit| claim.request.limit != *limit)
        });
        let Some(limit) = limit else {
            let holds = self.invocations.get(&id).is_some_and(|inv| inv.claims.iter().any(is_acquired)) && !waits;
            self.counts.add("returned permits", u64::from(holds));
            self.release(id, is_acquired);
            if waits {
                self.counts.count("dropped requests");
                let result = match is_withdrawn {
                    true => NotificationResult::Failure(Failure::new(409, "the flow has withdrawn this request")),
                    false => NotificationResult::Void(Void {}),
                };
                self.note(id, Code::ACQUIRED, &note(completion, result));
            }
            return;
        };
        if self.follow(id, &limit, is_waiting) {
            self.release(id, is_waiting);
        }
        if waits {
            self.claim(id, PermitRequest { completion, index: 0, limit, ..PermitRequest::default() }, false);
        }
    }

    pub(super) fn release_step(&mut self, id: InvocationId, release: StepRelease) {
        if release.is_unused {
            self.counts.count("unpolled steps");
            self.end_claims(id, PermitAction::Withdraw, |it| {
                it.for_step && it.request.completion == release.completion
            });
        }
        self.release(id, |claim| {
            let is_due = !release.rates_only || claim.request.limit.per_ms > 0;
            claim.for_step && claim.request.completion == release.completion && is_due
        });
    }

    /// Ends the claims of steps after an attempt has stopped. A flow that can wake keeps those of the awaited steps.
    pub(super) fn release_stopped(&mut self, id: InvocationId) {
        if let Some(wake) = self.invocations.get(&id).and_then(|inv| inv.retries.wake.clone()) {
            return self.release(id, |it| it.for_step && !wake.awaiting.completions.contains(&it.request.completion));
        }
        let awaited = match self.invocations.get(&id).map(|inv| &inv.status) {
            Some(ModelStatus::Suspended(ids)) => ids.clone(),
            _ => Vec::new(),
        };
        self.release(id, |it| it.for_step && !awaited.contains(&NotificationId::Completion(it.request.completion)));
        self.leave_queues(id);
    }

    /// Takes a paused flow out of the queues. Its claims stay, with new tickets.
    fn leave_queues(&mut self, id: InvocationId) {
        let Some(inv) = self.invocations.get_mut(&id).filter(|inv| matches!(inv.status, ModelStatus::Paused)) else {
            return;
        };
        let mut left = Vec::new();
        for claim in inv.claims.iter_mut().filter(|claim| !claim.granted) {
            left.push(claim.clone());
            self.lives += 1;
            claim.ticket = self.lives;
        }
        for claim in left {
            self.send_claim(PermitAction::Withdraw, id, claim);
        }
    }

    /// Ends the claims of the steps that hold any permit.
    pub(super) fn release_holding(&mut self, id: InvocationId) {
        let claims = self.invocations.get(&id).map(|inv| inv.claims.clone()).unwrap_or_default();
        let holds = |step| claims.iter().any(|claim| claim.granted && claim.request.completion == step);
        self.release(id, |claim| claim.for_step && holds(claim.request.completion));
    }

    pub(super) fn release(&mut self, id: InvocationId, ends: impl Fn(&PermitClaim) -> bool) {
        self.end_claims(id, PermitAction::Release, ends);
    }

    fn end_claims(&mut self, id: InvocationId, action: PermitAction, ends: impl Fn(&PermitClaim) -> bool) {
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        let ended: Vec<_>;
        (ended, inv.claims) = std::mem::take(&mut inv.claims).into_iter().partition(ends);
        for claim in ended {
            self.send_claim(action, id, claim);
        }
    }

    fn send_claim(&mut self, action: PermitAction, id: InvocationId, claim: PermitClaim) {
        self.send_permit(action, claim.request.limit, Claimant { invocation: binary(id), ticket: claim.ticket });
    }

    /// Messages about permits leave after the other messages of their command.
    fn send_permit(&mut self, action: PermitAction, limit: LimitSpec, claimant: Claimant) {
        let message = PermitMessage { action: action.into(), limit, claimant };
        self.local.push_back(OutboxMessage::new(OutboxBody::Permit(Box::new(message))));
    }

    pub(super) fn take_permit(&mut self, message: Box<PermitMessage>) {
        if message.partition_key().is_some_and(|key| PartitionId::of(key, self.count).0 != self.number) {
            return self.send(OutboxBody::Permit(message));
        }
        let action = message.action();
        if action == PermitAction::Grant {
            return self.granted(*message);
        }
        if let Some(limit) = self.limits.get(&message.limit.id()).filter(|_| action == PermitAction::Request) {
            if limit.holders.contains(&message.claimant) {
                return self.send_permit(PermitAction::Grant, limit.spec.clone(), message.claimant);
            }
            if limit.queue.contains(&message.claimant) {
                if limit.spec.max == 0 {
                    self.set_numbers(&message.limit);
                    self.grant();
                }
                return self.counts.count("repeated requests");
            }
        }
        if matches!(action, PermitAction::Request | PermitAction::Update) {
            self.set_numbers(&message.limit);
        }
        if action == PermitAction::Update {
            return self.grant();
        }
        let limit = self.limits.entry(message.limit.id()).or_default();
        if action == PermitAction::Request {
            limit.spec = message.limit;
            limit.is_erased = false;
            limit.queue.push_back(message.claimant);
            self.counts.add("waits for permits", u64::from(limit.queue.len() > 1));
        } else if let Some(place) = limit.holders.iter().position(|holder| *holder == message.claimant) {
            limit.holders.remove(place);
            if limit.spec.per_ms > 0 && action == PermitAction::Release {
                self.lives += 1;
                limit.has_alias = true;
                limit.cooling.push((self.log_time + limit.spec.per_ms, self.lives));
            }
        } else {
            self.counts.count("withdrawn claims");
            limit.queue.retain(|waiter| *waiter != message.claimant);
        }
        self.grant();
    }

    /// Changes the numbers of a limit that is in use.
    fn set_numbers(&mut self, spec: &LimitSpec) {
        let Some(limit) = self.limits.get_mut(&spec.id()) else { return };
        limit.spec = spec.clone();
    }

    /// Frees the permits of rate limits whose period has passed, oldest first.
    pub(super) fn free_cooled(&mut self, now: u64) {
        loop {
            let expiries = self
                .limits
                .iter()
                .flat_map(|(id, limit)| limit.cooling.iter().map(move |(due, number)| (*due, id.clone(), *number)));
            let due = expiries.filter(|(due, id, number)| {
                *due <= now && self.is_swept(*due, || Expiry::Permit(Box::new(expiry_id(id)), *number))
            });
            let Some((due, id, number)) = due.min_by_key(|(due, id, number)| (*due, expiry_id(id), *number)) else {
                break;
            };
            let Some(limit) = self.limits.get_mut(&id) else { break };
            limit.cooling.retain(|permit| *permit != (due, number));
            self.counts.count("cooled permits");
            self.grant();
        }
    }

    /// Gives all free permits to the first waiters, and forgets unused limits.
    fn grant(&mut self) {
        let mut grants = Vec::new();
        for limit in self.limits.values_mut() {
            while limit.holders.len() + limit.cooling.len() < limit.spec.max as usize
                && let Some(first) = limit.queue.pop_front()
            {
                limit.holders.push(first.clone());
                grants.push((limit.spec.clone(), first));
            }
        }
        self.limits.retain(|_, limit| limit.holders.len() + limit.cooling.len() + limit.queue.len() > 0);
        for (spec, claimant) in grants {
            self.send_permit(PermitAction::Grant, spec, claimant);
        }
    }

    fn granted(&mut self, grant: PermitMessage) {
        let claimant = &grant.claimant;
        let Some(id) = claimant.id() else { return };
        let is_claimed = |claim: &PermitClaim| claim.ticket == claimant.ticket;
        let Some(inv) = self.invocations.get_mut(&id).filter(|inv| inv.claims.iter().any(is_claimed)) else {
            return self.send_permit(PermitAction::Release, grant.limit, claimant.clone());
        };
        let Some(claim) = inv.claims.iter_mut().find(|claim| is_claimed(claim) && !claim.granted) else { return };
        claim.granted = true;
        self.counts.count("permits");
        if !claim.for_step {
            let acquired = note(claim.request.completion, NotificationResult::Void(Void {}));
            self.release(id, |claim| claim.ticket == claimant.ticket && claim.request.limit.per_ms > 0);
            self.note(id, Code::ACQUIRED, &acquired);
        } else if matches!(inv.status, ModelStatus::Suspended(_)) {
            self.counts.count("permits for suspended steps");
            self.start(id);
        } else if inv.retries.wake.is_some() {
            self.wake_before_retry(id);
        }
    }
}
