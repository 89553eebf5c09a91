//! Keeps direct calls reachable while a thread that may get stuck has them.
//!
//! A thread parks each call on arrival, and unparks it before it answers or submits it. A parked call has thus left no
//! trace, and the successor of an abandoned thread can run it.

use std::fmt;
use std::sync::Arc;

use abide_model::error::HANDLER_HELD;
use abide_model::protocol::Failure;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::port::{Completion, DirectCall, Refusal, Responder};

/// The calls of one thread. Admission bounds their number.
#[derive(Clone, Default)]
pub(crate) struct CallPark(Arc<Mutex<ParkedCalls>>);

#[derive(Default)]
struct ParkedCalls {
    slots: Vec<Option<ParkedCall>>,
    free: Vec<usize>,
    arrivals: u64,
}

struct ParkedCall {
    arrival: u64,
    /// See [`CallResponder::begin`].
    has_begun: bool,
    call: DirectCall,
}

impl CallPark {
    /// Keeps a copy of `call` with its reply channel.
    pub(crate) fn park(&self, call: &mut DirectCall) {
        let responder = CallResponder(call.responder.take().map_or(ReplyPlace::Gone, ReplyPlace::Here));
        let copy = DirectCall { invoke: Arc::clone(&call.invoke), responder, ..*call };
        let mut parked = self.0.lock();
        let slot = parked.free.pop().unwrap_or_else(|| {
            parked.slots.push(None);
            parked.slots.len() - 1
        });
        parked.arrivals += 1;
        parked.slots[slot] = Some(ParkedCall { arrival: parked.arrivals, has_begun: false, call: copy });
        call.responder.0 = ReplyPlace::Parked { park: self.clone(), slot };
    }

    pub(crate) fn contains(&self, binary_id: &[u8]) -> bool {
        self.0.lock().slots.iter().flatten().any(|parked| parked.call.invoke.id == binary_id)
    }

    /// Removes the calls in the order of their arrival, except the running one with the binary id `spared`. Their
    /// thread must be abandoned.
    pub(crate) fn evacuate(&self, spared: Option<&[u8]>) -> Vec<DirectCall> {
        let leaves = |parked: &mut ParkedCall| !parked.has_begun || spared != Some(&parked.call.invoke.id[..]);
        let mut calls: Vec<_> = self.0.lock().slots.iter_mut().filter_map(|slot| slot.take_if(leaves)).collect();
        calls.sort_unstable_by_key(|parked| parked.arrival);
        calls.into_iter().map(|parked| parked.call).collect()
    }

    /// Refuses all calls of a stuck thread, because one of them would hang again.
    pub(crate) fn refuse_stuck(&self) {
        let text = "this call was stuck, or its key was erased; nothing was accepted";
        self.refuse_all(&Refusal::Invalid(Failure::coded(503, HANDLER_HELD, text)));
    }

    pub(crate) fn refuse_all(&self, refusal: &Refusal) {
        for call in self.evacuate(None) {
            call.refuse(refusal.clone());
        }
    }

    /// Refuses the calls for which `refusal` has a reason, unless they have begun. Their thread must use
    /// [`CallResponder::begin`].
    pub(crate) fn refuse_waiting(&self, refusal: impl Fn(&DirectCall) -> Option<Refusal>) {
        for slot in &mut self.0.lock().slots {
            if let Some(refusal) =
                slot.as_ref().filter(|parked| !parked.has_begun).and_then(|parked| refusal(&parked.call))
                && let Some(parked) = slot.take()
            {
                parked.call.refuse(refusal);
            }
        }
    }

    fn remove(&self, slot: usize) -> Option<Responder> {
        let mut parked = self.0.lock();
        parked.free.push(slot);
        parked.slots[slot].take()?.call.responder.take()
    }
}

/// The reply channel of a [`DirectCall`]. Dropping it reports an unknown outcome.
pub struct CallResponder(ReplyPlace);

enum ReplyPlace {
    Here(Responder),
    Parked { park: CallPark, slot: usize },
    Gone,
}

impl CallResponder {
    /// Does nothing if the caller has disconnected.
    pub fn send(mut self, response: Result<Completion, Refusal>) {
        if let Some(responder) = self.take() {
            let _ = responder.send(response);
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match &self.0 {
            ReplyPlace::Here(responder) => responder.is_closed(),
            ReplyPlace::Parked { park, slot } => {
                park.0.lock().slots[*slot].as_ref().is_none_or(|parked| parked.call.responder.is_closed())
            }
            ReplyPlace::Gone => true,
        }
    }

    /// Keeps other threads from refusing the call. Returns `false` if one has done so, and the call must not run.
    pub(crate) fn begin(&self) -> bool {
        let ReplyPlace::Parked { park, slot } = &self.0 else { return true };
        park.0.lock().slots[*slot].as_mut().map(|parked| parked.has_begun = true).is_some()
    }

    pub(crate) fn unpark(&mut self) {
        self.0 = self.take().map_or(ReplyPlace::Gone, ReplyPlace::Here);
    }

    /// Returns a closed channel on an abandoned thread.
    pub(crate) fn into_sender(mut self) -> Responder {
        self.take().unwrap_or_else(|| oneshot::channel().0)
    }

    #[inline]
    fn take(&mut self) -> Option<Responder> {
        match std::mem::replace(&mut self.0, ReplyPlace::Gone) {
            ReplyPlace::Here(responder) => Some(responder),
            ReplyPlace::Parked { park, slot } => park.remove(slot),
            ReplyPlace::Gone => None,
        }
    }
}

impl From<Responder> for CallResponder {
    fn from(responder: Responder) -> Self {
        Self(ReplyPlace::Here(responder))
    }
}

impl Drop for CallResponder {
    #[inline]
    fn drop(&mut self) {
        if let ReplyPlace::Parked { park, slot } = &self.0 {
            park.remove(*slot);
        }
    }
}

impl fmt::Debug for CallResponder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallResponder").finish_non_exhaustive()
    }
}
