//! Checks a history for lost writes, duplicate effects, linearizability and a constant bank total.
//!
//! The check compares client responses, final object state and the external ledger. A ledger line without an object
//! entry is valid, because a node may crash before the commit. An object entry without a ledger line is a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::history::{Action, History, Micros, Operation, Outcome};
use crate::http::Http;
use crate::linear::{self, Call, Found, Kind, Step, Versioned};
use crate::load::{Load, OPENING, register_service};
use crate::{ledger, wait};

/// Pauses of 100 ms that a cluster gets to deliver its messages in flight.
const DELIVERY_PAUSES_MAX: usize = 600;

/// The final state of all objects.
#[derive(Clone, Debug, Default)]
pub struct Finals {
    pub registers: BTreeMap<String, Whole>,
    pub ledgers: BTreeMap<String, Vec<Entry>>,
    pub journals: BTreeMap<String, Vec<Run>>,
    pub balances: BTreeMap<String, i64>,
}

/// The full state of a register.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Whole {
    pub value: u64,
    /// Operations that changed it, in order.
    pub changes: Vec<u64>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Entry {
    pub operation: u64,
    pub value: u64,
}

/// The step results of one flow run.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Run {
    pub operation: u64,
    pub first: String,
    pub second: String,
}

/// The content of the external ledger.
#[derive(Clone, Debug, Default)]
pub struct Lines {
    /// `key operation index value` of every execution of an append.
    pub appends: Vec<String>,
    /// `operation step unique` of every execution of a step.
    pub steps: Vec<String>,
}

impl Lines {
    #[must_use]
    pub fn read(path: &Path) -> Self {
        Self { appends: ledger::read(path, "append"), steps: ledger::read(path, "step") }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// Acknowledged operations without their effect.
    pub lost: Vec<String>,
    /// Operations that took effect more than once.
    pub doubled: Vec<String>,
    /// All other violations.
    pub wrong: Vec<String>,
    /// Objects whose histories were searched.
    pub searched: usize,
    /// Objects whose search exceeded its limit. Their versions were still checked.
    pub gave_up: usize,
    pub acknowledged: usize,
    /// Executions that wrote a ledger line but did not commit.
    pub executed_again: usize,
}

impl Verdict {
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.lost.is_empty() && self.doubled.is_empty() && self.wrong.is_empty()
    }

    pub fn add(&mut self, other: Self) {
        self.lost.extend(other.lost);
        self.doubled.extend(other.doubled);
        self.wrong.extend(other.wrong);
        self.searched += other.searched;
        self.gave_up += other.gave_up;
        self.acknowledged += other.acknowledged;
        self.executed_again += other.executed_again;
    }

    #[must_use]
    pub fn summary(&self) -> String {
        let mut text = format!(
            "{} acknowledged; {} lost, {} with a double effect, {} otherwise wrong; {} histories searched, {} too large; \
             {} executions beside the committed ones",
            self.acknowledged,
            self.lost.len(),
            self.doubled.len(),
            self.wrong.len(),
            self.searched,
            self.gave_up,
            self.executed_again
        );
        for (what, faults) in [("lost", &self.lost), ("doubled", &self.doubled), ("wrong", &self.wrong)] {
            for fault in faults.iter().take(8) {
                text.push_str(&format!("\n  {what}: {fault}"));
            }
        }
        text
    }
}

/// Reads the final state of every object. It pauses up to `pauses_max` times for accepted sends and for deposits.
pub async fn finals(http: &Http, history: &History, accounts: &[String], pauses_max: usize) -> Finals {
    let keys = |wanted: &[&str]| -> BTreeSet<String> {
        let of = |action: &Action| match action {
            Action::Write(_) | Action::Increment | Action::Read => "register",
            Action::Append(_) | Action::Send(_) => "ledger",
            Action::Record | Action::RecordEagerly | Action::Wait => "journal",
            Action::Transfer { .. } | Action::Balance => "account",
        };
        history.operations.iter().filter(|op| wanted.contains(&of(&op.action))).map(|op| op.key.clone()).collect()
    };
    let mut finals = Finals::default();
    for key in keys(&["register"]) {
        finals.registers.insert(key.clone(), ask(http, &format!("/{}/{key}/whole", register_service(&key))).await);
    }
    for key in keys(&["journal"]) {
        finals.journals.insert(key.clone(), ask(http, &format!("/Journal/{key}/runs")).await);
    }
    // Sends may still be in flight. A later check reports those that never arrive.
    let sent =
        history.operations.iter().filter(|op| matches!((&op.action, &op.outcome), (Action::Send(_), Outcome::Done(_))));
    let mut sent_to: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for operation in sent {
        sent_to.entry(&operation.key).or_default().insert(operation.number);
    }
    let mut patience = pauses_max;
    for key in keys(&["ledger"]) {
        let expected = sent_to.get(key.as_str());
        loop {
            let entries: Vec<Entry> = ask(http, &format!("/Ledger/{key}/entries")).await;
            let arrived: BTreeSet<u64> = entries.iter().map(|entry| entry.operation).collect();
            let complete = expected.is_none_or(|expected| expected.is_subset(&arrived));
            if complete || patience == 0 {
                finals.ledgers.insert(key, entries);
                break;
            }
            patience -= 1;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let total = OPENING * i64::try_from(accounts.len()).unwrap();
    for _ in 0..=pauses_max {
        for account in accounts {
            finals.balances.insert(account.clone(), ask(http, &format!("/Account/{account}/balance")).await);
        }
        if finals.balances.values().sum::<i64>() == total {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    finals
}

async fn ask<T: DeserializeOwned>(http: &Http, path: &str) -> T {
    wait::within(wait::PATIENCE, Duration::from_millis(50), &format!("{path} is answered"), || async {
        match http.get(path).answer().await {
            Ok(answer) if answer.status == 200 => Ok(answer.json()),
            Ok(answer) => Err(answer.text()),
            Err(lost) => Err(lost.to_string()),
        }
    })
    .await
}

/// Stops a load and checks its history.
pub async fn conclude(load: Load, http: &Http, ledger: &Path) -> (History, Verdict) {
    let accounts = load.accounts();
    let history = load.stop().await;
    let finals = finals(http, &history, &accounts, DELIVERY_PAUSES_MAX).await;
    let verdict = judge(&history, &finals, &Lines::read(ledger));
    (history, verdict)
}

#[must_use]
pub fn judge(history: &History, finals: &Finals, lines: &Lines) -> Verdict {
    let mut verdict = Verdict::default();
    verdict.wrong.extend(history.broken_waits.iter().map(|seen| format!("a wait was broken: {seen}")));
    let done = history.operations.iter().filter(|op| matches!(op.outcome, Outcome::Done(_)));
    verdict.acknowledged = done.count();
    let mut objects: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        let by_bank = matches!(operation.action, Action::Transfer { .. });
        if let Outcome::Refused(said) = &operation.outcome
            && !by_bank
        {
            verdict.wrong.push(format!("refused for no reason: {said}: {operation:?}"));
        }
        objects.entry(&operation.key).or_default().push(operation);
    }
    let end = history.operations.iter().map(|op| op.ended).max().unwrap_or_default() + 1;
    for (key, whole) in &finals.registers {
        register(&mut verdict, key, objects.get(key.as_str()).map_or(&[], Vec::as_slice), whole, end);
    }
    let mut executed: BTreeMap<&str, usize> = BTreeMap::new();
    for line in &lines.appends {
        *executed.entry(line.split(' ').next().unwrap_or_default()).or_default() += 1;
    }
    let appended: BTreeSet<&str> = lines.appends.iter().map(String::as_str).collect();
    for (key, entries) in &finals.ledgers {
        let operations = objects.get(key.as_str()).map_or(&[][..], Vec::as_slice);
        entries_of(&mut verdict, key, operations, entries, &appended);
        verdict.executed_again += executed.get(key.as_str()).copied().unwrap_or(0_usize).saturating_sub(entries.len());
    }
    let stepped: BTreeSet<&str> = lines.steps.iter().map(String::as_str).collect();
    for (key, runs) in &finals.journals {
        runs_of(&mut verdict, key, objects.get(key.as_str()).map_or(&[], Vec::as_slice), runs, &stepped);
    }
    let recorded: usize = finals.journals.values().map(Vec::len).sum();
    let numbers: BTreeSet<String> = history.operations.iter().map(|op| op.number.to_string()).collect();
    let of_history = |line: &&String| line.split(' ').next().is_some_and(|number| numbers.contains(number));
    verdict.executed_again += lines.steps.iter().filter(of_history).count().saturating_sub(2 * recorded);
    bank(&mut verdict, history, finals);
    verdict
}

/// Expects one effect per acknowledged operation, none if it was not accepted, and otherwise at most one.
fn count(verdict: &mut Verdict, key: &str, operations: &[&Operation], effects: impl Iterator<Item = u64>) {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for number in effects {
        *counts.entry(number).or_default() += 1;
    }
    for operation in operations {
        let effects = counts.remove(&operation.number).unwrap_or_default();
        match (&operation.outcome, effects) {
            (Outcome::Done(_), 0) => verdict.lost.push(format!("{operation:?}")),
            (Outcome::Refused(_) | Outcome::NotAccepted(_), 1..) => {
                verdict.wrong.push(format!("not accepted, and has its effect: {operation:?}"));
            }
            (_, 0 | 1) => {}
            (_, _) => verdict.doubled.push(format!("{effects} times: {operation:?}")),
        }
    }
    for number in counts.keys() {
        verdict.wrong.push(format!("{key} has an effect of operation {number}, which nobody asked of it"));
    }
}

fn register(verdict: &mut Verdict, key: &str, operations: &[&Operation], whole: &Whole, end: Micros) {
    let changes: Vec<&Operation> = operations.iter().copied().filter(|op| op.action != Action::Read).collect();
    count(verdict, key, &changes, whole.changes.iter().copied());
    let (mut calls, mut told) = (Vec::new(), Vec::new());
    for operation in operations {
        let (number, called) = (operation.number, operation.invoked);
        let kind = match operation.action {
            Action::Write(_) => Kind::Write,
            Action::Increment => Kind::Increment,
            _ => Kind::Read,
        };
        let (result, returned) = match &operation.outcome {
            Outcome::Done(result) => (Some(result), Some(operation.ended)),
            // The operation had no effect, and omitting it shrinks the search.
            Outcome::Unknown(_) if !whole.changes.contains(&number) => continue,
            Outcome::Unknown(_) => (None, None),
            Outcome::Refused(_) | Outcome::NotAccepted(_) => continue,
        };
        let number_of = |field: &str| result.and_then(|result| result[field].as_u64());
        let (value, version) = (number_of("value"), number_of("version"));
        if returned.is_some() && (value.is_none() || version.is_none()) {
            verdict.wrong.push(format!("a result without value and version: {operation:?}"));
            continue;
        }
        let step = match (&operation.action, value) {
            (Action::Write(value), _) => Step::Write(*value),
            (Action::Increment, value) => Step::Increment(value),
            (_, Some(value)) => Step::Read(value),
            // A read without a response adds no constraint.
            (_, None) => continue,
        };
        calls.push(Call { number, called, returned, step });
        if let (Some(value), Some(version), Some(returned)) = (value, version, returned) {
            told.push(Versioned { number, called, returned, version, value, kind });
            if let Action::Write(written) = operation.action
                && written != value
            {
                verdict.wrong.push(format!("a write told another value: {operation:?}"));
            }
            let place = usize::try_from(version).unwrap().checked_sub(1);
            let made_by = place.and_then(|place| whole.changes.get(place));
            if kind != Kind::Read && made_by != Some(&number) {
                verdict.wrong.push(format!("version {version} is of operation {made_by:?} in the end: {operation:?}"));
            }
        }
    }
    // Treat the final state as one more read.
    let version = u64::try_from(whole.changes.len()).unwrap();
    calls.push(Call { number: 0, called: end, returned: Some(end + 1), step: Step::Read(whole.value) });
    told.push(Versioned { number: 0, called: end, returned: end + 1, version, value: whole.value, kind: Kind::Read });
    let faults = linear::versions(&told);
    verdict.wrong.extend(faults.iter().map(|fault| format!("{key}: {fault}")));
    if calls.len() > linear::OPERATIONS_MAX || linear::concurrency(&calls) > linear::CONCURRENT_MAX {
        verdict.gave_up += 1;
        return;
    }
    match linear::search(&calls) {
        Found::Linear => verdict.searched += 1,
        Found::GaveUp => verdict.gave_up += 1,
        Found::Broken(left) => {
            verdict.searched += 1;
            let left = &left[..left.len().min(6)];
            verdict.wrong.push(format!("{key} is not linearizable; the first that do not fit: {left:?}"));
        }
    }
}

fn entries_of(verdict: &mut Verdict, key: &str, operations: &[&Operation], entries: &[Entry], lines: &BTreeSet<&str>) {
    count(verdict, key, operations, entries.iter().map(|entry| entry.operation));
    for (place, entry) in entries.iter().enumerate() {
        let line = format!("{key} {} {place} {}", entry.operation, entry.value);
        if !lines.contains(line.as_str()) {
            verdict.wrong.push(format!("an entry that no handler wrote: `{line}`"));
        }
    }
    for operation in operations {
        let (Action::Append(value), Outcome::Done(place)) = (&operation.action, &operation.outcome) else { continue };
        let place = place.as_u64().and_then(|place| usize::try_from(place).ok());
        let entry = place.and_then(|place| entries.get(place));
        if entry.is_none_or(|entry| (entry.operation, entry.value) != (operation.number, *value)) {
            verdict.wrong.push(format!("in its place is {entry:?}: {operation:?}"));
        }
    }
}

fn runs_of(verdict: &mut Verdict, key: &str, operations: &[&Operation], runs: &[Run], lines: &BTreeSet<&str>) {
    count(verdict, key, operations, runs.iter().map(|run| run.operation));
    let eager: BTreeSet<u64> =
        operations.iter().filter(|op| op.action == Action::RecordEagerly).map(|op| op.number).collect();
    for run in runs {
        // An eager step may run on a result that never commits. Its own result must then be dropped too.
        let second = if eager.contains(&run.operation) { &format!("second-after-{}", run.first) } else { "second" };
        for (step, result) in [("first", &run.first), (second, &run.second)] {
            if !lines.contains(format!("{} {step} {result}", run.operation).as_str()) {
                verdict.wrong.push(format!("a result that no step gave: {run:?}"));
            }
        }
    }
    let known: BTreeMap<u64, &Run> = runs.iter().map(|run| (run.operation, run)).collect();
    for operation in operations {
        let Outcome::Done(result) = &operation.outcome else { continue };
        let told = Run::deserialize(result);
        let recorded = known.get(&operation.number);
        if let (Ok(told), Some(recorded)) = (&told, recorded)
            && told == *recorded
        {
            continue;
        }
        verdict.wrong.push(format!("told {told:?}, recorded {recorded:?}: {operation:?}"));
    }
}

fn bank(verdict: &mut Verdict, history: &History, finals: &Finals) {
    let mut expected: BTreeMap<&str, i64> = finals.balances.keys().map(|key| (key.as_str(), OPENING)).collect();
    for operation in &history.operations {
        match (&operation.action, &operation.outcome) {
            (Action::Transfer { to, amount }, Outcome::Done(balance)) => {
                if balance.as_i64().is_none_or(|balance| balance < 0) {
                    verdict.wrong.push(format!("below zero: {operation:?}"));
                }
                *expected.entry(&operation.key).or_default() -= amount;
                *expected.entry(to).or_default() += amount;
            }
            (Action::Transfer { .. }, Outcome::Refused(said)) if !said.contains("less than") => {
                verdict.wrong.push(format!("refused for no reason: {operation:?}"));
            }
            (Action::Balance, Outcome::Done(Value::Number(balance))) if balance.as_i64() >= Some(0) => {}
            (Action::Balance, Outcome::Done(_)) => verdict.wrong.push(format!("below zero: {operation:?}")),
            _ => {}
        }
    }
    let total: i64 = finals.balances.values().sum();
    let opened = OPENING * i64::try_from(finals.balances.len()).unwrap();
    if total != opened {
        verdict.wrong.push(format!("the bank has {total}, not {opened}"));
    }
    compare(verdict, "balance", &expected, &finals.balances);
}

fn compare<V: Debug + PartialEq>(
    verdict: &mut Verdict,
    what: &str,
    expected: &BTreeMap<&str, V>,
    actual: &BTreeMap<String, V>,
) {
    for (key, value) in actual {
        if expected.get(key.as_str()) != Some(value) {
            let expected = expected.get(key.as_str());
            verdict.wrong.push(format!("{what} of {key} is {value:?}; what was acknowledged makes {expected:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns a valid history with every kind of operation.
    fn good() -> (History, Finals, Lines) {
        let transfer = || Action::Transfer { to: "b".to_owned(), amount: 10 };
        let operations = [
            ("r", Action::Write(70), Outcome::Done(json!({ "value": 70, "version": 1 }))),
            ("r", Action::Increment, Outcome::Done(json!({ "value": 71, "version": 2 }))),
            ("r", Action::Increment, Outcome::Unknown(String::new())),
            ("r", Action::Read, Outcome::Done(json!({ "value": 71, "version": 2 }))),
            ("l", Action::Append(5), Outcome::Done(json!(0))),
            ("l", Action::Send(6), Outcome::Done(Value::Null)),
            ("l", Action::Append(7), Outcome::NotAccepted(String::new())),
            ("j", Action::Record, Outcome::Done(json!({ "operation": 8, "first": "1-1", "second": "2-1" }))),
            ("a", transfer(), Outcome::Done(json!(OPENING - 10))),
            ("a", transfer(), Outcome::Refused("the balance is 1, less than 10".to_owned())),
            ("a", Action::Balance, Outcome::Done(json!(5))),
        ];
        let operations = operations.into_iter().zip(1..).map(|((key, action, outcome), number)| {
            let (invoked, ended) = (number * 10, number * 10 + 5);
            let (key, idempotency_key) = (key.to_owned(), String::new());
            Operation { number, idempotency_key, client: 0, key, action, invoked, ended, outcome, attempts: 1 }
        });
        let history = History { operations: operations.collect(), ..History::default() };
        let entries = vec![Entry { operation: 5, value: 5 }, Entry { operation: 6, value: 6 }];
        let run = Run { operation: 8, first: "1-1".to_owned(), second: "2-1".to_owned() };
        let finals = Finals {
            registers: BTreeMap::from([("r".to_owned(), Whole { value: 71, changes: vec![1, 2] })]),
            ledgers: BTreeMap::from([("l".to_owned(), entries)]),
            journals: BTreeMap::from([("j".to_owned(), vec![run])]),
            balances: BTreeMap::from([("a".to_owned(), OPENING - 10), ("b".to_owned(), OPENING + 10)]),
        };
        let lines = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
        let lines = Lines {
            appends: lines(&["l 5 0 5", "l 6 1 6", "l 6 1 6"]),
            steps: lines(&["8 first 1-1", "8 second 1-2", "8 second 2-1"]),
        };
        (history, finals, lines)
    }

    #[test]
    fn valid_history_passes() {
        let (history, finals, lines) = good();
        let verdict = judge(&history, &finals, &lines);
        assert!(verdict.is_good(), "{verdict:?}");
        assert_eq!((verdict.acknowledged, verdict.searched, verdict.executed_again), (8, 1, 2));
    }

    #[test]
    fn eager_step_after_an_uncommitted_result_is_wrong() {
        let (mut history, finals, mut lines) = good();
        history.operations[7].action = Action::RecordEagerly;
        lines.steps.push("8 second-after-0-9 2-1".to_owned());
        assert!(judge(&history, &finals, &lines).summary().contains("no step gave"));
        lines.steps.push("8 second-after-1-1 2-1".to_owned());
        assert!(judge(&history, &finals, &lines).is_good());
    }

    #[test]
    fn unknown_increment_may_have_happened() {
        let (history, mut finals, lines) = good();
        finals.registers.insert("r".to_owned(), Whole { value: 72, changes: vec![1, 2, 3] });
        assert!(judge(&history, &finals, &lines).is_good());
    }

    #[test]
    fn invalid_histories_are_classified() {
        type Spoil = fn(&mut History, &mut Finals, &mut Lines);
        let cases: [(&str, Spoil); 18] = [
            ("a wait was broken", |history, _, _| history.broken_waits.push("503".to_owned())),
            ("  lost:", |_, finals, _| finals.registers.get_mut("r").unwrap().changes = vec![1]),
            ("  lost:", |_, finals, _| finals.ledgers.get_mut("l").unwrap().truncate(1)),
            ("  lost:", |_, finals, _| finals.journals.get_mut("j").unwrap().clear()),
            ("  doubled:", |_, finals, _| finals.registers.get_mut("r").unwrap().changes = vec![1, 2, 2]),
            ("  doubled:", |_, finals, _| finals.registers.get_mut("r").unwrap().changes = vec![1, 2, 3, 3]),
            ("  doubled:", |_, finals, lines| {
                finals.ledgers.get_mut("l").unwrap().push(Entry { operation: 6, value: 6 });
                lines.appends.push("l 6 2 6".to_owned());
            }),
            ("  doubled:", |_, finals, _| {
                let runs = finals.journals.get_mut("j").unwrap();
                runs.push(runs[0].clone());
            }),
            ("not accepted, and has", |_, finals, lines| {
                finals.ledgers.get_mut("l").unwrap().push(Entry { operation: 7, value: 7 });
                lines.appends.push("l 7 2 7".to_owned());
            }),
            ("which nobody asked", |_, finals, _| finals.registers.get_mut("r").unwrap().changes.push(99)),
            ("no handler wrote", |_, _, lines| drop(lines.appends.remove(0))),
            ("no step gave", |_, _, lines| drop(lines.steps.remove(0))),
            ("in its place", |history, _, _| history.operations[4].outcome = Outcome::Done(json!(1))),
            ("told Ok", |history, _, _| {
                history.operations[7].outcome =
                    Outcome::Done(json!({ "operation": 8, "first": "1-1", "second": "1-2" }));
            }),
            ("not linearizable", |_, finals, _| finals.registers.get_mut("r").unwrap().value = 70),
            ("the bank has", |_, finals, _| *finals.balances.get_mut("b").unwrap() -= 10),
            ("below zero", |history, _, _| history.operations[10].outcome = Outcome::Done(json!(-1))),
            ("refused for no reason", |history, _, _| {
                history.operations[3].outcome = Outcome::Refused("404".to_owned())
            }),
        ];
        for (number, (expected, spoil)) in cases.into_iter().enumerate() {
            let (mut history, mut finals, mut lines) = good();
            spoil(&mut history, &mut finals, &mut lines);
            let verdict = judge(&history, &finals, &lines);
            let summary = verdict.summary();
            assert!(summary.contains(expected), "{number}: {summary}");
            assert!(!verdict.is_good(), "{number}: {summary}");
        }
    }
}
