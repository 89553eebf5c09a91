//! Samples the markers of all threads that run user code. Time without a processor does not count, so a busy or paused
//! machine accuses no handler.
//!
//! | one call lasts | action |
//! |---|---|
//! | 200 ms | the log advises a blocking step |
//! | one second | it is logged and reported; later calls of its key run on side threads |
//! | [`HostSettings::move_after`] | a successor takes the other work of a handler thread; the call continues |
//! | [`HostSettings::stuck_after`] | its key is held until it returns |
//!
//! A step may block by design, so it is reported but never held. `flow::pool` moves other flows away from it.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use abide_fatal::SignalStack;
use abide_model::hold::{CodePhase, Hold, HoldAction, HoldCause, HoldScope, SlowCall};
use abide_model::id::Millis;

use super::Containment;
use super::lanes::LaneSeat;
use super::marker::{Marker, MarkerSample};
use super::memory::GrowthMeter;
use super::stopwatch::CallStopwatch;
use crate::metrics::WatchdogMetrics;
use crate::settings::HostSettings;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);
/// Time in one call from which the log gives advice. A shorter call may have waited for a lock of a preempted thread.
const ADVICE_TIME: Duration = Duration::from_millis(200);
/// Time in one call from which it is slow.
const SLOW_TIME: Duration = Duration::from_secs(1);
/// Multiple of [`HostSettings::stuck_after`] from which the action of a blocking step is reported. It may hang.
const BLOCKING_STEP_FACTOR: u32 = 10;
/// Stuck keys or invocations from which their whole handler is held. This bounds the threads that one handler can take.
const STUCK_CALLS_MAX: usize = 8;
/// Further samples that a check waits, so that its caller finds the hold.
const CHECK_MARGIN_SAMPLES: u64 = 8;
/// Replaces an erased key. An empty key would widen a later hold to all keys.
const ERASED_KEY: &str = "(erased)";

pub(crate) enum ThreadRole {
    Shard(Box<dyn ReplaceableThread>),
    Flows,
    /// Its call may take any time, so it is reported late and never held.
    BlockingStep,
    Side(Arc<LaneSeat>),
}

pub(crate) trait ReplaceableThread: Send {
    fn publish_gauges(&self);

    /// Starts a successor, unless the thread has made progress since `sample` or has steps that must still wait.
    /// Returns whether it did.
    fn replace(&mut self, marker: &Arc<Marker>, sample: MarkerSample) -> bool;
}

#[derive(Default)]
pub(super) struct Watchdog {
    threads: Vec<WatchedThread>,
    /// By handler, the time of its longest call that returned. Off the handler threads, a call may take twice that.
    longest: BTreeMap<HoldScope, Duration>,
    limits: CallTimeLimits,
    metrics: Option<WatchdogMetrics>,
}

#[derive(Clone, Copy, Default)]
struct CallTimeLimits {
    move_after: Duration,
    stuck_after: Duration,
}

struct WatchedThread {
    marker: Arc<Marker>,
    role: ThreadRole,
    sample: MarkerSample,
    /// Further samples that found the same call.
    repeats: u32,
    stopwatch: CallStopwatch,
    slow: Option<SlowCall>,
    verdict: CallVerdict,
    growth: GrowthMeter,
}

enum CallVerdict {
    Running,
    Stuck(Hold),
    /// An operator has resumed or erased the key.
    Dismissed,
}

/// Ends the watch of the current thread.
pub(crate) struct ThreadWatch {
    containment: Containment,
    marker: Arc<Marker>,
    _signal_stack: SignalStack,
}

impl Drop for ThreadWatch {
    fn drop(&mut self) {
        let inner = &self.containment.0;
        inner.markers.lock().retain(|marker| !Arc::ptr_eq(marker, &self.marker));
        let mut watchdog = inner.watchdog.lock();
        if let Some(index) = watchdog.threads.iter().position(|thread| Arc::ptr_eq(&thread.marker, &self.marker)) {
            let mut thread = watchdog.threads.remove(index);
            thread.end_call(&self.containment, &mut watchdog.longest);
        }
    }
}

/// Stops the watchdog and the side threads when it is dropped.
pub(crate) struct WatchdogThread {
    containment: Containment,
    _running: mpsc::Sender<()>,
}

impl WatchdogThread {
    pub(crate) fn start(settings: &HostSettings) -> io::Result<Self> {
        let containment = settings.containment.clone();
        let stuck_samples = samples_in(settings.stuck_after);
        {
            let mut watchdog = containment.0.watchdog.lock();
            let move_after = settings.move_after.min(settings.stuck_after);
            watchdog.limits = CallTimeLimits { move_after, stuck_after: settings.stuck_after };
            watchdog.metrics = Some(WatchdogMetrics::new());
        }
        containment.0.lanes.handler_threads.store(settings.threads, Ordering::Relaxed);
        let (running, stopped) = mpsc::channel();
        std::thread::Builder::new().name("abide-watchdog".into()).spawn(move || {
            while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                containment.0.watchdog.lock().sample(&containment);
                containment.0.lanes.sample(&containment, u64::from(stuck_samples) + CHECK_MARGIN_SAMPLES);
                containment.0.slow.expire();
            }
        })?;
        settings.containment.0.is_watched.store(true, Ordering::Relaxed);
        Ok(Self { containment: settings.containment.clone(), _running: running })
    }
}

impl Drop for WatchdogThread {
    fn drop(&mut self) {
        let inner = &self.containment.0;
        inner.is_watched.store(false, Ordering::Relaxed);
        inner.lanes.stop();
        inner.crashes.close();
    }
}

fn samples_in(time: Duration) -> u32 {
    u32::try_from(time.as_millis() / SAMPLE_INTERVAL.as_millis()).unwrap_or(u32::MAX).max(1)
}

impl Containment {
    /// Attaches `marker` to the current thread, and samples it until the result is dropped.
    pub(crate) fn watch_thread(&self, marker: Arc<Marker>, role: ThreadRole) -> ThreadWatch {
        marker.attach();
        self.0.markers.lock().push(Arc::clone(&marker));
        self.0.watchdog.lock().threads.push(WatchedThread {
            marker: Arc::clone(&marker),
            role,
            sample: MarkerSample::default(),
            repeats: 0,
            stopwatch: CallStopwatch::for_this_thread(),
            slow: None,
            verdict: CallVerdict::Running,
            growth: GrowthMeter::for_this_thread(),
        });
        ThreadWatch { containment: self.clone(), marker, _signal_stack: SignalStack::install() }
    }
}

impl Watchdog {
    fn sample(&mut self, containment: &Containment) {
        for thread in &mut self.threads {
            thread.sample(containment, &mut self.longest, self.limits);
            thread.abandon_if_dismissed(containment);
        }
        self.publish(containment);
        for thread in self.threads.iter_mut().filter(|thread| !thread.marker.is_abandoned()) {
            if let (ThreadRole::Side(seat), CallVerdict::Stuck(_)) = (&thread.role, &thread.verdict) {
                seat.vacate();
            }
            // The other keys also wait while a slow call has no processor.
            let is_overdue = thread.slow.as_ref().is_some_and(|call| call.phase() != CodePhase::Step)
                && SAMPLE_INTERVAL * thread.repeats >= self.limits.move_after;
            let ThreadRole::Shard(shard) = &mut thread.role else { continue };
            shard.publish_gauges();
            if is_overdue && shard.replace(&thread.marker, thread.sample) {
                containment.count_abandoned();
                self.metrics.iter().for_each(|metrics| metrics.replaced.increment(1));
            }
        }
        let suspects = self.threads.iter().filter_map(|thread| thread.growth.suspect().cloned());
        containment.0.crashes.set_suspects(suspects.collect());
    }

    fn publish(&mut self, containment: &Containment) {
        let mut holds = Vec::<Hold>::new();
        let mut counts = BTreeMap::<HoldScope, usize>::new();
        for thread in &self.threads {
            let (CallVerdict::Stuck(hold), Some(call)) = (&thread.verdict, &thread.slow) else { continue };
            // Clients may have repeated a read of one key before it was held.
            if holds.iter().any(|known| known.scope == hold.scope) {
                continue;
            }
            holds.push(hold.clone());
            let count = counts.entry(call.site.for_all_keys()).or_default();
            *count += 1;
            if *count == STUCK_CALLS_MAX {
                let reason = format!("{STUCK_CALLS_MAX} of its calls have not returned");
                holds.push(Hold { scope: call.site.for_all_keys(), reason, culprit: Vec::new(), ..hold.clone() });
            }
        }
        let dismissed = self.threads.iter().filter(|thread| matches!(thread.verdict, CallVerdict::Dismissed));
        let dismissed = dismissed.filter_map(|thread| Some(thread.slow.as_ref()?.site.invocation.clone()));
        containment.holds().set_stuck(&holds, dismissed.collect());
        let mut calls: Vec<_> = self.threads.iter().filter_map(|thread| thread.slow.clone()).collect();
        calls.sort_by_key(|call| call.since);
        if let Some(metrics) = &mut self.metrics {
            metrics.set_slow(&calls);
        }
        *containment.0.slow_calls.lock() = calls;
    }

    /// Ends the holds of stuck calls that `removal` selects. Their threads stay blocked and reported.
    pub(super) fn remove(&mut self, containment: &Containment, removal: &HoldAction) {
        if matches!(removal, HoldAction::Lift(_)) {
            return;
        }
        for thread in &mut self.threads {
            let Some(call) = thread.slow.as_mut().filter(|call| removal.removes(&call.site, call.since)) else {
                continue;
            };
            let is_erased = matches!(removal, HoldAction::Erase(_));
            if is_erased {
                ERASED_KEY.clone_into(&mut call.site.key);
            } else {
                containment.0.slow.mark_call(call);
            }
            // No later hold could name the erased key that the thread keeps.
            let hides_key = is_erased && thread.marker.has_activation.load(Ordering::Relaxed);
            if hides_key || matches!(thread.verdict, CallVerdict::Stuck(_)) {
                thread.verdict = CallVerdict::Dismissed;
                thread.abandon_if_dismissed(containment);
            }
        }
        self.publish(containment);
    }
}

impl WatchedThread {
    fn sample(
        &mut self,
        containment: &Containment,
        longest: &mut BTreeMap<HoldScope, Duration>,
        limits: CallTimeLimits,
    ) {
        let sample = self.marker.sample();
        if sample.is_open() && sample == self.sample {
            self.repeats = self.repeats.saturating_add(1);
        } else {
            self.end_call(containment, longest);
            self.sample = sample;
        }
        let current = sample.is_open().then(|| self.marker.describe(sample)).flatten();
        self.growth.sample(current.as_ref());
        if matches!(self.role, ThreadRole::BlockingStep) {
            let is_overdue = SAMPLE_INTERVAL * self.repeats >= limits.stuck_after.saturating_mul(BLOCKING_STEP_FACTOR);
            if let Some(call) = current.filter(|_| is_overdue && self.slow.is_none()) {
                self.report_slow(containment, call);
            }
            return;
        }
        let time_before = self.stopwatch.elapsed();
        if self.repeats > 0 {
            self.stopwatch.sample();
        }
        let time = self.stopwatch.elapsed();
        self.marker.set_time_in(sample, time);
        if let Some(call) = current.as_ref().filter(|_| time_before < ADVICE_TIME && time >= ADVICE_TIME) {
            self.advise(containment, call);
        }
        if let Some(call) = current.filter(|_| self.slow.is_none() && time >= SLOW_TIME.min(limits.move_after)) {
            self.report_slow(containment, call);
        }
        let Some(call) = self.slow.as_ref().filter(|call| call.phase() != CodePhase::Step) else { return };
        let usual = match self.role {
            ThreadRole::Shard(_) | ThreadRole::BlockingStep => Duration::ZERO,
            ThreadRole::Flows | ThreadRole::Side(_) => {
                longest.get(&call.site.for_all_keys()).copied().unwrap_or_default()
            }
        };
        if matches!(self.verdict, CallVerdict::Running) && time >= limits.stuck_after.max(usual.saturating_mul(2)) {
            warn(containment, call, "user code is stuck; its key is held until it returns, and other work continues");
            self.verdict = CallVerdict::Stuck(hold_of(containment, call, self));
        }
    }

    fn advise(&self, containment: &Containment, call: &SlowCall) {
        let advice = match (&self.role, call.phase()) {
            (ThreadRole::Flows, CodePhase::Step) => {
                "a step blocks its thread; use an async client or `cx.run_blocking`"
            }
            (ThreadRole::Shard(_), CodePhase::Turn | CodePhase::Read) => {
                "a turn blocked its thread, and all objects there; make the handler an `async fn`, and move the slow \
                 call into `cx.run_blocking`"
            }
            _ => return,
        };
        warn(containment, call, advice);
    }

    /// Frees the key and the caller of a dismissed call. A handler thread needs a successor first.
    fn abandon_if_dismissed(&self, containment: &Containment) {
        let is_dispensable = matches!(self.role, ThreadRole::Side(_)) || self.marker.is_finishing();
        if matches!(self.verdict, CallVerdict::Dismissed) && is_dispensable && self.marker.abandon(self.sample) {
            if let ThreadRole::Side(seat) = &self.role {
                seat.vacate();
            }
            self.marker.calls.refuse_stuck();
            containment.count_abandoned();
        }
    }

    fn report_slow(&mut self, containment: &Containment, mut call: SlowCall) {
        call.since = crate::clock::system().0.saturating_sub(Millis::of(SAMPLE_INTERVAL * self.repeats));
        containment.0.slow.mark_call(&call);
        warn(containment, &call, "user code blocks its thread and is still running");
        self.slow = Some(call);
    }

    fn end_call(&mut self, containment: &Containment, longest: &mut BTreeMap<HoldScope, Duration>) {
        self.repeats = 0;
        let time = self.stopwatch.reset();
        let Some(call) = self.slow.take() else { return };
        // The mark may have expired during the call.
        containment.0.slow.mark_call(&call);
        let known = longest.entry(call.site.for_all_keys()).or_default();
        *known = time.max(*known);
        if !matches!(std::mem::replace(&mut self.verdict, CallVerdict::Running), CallVerdict::Running) {
            warn(containment, &call, "stuck user code has returned");
        }
    }
}

fn hold_of(containment: &Containment, call: &SlowCall, thread: &WatchedThread) -> Hold {
    let mut scope = call.site.clone();
    // A handler thread passes the object to its successor instead.
    let keeps_object =
        matches!(thread.role, ThreadRole::Side(_)) && thread.marker.has_activation.load(Ordering::Relaxed);
    // Later calls of other handlers must not overtake a turn.
    let blocks_key = call.phase() == CodePhase::Turn || keeps_object;
    scope.widen_for(if blocks_key { CodePhase::Load } else { call.phase() });
    Hold {
        scope,
        cause: HoldCause::Stuck.into(),
        reason: format!("{} has not returned", call.phase().subject()),
        since: call.since,
        node: containment.crashes().facts().map_or(0, |facts| facts.node.0),
        build: 0,
        culprit: call.site.invocation.clone(),
    }
}

fn warn(containment: &Containment, call: &SlowCall, message: &str) {
    let handler = call.site.for_all_keys().to_string();
    let Some(omitted) = containment.warnings().admit(format!("{handler} {message}"), crate::clock::system()) else {
        return;
    };
    let site = call.site.as_site();
    tracing::warn!(
        handler,
        key = Some(site.key).filter(|key| !key.is_empty()),
        phase = call.phase().word(),
        step = Some(call.step.as_str()).filter(|step| !step.is_empty()),
        invocation = site.invocation.map(tracing::field::display),
        omitted = (omitted > 0).then_some(omitted),
        "{message}"
    );
}
