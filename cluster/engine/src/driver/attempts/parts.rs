//! Reports the later parts of transactions whose code is held, so that their earlier keys become free.
//!
//! The machine knows no holds, and a deadline would also end a part that is only slow.

use std::collections::BTreeMap;
use std::ops::Bound;

use abide_host::containment::KnownHolds;
use abide_model::command::{AttemptFailed, Body, Command, Target};
use abide_model::effect::Work;
use abide_model::error::HANDLER_HELD;
use abide_model::hold::{CodeSite, HoldCause};
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use bytes::Bytes;

use crate::driver::fatal::Fatal;
use crate::driver::replicas::Replicas;

/// A hold can begin at any time, so the passes check all parts in rotation.
const CHECKS_PER_PASS_MAX: usize = 64;

/// The later parts that have not run. Each belongs to one prepared part.
#[derive(Default)]
pub(super) struct QueuedParts {
    parts: BTreeMap<InvocationId, QueuedPart>,
    /// The part at which the next pass continues.
    unchecked: Option<InvocationId>,
}

struct QueuedPart {
    target: Target,
    incarnation: u64,
}

impl QueuedParts {
    #[inline]
    pub(super) fn watch(&mut self, work: &Work) {
        if work.target.part.as_ref().is_some_and(|part| !part.is_first()) {
            self.parts.insert(work.id, QueuedPart { target: work.target.clone(), incarnation: work.incarnation });
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, id: InvocationId) {
        if !self.parts.is_empty() {
            self.parts.remove(&id);
        }
    }

    pub(super) fn abandon(&mut self, is_lost: impl Fn(InvocationId) -> bool) {
        self.parts.retain(|id, _| !is_lost(*id));
    }

    pub(super) fn report_held(&mut self, holds: &KnownHolds, replicas: &mut Replicas) -> Result<(), Fatal> {
        if self.parts.is_empty() {
            return Ok(());
        }
        let mut rest = self.parts.range((self.unchecked.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded));
        let chunk = rest.by_ref().take(CHECKS_PER_PASS_MAX);
        let reports: Vec<_> = chunk.filter_map(|(id, part)| Some((*id, part.report(*id, holds)?))).collect();
        self.unchecked = rest.next().map(|(id, _)| *id);
        for (id, report) in reports {
            self.parts.remove(&id);
            replicas.propose(replicas.partition_of(id.partition_key), Command::new(report))?;
        }
        Ok(())
    }
}

impl QueuedPart {
    fn report(&self, id: InvocationId, holds: &KnownHolds) -> Option<Body> {
        let hold = holds.find(|| CodeSite::new(&self.target, id))?;
        let is_running = hold.cause() == HoldCause::Stuck && hold.culprit == id.to_bytes();
        if is_running || hold.cause() == HoldCause::Unconfirmed {
            return None;
        }
        // The hold's reason may name a key, and an erasure would not find this copy.
        let text = format!("its handler or key is {}", hold.cause().word());
        Some(Body::AttemptFailed(AttemptFailed {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            incarnation: self.incarnation,
            failure: Some(Failure::coded(503, HANDLER_HELD, text)),
            uncounted: true,
            ..AttemptFailed::default()
        }))
    }
}
