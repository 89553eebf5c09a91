//! Passes the callbacks of handlers on Abide to the invocations that wait for them on Restate.
//!
//! Without this, a workflow on Restate would wait for a promise or an awakeable, while its callback waits for the end
//! of that workflow.

use std::collections::{HashMap, HashSet};

use abide_inspect::IMPORT_CALLS_PER_KEY_MAX;
use abide_model::command::{Access, Invoke, Target};
use abide_model::id::InvocationId;
use abide_model::import::{AwaitingImportCall, ImportPage, ImportedKey};
use abide_model::protocol::scope::Scope;
use abide_model::protocol::{Code, Notification, OneWayCall, RawMessage, SendSignal};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ureq::http::Method;

use super::cluster::is_passing;
use super::copy::Copier;
use super::restate::Restate;
use super::row::{self, SourceInvocation};
use super::stand_in::StandIn;
use super::switch::Catalog;
use super::{courier, frame, signals};
use crate::context::CliContext;
use crate::error::CliError;
use crate::text::clean;

/// The headers that describe one request, and those that the platform sets.
const DROPPED_HEADERS: [&str; 5] = ["content-length", "transfer-encoding", "host", "x-abide-", "x-restate-"];
/// The resumption of a courier at which its failure counts as lasting.
const REPORTED_RESUMPTION: u32 = 5;

/// Whether Restate has accepted each callback, by its idempotency key.
type Deliveries = HashMap<String, bool>;

pub(super) struct Relay<'a> {
    restate: &'a Restate,
    catalog: &'a Catalog,
    stand_in: &'a StandIn,
    context: &'a CliContext,
    /// The callbacks that this run has tried and Abide still lists. A later run repeats them without an effect.
    tried: Deliveries,
    /// How often this run has resumed each unfinished courier.
    resumptions: HashMap<InvocationId, u32>,
}

impl<'a> Relay<'a> {
    pub(super) fn new(&Copier { restate, catalog, context, .. }: &Copier<'a>, stand_in: &'a StandIn) -> Self {
        Self { restate, catalog, stand_in, context, tried: Deliveries::new(), resumptions: HashMap::new() }
    }

    /// Resumes the couriers that have paused, as they do while the command is off.
    pub(super) fn resume_couriers(&mut self, couriers: &[SourceInvocation]) -> Result<(), CliError> {
        let mut resumptions = HashMap::new();
        for courier in couriers {
            let mut count = self.resumptions.get(&courier.id).copied().unwrap_or_default();
            if courier.status == "paused" {
                self.restate.order(&courier.id.to_string(), "resume")?;
                count = count.saturating_add(1);
                if count == REPORTED_RESUMPTION {
                    self.context.output.note(&format!("Cannot pass a callback on: {} fails on Restate", courier.id));
                }
            }
            resumptions.insert(courier.id, count);
        }
        self.resumptions = resumptions;
        Ok(())
    }

    /// Returns the number of new callbacks. An exclusive call for a `locked` key stays, because it would wait there too.
    pub(super) fn pass_on(
        &mut self,
        listed: &ImportPage,
        busy: &HashSet<ImportedKey>,
        locked: &HashSet<ImportedKey>,
    ) -> Result<usize, CliError> {
        let mut tried = Deliveries::new();
        let mut blocked = locked.clone();
        for held in without_gaps(&listed.held_calls) {
            let Some(key) = row::relay_key(held) else { continue };
            let call = &held.invoke;
            let target = call.target.clone().unwrap_or_default();
            let object = object_of(&target);
            let is_exclusive = target.access() != Access::Shared;
            if !busy.contains(&object) || (is_exclusive && blocked.contains(&object)) {
                continue;
            }
            let subject = format_args!("a call of {target}, so it runs once its key has moved");
            let is_accepted = self.once(&mut tried, &key, &subject, || self.send_call(call, &object, &key))?;
            // Later calls must not overtake a refused one.
            blocked.extend((is_exclusive && !is_accepted).then_some(object));
        }
        for link in &listed.links {
            let id = &link.row.source_id;
            for (position, signal) in (1..).zip(&link.signals) {
                let key = format!("{id}:{}:{position}", link.incarnation);
                self.once(&mut tried, &key, &format_args!("a signal for {id}"), || self.send_signal(id, signal, &key))?;
            }
            if link.row.is_killed {
                let kill = || self.restate.order(id, "kill").map(drop);
                self.once(&mut tried, id, &format_args!("the kill of {id}"), kill)?;
            }
        }
        let new = tried.keys().filter(|callback| !self.tried.contains_key(*callback)).count();
        self.tried = tried;
        Ok(new)
    }

    fn once(
        &self,
        tried: &mut Deliveries,
        callback: &str,
        subject: &dyn std::fmt::Display,
        send: impl FnOnce() -> Result<(), CliError>,
    ) -> Result<bool, CliError> {
        let is_accepted = match self.tried.get(callback).map_or_else(|| send().map(|()| true), |known| Ok(*known)) {
            Err(error) if is_passing(&error) => return Err(error),
            Err(error) => {
                self.context.output.note(&clean(&format!("Restate does not accept {subject}: {error}")));
                false
            }
            Ok(is_accepted) => is_accepted,
        };
        tried.insert(callback.to_owned(), is_accepted);
        Ok(is_accepted)
    }

    /// The call parks on Restate. A pass then recognises it by its idempotency key.
    fn send_call(&self, call: &Invoke, object: &ImportedKey, idempotency_key: &str) -> Result<(), CliError> {
        let Some(target) = &call.target else { return Ok(()) };
        if self.catalog.access(&target.service, &target.handler).is_none() {
            return Err(CliError::Local("Restate does not have this handler".to_owned()));
        }
        let is_kept = |name: &str| DROPPED_HEADERS.iter().all(|dropped| !name.to_lowercase().starts_with(dropped));
        let mut command = OneWayCall {
            service_name: target.service.clone(),
            handler_name: target.handler.clone(),
            key: object.key.clone(),
            parameter: call.input.clone(),
            headers: call.headers.iter().filter(|header| is_kept(&header.key)).cloned().collect(),
            // The run of a workflow has the same id on both servers.
            idempotency_key: target.run_object().is_none().then(|| idempotency_key.to_owned()),
            invocation_id_notification_idx: 1,
            ..OneWayCall::default()
        };
        match Scope::split(&object.key) {
            Some((scope, key)) => {
                key.clone_into(&mut command.key);
                self.send_in_scope(scope, &command)
            }
            None => {
                let receiver = format!("{}/{}", object.service, object.key);
                self.send_command(&receiver, idempotency_key, RawMessage::new(Code::ONE_WAY_CALL, &command))
            }
        }
    }

    /// Uses the ingress, because Restate may not have enabled the protocol in which a command has a scope.
    fn send_in_scope(&self, scope: Scope<'_>, call: &OneWayCall) -> Result<(), CliError> {
        let [service, key, handler] =
            [&call.service_name, &call.key, &call.handler_name].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
        let mut headers = Vec::from_iter(call.idempotency_key.as_deref().map(|key| ["idempotency-key", key]));
        headers.extend(call.headers.iter().map(|it| [&*it.key, &*it.value]));
        if !call.parameter.is_empty() && headers.iter().all(|[name, _]| !name.eq_ignore_ascii_case("content-type")) {
            headers.push(["content-type", "application/json"]);
        }
        let path = format!("/restate/scope/{}/send/{service}/{key}/{handler}", scope.name());
        self.restate.ingress(&Method::POST, &path, &headers, &call.parameter)?.success().map(drop)
    }

    fn send_signal(&self, id: &str, signal: &Notification, idempotency_key: &str) -> Result<(), CliError> {
        let Some(command) = signals::command_of(signal.clone()) else { return Ok(()) };
        let command = SendSignal { target_invocation_id: id.to_owned(), ..command };
        self.send_command(id, idempotency_key, RawMessage::new(Code::SEND_SIGNAL, &command))
    }

    fn send_command(&self, receiver: &str, idempotency_key: &str, command: RawMessage) -> Result<(), CliError> {
        let key = self.stand_in.courier_key(receiver);
        let path = format!("/restate/send/{}/{key}/{}", courier::SERVICE, courier::HANDLER);
        let headers = [["idempotency-key", idempotency_key], ["content-type", "application/octet-stream"]];
        self.restate.ingress(&Method::POST, &path, &headers, &frame::join([command]))?.success().map(drop)
    }
}

fn object_of(target: &Target) -> ImportedKey {
    ImportedKey { service: target.service.clone(), key: target.key.clone().unwrap_or_default() }
}

/// Leaves out the calls that only a page's end has brought into the list. An exclusive one could overtake others, and
/// any one would count as cancelled once that end moves.
fn without_gaps(calls: &[AwaitingImportCall]) -> impl Iterator<Item = &AwaitingImportCall> {
    let mut shared_counts = HashMap::<ImportedKey, usize>::new();
    let mut exclusive_counts = shared_counts.clone();
    calls.iter().filter(move |call| {
        let Some(target) = &call.invoke.target else { return true };
        let counts = if target.access() == Access::Shared { &mut shared_counts } else { &mut exclusive_counts };
        let count = counts.entry(object_of(target)).or_default();
        *count += 1;
        *count <= IMPORT_CALLS_PER_KEY_MAX
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_on_two_pages_passes_on_only_its_first_calls_of_each_kind() {
        let call = |key: &str, access: Access| {
            let mut target = Target { service: "Book".into(), key: Some(key.into()), ..Target::default() };
            target.set_access(access);
            AwaitingImportCall { invoke: Invoke { target: Some(target), ..Invoke::default() }, incarnation: 1 }
        };
        let mut calls = vec![call("a", Access::Exclusive); IMPORT_CALLS_PER_KEY_MAX + 3];
        calls.push(call("b", Access::Exclusive));
        calls.extend(vec![call("a", Access::Shared); IMPORT_CALLS_PER_KEY_MAX + 1]);

        let passed: Vec<_> = without_gaps(&calls).cloned().collect();

        calls.drain(..3);
        calls.pop();
        assert_eq!(passed, calls);
    }
}
