//! Passes the callbacks of handlers on Abide to the invocations that wait for them on Restate.
//!
//! Without this, a workflow on Restate would wait for a promise or an awakeable, while its callback waits for the end
//! of that workflow.

use std::collections::{HashMap, HashSet};

use abide_inspect::IMPORT_CALLS_PER_KEY_MAX;
use abide_model::command::{Access, Invoke, Target};
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::import::{ImportPage, ImportedKey};
use abide_model::protocol::scope::Scope;
use abide_model::protocol::{Notification, NotificationId, NotificationResult, SIGNAL_CANCEL};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ureq::http::Method;

use super::cluster::is_passing;
use super::restate::{Restate, invalid};
use super::row::RELAYED_PREFIX;
use super::signals;
use crate::context::CliContext;
use crate::error::CliError;
use crate::text::clean;

/// The headers that describe one request, and those that the platform sets.
const DROPPED_HEADERS: [&str; 5] = ["content-length", "transfer-encoding", "host", "x-abide-", "x-restate-"];

/// Whether Restate has accepted each callback, by its invocation and its position there.
type Deliveries = HashMap<(Bytes, usize), bool>;

pub(super) struct Relay<'a> {
    restate: &'a Restate,
    context: &'a CliContext,
    /// The callbacks that this run has tried and Abide still lists. A later run repeats them without an effect.
    tried: Deliveries,
}

impl<'a> Relay<'a> {
    pub(super) fn new(restate: &'a Restate, context: &'a CliContext) -> Self {
        Self { restate, context, tried: Deliveries::new() }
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
        for call in without_gaps(&listed.held_calls) {
            let target = call.target.clone().unwrap_or_default();
            let object = object_of(&target);
            let is_exclusive = target.access() != Access::Shared;
            if !busy.contains(&object) || (is_exclusive && blocked.contains(&object)) {
                continue;
            }
            let is_accepted = self.once(&mut tried, (call.id.clone(), 0), &target, || self.send_call(call, &object))?;
            // Later calls must not overtake a refused one.
            blocked.extend((is_exclusive && !is_accepted).then_some(object));
        }
        for link in &listed.links {
            let id = &link.row.source_id;
            for (position, signal) in (1..).zip(&link.signals) {
                self.once(&mut tried, (link.id.clone(), position), id, || self.send_signal(id, signal))?;
            }
        }
        let new = tried.keys().filter(|callback| !self.tried.contains_key(callback)).count();
        self.tried = tried;
        Ok(new)
    }

    fn once(
        &self,
        tried: &mut Deliveries,
        callback: (Bytes, usize),
        receiver: &dyn std::fmt::Display,
        send: impl FnOnce() -> Result<(), CliError>,
    ) -> Result<bool, CliError> {
        let is_accepted = match self.tried.get(&callback).map_or_else(|| send().map(|()| true), |known| Ok(*known)) {
            Err(error) if is_passing(&error) => return Err(error),
            Err(error) => {
                self.context.output.note(&clean(&format!("Cannot pass a callback on to {receiver}: {error}")));
                false
            }
            Ok(is_accepted) => is_accepted,
        };
        tried.insert(callback, is_accepted);
        Ok(is_accepted)
    }

    /// The call parks on Restate. A pass then recognises it by its idempotency key.
    fn send_call(&self, call: &Invoke, object: &ImportedKey) -> Result<(), CliError> {
        let (Some(id), Some(target)) = (call.id(), &call.target) else { return Ok(()) };
        let (scope, key) = match Scope::split(&object.key) {
            Some((scope, key)) => (format!("/scope/{}", scope.name()), key),
            None => (String::new(), object.key.as_str()),
        };
        let [service, key, handler] =
            [&*target.service, key, &*target.handler].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
        let idempotency_key = format!("{RELAYED_PREFIX}{id}");
        // The run of a workflow has the same id on both servers.
        let mut headers =
            Vec::from_iter(target.run_object().is_none().then_some(["idempotency-key", &idempotency_key]));
        let is_kept = |name: &str| DROPPED_HEADERS.iter().all(|dropped| !name.to_lowercase().starts_with(dropped));
        headers.extend(call.headers.iter().filter(|it| is_kept(&it.key)).map(|it| [&*it.key, &*it.value]));
        if !call.input.is_empty() && headers.iter().all(|[name, _]| !name.eq_ignore_ascii_case("content-type")) {
            headers.push(["content-type", "application/json"]);
        }
        let path = format!("/restate{scope}/send/{service}/{key}/{handler}");
        self.restate.ingress(&Method::POST, &path, &headers, &call.input)?.success().map(drop)
    }

    /// A second cancellation would abort the compensation.
    fn cancel_once(&self, id: &str) -> Result<(), CliError> {
        if !signals::is_cancelled(self.restate, id)? {
            self.restate.order(id, "cancel")?;
        }
        Ok(())
    }

    fn send_signal(&self, id: &str, signal: &Notification) -> Result<(), CliError> {
        let invocation: InvocationId = id.parse().map_err(invalid)?;
        let awakeable = match signal.id {
            Some(NotificationId::SignalIndex(SIGNAL_CANCEL)) => return self.cancel_once(id),
            Some(NotificationId::SignalIndex(signal)) => AwakeableId { invocation, token: None, signal },
            _ => return Err(CliError::Local("Restate has no route for a named signal".to_owned())),
        };
        let (verb, body): (_, &[u8]) = match &signal.result {
            Some(NotificationResult::Failure(failure)) => ("reject", failure.message.as_bytes()),
            Some(NotificationResult::Value(value)) => ("resolve", &value.content),
            _ => ("resolve", &[]),
        };
        let path = format!("/restate/awakeables/{awakeable}/{verb}");
        self.restate.ingress(&Method::POST, &path, &[], body)?.success().map(drop)
    }
}

fn object_of(target: &Target) -> ImportedKey {
    ImportedKey { service: target.service.clone(), key: target.key.clone().unwrap_or_default() }
}

/// Leaves out the calls that only a page's end has brought into the list. An exclusive one could overtake others, and
/// any one would count as cancelled once that end moves.
fn without_gaps(calls: &[Invoke]) -> impl Iterator<Item = &Invoke> {
    let mut shared_counts = HashMap::<ImportedKey, usize>::new();
    let mut exclusive_counts = shared_counts.clone();
    calls.iter().filter(move |call| {
        let Some(target) = &call.target else { return true };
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
            Invoke { target: Some(target), ..Invoke::default() }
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
