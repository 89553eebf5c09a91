//! The node's clocks. No other module reads a clock to make a decision.
//!
//! * [`steady`] is monotonic from the start of the process and ignores changes of the system clock.
//! * [`wall`] is the time of day. It follows the system clock unless most other nodes contradict it.
//! * [`now`] is the log time: the time of day, but never earlier than a previous proposal. After a clock was ahead, it runs at
//!   half speed until the time of day catches up.
//!
//! `ops/decisions/0020` gives the reasons.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use abide_model::id::Millis;

/// Clocks that differ by less agree, in ms: what a node tells may wait that long before it is heard.
pub const TOLERANCE_MS: u64 = 5_000;

static CLOCK: OnceLock<(Instant, Clock)> = OnceLock::new();

#[cfg(feature = "testing")]
thread_local! {
    /// When the virtual clock of this thread was started, and what it showed.
    static VIRTUAL: std::cell::Cell<Option<(tokio::time::Instant, Millis)>> = const { std::cell::Cell::new(None) };
    /// The clocks of the simulated node whose code runs.
    static NODE: std::cell::RefCell<Option<std::sync::Arc<NodeClocks>>> = const { std::cell::RefCell::new(None) };
}

/// Sets this thread's clock to `epoch` and makes it follow tokio's clock until the guard is dropped. Tests can pause and advance
/// that clock. The resolution is 1 ms, like that of tokio's timers.
#[cfg(feature = "testing")]
pub(crate) fn follow_tokio(epoch: Millis) -> Virtual {
    VIRTUAL.set(Some((tokio::time::Instant::now(), epoch)));
    Virtual
}

/// Moves this thread's virtual clock forward, beside the time that its timers see.
#[cfg(feature = "testing")]
pub(crate) fn skip(span: std::time::Duration) {
    let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    VIRTUAL.set(VIRTUAL.get().map(|(start, epoch)| (start, epoch.plus(span))));
}

/// The clocks of a simulated process, so that several nodes on one thread have their own: the system's, which goes as fast
/// as tokio's and may show something wrong, and what the process makes of it.
#[cfg(feature = "testing")]
pub(crate) struct NodeClocks {
    start: tokio::time::Instant,
    /// The simulation's time when the process started.
    began: Millis,
    /// How far the system's clock is ahead of that.
    ahead_ms: std::sync::atomic::AtomicU64,
    clock: Clock,
}

/// Whether the code that runs is that of a simulated node.
#[cfg(feature = "testing")]
pub(crate) fn is_simulated() -> bool {
    NODE.with_borrow(Option::is_some)
}

#[cfg(feature = "testing")]
impl NodeClocks {
    /// The clocks of a process that starts now, while its system's clock is ahead of this thread's.
    pub(crate) fn new(ahead_ms: u64) -> std::sync::Arc<Self> {
        let (start, began) = (tokio::time::Instant::now(), now());
        let clock = Clock::new(began.plus(ahead_ms));
        std::sync::Arc::new(Self { start, began, ahead_ms: ahead_ms.into(), clock })
    }

    /// Simulates a change of the system clock.
    pub(crate) fn set_ahead(&self, ahead_ms: u64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    fn system(&self) -> Millis {
        self.began.plus(Millis::of(self.start.elapsed())).plus(self.ahead_ms.load(Ordering::Relaxed))
    }

    /// Runs `step` by these clocks.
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

/// The virtual time of this thread, which stands for all clocks: a simulated node has none that is wrong.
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

/// Milliseconds since the Unix epoch, for everything that enters a log or is compared with one. Does not go back while this
/// node leads a partition.
#[must_use]
pub fn now() -> Millis {
    virtual_time().unwrap_or_else(|| read(Clock::now))
}

/// The time of day, in ms since the Unix epoch: for calendars, and for what is compared with the clocks of others, such as a
/// store's. It may go back.
pub fn wall() -> Millis {
    virtual_time().unwrap_or_else(|| read(Clock::wall))
}

/// Returns monotonic time in milliseconds, for rates. The origin is arbitrary.
pub(crate) fn steady() -> Millis {
    virtual_time().unwrap_or_else(|| read(Clock::steady))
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

/// How far a clock is ahead of [`steady`] that shows `time` now, in ms.
pub(crate) fn ahead_of_steady(time: Millis) -> i64 {
    signed(time).saturating_sub(signed(steady()))
}

/// How far the logs are ahead of the time of day, in ms.
pub fn ahead() -> u64 {
    now().0.saturating_sub(wall().0)
}

/// How far the system's clock is ahead of the time of day that the clocks of most nodes show, in ms; 0 while they do not
/// contradict it.
pub fn off() -> i64 {
    let off = signed(system()).saturating_sub(signed(wall()));
    if virtual_time().is_some() || is_near(off, 0) { 0 } else { off }
}

/// This node leads a partition whose log has reached `time`: its clock goes on from there.
pub(crate) fn raise(time: Millis) {
    if virtual_time().is_some() {
        // It stands still while a simulated node restarts; nothing can be ahead of it.
        return;
    }
    let ahead_ms = time.0.saturating_sub(now().0);
    if ahead_ms >= TOLERANCE_MS {
        tracing::warn!(ahead_ms, "a log is ahead of this node's clock; the clock goes on from there, at half speed");
    }
    with(|clock, elapsed| clock.raise(time, elapsed));
}

/// Takes over what the system's clock shows now, or the clocks of most nodes where they contradict it. `others` are those of
/// other nodes, as [`ahead_of_steady`] has them; `leads` is whether this node leads a partition.
pub(crate) fn follow(others: &[i64], leads: bool) {
    if virtual_time().is_none() {
        let own = ahead_of_steady(system());
        with(|clock, elapsed| clock.follow(agreed(own, others), leads, elapsed));
    }
}

/// The clock that a node goes by: its own, unless most clocks agree with each other and not with it.
fn agreed(own: i64, others: &[i64]) -> i64 {
    let mut all = others.to_vec();
    all.push(own);
    majority(all).filter(|majority| !is_near(own, *majority)).unwrap_or(own)
}

/// Returns the reading on which a majority of `clocks` agree within the tolerance, if any.
pub fn majority(mut clocks: Vec<i64>) -> Option<i64> {
    clocks.sort_unstable();
    // One that a majority agrees with is in the middle.
    let middle = *clocks.get(clocks.len().checked_sub(1)? / 2)?;
    let near = clocks.iter().filter(|clock| is_near(**clock, middle)).count();
    (2 * near > clocks.len()).then_some(middle)
}

/// Whether two clocks agree.
pub fn is_near(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}

fn read(show: impl FnOnce(&Clock, i64) -> i64) -> Millis {
    Millis(u64::try_from(with(show)).unwrap_or(0))
}

/// Hands out the clock, with the time since it was started in ms.
fn with<T>(use_it: impl FnOnce(&Clock, i64) -> T) -> T {
    #[cfg(feature = "testing")]
    if let Some(node) = NODE.with_borrow(Clone::clone) {
        return use_it(&node.clock, signed(Millis(Millis::of(node.start.elapsed()))));
    }
    let (start, clock) = CLOCK.get_or_init(|| (Instant::now(), Clock::new(system())));
    use_it(clock, signed(Millis(Millis::of(start.elapsed()))))
}

fn signed(time: Millis) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// The clock of a process. It reads none itself: everything is told the time that has `elapsed` since its start, in ms.
struct Clock {
    /// The system time at startup.
    start: i64,
    /// How far the time of day is ahead of the steady time.
    shift: AtomicI64,
    /// The latest log time, projected back to startup. Log time advances from it at half speed or faster.
    reached: AtomicI64,
}

impl Clock {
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
            // Handlers have seen this time, and what they wait for is reckoned from it.
            self.raise(Millis(u64::try_from(self.now(elapsed)).unwrap_or(0)), elapsed);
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

    fn clock() -> Clock {
        Clock::new(Millis(START as u64))
    }

    #[test]
    fn a_log_that_is_ahead_is_caught_up_with() {
        let clock = clock();
        clock.raise(Millis((START + 2 * HOUR) as u64), 0);
        clock.raise(Millis((START + HOUR) as u64), 0);
        assert_eq!(clock.now(0), START + 2 * HOUR, "what is due in an hour of the log's time does not run at once");
        assert_eq!(clock.now(HOUR), START + 2 * HOUR + HOUR / 2);
        assert_eq!(clock.now(4 * HOUR), START + 4 * HOUR);
        assert_eq!(clock.now(5 * HOUR), clock.wall(5 * HOUR), "it is over");
        assert_eq!(clock.wall(HOUR), START + HOUR, "the time of day never was another one");
    }

    #[test]
    fn steps_of_the_system_are_followed_and_never_back_while_logs_depend_on_it() {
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
    fn a_node_that_leads_nothing_has_the_time_of_the_others_at_once() {
        let clock = clock();
        clock.follow(-2 * HOUR, false, SECOND);
        assert_eq!(clock.now(SECOND), START - 2 * HOUR + SECOND);
    }

    #[test]
    fn most_clocks_are_right() {
        let (right, ahead, behind) = (-2 * HOUR, 0, -9_000 * HOUR);
        assert_eq!(agreed(ahead, &[right, right - SECOND]), right);
        assert_eq!(agreed(behind, &[right, right + SECOND]), right);
        assert_eq!(agreed(right, &[ahead, right + SECOND]), right, "its own is near enough");
        assert_eq!(agreed(ahead, &[ahead + HOUR, right, right, right]), right);
        // Without a majority, the node keeps its own clock.
        for others in [&[][..], &[right], &[right, behind], &[ahead, right, right]] {
            assert_eq!(agreed(ahead, others), ahead, "{others:?}");
        }
    }

    #[test]
    fn the_node_goes_on_from_where_the_log_is() {
        let reached = now().plus(50);
        raise(reached);
        assert!(now() >= reached);
        raise(Millis(1));
        assert!(now() >= reached);
    }
}
