//! Records client operations and their outcomes for the checkers.
//!
//! Clients interpret responses strictly by the acknowledgement contract:
//!
//! | response | meaning | action |
//! |---|---|---|
//! | 2xx | committed and applied | record *done* |
//! | 4xx, or a handler failure | no effect | record *refused* |
//! | 429, 503, no connection | not accepted | retry with a new idempotency key |
//! | anything else | unknown | retry with the same key, finally record *unknown* |
//!
//! Times are microseconds on the harness's monotonic clock. Node clocks are not used.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::http::{Answer, Lost};

/// Microseconds since the history began.
pub type Micros = u64;

/// Process-wide, so that two loads on one cluster never share an operation number.
static NUMBERS: AtomicU64 = AtomicU64::new(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Sets a register.
    Write(u64),
    /// Adds one to a register.
    Increment,
    /// Reads a register.
    Read,
    /// Appends to a ledger and waits for the result.
    Append(u64),
    /// Appends to a ledger with a one-way send.
    Send(u64),
    /// Runs a flow of two steps.
    Record,
    /// Like `Record`, but the second step need not wait for the commit of the first.
    RecordEagerly,
    /// Like `Record`, but waits between the steps until the load ends.
    Wait,
    Transfer {
        to: String,
        amount: i64,
    },
    Balance,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Acknowledged, with this result.
    Done(Value),
    /// Definitely without effect.
    Refused(String),
    /// Never accepted before the timeout, so it had no effect.
    NotAccepted(String),
    /// May have taken effect, or may still do so.
    Unknown(String),
}

/// One operation of one client, with all its attempts.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Identifies the operation's effects.
    pub number: u64,
    /// The idempotency key of the last attempt.
    pub idempotency_key: String,
    pub client: usize,
    pub key: String,
    pub action: Action,
    /// Start of the first attempt.
    pub invoked: Micros,
    /// End of the last attempt.
    pub ended: Micros,
    pub outcome: Outcome,
    pub attempts: u32,
}

/// An attempt without a definite response.
#[derive(Clone, Debug)]
pub struct Failure {
    pub at: Micros,
    pub node: usize,
    /// `true` if the outcome is unknown, `false` if the request was not accepted.
    pub unknown: bool,
    /// The response or error text.
    pub seen: String,
}

/// The meaning of one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    Done(Value),
    /// No effect, and a retry would have none.
    Refused(String),
    /// No effect, but a retry may succeed.
    NotAccepted(String),
    Unknown(String),
}

/// Classifies a response by the acknowledgement contract.
#[must_use]
pub fn hear(answer: &Result<Answer, Lost>) -> Heard {
    match answer {
        Err(lost) if lost.connected => Heard::Unknown(lost.reason.clone()),
        Err(lost) => Heard::NotAccepted(lost.reason.clone()),
        Ok(answer) => {
            let said = || format!("{}: {}", answer.status, answer.text().chars().take(200).collect::<String>());
            // A handler failure is a final result.
            let by_handler = answer.header("x-restate-error-source") == "invocation";
            match answer.status {
                200..=299 => match serde_json::from_slice(&answer.body) {
                    Ok(value) => Heard::Done(value),
                    Err(_) if answer.body.is_empty() => Heard::Done(Value::Null),
                    Err(error) => Heard::Unknown(format!("{error} in {}", said())),
                },
                _ if by_handler => Heard::Refused(said()),
                429 | 503 => Heard::NotAccepted(said()),
                400..=499 => Heard::Refused(said()),
                _ => Heard::Unknown(said()),
            }
        }
    }
}

/// Collects the history from all clients.
#[derive(Debug)]
pub struct Recorder {
    origin: Instant,
    operations: Mutex<Vec<Operation>>,
    failures: Mutex<Vec<Failure>>,
    broken_waits: Mutex<Vec<String>>,
    /// Intervals that a restore may have discarded.
    forgotten: Mutex<Vec<RangeInclusive<Micros>>>,
}

impl Default for Recorder {
    fn default() -> Self {
        let (operations, failures, broken_waits, forgotten) = Default::default();
        Self { origin: Instant::now(), operations, failures, broken_waits, forgotten }
    }
}

impl Recorder {
    #[must_use]
    pub fn now(&self) -> Micros {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap()
    }

    #[must_use]
    pub fn number() -> u64 {
        NUMBERS.fetch_add(1, Ordering::Relaxed)
    }

    pub fn ended(&self, operation: Operation) {
        self.operations.lock().unwrap().push(operation);
    }

    pub fn failed(&self, node: usize, unknown: bool, seen: String) {
        let at = self.now();
        self.failures.lock().unwrap().push(Failure { at, node, unknown, seen });
    }

    /// Records that a waiting client received something other than its result.
    pub fn broke(&self, seen: String) {
        self.broken_waits.lock().unwrap().push(seen);
    }

    /// Marks outcomes in `times` as unknown, because the cluster was restored to the start of that interval.
    pub fn forget(&self, times: RangeInclusive<Micros>) {
        self.forgotten.lock().unwrap().push(times);
    }

    /// Returns the number of finished operations.
    #[must_use]
    pub fn count(&self) -> usize {
        self.operations.lock().unwrap().len()
    }

    #[must_use]
    pub fn history(&self) -> History {
        let mut operations = self.operations.lock().unwrap().clone();
        operations.sort_by_key(|operation| (operation.invoked, operation.number));
        let forgotten = self.forgotten.lock().unwrap();
        for operation in &mut operations {
            if forgotten.iter().any(|times| times.contains(&operation.ended)) {
                operation.outcome = Outcome::Unknown("answered by a cluster that is gone".to_owned());
            }
        }
        let (failures, broken_waits) = (&self.failures, &self.broken_waits);
        let (failures, broken_waits) = (failures.lock().unwrap().clone(), broken_waits.lock().unwrap().clone());
        History { operations, failures, broken_waits }
    }
}

/// The client number of operations that are never retried. [`History::measure`] leaves them out.
pub const UNMEASURED: usize = usize::MAX;

/// All operations in invocation order.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub operations: Vec<Operation>,
    /// Retried attempts, excluding those of long waits.
    pub failures: Vec<Failure>,
    /// Responses that waiting clients received instead of their results.
    pub broken_waits: Vec<String>,
}

/// Client-side figures for an interval of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Measure {
    /// Operations that overlap the interval.
    pub operations: usize,
    /// Includes all retries.
    pub latency_max: Duration,
    /// The longest time without any definite response.
    pub gap_max: Duration,
    /// Attempts that were not accepted.
    pub not_accepted: usize,
    /// Attempts with an unknown outcome.
    pub unknown: usize,
    /// Operations abandoned without a definite response.
    pub given_up: usize,
}

impl History {
    /// Returns the number of long waits and of their retries.
    #[must_use]
    pub fn waits(&self) -> (usize, u32) {
        let waits = self.operations.iter().filter(|operation| operation.action == Action::Wait);
        waits.fold((0, 0), |(count, again), wait| (count + 1, again + wait.attempts - 1))
    }

    /// Summarizes an interval, excluding deliberate waits.
    #[must_use]
    pub fn measure(&self, from: Micros, to: Micros) -> Measure {
        let mut measure = Measure::default();
        let mut completions = vec![from, to];
        let operations = self.operations.iter().filter(|op| op.action != Action::Wait && op.client != UNMEASURED);
        for operation in operations.filter(|op| op.invoked <= to && op.ended >= from) {
            measure.operations += 1;
            let latency = Duration::from_micros(operation.ended - operation.invoked);
            measure.latency_max = measure.latency_max.max(latency);
            match operation.outcome {
                Outcome::Unknown(_) | Outcome::NotAccepted(_) => measure.given_up += 1,
                Outcome::Done(_) | Outcome::Refused(_) if operation.ended <= to => completions.push(operation.ended),
                Outcome::Done(_) | Outcome::Refused(_) => {}
            }
        }
        completions.sort_unstable();
        let gaps = completions.windows(2).map(|pair| Duration::from_micros(pair[1] - pair[0]));
        measure.gap_max = gaps.max().unwrap_or_default();
        for failure in self.failures.iter().filter(|failure| (from..=to).contains(&failure.at)) {
            if failure.unknown {
                measure.unknown += 1;
            } else {
                measure.not_accepted += 1;
            }
        }
        measure
    }

    #[must_use]
    pub fn failures_by_kind(&self) -> BTreeMap<String, usize> {
        let mut kinds = BTreeMap::new();
        for failure in &self.failures {
            // Invocation ids and addresses would make every text unique.
            let text: String =
                failure.seen.chars().map(|sign| if sign.is_ascii_digit() { '#' } else { sign }).collect();
            let status = failure.seen.split(':').next().filter(|head| head.len() == 3).unwrap_or("no answer");
            *kinds.entry(format!("{status} | {}", text.chars().take(120).collect::<String>())).or_default() += 1;
        }
        kinds
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::{HeaderMap, HeaderValue};

    fn answer(status: u16, body: &str, by_handler: bool) -> Result<Answer, Lost> {
        let mut headers = HeaderMap::new();
        if by_handler {
            headers.insert("x-restate-error-source", HeaderValue::from_static("invocation"));
        }
        Ok(Answer { status, headers, body: body.to_owned().into() })
    }

    fn lost(connected: bool) -> Result<Answer, Lost> {
        Err(Lost { url: String::new(), reason: "reset".to_owned(), connected })
    }

    #[test]
    fn responses_are_classified_by_acknowledgement_contract() {
        assert_eq!(hear(&answer(200, "7", false)), Heard::Done(7.into()));
        assert_eq!(hear(&answer(202, "", false)), Heard::Done(Value::Null));
        for status in [400, 404, 409, 413] {
            assert!(matches!(hear(&answer(status, "{}", false)), Heard::Refused(_)), "{status}");
        }
        for status in [429, 503] {
            assert!(matches!(hear(&answer(status, "{}", false)), Heard::NotAccepted(_)), "{status}");
            assert!(matches!(hear(&answer(status, "{}", true)), Heard::Refused(_)), "{status} of the handler");
        }
        for status in [500, 502, 504] {
            assert!(matches!(hear(&answer(status, "{}", false)), Heard::Unknown(_)), "{status}");
        }
        assert!(matches!(hear(&answer(200, "7 and half an ans", false)), Heard::Unknown(_)));
        assert!(matches!(hear(&lost(true)), Heard::Unknown(_)));
        assert!(matches!(hear(&lost(false)), Heard::NotAccepted(_)));
    }

    fn operation(invoked: Micros, ended: Micros, outcome: Outcome) -> Operation {
        let (key, idempotency_key, action) = ("k".to_owned(), String::new(), Action::Read);
        Operation { number: 0, idempotency_key, client: 0, key, action, invoked, ended, outcome, attempts: 1 }
    }

    #[test]
    fn gaps_and_latencies_cover_only_the_window() {
        let done = || Outcome::Done(Value::Null);
        let operations = vec![
            operation(0, 900, done()),
            operation(900, 1_000, done()),
            operation(1_100, 1_400, done()),
            operation(1_200, 5_000, Outcome::Unknown(String::new())),
            operation(1_900, 2_600, done()),
        ];
        let failures = [(1_300, true), (1_350, false), (1_360, false), (3_000, true)];
        let failures = failures.map(|(at, unknown)| Failure { at, node: 0, unknown, seen: "503: x1".to_owned() });
        let mut history = History { operations, failures: failures.into(), ..History::default() };
        let wait = operation(0, 9_000, Outcome::Unknown(String::new()));
        history.operations.push(Operation { action: Action::Wait, attempts: 3, ..wait });
        assert_eq!(history.waits(), (1, 2));
        let measure = history.measure(950, 2_000);
        assert_eq!(measure.operations, 4);
        assert_eq!(measure.latency_max, Duration::from_micros(3_800));
        // The gap runs from 1400 to the window's end. Unknown outcomes and later completions do not count.
        assert_eq!(measure.gap_max, Duration::from_micros(600));
        assert_eq!((measure.unknown, measure.not_accepted, measure.given_up), (1, 2, 1));
        assert_eq!(history.failures_by_kind(), BTreeMap::from([("503 | ###: x#".to_owned(), 4)]));
    }

    #[test]
    fn operations_after_restore_point_become_unknown() {
        let recorder = Recorder::default();
        for ended in [10, 20, 30, 40] {
            recorder.ended(operation(5, ended, Outcome::Done(Value::Null)));
        }
        recorder.forget(20..=30);
        let operations = recorder.history().operations;
        let unknown = operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Unknown(_)));
        assert_eq!(unknown.map(|operation| operation.ended).collect::<Vec<_>>(), [20, 30]);
    }

    #[test]
    fn window_without_responses_is_one_gap() {
        assert_eq!(History::default().measure(10, 50).gap_max, Duration::from_micros(40));
    }
}
