//! Breaks down the duration of an invocation by activity.
//!
//! Steps, calls and sleeps may overlap, and the journal does not record when the handler began to await an awakeable.
//!
//! Each interval is therefore attributed to the event that ended it. Journal entries and failed attempts split the time
//! from acceptance to completion into intervals. An interval that ends with a call's result counts as time spent on
//! calls. The parts always add up to the total.
//!
//! Most entries end a stretch of the handler's own code, but not all. Native code journals its reads and writes of state
//! together with the next step's result, and a step may outlast other entries. Time in which a step ran therefore never
//! counts as own code.
//!
//! A step's permits are not journaled. The invocation's row shows the wait for them until the step ends. After that,
//! the wait counts as own code.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use abide_api::{Attempt, Cause, InvocationDetails, JournalEntry, Next, Spent, SpentOn, Time};
use abide_model::table::InvocationRow;

/// Breaks down the time from an invocation's acceptance to its end, or to `now`. The result is empty if the journal is
/// gone or does not fit in one page.
///
/// `found` must come from [`crate::describe`], which leaves the wait for a running step's permits in `found.spent`.
#[must_use]
pub fn spent(found: &InvocationDetails, now: Time) -> Vec<Spent> {
    if found.journal.is_empty() || found.journal_next.is_some() {
        return Vec::new();
    }
    let mut parts = Parts { at: found.created_at.0.0, of: BTreeMap::new(), pause: None, steps: steps(&found.journal) };
    if let Some(started) = found.started_at {
        parts.until(started.0.0, SpentOn::Start);
    }
    let mut failures = found.attempts.iter().peekable();
    for entry in found.journal.iter().skip(1) {
        while let Some(failed) = failures.next_if(|failed| failed.failed_at < entry.appended_at) {
            parts.failed(failed.failed_at.0.0, failed.next);
        }
        if !failures.peek().is_some_and(|failed| is_flushed_by(failed, entry, &found.journal)) {
            parts.entry(entry, &found.journal);
        }
    }
    for failed in failures {
        parts.failed(failed.failed_at.0.0, failed.next);
    }
    let permit_wait = found.spent.iter().find(|part| part.on == SpentOn::Limits);
    match (found.completed_at, permit_wait) {
        (Some(ended), _) => parts.until(ended.0.0, SpentOn::Code),
        (None, None) => parts.until(now.0.0, waits_for(found)),
        (None, Some(wait)) => {
            let granted_at = found.modified_at.0.0;
            parts.until(granted_at.saturating_sub(wait.ms), SpentOn::Code);
            parts.until(granted_at, SpentOn::Limits);
            // A native step is not in the journal yet, so it looks like the handler's own code.
            let current = waits_for(found);
            parts.until(now.0.0, if current == SpentOn::Code { SpentOn::Steps } else { current });
        }
    }
    parts.of.into_iter().map(|(on, ms)| Spent { on, ms }).collect()
}

/// Returns how long the steps that hold permits have waited for them, or `None` if no step holds one.
///
/// The row does not store the time of a grant, so its last change stands for it. A grant to a flow that has not
/// suspended yet leaves that time unchanged, so such a short wait counts as part of the step.
pub(crate) fn permit_wait(row: &InvocationRow) -> Option<Spent> {
    let held = row.permits.iter().filter(|claim| claim.for_step && claim.granted);
    // A claim of an older level has the time 0.
    let requested_at = held.map(|claim| claim.since).min()?.max(row.created_at);
    Some(Spent { on: SpentOn::Limits, ms: row.modified_at.saturating_sub(requested_at) })
}

struct Parts {
    /// All time before this point is accounted for.
    at: u64,
    of: BTreeMap<SpentOn, u64>,
    /// The end time and category of the wait after a failed attempt.
    pause: Option<(u64, SpentOn)>,
    /// The times in which steps ran, ordered by their start. Those that have passed are dropped.
    steps: VecDeque<Range<u64>>,
}

impl Parts {
    /// Attributes the time up to `end` to `on`, except for the wait after a failed attempt.
    fn until(&mut self, end: u64, on: SpentOn) {
        if let Some((pause, why)) = self.pause.take() {
            self.add(pause.min(end), why);
        }
        if on == SpentOn::Code {
            self.add_steps(end);
        }
        self.add(end, on);
    }

    /// Attributes the time of the steps that began before `end`. The gaps before them are own code.
    fn add_steps(&mut self, end: u64) {
        while let Some(step) = self.steps.front().filter(|step| step.start < end).cloned() {
            self.add(step.start, SpentOn::Code);
            self.add(step.end.min(end), SpentOn::Steps);
            if step.end > end {
                break;
            }
            self.steps.pop_front();
        }
    }

    fn add(&mut self, end: u64, on: SpentOn) {
        if end > self.at {
            *self.of.entry(on).or_default() += end - self.at;
            self.at = end;
        }
    }

    fn failed(&mut self, at: u64, next: Option<Next>) {
        self.until(at, SpentOn::Retries);
        self.pause = match next {
            Some(Next::RetryAfterMs(ms)) => Some((at.saturating_add(ms), SpentOn::Retries)),
            // The time of the resumption is not recorded.
            Some(Next::Pause) => Some((u64::MAX, SpentOn::Paused)),
            Some(Next::Fail) | None => None,
        };
    }

    fn entry(&mut self, entry: &JournalEntry, journal: &[JournalEntry]) {
        let at = entry.appended_at.0.0;
        // The wait for a condition has no result, so it lasts until the next entry.
        let previous = (entry.index as usize).checked_sub(1).and_then(|index| journal.get(index));
        if previous.is_some_and(|previous| previous.kind == "KeyRelease") {
            let step_ms = result(entry, journal).and_then(|done| done.took_ms).unwrap_or(0);
            self.until(at.saturating_sub(step_ms.into()), SpentOn::Signals);
        }
        match entry.kind.as_str() {
            // Native code journals a step when it has run, together with its result.
            "Run" if result(entry, journal).is_some_and(|done| done.appended_at == entry.appended_at) => {}
            "RunCompletion" => {
                if let Some(took) = entry.took_ms {
                    self.until(at.saturating_sub(took.into()), SpentOn::Code);
                }
                self.until(at, SpentOn::Steps);
            }
            "CallCompletion" | "AttachInvocationCompletion" => self.until(at, SpentOn::Calls),
            "AcquireCompletion" => self.until(at, SpentOn::Limits),
            "SleepCompletion" => self.until(at, SpentOn::Sleep),
            "GetPromiseCompletion" | "Signal" => self.until(at, SpentOn::Signals),
            _ => self.until(at, SpentOn::Code),
        }
    }
}

/// Returns the times in which the finished steps ran, ordered by their start.
fn steps(journal: &[JournalEntry]) -> VecDeque<Range<u64>> {
    let mut steps = Vec::new();
    for run in journal.iter().filter(|entry| entry.kind == "Run") {
        let Some(done) = result(run, journal) else { continue };
        let end = done.appended_at.0.0;
        // Other SDKs report no duration, but journal a step when it begins.
        let start = done.took_ms.map_or(run.appended_at.0.0, |took| end.saturating_sub(took.into()));
        steps.push(start..end);
    }
    steps.sort_unstable_by_key(|step| step.start);
    steps.into()
}

/// Returns whether `entry` is a command of the last append before a failure. An attempt journals its pending commands
/// when it fails, so the time before them belongs to the failure.
fn is_flushed_by(failed: &Attempt, entry: &JournalEntry, journal: &[JournalEntry]) -> bool {
    let last = (failed.journal_size as usize).checked_sub(1).and_then(|index| journal.get(index));
    !entry.is_notification()
        && last.is_some_and(|last| last.index >= entry.index && last.appended_at == entry.appended_at)
}

/// Returns the entry with the result of a command.
fn result<'a>(command: &JournalEntry, journal: &'a [JournalEntry]) -> Option<&'a JournalEntry> {
    let id = command.completion_id?;
    let key_after = journal.get(command.index as usize + 1..)?;
    key_after.iter().find(|entry| entry.is_notification() && entry.completion_id == Some(id))
}

/// Returns the category of an unfinished invocation's current wait.
fn waits_for(found: &InvocationDetails) -> SpentOn {
    let first = found.why.as_ref().and_then(|why| why.links.first()).map(|link| &link.cause);
    match first {
        Some(Cause::Start { .. } | Cause::Key { .. }) => SpentOn::Start,
        Some(Cause::Step { .. }) => SpentOn::Steps,
        Some(Cause::Sleep { .. }) => SpentOn::Sleep,
        Some(Cause::Result { .. } | Cause::Part { .. } | Cause::Reservation { .. } | Cause::Cycle) => SpentOn::Calls,
        Some(Cause::Promise { .. } | Cause::Condition { .. } | Cause::Awakeable { .. } | Cause::Signal { .. }) => {
            SpentOn::Signals
        }
        Some(Cause::Limit { .. } | Cause::Slot { .. }) => SpentOn::Limits,
        Some(Cause::Retry { .. } | Cause::Version { .. }) => SpentOn::Retries,
        Some(Cause::Operator { .. } | Cause::Hold { .. }) => SpentOn::Paused,
        Some(Cause::Code { .. } | Cause::Silence { .. } | Cause::Unknown) | None => SpentOn::Code,
    }
}

#[cfg(test)]
mod tests {
    use abide_api::{Invocation, Millis, Why, WhyLink};
    use abide_model::permit::PermitClaim;
    use proptest::prelude::*;

    use super::*;

    fn time(ms: u64) -> Time {
        Time(Millis(ms))
    }

    /// A flow that was accepted at 100 and began at 150.
    fn flow(entries: &[(&str, u64, Option<u32>)]) -> InvocationDetails {
        let journal = [("Input", 100, None)].iter().chain(entries).enumerate().map(|(index, (kind, at, took_ms))| {
            let code = if kind.ends_with("Completion") || *kind == "Signal" { "8000" } else { "0400" };
            let index = u32::try_from(index).unwrap();
            let kind = (*kind).to_owned();
            let code = code.to_owned();
            let completion_id = kind.starts_with("Run").then_some(1);
            JournalEntry {
                index,
                kind,
                code,
                appended_at: time(*at),
                took_ms: *took_ms,
                completion_id,
                ..JournalEntry::default()
            }
        });
        let summary = Invocation { created_at: time(100), started_at: Some(time(150)), ..Invocation::default() };
        InvocationDetails { summary, journal: journal.collect(), ..InvocationDetails::default() }
    }

    fn parts(found: &InvocationDetails, now: u64) -> Vec<(SpentOn, u64)> {
        spent(found, time(now)).into_iter().map(|part| (part.on, part.ms)).collect()
    }

    #[test]
    fn interval_is_attributed_to_its_last_event() {
        let mut found = flow(&[
            ("Run", 300, None),
            ("RunCompletion", 300, Some(120)),
            ("Sleep", 301, None),
            ("SleepCompletion", 1_301, None),
            ("Call", 1_301, None),
            ("CallCompletion", 1_500, None),
            ("Signal", 1_600, None),
        ]);
        found.summary.completed_at = Some(time(1_602));
        let expected = [
            (SpentOn::Start, 50),
            (SpentOn::Code, 30 + 1 + 2),
            (SpentOn::Steps, 120),
            (SpentOn::Calls, 199),
            (SpentOn::Sleep, 1_000),
            (SpentOn::Signals, 100),
        ];
        assert_eq!(parts(&found, 9_999), expected);
        // Other SDKs journal a step when it begins.
        let remote = flow(&[("Run", 200, None), ("RunCompletion", 900, None)]);
        assert_eq!(parts(&remote, 900), [(SpentOn::Start, 50), (SpentOn::Code, 50), (SpentOn::Steps, 700)]);
    }

    #[test]
    fn step_that_is_journaled_after_other_entries_is_no_own_code() {
        for first in ["GetEagerState", "SetState", "ReadEntries", "OneWayCall"] {
            let found = flow(&[(first, 2_160, None), ("Run", 2_160, None), ("RunCompletion", 2_160, Some(2_000))]);
            assert_eq!(parts(&found, 2_160), [(SpentOn::Start, 50), (SpentOn::Code, 10), (SpentOn::Steps, 2_000)]);
        }
    }

    #[test]
    fn step_that_outlasts_other_entries_is_no_own_code() {
        let expected = [(SpentOn::Start, 50), (SpentOn::Code, 50), (SpentOn::Steps, 700)];
        let native = flow(&[
            ("Run", 500, None),
            ("RunCompletion", 500, Some(100)),
            ("SetState", 600, None),
            ("Run", 900, None),
            ("RunCompletion", 900, Some(700)),
        ]);
        assert_eq!(parts(&native, 900), expected);
        let remote = flow(&[("Run", 200, None), ("SetState", 600, None), ("RunCompletion", 900, None)]);
        assert_eq!(parts(&remote, 900), expected);
    }

    #[test]
    fn failed_step_after_a_read_of_state_is_no_own_code() {
        let mut found = flow(&[("GetEagerState", 2_150, None)]);
        let next = Some(Next::Fail);
        found.attempts = vec![Attempt { attempt: 1, failed_at: time(2_151), failure: None, journal_size: 2, next }];
        assert_eq!(parts(&found, 2_151), [(SpentOn::Start, 50), (SpentOn::Retries, 2_001)]);
    }

    #[test]
    fn wait_for_a_permit_counts_as_limits() {
        let mut found = flow(&[("Acquire", 160, None), ("AcquireCompletion", 660, None), ("Acquire", 670, None)]);
        let cause = Cause::Limit { limit: abide_api::ClusterLimit::default(), since: time(670), queue: None };
        found.summary.why = Some(Why::new(vec![WhyLink { cause, ..WhyLink::default() }]));
        assert_eq!(parts(&found, 700), [(SpentOn::Start, 50), (SpentOn::Code, 20), (SpentOn::Limits, 530)]);
    }

    #[test]
    fn step_that_holds_a_permit_counts_as_limits_and_then_as_steps() {
        let parts_with = |claim| {
            let row = InvocationRow { created_at: 100, modified_at: 660, permits: vec![claim], ..Default::default() };
            let mut found = flow(&[]);
            found.summary.modified_at = time(row.modified_at);
            found.spent.extend(permit_wait(&row));
            parts(&found, 700)
        };
        let held = PermitClaim { for_step: true, granted: true, since: 160, ..PermitClaim::default() };
        let (start, step) = ((SpentOn::Start, 50), (SpentOn::Steps, 40));
        assert_eq!(parts_with(held.clone()), [start, (SpentOn::Code, 10), step, (SpentOn::Limits, 500)]);

        let of_older_level = PermitClaim { since: 0, ..held.clone() };
        assert_eq!(parts_with(of_older_level), [start, step, (SpentOn::Limits, 510)]);

        let acquired = PermitClaim { for_step: false, ..held };
        assert_eq!(parts_with(acquired), [start, (SpentOn::Code, 550)]);
    }

    #[test]
    fn failed_attempts_and_their_pauses_count() {
        let mut found = flow(&[("Sleep", 1_000, None)]);
        let failed = |at, next| Attempt { attempt: 1, failed_at: time(at), failure: None, journal_size: 1, next };
        found.attempts = vec![failed(200, Some(Next::RetryAfterMs(500))), failed(2_000, Some(Next::Pause))];
        let waits = Cause::Operator { failures: 1, failure: None };
        found.summary.why = Some(Why::new(vec![WhyLink { cause: waits, ..WhyLink::default() }]));
        let expected =
            [(SpentOn::Start, 50), (SpentOn::Code, 300), (SpentOn::Retries, 550 + 1_000), (SpentOn::Paused, 3_000)];
        assert_eq!(parts(&found, 5_000), expected);
        found.journal_next = Some(2);
        assert_eq!(parts(&found, 5_000), []);
    }

    proptest! {
        #[test]
        fn parts_add_up(gaps in prop::collection::vec((0..8_usize, 0..500_u64, 0..900_u32), 0..12), fails in 0..9_000_u64) {
            const KINDS: [&str; 8] =
                ["Run", "RunCompletion", "Sleep", "SleepCompletion", "Call", "CallCompletion", "Signal", "SetState"];
            let mut at = 160;
            let entries: Vec<_> = gaps.into_iter().map(|(kind, gap, took)| {
                at += gap;
                (KINDS[kind], at, (kind == 1).then_some(took))
            }).collect();
            let mut found = flow(&entries);
            let next = Some(Next::RetryAfterMs(fails / 2));
            found.attempts = vec![Attempt { attempt: 1, failed_at: time(100 + fails), failure: None, journal_size: 1, next }];
            let end = at.max(100 + fails) + 5;
            found.summary.completed_at = Some(time(end));
            prop_assert_eq!(parts(&found, 0).iter().map(|(_, ms)| ms).sum::<u64>(), end - 100);
        }
    }
}
