//! Shows other threads which user code a thread runs. A marker reads no clock, because the watchdog samples it.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use abide_model::hold::{CodePhase, CodeSite, HoldScope, SlowCall};
use abide_sdk::host::StepProbe;
use parking_lot::Mutex;

use crate::parking::CallPark;

const OPEN: u64 = 1;
const ABANDONED: u64 = 1 << 63;
/// The current call of an abandoned thread may still submit its result.
const FINISHING: u64 = 1 << 62;
const FLAGS: u64 = ABANDONED | FINISHING;

thread_local! {
    static MARKER: OnceCell<Arc<Marker>> = const { OnceCell::new() };
}

#[derive(Default)]
pub(crate) struct Marker {
    /// Grows when the thread enters or leaves user code, and with each submission. It is odd inside user code.
    state: AtomicU64,
    phase: AtomicI32,
    pub(super) site: Mutex<HoldScope>,
    steps: StepProbe,
    /// The latest call that the watchdog has timed.
    timed: Mutex<TimedCall>,
    /// Set while the thread has an object, whose other handlers then wait for it.
    pub(crate) has_activation: AtomicBool,
    /// The calls of a shard, or the call that a side thread runs without an object.
    pub(crate) calls: CallPark,
    /// See [`abide_fatal::current_thread`].
    pub(super) thread: std::sync::OnceLock<usize>,
}

#[derive(Default)]
struct TimedCall {
    sample: MarkerSample,
    time: Duration,
}

/// The progress of a thread at one moment. Two equal open samples belong to the same call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MarkerSample(u64);

impl MarkerSample {
    pub(crate) fn is_open(self) -> bool {
        self.0 & OPEN != 0
    }
}

impl Marker {
    /// Makes this the marker of the current thread.
    pub(super) fn attach(self: &Arc<Self>) {
        self.thread.get_or_init(abide_fatal::current_thread);
        self.steps.clone().attach();
        MARKER.with(|marker| drop(marker.set(Arc::clone(self))));
    }

    pub(crate) fn sample(&self) -> MarkerSample {
        MarkerSample(self.state.load(Ordering::Acquire) & !FLAGS)
    }

    /// Returns how long the call of `sample` has lasted, without its waits for a processor.
    pub(crate) fn time_in(&self, sample: MarkerSample) -> Duration {
        let timed = self.timed.lock();
        if timed.sample == sample { timed.time } else { Duration::ZERO }
    }

    pub(super) fn set_time_in(&self, sample: MarkerSample, time: Duration) {
        *self.timed.lock() = TimedCall { sample, time };
    }

    /// Returns [`CodePhase::Flow`] also during a step.
    pub(super) fn phase(&self) -> CodePhase {
        CodePhase::try_from(self.phase.load(Ordering::Relaxed)).unwrap_or_default()
    }

    /// Describes the call of `sample`, unless it has ended. The time of its start is left out.
    pub(crate) fn describe(&self, sample: MarkerSample) -> Option<SlowCall> {
        let mut call = SlowCall { site: self.site.lock().clone(), phase: self.phase().into(), ..SlowCall::default() };
        if let Some((_, _, step)) = self.steps.current() {
            call.set_phase(CodePhase::Step);
            call.step = step;
        }
        (sample.is_open() && self.sample() == sample).then_some(call)
    }

    /// Forbids all further submissions of the thread, unless it has made progress since `sample`.
    pub(crate) fn abandon(&self, sample: MarkerSample) -> bool {
        self.change(sample.0, sample.0 | ABANDONED) || self.change(sample.0 | FLAGS, sample.0 | ABANDONED)
    }

    /// Like [`Self::abandon`], but the call of `sample` may still submit its result.
    pub(crate) fn abandon_after_call(&self, sample: MarkerSample) -> bool {
        self.change(sample.0, sample.0 | FLAGS)
    }

    fn change(&self, from: u64, to: u64) -> bool {
        self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Returns whether the last call of an abandoned thread may still submit its result.
    pub(crate) fn is_finishing(&self) -> bool {
        self.state.load(Ordering::Acquire) & FINISHING != 0
    }

    #[inline]
    pub(crate) fn is_abandoned(&self) -> bool {
        self.state.load(Ordering::Acquire) & ABANDONED != 0
    }

    /// Returns whether the thread may submit a request. This counts as progress, so the thread cannot be abandoned
    /// between this check and the submission.
    #[inline]
    pub(crate) fn begin_submission(&self) -> bool {
        self.state.fetch_add(2, Ordering::AcqRel) & FLAGS != ABANDONED
    }
}

/// Returns the marker of this thread. A thread without one gets a marker that is never sampled.
pub(crate) fn current() -> Arc<Marker> {
    with_marker(Arc::clone).unwrap_or_default()
}

#[inline]
fn with_marker<T>(action: impl FnOnce(&Arc<Marker>) -> T) -> Option<T> {
    MARKER.try_with(|marker| marker.get().map(action)).ok().flatten()
}

/// Ends the call that [`enter`] began.
pub(crate) struct MarkedCall(());

impl Drop for MarkedCall {
    #[inline]
    fn drop(&mut self) {
        with_marker(|marker| {
            if marker.state.fetch_add(1, Ordering::AcqRel) & FINISHING != 0 {
                marker.state.fetch_and(!FINISHING, Ordering::AcqRel);
            }
        });
    }
}

/// Attributes all code to `site` until the result is dropped. Inside another call, that one stays responsible.
#[must_use]
#[inline]
pub(crate) fn enter(site: CodeSite<'_>, phase: CodePhase) -> Option<MarkedCall> {
    with_marker(|marker| {
        if marker.sample().is_open() {
            return None;
        }
        marker.site.lock().assign(site);
        marker.phase.store(phase.into(), Ordering::Relaxed);
        marker.state.fetch_add(1, Ordering::AcqRel);
        Some(MarkedCall(()))
    })?
}

/// Runs a part of the current call in another phase. `code` must not unwind.
#[inline]
pub(crate) fn in_phase<T>(phase: CodePhase, code: impl FnOnce() -> T) -> T {
    let outer = with_marker(|marker| marker.phase.swap(phase.into(), Ordering::Relaxed));
    let result = code();
    if let Some(outer) = outer {
        with_marker(|marker| marker.phase.store(outer, Ordering::Relaxed));
    }
    result
}
