//! Checks values from outside against the Rust types that will read them, before they enter the log.
//!
//! Services of deployments choose their own encodings, so their values are not checked.

use std::time::Duration;

use abide_api::input::json_body;
use abide_api::{Binary, Recording};
use abide_host::Refusal;
use abide_host::containment::CheckError;
use abide_macros::boxed;
use abide_model::collection::{CollectionId, EntryEdit};
use abide_model::command::StateEdit;
use abide_model::hold::{CodePhase, CodeSite};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::protocol::credentials::MASK;
use abide_model::protocol::{Input, SignalId, SignalResult};
use abide_model::table::Journals;
use abide_model::view::View as _;
use abide_sdk::Registry;
use abide_sdk::host::{EntryFit, Executable, collection_fields};
use abide_sdk::service::Fields;
use bytes::Bytes;
use serde::de::IgnoredAny;
use subtle::ConstantTimeEq as _;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::read::PartitionReader;
use super::route::RequestRouter;
use super::{Inspection, replay};
use crate::clock;
use crate::request::EngineError;

/// Longest time spent on finding the type of an awakeable or signal. After that, any JSON is accepted.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Most journal pages that are replayed for an operator's answer. The holder of an awakeable's id gets one page.
const OPERATOR_PAGES_MAX: usize = 16;

/// Runs the types of the bound code on edits and on the values of awakeables and signals.
#[derive(Clone)]
pub struct Validator {
    router: RequestRouter,
    reader: PartitionReader,
    inspection: Inspection,
    registry: Registry,
}

impl Validator {
    pub(super) fn new(
        router: RequestRouter,
        reader: PartitionReader,
        inspection: Inspection,
        registry: Registry,
    ) -> Self {
        Self { router, reader, inspection, registry }
    }

    /// Runs the code of a bound type on a watched thread. Returns `None` if it panics.
    ///
    /// # Errors
    /// [`EngineError::Refused`] if that code is quarantined or stuck.
    pub async fn run_user_code<T: Send + 'static>(
        &self,
        site: CodeSite<'_>,
        code: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, EngineError> {
        let site = CodeSite { service: self.registry.stored_name(site.service), ..site };
        match self.router.host().containment().check(site, CodePhase::Check, code).await {
            Ok(result) => Ok(Some(result)),
            Err(CheckError::Panicked) => Ok(None),
            Err(CheckError::Refused(refusal)) => Err(refusal.into()),
        }
    }

    /// Checks that the object's type can read its current state after `edit`, and knows every field that the edit sets.
    ///
    /// # Errors
    /// [`EngineError::Invalid`] with the name of the field; [`EngineError::Refused`].
    #[boxed]
    pub async fn check_edit(&self, object: &ObjectId, edit: &StateEdit) -> Result<(), EngineError> {
        // Removing all state is the last resort for a broken object, so it needs no check.
        let is_reset = edit.replace && edit.changes.is_empty();
        let code = self.registry.get(&object.service).filter(|code| !is_reset && code.remote().is_none());
        let Some(code) = code else { return Ok(()) };
        let stored = self.inspection.state(object.clone()).await?.fields;
        let edit = edit.clone();
        let check = move || abide_sdk::host::validate_edit(code.as_ref(), &stored, &edit);
        let checked = self.run_user_code(CodeSite::of_object(object), check).await?;
        checked.ok_or(Refusal::ShuttingDown)?.map_err(|error| EngineError::invalid(error.to_string()))
    }

    /// Checks that the object's type can read the entries that `edit` sets.
    pub(super) async fn check_entries(&self, object: &ObjectId, edit: EntryEdit) -> Result<(), EngineError> {
        let Some(code) = self.registry.get(&object.service).filter(|code| code.remote().is_none()) else {
            return Ok(());
        };
        let stored = self.inspection.state(object.clone()).await?.fields;
        let check = move || entries_fit(code.as_ref(), &stored, &edit);
        let checked = self.run_user_code(CodeSite::of_object(object), check).await?;
        let checked = checked.unwrap_or_else(|| Err("the code that reads the entries panicked".to_owned()));
        checked.map_err(EngineError::invalid)
    }

    /// Checks that flow `id` can read `result` from an awakeable or signal. Operators need no `token`. Removes a
    /// byte-order mark from the value for a native flow.
    pub(super) async fn check_answer(
        &self,
        id: InvocationId,
        signal: SignalId,
        token: Option<Bytes>,
        result: &mut SignalResult,
    ) -> Result<(), EngineError> {
        let body = match result {
            SignalResult::Value(value) => value.content.clone(),
            SignalResult::Void(_) => Bytes::new(),
            SignalResult::Failure(_) => return Ok(()),
        };
        let remedy = match signal {
            SignalId::Index(_) => "the awakeable stays open",
            SignalId::Name(_) => "the flow still waits for the signal",
        };
        let validator = self.clone();
        let check = async move {
            let found = timeout(CHECK_TIMEOUT, validator.check_body(id, signal, token, body.clone())).await;
            match found.unwrap_or_else(|_| Err(Refusal::NotLeader.into())) {
                Ok(checked) => checked.map_err(|reason| EngineError::invalid(format!("{reason}; {remedy}"))),
                // Unlike this read, the completion itself waits for a leader.
                Err(refused) => check_json(&body).ok().filter(|json| *json == body).ok_or(refused),
            }
        };
        let accepted = match self.router.peers() {
            // The check needs Tokio's timers, and an embedded client may use another executor.
            Some(peers) if Handle::try_current().is_err() => {
                let (sender, receiver) = oneshot::channel();
                peers.runtime.spawn(async move { drop(sender.send(check.await)) });
                receiver.await.map_err(|_| Refusal::ShuttingDown)?
            }
            _ => check.await,
        }?;
        if let SignalResult::Value(value) = result {
            value.content = accepted;
        }
        Ok(())
    }

    /// Returns the body to deliver, or the reason for refusing it. Only the flow's code knows the type, so this replays
    /// its journal.
    async fn check_body(
        &self,
        id: InvocationId,
        signal: SignalId,
        token: Option<Bytes>,
        body: Bytes,
    ) -> Result<Result<Bytes, String>, EngineError> {
        let pages_max = if token.is_none() { OPERATOR_PAGES_MAX } else { 1 };
        let Some(flow) = self.addressed_flow(id, token).await? else { return Ok(Ok(body)) };
        let Ok(code) = replay::code(&self.registry, &flow) else { return Ok(check_json(&body)) };
        if code.remote().is_some() {
            return Ok(Ok(body));
        }
        // State first: a newer journal restores the fields that the flow has changed, but an older one does not.
        let fields = match flow.key {
            Some(key) => self.inspection.state(ObjectId { service: flow.service, key }).await?.fields,
            None => Default::default(),
        };
        let Some(mut flow) = self.unmasked_flow(id, pages_max).await? else { return Ok(check_json(&body)) };
        let body = check_json(&body).unwrap_or(body);
        let value = body.clone();
        let now = clock::now();
        let Recording { service, handler, key, .. } = &flow;
        let [service, handler, key] = [service.clone(), handler.clone(), key.clone().unwrap_or_default()];
        let site = CodeSite { service: &service, handler: &handler, key: &key, invocation: Some(id) };
        let typed = self.run_user_code(site, move || {
            flow.state = fields.into_iter().map(|(field, value)| (field, Binary(value.into()))).collect();
            let attempt = replay::attempt(&code, &flow, now).ok()?;
            abide_host::replayed_metrics::without_replays(|| match signal {
                SignalId::Index(number) => attempt.check_awakeable(number, &value),
                SignalId::Name(name) => attempt.check_signal(name, &value),
            })
        });
        Ok(match typed.await?.flatten() {
            Some(Ok(())) => Ok(body),
            Some(Err(reason)) => {
                check_json(&body).and(Err(format!("the value does not fit the awaited type: {reason}")))
            }
            None => check_json(&body),
        })
    }

    /// Returns the flow with its stored journal, if that fits in `pages_max` pages. The flow may verify a credential,
    /// so none is masked. Never show the result to a client.
    async fn unmasked_flow(&self, id: InvocationId, pages_max: usize) -> Result<Option<Recording>, EngineError> {
        let mut journal = Vec::new();
        let mut from = 0;
        for _ in 0..pages_max {
            let Some((mut page, next)) = self.unmasked_page(id, from).await? else { break };
            journal.append(&mut page.journal);
            let Some(next) = next else { return Ok(Some(Recording { journal, ..page })) };
            from = next;
        }
        Ok(None)
    }

    async fn unmasked_page(
        &self,
        id: InvocationId,
        from: u32,
    ) -> Result<Option<(Recording, Option<u32>)>, EngineError> {
        self.reader
            .inspect(self.router.partition(id), move |view| {
                let Some((mut flow, next)) = abide_inspect::recording(view, id, from)? else { return Ok(None) };
                let mask = MASK.as_bytes();
                for (index, entry) in (from..).zip(&mut flow.journal) {
                    // Read only masked entries again, because the view may be remote.
                    if entry.payload.0.windows(mask.len()).any(|bytes| bytes == mask) {
                        let Some(row) = view.get::<Journals>(&(id, index))? else { return Ok(None) };
                        entry.payload = Binary(row.message().payload.to_vec());
                    }
                }
                Ok(Some((flow, next)))
            })
            .await
    }

    /// Returns the flow without its journal. A wrong token finds none, so it reveals nothing and starts no replay.
    async fn addressed_flow(&self, id: InvocationId, token: Option<Bytes>) -> Result<Option<Recording>, EngineError> {
        self.reader
            .inspect(self.router.partition(id), move |view| {
                let Some((flow, _)) = abide_inspect::recording(view, id, u32::MAX)? else { return Ok(None) };
                let Some(input) = view.get::<Journals>(&(id, 0))? else { return Ok(None) };
                let expected = input.message().decode::<Input>()?.awakeable_token;
                Ok(token.is_none_or(|token| expected.is_empty() || bool::from(expected.ct_eq(&token))).then_some(flow))
            })
            .await
    }
}

/// Accepts any entry if the code does not load the collection, so that an operator can repair one thing at a time.
fn entries_fit(code: &dyn Executable, stored: &Fields, edit: &EntryEdit) -> Result<(), String> {
    let id = stored.get(&edit.field).and_then(|value| CollectionId::referred_by(value));
    let collections = collection_fields(code, stored).unwrap_or_default();
    let Some(collection) = collections.iter().find(|collection| id.is_some() && collection.id == id) else {
        return Ok(());
    };
    for (place, entry) in edit.entries.iter().enumerate() {
        let Some(value) = &entry.value else { continue };
        let reason = match collection.check(&entry.key, value) {
            EntryFit::Fits => continue,
            EntryFit::UnreadableKey(reason) => format!("the key does not fit: {reason}"),
            EntryFit::ChangedKey => "the code writes this key in another form".to_owned(),
            EntryFit::UnreadableValue(reason) => format!("the value does not fit: {reason}"),
            EntryFit::DroppedMembers(paths) => format!("the value's type has no member `{}`", paths.join("`, `")),
        };
        return Err(format!("field `{}`, change {}: {reason}", edit.field, place + 1));
    }
    Ok(())
}

/// Returns `body` without a byte-order mark if it is JSON. An empty body stands for `null`.
fn check_json(body: &Bytes) -> Result<Bytes, String> {
    let json = json_body(body)?;
    if !json.is_empty() {
        serde_json::from_slice::<IgnoredAny>(json).map_err(|error| format!("the body is not JSON: {error}"))?;
    }
    Ok(body.slice_ref(json))
}
