//! Keeps erased data out of the answers that skip the log. The machine holds all other requests.
//!
//! | request during an erasure | result |
//! |---|---|
//! | a turn that changed nothing | enters the log, because it may change the new object |
//! | a read or a verdict of `authorize` | runs again once the data is gone |
//! | a query for a stored result | waits until the result is gone |
//! | the call that started the erasure | is answered once all partitions have begun it |

use std::collections::BTreeMap;

use abide_host::{Completion, DirectCall, HostEvent, Refusal};
use abide_model::command::{Access, Outcome};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::Completions;
use abide_model::view::{ReadError, View as _};
use abide_partition::Partition;

use super::{Query, Requests};
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;
use crate::driver::replicas::Replicas;

/// Reads that may wait for the erasures of one partition. Further ones are refused as overloaded.
const ERASURE_WAITERS_MAX: usize = 4_096;

pub(super) enum ErasureWaiter {
    Call(Box<DirectCall>),
    Query(Box<Query>),
    Completion(Box<Completion>),
}

impl ErasureWaiter {
    fn must_wait(&self, replica: &Partition) -> Result<bool, ReadError> {
        match self {
            Self::Call(call) => Ok(holds(replica, call)),
            Self::Query(query) => must_wait(replica, query),
            Self::Completion(completion) => Ok(replica.erasures().awaits_markers(completion.invocation)),
        }
    }

    fn refuse(self, refusal: Refusal) {
        match self {
            Self::Call(call) => call.refuse(refusal),
            // The first copy of a retried call has run.
            Self::Query(query) if matches!(*query, Query::Again { .. }) => query.refuse(Refusal::Interrupted),
            Self::Query(query) => query.refuse(refusal),
            Self::Completion(_) => {}
        }
    }
}

#[derive(Default)]
struct ErasureQueue {
    /// The revision of the erasures at the last check.
    checked: Option<u64>,
    waiters: Vec<ErasureWaiter>,
}

#[derive(Default)]
pub(super) struct ErasureQueues(BTreeMap<PartitionId, ErasureQueue>);

impl ErasureQueues {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A completion always fits, because its invocation has run. Each has an unfinished erasure in the tables.
    pub(super) fn push(&mut self, partition: PartitionId, waiter: ErasureWaiter) {
        let queue = self.0.entry(partition).or_default();
        if matches!(waiter, ErasureWaiter::Completion(_)) {
            // The last marker may have been applied since this effect.
            queue.checked = None;
        } else if queue.waiters.len() >= ERASURE_WAITERS_MAX {
            return waiter.refuse(Refusal::Overloaded);
        }
        queue.waiters.push(waiter);
    }

    /// Drops the queries whose callers have gone. Also forces a check, because a snapshot resets the revision.
    pub(super) fn tick(&mut self) {
        for queue in self.0.values_mut() {
            queue.checked = None;
            queue.waiters.retain(|waiter| !matches!(waiter, ErasureWaiter::Query(query) if query.is_abandoned_read()));
        }
    }

    pub(super) fn abandon(&mut self, partition: PartitionId) {
        for waiter in self.0.remove(&partition).unwrap_or_default().waiters {
            waiter.refuse(Refusal::NotLeader);
        }
    }
}

#[inline]
pub(super) fn holds(replica: &Partition, call: &DirectCall) -> bool {
    let erasures = replica.erasures();
    !erasures.is_empty() && call.invoke.target.as_ref().is_some_and(|target| erasures.holds(target))
}

fn hides_result(replica: &Partition, id: InvocationId) -> Result<bool, ReadError> {
    let target = replica.view().get::<Completions>(&id)?.and_then(|row| row.target);
    Ok(replica.erasures().awaits_markers(id) || target.is_some_and(|target| replica.erasures().hides(&target)))
}

pub(super) fn must_wait(replica: &Partition, query: &Query) -> Result<bool, ReadError> {
    match query {
        _ if replica.erasures().is_empty() => Ok(false),
        Query::Read { invoke, .. } => Ok(invoke.target.as_ref().is_some_and(|target| replica.erasures().hides(target))),
        Query::Attach { id, .. } | Query::Output { id, .. } => hides_result(replica, *id),
        Query::Again { invoke, .. } => invoke.id().map_or(Ok(false), |id| hides_result(replica, id)),
        _ => Ok(false),
    }
}

impl Requests {
    /// Drops the `outcome` of a call that ran on a key during its erasure.
    #[cold]
    pub(super) fn repeat_after_erasure(
        &mut self,
        call: Box<DirectCall>,
        outcome: &Outcome,
        replicas: &mut Replicas,
    ) -> Result<(), Fatal> {
        let is_read = call.invoke.target.as_ref().is_some_and(|target| target.access() == Access::Shared);
        if is_read || abide_host::authorize::is_verdict(&call.invoke, outcome) {
            self.erasing.push(call.partition, ErasureWaiter::Call(call));
            return Ok(());
        }
        let call = call.into_owned();
        self.propose_call(call.partition, call.invoke, call.responder, replicas)
    }

    #[cold]
    pub(super) fn release_erasure_waiters(
        &mut self,
        replicas: &mut Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        let mut released = Vec::new();
        for (id, queue) in &mut self.erasing.0 {
            let Some(replica) = replicas.get(*id) else {
                queue.waiters.drain(..).for_each(|waiter| waiter.refuse(Refusal::NotLeader));
                continue;
            };
            let revision = replica.erasures().revision();
            if queue.checked.replace(revision) == Some(revision) {
                continue;
            }
            for waiter in std::mem::take(&mut queue.waiters) {
                let must_wait = check_read(*id, waiter.must_wait(replica))?;
                if must_wait { queue.waiters.push(waiter) } else { released.push(waiter) }
            }
        }
        self.erasing.0.retain(|_, queue| !queue.waiters.is_empty());
        for waiter in released {
            match waiter {
                ErasureWaiter::Call(call) => {
                    let Some(id) = call.invoke.id() else { continue };
                    host.push(id.partition_key, HostEvent::Call(call));
                }
                ErasureWaiter::Query(query) => self.on_query(*query, replicas, host)?,
                ErasureWaiter::Completion(completion) => self.waiters.completed(&completion),
            }
        }
        Ok(())
    }
}
