//! Tracks the requests that wait on this node. This state is not replicated. Answers for callers that left are dropped.

use std::collections::BTreeMap;

use abide_host::{Completion, Refusal, Responder};
use abide_model::command::{Body, Invoke, Target};
use abide_model::effect::Answer;
use abide_model::error::MAILBOX_FULL;
use abide_model::id::{InvocationId, Millis, PartitionId};
use tokio::sync::oneshot;

use crate::request::Accepted;

pub(super) type SendResponder = oneshot::Sender<Result<Accepted, Refusal>>;

#[derive(Default)]
pub(super) struct Waiters {
    last_request: u64,
    completions: BTreeMap<InvocationId, Vec<ResultWaiter>>,
    requests: BTreeMap<u64, (PartitionId, ProposedRequest)>,
    /// Request numbers of proposed sends, by id and request token.
    sends: BTreeMap<(InvocationId, u64), u64>,
}

/// A caller that awaits the result of an invocation.
struct ResultWaiter {
    /// The invoking request, which may still be refused; 0 for a caller that attached to an accepted invocation.
    request: u64,
    responder: Responder,
}

/// The request that a request number identifies.
enum ProposedRequest {
    Call(InvocationId, Option<CallVariant>),
    /// The key in `sends`, and one responder for each copy.
    Send((InvocationId, u64), Vec<SendResponder>),
    Control(oneshot::Sender<Result<Answer, Refusal>>),
}

/// Distinguishes calls that have the same id, but must not share a result.
#[derive(PartialEq, Eq)]
pub(super) enum CallVariant {
    /// The key that the engine gave this call of a workflow's run.
    RunCaller(String),
    /// The order of a transaction's results.
    Positions(Vec<u32>),
    /// The digest of a client's request, and the order of its results if it is a transaction.
    Digest(u64, Option<Vec<u32>>),
}

impl CallVariant {
    pub(super) fn new(target: Option<&Target>, idempotency_key: Option<&str>) -> Option<Self> {
        match target?.run_object() {
            Some(_) => Some(Self::RunCaller(idempotency_key.unwrap_or_default().to_owned())),
            None => target?.positions().map(Self::Positions),
        }
    }

    pub(super) fn of(invoke: &Invoke) -> Option<Self> {
        if invoke.digest != 0 {
            return Some(Self::Digest(invoke.digest, invoke.target.as_ref()?.positions()));
        }
        Self::new(invoke.target.as_ref(), invoke.idempotency_key.as_deref())
    }

    /// Returns the variant of the request that a handler thread's command accepts.
    pub(super) fn of_command(body: &Body) -> Option<Self> {
        Self::of(match body {
            Body::Invoke(invoke) => invoke,
            Body::Turn(turn) => turn.accept.as_ref()?,
            Body::AttemptFailed(failed) => failed.accept.as_ref()?,
            _ => return None,
        })
    }
}

impl Waiters {
    /// Returns the number of calls that await their result, and of sends that await their commit.
    pub(super) fn in_flight(&self) -> usize {
        self.completions.len() + self.sends.len()
    }

    /// Registers a call, which is answered on completion or refusal. Returns its request number.
    pub(super) fn call(
        &mut self,
        partition: PartitionId,
        id: InvocationId,
        variant: Option<CallVariant>,
        responder: Responder,
    ) -> u64 {
        let request = self.request(partition, ProposedRequest::Call(id, variant));
        self.wait(id, request, responder);
        request
    }

    pub(super) fn send(
        &mut self,
        partition: PartitionId,
        id: InvocationId,
        token: u64,
        responder: SendResponder,
    ) -> u64 {
        let request = self.request(partition, ProposedRequest::Send((id, token), vec![responder]));
        self.sends.insert((id, token), request);
        request
    }

    /// Shares the answer of a proposed copy of the same send. Returns the responder if there is none.
    pub(super) fn join_send(
        &mut self,
        id: InvocationId,
        token: u64,
        responder: SendResponder,
    ) -> Result<(), SendResponder> {
        let proposed = self.sends.get(&(id, token)).and_then(|request| self.requests.get_mut(request));
        let Some((_, ProposedRequest::Send(_, responders))) = proposed else { return Err(responder) };
        responders.retain(|responder| !responder.is_closed());
        responders.push(responder);
        Ok(())
    }

    pub(super) fn control(
        &mut self,
        partition: PartitionId,
        responder: oneshot::Sender<Result<Answer, Refusal>>,
    ) -> u64 {
        self.request(partition, ProposedRequest::Control(responder))
    }

    pub(super) fn attach(&mut self, id: InvocationId, responder: Responder) {
        self.wait(id, 0, responder);
    }

    /// Shares the answer of a call of `id` that is proposed and not yet applied. Returns the responder if there is
    /// none. With a `variant`, only an equal call counts.
    pub(super) fn join(
        &mut self,
        id: InvocationId,
        variant: Option<CallVariant>,
        responder: Responder,
    ) -> Result<(), Responder> {
        let mut requests = self.completions.get(&id).into_iter().flatten().map(|waiting| waiting.request);
        let proposed = requests.find(|request| {
            let Some((_, ProposedRequest::Call(_, proposed))) = self.requests.get(request) else { return false };
            variant.is_none() || *proposed == variant
        });
        let Some(request) = proposed else { return Err(responder) };
        self.wait(id, request, responder);
        Ok(())
    }

    fn wait(&mut self, id: InvocationId, request: u64, responder: Responder) {
        let waiting = self.completions.entry(id).or_default();
        if waiting.len() == waiting.capacity() {
            // Drop closed waiters before the list grows, so its length tracks the live ones. Keep those that are
            // neither accepted nor refused yet, because they identify copies of their request.
            waiting.retain(|waiting| !waiting.responder.is_closed() || self.requests.contains_key(&waiting.request));
        }
        waiting.push(ResultWaiter { request, responder });
    }

    pub(super) fn accepted(&mut self, request: u64, invocation: InvocationId, known: bool, execute_at: Option<Millis>) {
        match self.requests.remove(&request).map(|(_, request)| request) {
            Some(ProposedRequest::Send(name, responders)) => {
                self.sends.remove(&name);
                answer_all(responders, &Ok(Accepted { invocation, known, execute_at }));
            }
            // A call keeps waiting for its completion.
            Some(ProposedRequest::Call(..) | ProposedRequest::Control(_)) | None => {}
        }
    }

    pub(super) fn answered(&mut self, request: u64, answer: Answer) {
        match (self.requests.remove(&request).map(|(_, request)| request), answer) {
            (Some(ProposedRequest::Control(responder)), answer) => {
                let _ = responder.send(Ok(answer));
            }
            (Some(ProposedRequest::Send(name, responders)), answer) => {
                self.sends.remove(&name);
                answer_all(responders, &Err(refusal(answer)));
            }
            (Some(ProposedRequest::Call(id, _)), answer) => {
                // Other callers keep waiting, because their own requests may have created the invocation.
                let Some(waiting) = self.completions.get_mut(&id) else { return };
                let refusal = refusal(answer);
                for refused in waiting.extract_if(.., |waiting| waiting.request == request) {
                    let _ = refused.responder.send(Err(refusal.clone()));
                }
                if waiting.is_empty() {
                    self.completions.remove(&id);
                }
            }
            (None, _) => {}
        }
    }

    pub(super) fn completed(&mut self, completion: &Completion) {
        let mut all = self.completions.remove(&completion.invocation).unwrap_or_default();
        // An undecided request gets no result, because it may still be refused as a second call of a workflow's run.
        let is_undecided = |waiting: &ResultWaiter| self.requests.contains_key(&waiting.request);
        if all.iter().any(is_undecided) {
            let undecided = all.extract_if(.., |waiting| is_undecided(waiting)).collect();
            self.completions.insert(completion.invocation, undecided);
        }
        for waiting in all {
            let _ = waiting.responder.send(Ok(completion.clone()));
        }
    }

    /// Fails the waiters of a partition that this node no longer leads.
    pub(super) fn abandon(&mut self, partition: PartitionId, partitions: u32, refusal: &Refusal) {
        for (_, (_, request)) in self.requests.extract_if(.., |_, (of, _)| *of == partition) {
            match request {
                ProposedRequest::Send(name, responders) => {
                    self.sends.remove(&name);
                    answer_all(responders, &Err(refusal.clone()));
                }
                ProposedRequest::Control(responder) => drop(responder.send(Err(refusal.clone()))),
                // The loop below answers calls.
                ProposedRequest::Call(..) => {}
            }
        }
        let of = |id: &InvocationId| PartitionId::of(id.partition_key, partitions) == partition;
        for (_, waiting) in self.completions.extract_if(.., |id, _| of(id)) {
            for waiting in waiting {
                let _ = waiting.responder.send(Err(refusal.clone()));
            }
        }
    }

    fn request(&mut self, partition: PartitionId, request: ProposedRequest) -> u64 {
        self.last_request += 1;
        self.requests.insert(self.last_request, (partition, request));
        self.last_request
    }
}

fn answer_all(responders: Vec<SendResponder>, answer: &Result<Accepted, Refusal>) {
    for responder in responders {
        let _ = responder.send(answer.clone());
    }
}

fn refusal(answer: Answer) -> Refusal {
    match answer {
        Answer::Refused(failure) if failure.code == u32::from(MAILBOX_FULL.0) => Refusal::MailboxFull,
        Answer::Refused(failure) => Refusal::Invalid(failure),
        Answer::NotFound => Refusal::NotFound,
        Answer::Done | Answer::Appended | Answer::Created(_) | Answer::AlreadyCompleted | Answer::Node(_) => {
            Refusal::OutcomeUnknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_model::command::Outcome;
    use abide_model::id::PartitionKey;
    use abide_model::protocol::Failure;

    fn id() -> InvocationId {
        InvocationId { partition_key: PartitionKey(1), unique: 1 }
    }

    #[test]
    fn completion_reaches_all_waiters() {
        let mut waiters = Waiters::default();
        let (first, mut one) = oneshot::channel();
        let (second, mut two) = oneshot::channel();
        let request = waiters.call(PartitionId(0), id(), None, first);
        waiters.attach(id(), second);
        waiters.accepted(request, id(), false, None);
        let completion = Completion { invocation: id(), outcome: Outcome::default(), expires_at: None };
        waiters.completed(&completion);
        assert_eq!(one.try_recv().unwrap(), Ok(completion.clone()));
        assert_eq!(two.try_recv().unwrap(), Ok(completion));
        assert!(waiters.completions.is_empty() && waiters.requests.is_empty());
    }

    #[test]
    fn refused_call_is_answered() {
        let mut waiters = Waiters::default();
        let (sender, mut receiver) = oneshot::channel();
        let request = waiters.call(PartitionId(0), id(), None, sender);
        waiters.answered(request, Answer::Refused(Failure::new(u32::from(MAILBOX_FULL.0), "full")));
        assert_eq!(receiver.try_recv().unwrap(), Err(Refusal::MailboxFull));
    }

    #[test]
    fn refusal_spares_other_calls_with_the_same_id() {
        let mut waiters = Waiters::default();
        let (first, mut one) = oneshot::channel();
        let (second, mut two) = oneshot::channel();
        let refused = waiters.call(PartitionId(0), id(), None, first);
        let accepted = waiters.call(PartitionId(0), id(), None, second);
        waiters.answered(refused, Answer::Refused(Failure::new(u32::from(MAILBOX_FULL.0), "full")));
        assert_eq!(one.try_recv().unwrap(), Err(Refusal::MailboxFull));
        assert!(two.try_recv().is_err());
        let completion = Completion { invocation: id(), outcome: Outcome::default(), expires_at: None };
        waiters.completed(&completion);
        assert!(two.try_recv().is_err(), "it was neither accepted nor refused");
        waiters.accepted(accepted, id(), true, None);
        waiters.completed(&completion);
        assert_eq!(two.try_recv().unwrap(), Ok(completion));
    }

    #[test]
    fn copy_of_a_proposed_call_shares_its_answer() {
        let mut waiters = Waiters::default();
        let (first, mut one) = oneshot::channel();
        let (copy, mut two) = oneshot::channel();
        let (late, _) = oneshot::channel();
        let request = waiters.call(PartitionId(0), id(), None, first);
        assert!(waiters.join(id(), None, copy).is_ok());
        waiters.answered(request, Answer::Refused(Failure::new(u32::from(MAILBOX_FULL.0), "full")));
        assert_eq!(one.try_recv().unwrap(), Err(Refusal::MailboxFull));
        assert_eq!(two.try_recv().unwrap(), Err(Refusal::MailboxFull));
        assert!(waiters.join(id(), None, late).is_err());
    }

    #[test]
    fn lost_partition_fails_only_its_waiters() {
        let mut waiters = Waiters::default();
        let (call, mut one) = oneshot::channel();
        let (control, mut two) = oneshot::channel();
        let (other, mut three) = oneshot::channel();
        waiters.call(PartitionId(0), id(), None, call);
        waiters.control(PartitionId(0), control);
        waiters.control(PartitionId(1), other);
        waiters.abandon(PartitionId(0), 2, &Refusal::OutcomeUnknown);
        assert_eq!(one.try_recv().unwrap(), Err(Refusal::OutcomeUnknown));
        assert_eq!(two.try_recv().unwrap(), Err(Refusal::OutcomeUnknown));
        assert!(three.try_recv().is_err());
        assert_eq!((waiters.requests.len(), waiters.completions.len()), (1, 0));
    }

    #[test]
    fn closed_waiters_are_dropped() {
        let mut waiters = Waiters::default();
        for _ in 0..10_000 {
            let (sender, receiver) = oneshot::channel();
            waiters.attach(id(), sender);
            drop(receiver);
        }
        assert!(waiters.completions[&id()].capacity() < 16);
    }
}
