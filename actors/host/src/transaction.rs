//! Converts the parts of a transaction into the invocation of its first part.

use std::sync::Arc;

use abide_model::command::{Access, Form, Invoke, Target};
use abide_model::error::{INVALID_REQUEST, NOT_FOUND};
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::Failure;
use abide_model::protocol::scope::Scope;
use abide_model::trace::set_traceparent;
use abide_model::transaction::{HANDLER, PartAddress, PartLink, PartRequest, SERVICE, idempotent_id, key_order};
use abide_sdk::Registry;
use abide_sdk::host::Executable;
use abide_sdk::service::Kind;
use bytes::Bytes;

use crate::admission::{self, HandlerRequest, Retention};

/// The parts of a valid transaction, in key order.
pub struct TransactionPlan(Vec<PlannedPart>);

/// A part whose handler this node has.
pub struct PlannedPart {
    pub position: u32,
    pub request: PartRequest,
    pub service: Arc<dyn Executable>,
    /// The index of the handler.
    pub handler: usize,
}

impl PlannedPart {
    fn new(registry: &Registry, position: u32, request: PartRequest) -> Result<Self, Failure> {
        let (service, handler) = registry
            .handler(&request.service, &request.handler)
            .map_err(|unknown| Failure::coded(404, NOT_FOUND, unknown.to_string()).in_part(position, &request))?;
        let part = Self { position, request, service, handler };
        match obstacle(&*part.service, handler) {
            Some(reason) => Err(part.invalid(reason)),
            None => Ok(part),
        }
    }

    fn invalid(&self, reason: impl Into<String>) -> Failure {
        Failure::coded(400, INVALID_REQUEST, reason).in_part(self.position, &self.request)
    }

    fn key_order(&self) -> impl Ord + '_ {
        key_order(&self.service.descriptor().name, &self.request.key)
    }

    fn with_stored_names(&self) -> PartRequest {
        let PartAddress { service, key, handler, .. } = self.address(Bytes::new());
        PartRequest { service, key, handler, input: self.request.input.clone() }
    }

    fn scope(&self) -> Option<Scope<'_>> {
        Scope::split(&self.request.key).map(|(scope, _)| scope)
    }

    fn address(&self, id: Bytes) -> PartAddress {
        let descriptor = self.service.descriptor();
        PartAddress {
            id,
            position: self.position,
            service: descriptor.name.clone(),
            key: self.request.key.clone(),
            handler: descriptor.handlers[self.handler].name.clone(),
        }
    }

    fn admit(
        &self,
        request: HandlerRequest,
        kept: Retention,
        now: Millis,
        draw: impl Fn() -> u128,
    ) -> Result<(InvocationId, Invoke), Failure> {
        let options = self.service.descriptor().options_of(self.handler);
        let request =
            HandlerRequest { key: Some(self.request.key.clone()), input: self.request.input.clone(), ..request };
        let (id, mut invoke) = admission::admit(&*self.service, self.handler, &options, request, kept, now, draw)
            .map_err(|error| Failure::from(error).in_part(self.position, &self.request))?;
        // A read takes the key too, so that nothing changes its object before the later parts have run.
        invoke.target.get_or_insert_default().set_access(Access::Exclusive);
        Ok((id, invoke))
    }
}

/// Returns the reason why the handler at index `handler` cannot be a part.
#[must_use]
pub fn obstacle(service: &dyn Executable, handler: usize) -> Option<&'static str> {
    let descriptor = service.descriptor();
    if service.remote().is_some() {
        Some("a handler of a deployment cannot be a part of a transaction")
    } else if descriptor.kind != Kind::Object {
        Some("only handlers of objects can be parts of a transaction, not those of services or workflows")
    } else if descriptor.handlers[handler].form != Form::Turn {
        Some("a flow cannot be a part of a transaction: use a handler without `async`")
    } else {
        None
    }
}

impl TransactionPlan {
    /// Resolves and sorts the output of [`abide_model::transaction::parse`].
    ///
    /// # Errors
    /// A failure that names the part, with status 404 for an unknown handler and 400 otherwise.
    pub fn new(registry: &Registry, requests: Vec<PartRequest>) -> Result<Self, Failure> {
        let parts = (0..).zip(requests).map(|(position, request)| PlannedPart::new(registry, position, request));
        let mut parts = parts.collect::<Result<Vec<_>, _>>()?;
        parts.sort_by(|a, b| a.key_order().cmp(&b.key_order()));
        for (earlier, part) in parts.iter().zip(parts.iter().skip(1)) {
            let other = earlier.position;
            if earlier.key_order() == part.key_order() {
                return Err(part.invalid(format!("part {other} has the same object: name each object once")));
            }
            if earlier.scope() != part.scope() {
                return Err(part.invalid(format!("part {other} has another scope: all parts share one")));
            }
        }
        Ok(Self(parts))
    }

    #[must_use]
    pub fn parts(&self) -> &[PlannedPart] {
        &self.0
    }

    /// Like [`admission::admit`]. The key and the input of `request` are ignored.
    ///
    /// # Errors
    /// A failure that names the part that a single call would refuse.
    pub fn admit(
        &self,
        request: HandlerRequest,
        kept: Retention,
        now: Millis,
        draw: impl Fn() -> u128,
    ) -> Result<(InvocationId, Invoke), Failure> {
        let (first, later) = self.0.split_first().ok_or_else(|| Failure::new(400, "the transaction has no parts"))?;
        let mut link = PartLink { position: first.position, ..PartLink::default() };
        let mut parts = Vec::with_capacity(later.len());
        for part in later {
            // The headers can select a priority. Each part inherits them from its predecessor, so they are stored once.
            let own = HandlerRequest { headers: request.headers.clone(), ..HandlerRequest::default() };
            let (_, invoke) = part.admit(own, kept, now, &draw)?;
            link.later.push(part.address(invoke.id.clone()));
            // A redrive uses the id again, so no record of it may stay.
            parts.push(Invoke { headers: Vec::new(), journal_retention_ms: 0, ..invoke });
        }
        let (mut id, mut invoke) = first.admit(request, kept, now, &draw)?;
        if let Some(given) = &invoke.idempotency_key {
            id = idempotent_id(self.0.iter().map(PlannedPart::with_stored_names).collect(), given);
            invoke.id = Bytes::copy_from_slice(&id.to_bytes());
            set_traceparent(id, &mut invoke.headers);
        }
        invoke.target.get_or_insert_default().part = Some(Box::new(link));
        invoke.parts = parts;
        Ok((id, invoke))
    }
}

/// Returns an invocation that the machine refuses with `failure`.
pub(crate) fn refused(id: InvocationId, failure: Failure) -> Invoke {
    let part = Some(Box::new(PartLink { refusal: Some(failure), ..PartLink::default() }));
    let target = Target { service: SERVICE.to_owned(), handler: HANDLER.to_owned(), part, ..Target::default() };
    Invoke { id: Bytes::copy_from_slice(&id.to_bytes()), target: Some(target), ..Invoke::default() }
}
