//! The results that a replica applied recently.
//!
//! The tables keep a result only for its retention, which is zero for plain calls. A node retries a request under the
//! same id when the leader or the connection fails. Every replica remembers its latest results, so the leader can
//! answer such a retry without running it again.
//!
//! Ids that derive from a key are reused after a purge, a kill or the retention. Two facts tie a result to a request:
//! the invocation ended after the request's `since` index, and a command with the request's token created it.

use std::collections::VecDeque;

use abide_model::command::{Body, Command, Outcome, OutcomeKind};
use abide_model::effect::Effect;
use abide_model::id::InvocationId;
use abide_model::limits::{RECENT_RESULT_BYTES_MAX, RECENT_RESULTS_MAX};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// A replica's memory of one request.
#[derive(Clone, Debug, PartialEq)]
pub enum RecentRequest {
    /// The request ran and had this result.
    Done(Box<Outcome>),
    /// No invocation with this id ended after the given index, and no command with the token created one.
    NotDone,
    /// The request may have run: it is still active, the memory is too short, or another request with the id ended
    /// meanwhile.
    Unknown,
}

/// The creation of an invocation, its end, or both.
#[derive(Debug)]
struct Milestone {
    index: u64,
    /// Token of the request that created the invocation here; 0 for a mere end.
    token: u64,
    outcome: Option<Outcome>,
    /// Number of the previous milestone in the same bucket.
    previous: u64,
    id: InvocationId,
}

#[derive(Debug)]
pub(crate) struct RecentResults {
    /// All milestones after this index are present.
    since: u64,
    /// Oldest first, numbered from `first` on.
    order: VecDeque<Milestone>,
    /// At least 1, so that 0 names no milestone.
    first: u64,
    /// Number of the latest milestone in each bucket of ids. An evicted number ends its chain, so eviction needs no
    /// lookup.
    latest: Vec<u64>,
    bytes: usize,
}

/// Returns the token of the client request in `command`, or 0.
pub(crate) fn token_of(command: &Command) -> u64 {
    let invoke = match &command.body {
        Some(Body::Invoke(invoke)) => Some(invoke),
        Some(Body::Turn(turn)) => turn.accept.as_ref(),
        Some(Body::AttemptFailed(failed)) => failed.accept.as_ref(),
        _ => None,
    };
    invoke.map_or(0, |invoke| invoke.request_token)
}

impl RecentResults {
    pub(crate) fn since(index: u64) -> Self {
        Self { since: index, order: VecDeque::new(), first: 1, latest: vec![0; RECENT_RESULTS_MAX], bytes: 0 }
    }

    /// Records the effects of one command, whose request has `token`.
    pub(crate) fn observe(&mut self, index: u64, mut token: u64, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Accepted { invocation, known, .. } if token != 0 => {
                    if !known {
                        self.record(index, *invocation, token, None);
                    }
                    // Later acceptances belong to messages that the turn sent.
                    token = 0;
                }
                Effect::Completed { invocation, outcome, expires_at: None, .. } => {
                    self.record(index, *invocation, 0, Some(detached(outcome)));
                }
                _ => {}
            }
        }
    }

    fn record(&mut self, index: u64, id: InvocationId, token: u64, outcome: Option<Outcome>) {
        self.bytes += outcome.as_ref().map_or(0, cost);
        match self.order.back_mut() {
            // A turn that starts and ends in one entry takes one place.
            Some(last) if last.outcome.is_none() && token == 0 && (last.id, last.index) == (id, index) => {
                last.outcome = outcome
            }
            _ => {
                let previous = std::mem::replace(&mut self.latest[bucket(id)], self.first + self.order.len() as u64);
                self.order.push_back(Milestone { index, token, outcome, previous, id });
            }
        }
        // Staying below the limit keeps the next push from doubling the buffer.
        while self.order.len() >= RECENT_RESULTS_MAX || self.bytes > RECENT_RESULT_BYTES_MAX {
            let Some(oldest) = self.order.pop_front() else { break };
            self.first += 1;
            self.bytes -= oldest.outcome.as_ref().map_or(0, cost);
            self.since = self.since.max(oldest.index);
        }
    }

    /// Looks up a request that was first sent after index `since` was applied. Without a token, any later end of `id`
    /// counts.
    pub(crate) fn find(&self, id: InvocationId, token: u64, since: u64) -> RecentRequest {
        let at = |number: u64| self.order.get(usize::try_from(number.checked_sub(self.first)?).ok()?);
        let newest_first = std::iter::successors(at(self.latest[bucket(id)]), |milestone| at(milestone.previous));
        let mut next_end = None;
        for milestone in newest_first.take_while(|milestone| milestone.index > since).filter(|it| it.id == id) {
            next_end = milestone.outcome.as_ref().or(next_end);
            if milestone.token == token || (token == 0 && next_end.is_some()) {
                return next_end
                    .map_or(RecentRequest::Unknown, |outcome| RecentRequest::Done(Box::new(outcome.clone())));
            }
        }
        if next_end.is_none() && since >= self.since { RecentRequest::NotDone } else { RecentRequest::Unknown }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "any bits of a hash serve")]
fn bucket(id: InvocationId) -> usize {
    xxh3_64(&id.to_bytes()) as usize % RECENT_RESULTS_MAX
}

/// Copies a result, because a decoded one is a slice that keeps its whole entry alive.
fn detached(outcome: &Outcome) -> Outcome {
    match &outcome.kind {
        Some(OutcomeKind::Success(value)) => {
            Outcome { owner: outcome.owner.clone(), ..Outcome::success(Bytes::copy_from_slice(value)) }
        }
        Some(OutcomeKind::Failure(_)) | None => outcome.clone(),
    }
}

/// Returns the heap bytes of a result.
fn cost(outcome: &Outcome) -> usize {
    match &outcome.kind {
        Some(OutcomeKind::Success(value)) => value.len(),
        Some(OutcomeKind::Failure(failure)) => failure.message.len(),
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_model::authorization::ResultOwner;
    use abide_model::id::PartitionKey;

    fn id(n: u128) -> InvocationId {
        InvocationId { partition_key: PartitionKey(0), unique: n }
    }

    fn outcome(bytes: usize) -> Outcome {
        Outcome::success(Bytes::from(vec![0; bytes]))
    }

    fn created(n: u128) -> Effect {
        Effect::Accepted { request: 1, invocation: id(n), known: false, execute_at: None }
    }

    fn ended(n: u128, outcome: Outcome) -> Effect {
        Effect::Completed {
            invocation: id(n),
            target: Default::default(),
            outcome,
            expires_at: None,
            origin: Default::default(),
        }
    }

    fn done(bytes: usize) -> RecentRequest {
        RecentRequest::Done(Box::new(outcome(bytes)))
    }

    #[test]
    fn find_before_memory_begins_is_unknown() {
        let mut recent = RecentResults::since(10);
        recent.observe(11, 0, &[ended(1, outcome(3))]);
        assert_eq!(recent.find(id(1), 0, 0), done(3));
        assert_eq!(recent.find(id(2), 0, 10), RecentRequest::NotDone);
        assert_eq!(recent.find(id(2), 0, 9), RecentRequest::Unknown);
    }

    #[test]
    fn find_end_before_the_request_is_not_done() {
        let mut recent = RecentResults::since(0);
        recent.observe(11, 0, &[ended(1, outcome(3))]);
        assert_eq!(recent.find(id(1), 0, 11), RecentRequest::NotDone);
    }

    #[test]
    fn find_reused_id_returns_each_request_its_own_result() {
        let mut recent = RecentResults::since(0);
        recent.observe(1, 71, &[created(1), ended(1, outcome(1))]);
        recent.observe(2, 72, &[created(1)]);
        recent.observe(3, 0, &[ended(1, outcome(2))]);
        recent.observe(4, 73, &[created(1)]);
        let found = [71, 72, 73, 74].map(|token| recent.find(id(1), token, 0));
        assert_eq!(found, [done(1), done(2), RecentRequest::Unknown, RecentRequest::Unknown]);
        assert_eq!(recent.find(id(1), 74, 3), RecentRequest::NotDone);
    }

    #[test]
    fn result_sliced_from_an_entry_releases_the_entry() {
        let entry = Bytes::from(vec![0; 1 << 20]);
        let mut recent = RecentResults::since(0);
        recent.observe(1, 0, &[ended(1, Outcome::success(entry.slice(10..13)))]);
        assert!(entry.is_unique());
        assert_eq!(recent.find(id(1), 0, 0), done(3));
    }

    #[test]
    fn remembered_result_keeps_its_owner() {
        let owner = ResultOwner { name: "ada".into(), is_private: true, ..ResultOwner::default() };
        let private = Outcome { owner: Some(Box::new(owner)), ..outcome(3) };
        let mut recent = RecentResults::since(0);
        recent.observe(1, 0, &[ended(1, private.clone())]);
        assert_eq!(recent.find(id(1), 0, 0), RecentRequest::Done(private.into()));
    }

    #[test]
    fn eviction_of_an_older_end_keeps_the_newer_one() {
        let mut recent = RecentResults::since(0);
        let half = RECENT_RESULT_BYTES_MAX / 2;
        for (index, n, bytes) in [(1, 1, 1), (2, 2, half), (3, 1, 2), (4, 3, half)] {
            recent.observe(index, 0, &[ended(n, outcome(bytes))]);
        }
        assert_eq!(recent.find(id(1), 0, 2), done(2));
        assert_eq!(
            (recent.find(id(2), 0, 1), recent.find(id(9), 0, 2)),
            (RecentRequest::Unknown, RecentRequest::NotDone)
        );
    }

    #[test]
    fn memory_with_many_results_stays_bounded() {
        let mut recent = RecentResults::since(0);
        for n in 0..2 * RECENT_RESULTS_MAX as u64 {
            recent.observe(n, 0, &[ended(n.into(), outcome(1))]);
        }
        assert_eq!([recent.order.len(), recent.bytes], [RECENT_RESULTS_MAX - 1; 2]);
    }

    #[test]
    fn ids_in_one_bucket_keep_their_own_results() {
        let mut colliding = (0..).filter(|n| bucket(id(*n)) == 0);
        let [one, two, absent] = std::array::from_fn(|_| colliding.next().unwrap());
        let mut recent = RecentResults::since(0);
        recent.observe(1, 0, &[ended(one, outcome(1))]);
        recent.observe(2, 0, &[ended(two, outcome(2))]);
        assert_eq!([one, two, absent].map(|n| recent.find(id(n), 0, 0)), [done(1), done(2), RecentRequest::NotDone]);
    }
}
