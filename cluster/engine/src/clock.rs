//! The node's clocks. No other module reads a clock to make a decision.
//!
//! * `steady` is monotonic from the start of the process and ignores changes of the system clock.
//! * [`wall`] is the time of day. It follows the system clock unless most other nodes contradict it.
//! * [`now`] is the log time: the time of day, but never earlier than a previous proposal. After a clock was ahead, it
//!   runs at half speed until the time of day catches up.
//!
//! Decision 0020 gives the reasons.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use abide_model::id::Millis;

/// Maximum difference between clocks that agree. It allows for the delay of status reports.
pub const TOLERANCE_MS: u64 = 5_000;
/// Maximum error in the difference between two clocks that count whole milliseconds.
const ROUNDING_MS: i64 = 1;

static CLOCK: OnceLock<(Instant, ProcessClock)> = OnceLock::new();

#[cfg(feature = "testing")]
thread_local! {
    /// The start of this thread's virtual clock, and its reading then.
    static VIRTUAL: std::cell::Cell<Option<(tokio::time::Instant, Millis)>> = const { std::cell::Cell::new(None) };
    /// The clocks of the simulated node that is running.
    static NODE: std::cell::RefCell<Option<std::sync::Arc<NodeClocks>>> = const { std::cell::RefCell::new(None) };
}

/// Sets this thread's clock to `epoch` and makes it follow tokio's clock until the guard is dropped. Tests can pause
/// and advance that clock. The resolution is 1 ms, like that of tokio's timers.
#[cfg(feature = "testing")]
pub(crate) fn follow_tokio(epoch: Millis) -> Virtual {
    VIRTUAL.set(Some((tokio::time::Instant::now(), epoch)));
    Virtual
}

/// Advances this thread's virtual clock without advancing tokio's timers.
#[cfg(feature = "testing")]
pub(crate) fn skip(span: Duration) {
    let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    VIRTUAL.set(VIRTUAL.get().map(|(start, epoch)| (start, epoch.plus(span))));
}

/// The clocks of one simulated process. Its system clock runs at tokio's speed and may have an offset.
#[cfg(feature = "testing")]
pub(crate) struct NodeClocks {
    start: tokio::time::Instant,
    /// The simulation's time when the process started.
    began: Millis,
    /// The system clock's offset from the simulation's time.
    ahead_ms: std::sync::atomic::AtomicU64,
    clock: ProcessClock,
}

#[cfg(feature = "testing")]
fn is_simulated() -> bool {
    NODE.with_borrow(Option::is_some)
}

/// Returns whether this thread runs a test world or a simulated cluster.
#[cfg(feature = "testing")]
pub(crate) fn is_virtual() -> bool {
    VIRTUAL.get().is_some() || is_simulated()
}

#[cfg(feature = "testing")]
impl NodeClocks {
    /// Creates the clocks of a process that starts now.
    pub(crate) fn new(ahead_ms: u64) -> std::sync::Arc<Self> {
        let start = tokio::time::Instant::now();
        let began = now();
        let clock = ProcessClock::new(began.plus(ahead_ms));
        std::sync::Arc::new(Self { start, began, ahead_ms: ahead_ms.into(), clock })
    }

    /// Simulates a change of the system clock.
    pub(crate) fn set_ahead(&self, ahead_ms: u64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    fn system(&self) -> Millis {
        self.began.plus(Millis::of(self.start.elapsed())).plus(self.ahead_ms.load(Ordering::Relaxed))
    }

    /// Runs `step` with these clocks.
    pub(crate) fn show<T>(self: &std::sync::Arc<Self>, step: impl FnOnce() -> T) -> T {
        let outside = NODE.replace(Some(std::sync::Arc::clone(self)));
        let result = step();
        NODE.set(outside);
        result
    }
}

/// See [`follow_tokio`].
#[cfg(feature = "testing")]
pub(crate) struct Virtual;

#[cfg(feature = "testing")]
impl Drop for Virtual {
    fn drop(&mut self) {
        VIRTUAL.set(None);
    }
}

/// Returns this thread's virtual time, which replaces all clocks. Simulated nodes use their own clocks instead.
#[cfg(feature = "testing")]
fn virtual_time() -> Option<Millis> {
    if is_simulated() {
        return None;
    }
    let (start, epoch) = VIRTUAL.get()?;
    Some(epoch.plus(Millis::of(start.elapsed())))
}

#[cfg(not(feature = "testing"))]
fn virtual_time() -> Option<Millis> {
    None
}

/// Returns the log time in ms since the Unix epoch. It never decreases while this node leads a partition.
#[must_use]
pub fn now() -> Millis {
    virtual_time().unwrap_or_else(|| read(ProcessClock::now))
}

/// Returns the time of day in ms since the Unix epoch, for calendars and comparisons with external clocks. It may
/// decrease.
pub fn wall() -> Millis {
    virtual_time().unwrap_or_else(|| read(ProcessClock::wall))
}

/// Returns [`now`] and [`wall`] from one reading of the clock.
pub(crate) fn now_and_wall() -> (Millis, Millis) {
    if let Some(time) = virtual_time() {
        return (time, time);
    }
    with(|clock, elapsed| (unsigned(clock.now(elapsed)), unsigned(clock.wall(elapsed))))
}

/// Returns whether `time` is set, and was not read from a clock that is ahead of the time of day.
pub(crate) fn has_passed(time: Millis) -> bool {
    time.0 > 0 && time <= wall().plus(TOLERANCE_MS)
}

/// Returns the later of two times of day, but prefers one that has passed. A clock that was briefly ahead would otherwise
/// hide all progress for that long.
pub(crate) fn later_of(first: Millis, second: Millis) -> Millis {
    std::cmp::max_by_key(first, second, |time| (has_passed(*time), *time))
}

/// Returns monotonic time in milliseconds, for rates. The origin is arbitrary.
pub(crate) fn steady() -> Millis {
    virtual_time().unwrap_or_else(|| read(ProcessClock::steady))
}

/// Returns the system time in ms since the Unix epoch. Other nodes compare their clocks with it.
pub fn system() -> Millis {
    #[cfg(feature = "testing")]
    if let Some(node) = NODE.with_borrow(Clone::clone) {
        return node.system();
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis(Millis::of(since))
}

/// Returns the offset from [`steady`] of a clock that currently reads `time`, in ms.
pub(crate) fn ahead_of_steady(time: Millis) -> i64 {
    signed(time).saturating_sub(signed(steady()))
}

/// Returns the lead of log time over the time of day, in ms.
pub fn ahead() -> u64 {
    now().0.saturating_sub(wall().0)
}

/// Returns the system clock's offset from the majority of nodes in ms, or 0 within the tolerance.
pub fn off() -> i64 {
    let off = signed(system()).saturating_sub(signed(wall()));
    if virtual_time().is_some() || is_near(off, 0) { 0 } else { off }
}

/// Raises the log time to `time`, which a partition led by this node has reached.
pub(crate) fn raise(time: Millis) {
    if virtual_time().is_some() {
        // No log can be ahead of the virtual clock.
        return;
    }
    let ahead_ms = time.0.saturating_sub(now().0);
    if ahead_ms >= TOLERANCE_MS {
        tracing::warn!(ahead_ms, "a log is ahead of this node's clock; log time continues from there at half speed");
    }
    with(|clock, elapsed| clock.raise(time, elapsed));
}

/// Sets the time of day from the system clock, or from the majority of nodes if they contradict it. `others` holds
/// offsets from [`ahead_of_steady`]. `leads` is whether this node leads a partition.
pub(crate) fn follow(others: &[i64], leads: bool) {
    if virtual_time().is_none() {
        let sample = ClockSample::take();
        with(|clock, elapsed| {
            let own = sample.offset(clock.shift.load(Ordering::Relaxed));
            clock.follow(agreed(own, others), leads, elapsed);
        });
    }
}

/// A reading of the system clock between two readings of the steady clock.
struct ClockSample {
    before: i64,
    system: i64,
    after: i64,
}

impl ClockSample {
    fn take() -> Self {
        let before = signed(steady());
        let system = signed(system());
        Self { before, system, after: signed(steady()) }
    }

    /// Returns the system clock's offset from the steady clock, which stays `known` unless the sample rules that out.
    /// Rounding, or a pause of the thread between the readings, would otherwise set the time of day back.
    fn offset(&self, known: i64) -> i64 {
        let lowest = self.system - self.after;
        let highest = self.system - self.before;
        if (lowest - ROUNDING_MS..=highest + ROUNDING_MS).contains(&known) { known } else { lowest }
    }
}

/// Returns `own`, unless a majority of clocks agree on another reading.
fn agreed(own: i64, others: &[i64]) -> i64 {
    let mut all = others.to_vec();
    all.push(own);
    majority(all).filter(|majority| !is_near(own, *majority)).unwrap_or(own)
}

/// Returns the reading on which a majority of `clocks` agree within the tolerance, if any.
pub fn majority(mut clocks: Vec<i64>) -> Option<i64> {
    clocks.sort_unstable();
    // Any majority includes the median.
    let middle = *clocks.get(clocks.len().checked_sub(1)? / 2)?;
    let near = clocks.iter().filter(|clock| is_near(**clock, middle)).count();
    (2 * near > clocks.len()).then_some(middle)
}

pub fn is_near(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}

fn read(show: impl FnOnce(&ProcessClock, i64) -> i64) -> Millis {
    unsigned(with(show))
}

/// Passes the clock and its elapsed time in ms to a closure.
fn with<T>(f: impl FnOnce(&ProcessClock, i64) -> T) -> T {
    #[cfg(feature = "testing")]
    if let Some(node) = NODE.with_borrow(Clone::clone) {
        return f(&node.clock, signed(Millis(Millis::of(node.start.elapsed()))));
    }
    let (start, clock) = CLOCK.get_or_init(start_clock);
    f(clock, signed(Millis(Millis::of(start.elapsed()))))
}

/// Starts the clock at the last whole millisecond of the system clock, so that both tick together. A clock that ticked later
/// would often read 1 ms less, and a delay that starts from such a reading would end early.
fn start_clock() -> (Instant, ProcessClock) {
    let now = Instant::now();
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let whole = Millis::of(since);
    let fraction = since.saturating_sub(Duration::from_millis(whole));
    (now.checked_sub(fraction).unwrap_or(now), ProcessClock::new(Millis(whole)))
}

fn signed(time: Millis) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

fn unsigned(time: i64) -> Millis {
    Millis(u64::try_from(time).unwrap_or(0))
}

/// The clock arithmetic of a process. Methods receive the ms `elapsed` since its start and read no clock.
struct ProcessClock {
    /// The system time at startup.
    start: i64,
    /// Offset of the time of day from the steady time.
    shift: AtomicI64,
    /// The latest log time, projected back to startup. Log time advances from it at half speed or faster.
    reached: AtomicI64,
}

impl ProcessClock {
    fn new(start: Millis) -> Self {
        Self { start: signed(start), shift: AtomicI64::new(0), reached: AtomicI64::new(0) }
    }

    fn steady(&self, elapsed: i64) -> i64 {
        self.start.saturating_add(elapsed)
    }

    fn wall(&self, elapsed: i64) -> i64 {
        self.steady(elapsed).saturating_add(self.shift.load(Ordering::Relaxed))
    }

    fn now(&self, elapsed: i64) -> i64 {
        self.wall(elapsed).max(self.reached.load(Ordering::Relaxed).saturating_add(elapsed / 2))
    }

    fn raise(&self, time: Millis, elapsed: i64) {
        self.reached.fetch_max(signed(time).saturating_sub(elapsed / 2), Ordering::Relaxed);
    }

    fn follow(&self, shift: i64, leads: bool, elapsed: i64) {
        if leads {
            // Handlers have seen this time and computed deadlines from it.
            self.raise(unsigned(self.now(elapsed)), elapsed);
        }
        self.shift.store(shift, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000;
    const HOUR: i64 = 3_600 * SECOND;
    const START: i64 = 500_000 * HOUR;

    fn clock() -> ProcessClock {
        ProcessClock::new(Millis(START as u64))
    }

    #[test]
    fn later_time_from_the_future_yields_to_any_other() {
        let present = wall();
        let future = present.plus(HOUR as u64);
        assert_eq!([later_of(Millis(1), present), later_of(future, present), later_of(present, future)], [present; 3]);
        assert_eq!(later_of(Millis(0), future), future);
    }

    #[test]
    fn new_clock_is_never_behind_the_system_clock() {
        let (start, clock) = start_clock();
        while start.elapsed() < Duration::from_millis(5) {
            let before = signed(system());
            assert!(clock.wall(signed(Millis(Millis::of(start.elapsed())))) >= before);
        }
    }

    #[test]
    fn log_time_ahead_runs_at_half_speed() {
        let clock = clock();
        clock.raise(Millis((START + 2 * HOUR) as u64), 0);
        clock.raise(Millis((START + HOUR) as u64), 0);
        assert_eq!(clock.now(0), START + 2 * HOUR, "log time starts at the highest value");
        assert_eq!(clock.now(HOUR), START + 2 * HOUR + HOUR / 2);
        assert_eq!(clock.now(4 * HOUR), START + 4 * HOUR);
        assert_eq!(clock.now(5 * HOUR), clock.wall(5 * HOUR), "the time of day has caught up");
        assert_eq!(clock.wall(HOUR), START + HOUR, "the time of day is unaffected");
    }

    #[test]
    fn system_clock_step_never_rewinds_leader() {
        let clock = clock();
        clock.follow(HOUR, true, 10 * SECOND);
        assert_eq!(clock.now(10 * SECOND), START + HOUR + 10 * SECOND);
        clock.follow(0, true, 20 * SECOND);
        assert_eq!(clock.wall(20 * SECOND), START + 20 * SECOND);
        assert_eq!(clock.now(20 * SECOND), START + HOUR + 20 * SECOND);
        assert_eq!(clock.now(30 * SECOND), START + HOUR + 25 * SECOND);
        assert_eq!(clock.now(3 * HOUR), START + 3 * HOUR);
        assert_eq!(clock.steady(3 * HOUR), START + 3 * HOUR);
    }

    #[test]
    fn offset_ignores_rounding_and_pauses_but_follows_the_system_clock() {
        let offset = |system, after| ClockSample { before: 100, system, after }.offset(0);
        assert_eq!([offset(99, 100), offset(101, 100)], [0, 0]);
        assert_eq!([offset(100, 180), offset(180, 180)], [0, 0]);
        assert_eq!([offset(98, 100), offset(100 + HOUR, 100)], [-2, HOUR]);
    }

    #[test]
    fn follower_adopts_majority_time_at_once() {
        let clock = clock();
        clock.follow(-2 * HOUR, false, SECOND);
        assert_eq!(clock.now(SECOND), START - 2 * HOUR + SECOND);
    }

    #[test]
    fn majority_overrides_own_clock() {
        let right = -2 * HOUR;
        let ahead = 0;
        let behind = -9_000 * HOUR;
        assert_eq!(agreed(ahead, &[right, right - SECOND]), right);
        assert_eq!(agreed(behind, &[right, right + SECOND]), right);
        assert_eq!(agreed(right, &[ahead, right + SECOND]), right, "the own clock is within the tolerance");
        assert_eq!(agreed(ahead, &[ahead + HOUR, right, right, right]), right);
        // Without a majority, the node keeps its own clock.
        for others in [&[][..], &[right], &[right, behind], &[ahead, right, right]] {
            assert_eq!(agreed(ahead, others), ahead, "{others:?}");
        }
    }

    #[test]
    fn raise_never_lowers_log_time() {
        let reached = now().plus(50);
        raise(reached);
        assert!(now() >= reached);
        raise(Millis(1));
        assert!(now() >= reached);
    }
}
