//! Compares the new build with the running one. Both serve requests during a rolling deploy, and after a rollback the
//! running build meets everything that the new one has written.
//!
//! The running node publishes the structure of its state, entry and argument types, and the `cx` calls in the text of
//! its flows. That structure cannot distinguish the name of a variant from its aliases, so a new alias counts as a
//! risk.

pub(super) mod shapes;

use abide_sdk::host::outline::Shape;

use self::RiskPeriod::{AfterFailback, AfterRollback, Overlap};
use self::shapes::{Effect, Root, differences};
use super::FindingKind::{Migrated, Needed, Removed, Rollback, Unknown};
use super::code::{BuildCode, FlowCall, HandlerCode, ServiceCode};
use super::tally::Place;
use super::{Finding, FindingKind};

const TWO_RELEASES: &str = "use two releases: first one that reads the new form but never writes it, then one that \
    does; accept this risk for the first";
const USE_LATER: &str = "start to use it only once you will not roll back; until then, a rollback is safe";
const STOP_USE_FIRST: &str = "stop using it in one release, then remove it in the next and accept this risk";
const MIGRATE_AT_ONCE: &str = "accept this risk if the value moves to a field of another name and \
    migrated objects may wait for the new build; otherwise stop all nodes for the deploy";
const DELETED_FIELD: &str =
    "the new build deletes this field, so the running build cannot serve an object that the new one has written";
const RETIRE_FIRST: &str = "to remove a field, take it out of the struct one release before its data; or \
    accept this risk if these objects may wait for the new build";
const COMPARE_TYPES: &str = "compare the two types yourself, and accept this risk if they have the same JSON; a \
    difference can also lose data during a rolling deploy";
const KEEP_NAME: &str = "if it was renamed, keep the stored name with serde's `rename`; otherwise accept this risk";
const ADD_GATE: &str = "put the change behind a gate, `if cx.changed(\"name\")`, or raise `version` and keep the old \
    handler; accept this risk if no such flow runs during the deploy";
const FINISH_FLOWS: &str =
    "let the flows of the new build finish before a rollback; a flow that meets the other build waits";

/// The time from which a risk applies, earliest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RiskPeriod {
    /// As soon as both builds run.
    Overlap,
    /// Once the running build meets state that the new one has written.
    AfterFailback,
    /// After a rollback. During a deploy, work at most waits for a node with the new build.
    AfterRollback,
}

pub(super) struct Risk {
    pub(super) finding: Finding,
    period: RiskPeriod,
}

impl Risk {
    pub(super) fn of_overlap(finding: Finding) -> Self {
        Self { finding, period: Overlap }
    }

    pub(super) fn of_other_builds() -> Self {
        let message = "the nodes run different programs, and this check compares only the one that answered";
        let remedy = "check against a node of each program, and then accept this risk";
        Self::of_overlap(Finding::new(Unknown, Place { service: "", subject: "" }, message, remedy))
    }

    /// An unknown risk does not fail it, because unchanged types such as tagged enums have one in every deploy.
    pub(super) fn fails_rolling_deploy(&self, switches_once: bool) -> bool {
        let last_period = if switches_once { Overlap } else { AfterFailback };
        self.period <= last_period && self.finding.kind != Unknown
    }

    fn of_failback(finding: Finding) -> Self {
        Self { finding, period: AfterFailback }
    }

    fn of_rollback(finding: Finding) -> Self {
        Self { finding, period: AfterRollback }
    }
}

/// Returns the risks. `notes` has the fields that the new build would rewrite in stored objects.
pub(super) fn risks(running: Option<&BuildCode>, new: &BuildCode, notes: &[Finding]) -> Vec<Risk> {
    let mut risks: Vec<_> =
        notes.iter().filter_map(|note| rewritten(running, new, note)).map(Risk::of_failback).collect();
    let Some(running) = running else {
        let message = "snapshots do not describe the running code";
        let place = Place { service: "", subject: "" };
        risks.push(Risk::of_overlap(Finding::new(Unknown, place, message, "check against the admin URL")));
        return risks;
    };
    for service in &new.current {
        let has_migrate = service.storage.as_ref().is_some_and(|storage| storage.has_migrate);
        let mut comparison = Comparison { service: &service.name, has_migrate, risks: &mut risks };
        match running.service(&service.name) {
            Some(old) if old.kind == service.kind => {
                comparison.storage(old, service, notes);
                comparison.values(Root::State, "", &old.state, &service.state);
                comparison.handlers(old, service);
                comparison.flows(running, old, new, service);
            }
            Some(old) => {
                let message = format!("the type changes from {} to {}", old.kind, service.kind);
                comparison.add(Overlap, Rollback, "", &message, "give the new type another name");
            }
            None => {
                let message =
                    "the running build lacks this type, so after a rollback its work waits and its state is hidden";
                comparison.add(AfterRollback, Rollback, "", message, USE_LATER);
            }
        }
    }
    risks.extend(notes.iter().filter_map(|note| unlisted_gate(running, new, note)).map(Risk::of_rollback));
    for old in running.current.iter().filter(|old| new.service(&old.name).is_none()) {
        let message = "the new build lacks this type, but the running build accepts work for it until the deploy ends";
        Comparison { service: &old.name, has_migrate: false, risks: &mut risks }.add(
            Overlap,
            Rollback,
            "",
            message,
            STOP_USE_FIRST,
        );
    }
    risks
}

/// Returns the risk of a gate in a function that a flow calls. Only rehearsals find it, because builds describe the
/// text of their handlers alone.
fn unlisted_gate(running: &BuildCode, new: &BuildCode, note: &Finding) -> Option<Finding> {
    let gate = super::leftovers::gate_of(&note.subject).filter(|_| note.kind == Needed)?;
    let services = [running, new].into_iter().filter_map(|build| build.service(&note.service));
    if services.flat_map(ServiceCode::flows).any(|flow| flow.gates().any(|known| known == gate)) {
        return None;
    }
    let message = "new flows pass this gate, and the running build cannot replay them unless it has the gate too";
    Some(Finding::new(Rollback, Place { service: &note.service, subject: &note.subject }, message, FINISH_FLOWS))
}

/// Returns the risk of a field that `removed` or `migrate` changes in stored objects.
fn rewritten(running: Option<&BuildCode>, new: &BuildCode, note: &Finding) -> Option<Finding> {
    let old = running.and_then(|running| running.service(&note.service));
    let old_state = old.map(|service| &service.state);
    let old_migrates = old.and_then(|service| service.storage.as_ref()).is_some_and(|storage| storage.has_migrate);
    let (kind, message, remedy) = match (note.kind, old_state) {
        (Removed, Some(Shape::Struct { members, .. }))
            if members.iter().all(|it| !it.names.contains(&note.subject)) =>
        {
            return None;
        }
        (Removed, _) => (Rollback, DELETED_FIELD, RETIRE_FIRST),
        (Migrated, _) if old_migrates && old_state == new.service(&note.service).map(|service| &service.state) => (
            Unknown,
            "`migrate` rewrites this field; the running build needs the same `migrate` to understand it",
            MIGRATE_AT_ONCE,
        ),
        (Migrated, _) => {
            (Rollback, "`migrate` rewrites this field, and a rollback does not undo that", MIGRATE_AT_ONCE)
        }
        _ => return None,
    };
    let risk = Finding::new(kind, Place { service: &note.service, subject: &note.subject }, message, remedy);
    Some(Finding { count: note.count, unit: note.unit, examples: note.examples.clone(), ..risk })
}

/// Collects the risks of one type.
struct Comparison<'a> {
    service: &'a str,
    /// Whether the new build converts stored state.
    has_migrate: bool,
    risks: &'a mut Vec<Risk>,
}

impl Comparison<'_> {
    fn add(&mut self, period: RiskPeriod, kind: FindingKind, subject: &str, message: &str, remedy: &str) {
        let finding = Finding::new(kind, Place { service: self.service, subject }, message, remedy);
        match self.risks.iter_mut().find(|known| known.finding.id == finding.id) {
            None => self.risks.push(Risk { finding, period }),
            Some(known) if period < known.period => *known = Risk { finding, period },
            Some(_) => {}
        }
    }

    /// Adds the risks for objects that the running build writes after the check.
    fn storage(&mut self, old: &ServiceCode, new: &ServiceCode, notes: &[Finding]) {
        let (Some(old), Some(new)) = (&old.storage, &new.storage) else { return };
        let has_examples = notes.iter().any(|note| note.kind == Migrated && note.service == self.service);
        if new.has_migrate && !old.has_migrate && !has_examples {
            let message = "the new build adds `migrate`, and no stored object shows its effect on the running build";
            self.add(Overlap, Unknown, "migrate", message, MIGRATE_AT_ONCE);
        }
        for field in new.removed.intersection(&old.written) {
            self.add(AfterFailback, Rollback, field, DELETED_FIELD, RETIRE_FIRST);
        }
        for field in old.removed.intersection(&new.written) {
            let message = "the running build deletes this field, which the new build writes";
            self.add(AfterFailback, Rollback, field, message, "give the field another name");
        }
        let dropped_by_new = new.unwritten.intersection(&old.written).map(|field| (Overlap, field));
        let dropped_by_old = old.unwritten.intersection(&new.written).map(|field| (AfterFailback, field));
        for (period, field) in dropped_by_new.chain(dropped_by_old) {
            let message = "only one build stores this field, and the other drops its value";
            self.add(period, Rollback, field, message, "accept this risk if the field may return to its default");
        }
    }

    fn values(&mut self, root: Root, path: &str, old: &Shape, new: &Shape) {
        // Partitions switch at different times, so an old one can receive a new argument.
        let period = if root == Root::State { AfterFailback } else { Overlap };
        for found in differences(root, path, new, old) {
            let (kind, consequence, remedy) = match found.effect {
                Effect::Unreadable => (Rollback, "the running build cannot read what the new one writes", TWO_RELEASES),
                Effect::Dropped => (Rollback, "the running build drops what the new one writes", TWO_RELEASES),
                Effect::Unknown => (Unknown, "the builds cannot be compared here", COMPARE_TYPES),
                // The other direction reports it under the old name.
                Effect::Superseded | Effect::Hidden => continue,
            };
            self.add(period, kind, &found.path, &format!("{consequence}: {}", found.reason), remedy);
        }
        // Stored data shows only the values that the running build has written so far. It alone can test `migrate`.
        let period = if self.has_migrate { period } else { Overlap };
        for found in differences(root, path, old, new) {
            let (kind, verb, remedy) = match found.effect {
                Effect::Unreadable => (Rollback, "cannot read", STOP_USE_FIRST),
                Effect::Dropped => (Rollback, "drops", STOP_USE_FIRST),
                Effect::Superseded => (Rollback, "does not see", KEEP_NAME),
                Effect::Hidden => continue,
                Effect::Unknown => (Unknown, "may not read", COMPARE_TYPES),
            };
            let message = format!("the new build {verb} what the running one may still write: {}", found.reason);
            self.add(period, kind, &found.path, &message, remedy);
        }
    }

    fn handlers(&mut self, old: &ServiceCode, new: &ServiceCode) {
        for handler in &new.handlers {
            let name = &handler.name;
            match old.handler(name) {
                Some(before) => self.values(Root::Argument, &format!("{name}()"), &before.argument, &handler.argument),
                None => {
                    let message = "the running build lacks this handler, so after a rollback its messages wait";
                    self.add(AfterRollback, Rollback, name, message, USE_LATER);
                }
            }
        }
        for handler in old.handlers.iter().filter(|handler| new.handler(&handler.name).is_none()) {
            let message =
                "the new build lacks this handler, but the running build accepts work for it until the deploy ends";
            self.add(Overlap, Rollback, &handler.name, message, STOP_USE_FIRST);
        }
    }

    fn flows(&mut self, running: &BuildCode, old: &ServiceCode, build: &BuildCode, new: &ServiceCode) {
        let has_kept = build.kept.iter().any(|kept| kept.name == new.name);
        let runs_old_flows = match old.version.as_str() {
            "" => has_kept || new.version.is_empty(),
            version => build.version(&new.name, version).is_some() || new.version.is_empty(),
        };
        if !runs_old_flows && old.flows().next().is_some() {
            let message =
                "the new build keeps no code for the flows that the running build starts until the deploy ends";
            self.add(
                Overlap,
                Rollback,
                "keep",
                message,
                "keep the old flows in `#[handlers(version = …)]`, and bind them with `keep`",
            );
        }
        if new.flows().chain(old.flows()).next().is_none() {
            return;
        }
        let Some(same_version) = running.version(&new.name, &new.version) else {
            let message = format!("the running build has no code for flows that start on version `{}`", new.version);
            let subject = super::leftovers::version_subject(&new.version);
            return self.add(AfterRollback, Rollback, &subject, &message, FINISH_FLOWS);
        };
        for handler in &new.handlers {
            let Some(before) = same_version.handler(&handler.name).filter(|it| it.is_flow || handler.is_flow) else {
                continue;
            };
            match changed_operations(before, handler) {
                Some(change) => {
                    let message = format!("the running build cannot replay the journals of the new one: {change}");
                    if is_gated(before, handler) {
                        self.add(AfterRollback, Rollback, &handler.name, &message, FINISH_FLOWS);
                    } else {
                        self.add(Overlap, Rollback, &handler.name, &message, ADD_GATE);
                    }
                }
                None => {
                    let message = "only the steps of flows are compared, not their logic, the functions that they call \
                        or the types of their results";
                    self.add(AfterRollback, Unknown, "flows", message, "test them with `deploy_at_every_commit`");
                }
            }
        }
    }
}

/// Describes the first difference between the operations of two flows.
fn changed_operations(old: &HandlerCode, new: &HandlerCode) -> Option<String> {
    if !has_same_form(old, new) {
        return Some("the handler changes between `async fn` and `fn`, or between `&self` and `&mut self`".to_owned());
    }
    let same = common_operations(old, new);
    match (old.operations.get(same), new.operations.get(same)) {
        (None, None) => None,
        (Some(before), Some(after)) => Some(format!("the flow has {after} where it had {before}")),
        (None, Some(added)) => Some(format!("the flow adds {added}")),
        (Some(removed), None) => Some(format!("the flow drops {removed}")),
    }
}

/// Returns whether two flows first differ at a gate that only one of them has, and that one has all operations of the
/// other in their order.
fn is_gated(old: &HandlerCode, new: &HandlerCode) -> bool {
    let same = common_operations(old, new);
    let gates = |flow: &HandlerCode| flow.operations.iter().filter(|call| call.is_gate()).cloned().collect::<Vec<_>>();
    let is_at_gate = [old, new].iter().any(|flow| flow.operations.get(same).is_some_and(FlowCall::is_gate));
    let includes = |gated: &HandlerCode, plain: &HandlerCode| {
        let mut remaining = gated.operations.iter();
        gates(gated).len() > gates(plain).len() && plain.operations.iter().all(|call| remaining.any(|it| it == call))
    };
    has_same_form(old, new) && is_at_gate && (includes(new, old) || includes(old, new))
}

fn has_same_form(old: &HandlerCode, new: &HandlerCode) -> bool {
    old.is_flow == new.is_flow && old.is_shared == new.is_shared
}

/// Returns the number of operations before the first difference.
fn common_operations(old: &HandlerCode, new: &HandlerCode) -> usize {
    old.operations.iter().zip(&new.operations).take_while(|(old, new)| old == new).count()
}
