//! Checks messages, schedules and dead letters, and rehearses flows.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_api::{RecordedEntry, Recording};
use abide_host::transaction::obstacle;
use abide_model::collection::{EntryView, EntryVisitor, StoredCollections};
use abide_model::command::{Access, Form, Target};
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::transaction::{self, PartRequest};
use abide_model::view::ReadError;
use abide_sdk::host::outline::{decoding_losses, first_undecoded};
use abide_sdk::host::{Attempt, AttemptStart, Clock, Executable, Loss, LossKind};
use abide_sdk::service::Kind;
use bytes::Bytes;

use super::FindingKind::{Needed, Stuck, Unchecked, Unneeded};
use super::checker::guarded;
use super::code::{BuildCode, RunningBuild};
use super::export::{ExportedWork, JOURNAL_BYTES_MAX, WorkKind};
use super::losses::{add_loss, add_loss_of_same_type};
use super::tally::{Item, Place, Tally};
use super::{Finding, FindingKind, NewBuild, leftovers};
use crate::engine::replay;

const KEEP_STEPS: &str = "if a field or variant was renamed, add `#[serde(alias = \"…\")]`; put any other change behind \
    a gate, `if cx.changed(\"name\")`, or raise `version` and keep the old handler, or wait until these flows have finished";
const KEEP_TYPE: &str =
    "keep a type that reads the stored value, for example with `#[serde(alias = \"…\")]` or `#[serde(default)]`";

/// The reason why work cannot run.
struct Obstacle {
    kind: FindingKind,
    message: String,
    remedy: String,
}

impl Obstacle {
    fn stuck(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { kind: Stuck, message: message.into(), remedy: remedy.into() }
    }
}

pub(super) fn check(build: &NewBuild, running: RunningBuild<'_>, work: ExportedWork, tally: &mut Tally) {
    let kind = work.kind();
    let read = &mut tally.read;
    let (unit, count) = match kind {
        WorkKind::Message => ("message", &mut read.messages),
        WorkKind::Flow | WorkKind::OmittedFlow => ("flow", &mut read.flows),
        WorkKind::Schedule | WorkKind::DeclaredSchedule => ("schedule", &mut read.schedules),
        WorkKind::Letter | WorkKind::RefusedLetter => ("dead letter", &mut read.dead_letters),
    };
    *count += 1;
    if is_rejected_record(&work) {
        return;
    }
    let item = Item { unit, name: &work.name };
    let place = Place { service: &work.target.service, subject: &work.target.handler };
    if let Some(declared) = &build.schedules {
        // The new build replaces the schedules that it declares.
        if unit == "schedule" && declared.contains(&work.name) {
            return;
        }
        if kind == WorkKind::DeclaredSchedule {
            let message = "the new build does not declare this schedule, so it starts no runs there";
            tally.add(
                Unneeded,
                place,
                item,
                message,
                "declare it again, or run `abide schedules delete NAME` after the deploy",
            );
            return;
        }
    }
    for request in requests(build, &work) {
        if let Err(Obstacle { kind, message, remedy }) = examine(build, running, &request, item, tally) {
            let place = Place { service: &request.target.service, subject: &request.target.handler };
            tally.add(kind, place, item, &message, &remedy);
        }
    }
}

/// Returns the members that the handlers of `service` ignore in the arguments of `work`, as handlers and paths.
pub(super) fn unread_members(build: &NewBuild, service: &str, work: &ExportedWork) -> Vec<(String, String)> {
    // A build replaces or retires the declared schedules.
    if matches!(work.kind(), WorkKind::DeclaredSchedule | WorkKind::RefusedLetter) || is_rejected_record(work) {
        return Vec::new();
    }
    let mut unread = Vec::new();
    for request in requests(build, work).iter().filter(|request| request.target.service == service) {
        let name = &request.target.handler;
        let Ok(code) = find_code(build, request) else { continue };
        let Some(handler) = code.descriptor().handlers.iter().position(|known| known.name == *name) else { continue };

        let (_, losses) = decoding_losses(|| guarded(|| code.check_argument(handler, &request.input).is_ok()));
        let losses = losses.into_iter().filter(|loss| loss.kind == LossKind::Unread);
        unread.extend(losses.map(|loss| (name.clone(), loss.path)));
    }
    unread
}

/// Returns the requests for handlers in `work`. A transaction has several.
fn requests<'a>(build: &NewBuild, work: &'a ExportedWork) -> Vec<Cow<'a, ExportedWork>> {
    if transaction::is_target(&work.target.service, &work.target.handler) {
        return requested_parts(build, work).into_iter().map(Cow::Owned).collect();
    }
    let later = later_parts(work).into_iter().map(Cow::Owned);
    [Cow::Borrowed(work)].into_iter().chain(later).collect()
}

/// Returns whether `work` is the dead letter of a Kafka record that never became an invocation. No build can redrive
/// it. Only such a letter is exclusive without a key.
fn is_rejected_record(work: &ExportedWork) -> bool {
    let is_letter = matches!(work.kind(), WorkKind::Letter | WorkKind::RefusedLetter);
    is_letter && work.target.access() == Access::Exclusive && work.target.key.is_none()
}

fn later_parts(work: &ExportedWork) -> Vec<ExportedWork> {
    work.parts.iter().map(|part| part_of(work, part.target.clone().unwrap_or_default(), part.input.clone())).collect()
}

/// Returns the parts in the argument of a schedule. The dead letter of an invalid transaction has none.
fn requested_parts(build: &NewBuild, work: &ExportedWork) -> Vec<ExportedWork> {
    let part = |PartRequest { service, key, handler, input }| {
        let mut target = Target { service, handler, key: Some(key), ..Target::default() };
        // The argument has the names that its caller used, and other work has the stored ones.
        if let Ok((code, number)) = build.registry.handler(&target.service, &target.handler) {
            target.service.clone_from(&code.descriptor().name);
            target.handler.clone_from(&code.descriptor().handlers[number].name);
        }
        part_of(work, target, input)
    };
    transaction::parse(&work.input).unwrap_or_default().into_iter().map(part).collect()
}

fn part_of(work: &ExportedWork, target: Target, input: Bytes) -> ExportedWork {
    ExportedWork::new(work.kind(), work.name.clone(), Target { part: Some(Box::default()), ..target }, input)
}

fn examine(
    build: &NewBuild,
    running: RunningBuild<'_>,
    work: &ExportedWork,
    item: Item<'_>,
    tally: &mut Tally,
) -> Result<(), Obstacle> {
    let kind = work.kind();
    let target = &work.target;
    let code = find_code(build, work)?;
    let descriptor = code.descriptor();
    if !build.registry.get(&target.service).is_some_and(|current| Arc::ptr_eq(&current, &code)) {
        let place = Place { service: &target.service, subject: &leftovers::version_subject(&descriptor.version) };
        tally.add(Needed, place, item, "flows still run on this kept version", "keep it until they have finished");
    }
    let handler = descriptor.handlers.iter().position(|known| known.name == target.handler).ok_or_else(|| {
        let remedy = format!(
            "keep the handler until this work has run; if it was renamed, add `#[handler(was = \"{}\")]`",
            target.handler
        );
        Obstacle::stuck("the new build has no handler of this name", remedy)
    })?;
    let is_invocation = matches!(kind, WorkKind::Message | WorkKind::Flow | WorkKind::OmittedFlow);
    let is_workflow = descriptor.kind == Kind::Workflow;
    if descriptor.kind.is_keyed() != target.key.is_some() || (is_invocation && is_workflow != target.workflow) {
        let message = "the type has changed between object, workflow and service";
        return Err(Obstacle::stuck(
            message,
            "give the new type another name, and keep the old one until its work has run",
        ));
    }
    if let Some(reason) = target.part.as_ref().and_then(|_| obstacle(&*code, handler)) {
        return Err(Obstacle::stuck(reason, "keep the handler as a turn of an object while transactions name it"));
    }
    let mut argument_losses = BTreeSet::new();
    if kind != WorkKind::RefusedLetter {
        let decode = || guarded(|| code.check_argument(handler, &work.input).map_err(|failure| failure.message));
        let (decoded, losses) = decoding_losses(decode);
        decoded.and_then(|decoded| decoded).map_err(|reason| Obstacle::stuck(reason, KEEP_TYPE))?;
        argument_losses = losses;
    }
    // Work is only read, so a member that is not written back still reaches its handler.
    let is_harmful = |loss: &&Loss| !running.is_identical && loss.kind != LossKind::Unwritten;
    // A request from outside may spell a value in another way, and may have members that no build reads.
    let before = running.code.and_then(|code| code.service(&target.service)?.handler(&target.handler));
    let new_shape = || Some(code.outline()?.handler(&target.handler)?.argument?.shape());
    let was_read = |loss: &&Loss| match loss.kind {
        LossKind::Changed => before.is_some_and(|it| new_shape().is_some_and(|shape| shape != it.argument)),
        _ => before.is_none_or(|it| it.may_read(&loss.path)),
    };
    for loss in argument_losses.iter().filter(is_harmful).filter(was_read) {
        add_loss(loss, Place { service: &target.service, subject: &format!("{}()", target.handler) }, item, tally);
    }
    match kind {
        WorkKind::Flow => {
            let (rehearsed, losses) = decoding_losses(|| rehearse(&code, handler, work, item, tally));
            for loss in losses.difference(&argument_losses).filter(is_harmful) {
                // Builds do not describe the types of results.
                let place = Place { service: &target.service, subject: &target.handler };
                add_loss_of_same_type(loss, place, item, tally);
            }
            rehearsed
        }
        WorkKind::OmittedFlow => Err(Obstacle {
            kind: Unchecked,
            message: format!("the journal has more than {JOURNAL_BYTES_MAX} bytes, or grew during every read"),
            remedy: "check again through a node that has a replica of its partition, or wait for the flow".to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Returns the current or kept code that a node of the new build would run.
fn find_code(build: &NewBuild, work: &ExportedWork) -> Result<Arc<dyn Executable>, Obstacle> {
    let service = &work.target.service;
    let current = build.registry.get(service);
    if work.version.is_none() && work.kind() != WorkKind::Flow || current.is_none() && work.version.is_none() {
        let remedy = format!("bind the type until this work has run; if it was renamed, add `was = \"{service}\"`");
        return current.ok_or_else(|| Obstacle::stuck("the new build has no type of this name", remedy));
    }
    let entry = |row: &abide_model::table::JournalRow| RecordedEntry { code: row.code, ..RecordedEntry::default() };
    let recording = Recording {
        service: service.clone(),
        handler: work.target.handler.clone(),
        version: work.version.clone(),
        journal: work.journal.iter().map(entry).collect(),
        ..Recording::default()
    };
    replay::code(&build.registry, &recording).map_err(|reason| {
        Obstacle::stuck(reason, "keep the old flows in `#[handlers(version = …)]`, and bind that type with `keep`")
    })
}

fn rehearse(
    code: &Arc<dyn Executable>,
    handler: usize,
    work: &ExportedWork,
    item: Item<'_>,
    tally: &mut Tally,
) -> Result<(), Obstacle> {
    let descriptor = &code.descriptor().handlers[handler];
    let is_shared = descriptor.access == Access::Shared;
    if descriptor.form != Form::Flow || is_shared != (work.target.access() == Access::Shared) {
        let message = "the handler has changed between `async fn` and `fn`, or between `&self` and `&mut self`";
        return Err(Obstacle::stuck(message, "raise `version` and keep the old handler, or wait for these flows"));
    }
    let id = work.name.parse::<InvocationId>().map_err(|error| Obstacle::stuck(error.to_string(), KEEP_STEPS))?;
    let start = AttemptStart {
        key: work.target.key.clone(),
        shared: is_shared,
        fields: work.object.as_ref().map(|object| object.fields.clone()).unwrap_or_default(),
        ..AttemptStart::new(id, work.journal.clone(), Rc::new(StoppedClock(crate::clock::now())))
    };
    let has_missed_entries = Arc::new(AtomicBool::new(false));
    let collections = collections(work, &has_missed_entries);
    let mut has_wrong_numbers = false;
    let (outcome, undecoded) = first_undecoded(|| {
        guarded(|| {
            let attempt = Attempt::start(AttemptStart { collections, ..start }, code, handler);
            let report = attempt.map_err(|error| error.to_string())?.rehearse_report();
            has_wrong_numbers = report.has_wrong_numbers && report.result.is_err();
            report.result.map(|()| report.gates).map_err(|failure| failure.message)
        })
    });
    let lacks_causes = || work.journal.iter().any(|entry| abide_inspect::lacks_cause(entry.code, &entry.payload));
    let may_need_causes = undecoded.is_none() && matches!(outcome, Ok(Err(_))) && lacks_causes();
    if has_wrong_numbers || may_need_causes {
        return Err(Obstacle {
            kind: Unchecked,
            message: if has_wrong_numbers { replay::WITHHELD_NUMBERS } else { replay::WITHHELD_CAUSES }.to_owned(),
            remedy: "run the check with a token that has this role, or on a backup".to_owned(),
        });
    }
    if let Some(reason) = undecoded {
        return Err(Obstacle::stuck(
            format!("a recorded result, signal or promise does not decode: {reason}"),
            KEEP_TYPE,
        ));
    }
    let gates =
        outcome.and_then(|outcome| outcome).map_err(|reason| match has_missed_entries.load(Ordering::Relaxed) {
            false => Obstacle::stuck(reason, KEEP_STEPS),
            true => Obstacle {
                kind: Unchecked,
                message: format!("the flow failed after it read entries beyond those that the check holds: {reason}"),
                remedy: "wait for these flows, or accept this finding if their reads have not changed".to_owned(),
            },
        })?;
    for (gate, _) in gates.iter().filter(|(_, is_changed)| !**is_changed) {
        let place = Place { service: &work.target.service, subject: &leftovers::gate_subject(gate) };
        tally.add(Needed, place, item, "flows passed this place before the gate existed", "keep both of its branches");
    }
    Ok(())
}

/// Returns a finding for each flow that waits for a signal under another name. A journal does not show such a wait.
pub(super) fn renamed_signals(running: &BuildCode, new: &BuildCode) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in &new.current {
        // Flows of another version continue on their own code.
        let Some(old) = running.service(&service.name).filter(|old| old.version == service.version) else { continue };
        for (before, after) in old.flows().filter_map(|flow| Some((flow, service.handler(&flow.name)?))) {
            let dropped = before.signals().find(|name| after.signals().all(|other| other != *name));
            let added = after.signals().find(|name| before.signals().all(|other| other != *name));
            let Some((dropped, added)) = dropped.zip(added) else { continue };
            let place = Place { service: &service.name, subject: &format!("{}.signal({dropped})", after.name) };
            let message = format!("the flow waits for the signal `{added}`, so `{dropped}` no longer wakes it");
            let remedy = "wait for both names with `cx.race`; or accept this finding once all senders use the new name";
            findings.push(Finding::new(Stuck, place, &message, remedy));
        }
    }
    findings
}

struct StoppedClock(Millis);

impl Clock for StoppedClock {
    fn now(&self) -> Millis {
        self.0
    }
}

/// Returns the collections of a flow's object, for the reads that its journal does not answer.
fn collections(work: &ExportedWork, has_missed: &Arc<AtomicBool>) -> Option<StoredCollections> {
    let object = work.object.as_ref().filter(|object| !object.collections.is_empty())?;
    let rows = work.entry_rows.iter().map(|row| (row.key.clone(), row.value.clone().unwrap_or_default()));
    let entries =
        FirstEntries { rows: rows.collect(), has_more: work.has_more_entries, has_missed: Arc::clone(has_missed) };
    let id = ObjectId { service: object.service.clone(), key: object.key.clone() };
    Some(StoredCollections::new(id, object.collections.clone(), Box::new(entries)))
}

/// The first entries of an object.
struct FirstEntries {
    rows: BTreeMap<Bytes, Bytes>,
    has_more: bool,
    /// Set by a read whose answer may be incomplete.
    has_missed: Arc<AtomicBool>,
}

impl FirstEntries {
    fn reach(&self, key: &[u8]) {
        if self.has_more && self.rows.last_key_value().is_none_or(|(last, _)| last[..] < *key) {
            self.has_missed.store(true, Ordering::Relaxed);
        }
    }
}

impl EntryView for FirstEntries {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.reach(key);
        Ok(self.rows.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], backward: bool, visit: &mut EntryVisitor<'_>) -> Result<(), ReadError> {
        if from < to {
            self.reach(to);
            let mut rows = self.rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
            let mut next = || if backward { rows.next_back() } else { rows.next() };
            while next().is_some_and(|(key, value)| visit(key, value).is_continue()) {}
        }
        Ok(())
    }
}
