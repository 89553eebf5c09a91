//! Builds the audit entry and the log line of a request.

use std::net::IpAddr;
use std::sync::Arc;

use abide_access::{AuditEvent, Authenticator, Denial, KeyPath};
use abide_api::{ClientAddr, Identity, Role, input};
use abide_model::access::AuditClass;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use serde_json::value::RawValue;

use super::rule::AccessRule;

/// The query parameters that are recorded without their values. These may encode a key, so an erasure could miss it.
const UNRECORDED_VALUES: [&str; 2] = ["after", "idempotency_key"];

/// Records its request when dropped, so that closing the connection does not evade the audit.
pub(super) struct RequestRecord<'a> {
    access: &'a Authenticator,
    /// `None` if the request is not recorded.
    class: Option<AuditClass>,
    identity: Option<Arc<Identity>>,
    address: Option<IpAddr>,
    method: Method,
    path: String,
    /// The parameters that the route of a change knows. Others might hold secrets.
    query: String,
    detail: Option<String>,
    status: u16,
    /// Set once the start of a change is recorded.
    request: Option<u64>,
}

impl<'a> RequestRecord<'a> {
    pub(super) fn new(access: &'a Authenticator, head: &Parts, rule: &AccessRule) -> Self {
        let known = rule.route.filter(|_| rule.is_change()).map(|route| route.query).unwrap_or_default();
        let given = known.iter().filter_map(|(name, _)| {
            let value = abide_engine::delay::parameter(head.uri.query()?, name)?;
            let recorded = if UNRECORDED_VALUES.contains(name) { KeyPath::REPEATED } else { &value };
            Some(format!("{name}={recorded}"))
        });
        Self {
            access,
            class: None,
            identity: None,
            address: head.extensions.get::<ClientAddr>().map(|client| client.0),
            method: head.method.clone(),
            path: abide_access::mask(head.uri.path()),
            query: given.collect::<Vec<_>>().join("&"),
            detail: None,
            status: AuditEvent::NO_RESPONSE,
            request: None,
        }
    }

    pub(super) fn identify(&mut self, identity: &Arc<Identity>) {
        self.identity = Some(Arc::clone(identity));
    }

    pub(super) async fn refuse(mut self, denial: &Denial) {
        self.class = Some(if self.identity.is_some() { AuditClass::Access } else { AuditClass::Anonymous });
        self.detail = Some(denial.message.clone());
        self.finish(denial.status).await;
    }

    /// Marks the start of the handler. The entry of a change is stored first, so that a crash cannot lose it.
    pub(super) async fn begin(&mut self, rule: &AccessRule, body: &[u8]) {
        let may_read = self.identity.as_ref().is_some_and(|identity| identity.role.includes(Role::Read));
        if rule.is_change() {
            let is_admin = rule.role == Some(Role::Admin);
            self.class = Some(if is_admin { AuditClass::Administration } else { AuditClass::Operation });
            self.detail = rule.route.and_then(|route| subject(route.audited_fields, body));
            let by = self.identity.as_ref().map(|identity| identity.name.as_str());
            tracing::info!(method = %self.method, path = self.path, by, "an order begins");
            self.request = self.event(&self.target()).map(|event| self.access.record_early(&event));
            if self.request.is_some() && !self.access.try_flush_audit().await {
                tracing::warn!(method = %self.method, path = self.path, by, "an order begins before its audit entry is stored");
            }
        } else if may_read && rule.shows_payloads() {
            self.class = Some(AuditClass::Access);
        }
    }

    /// Marks the end of the handler. A read or a refusal waits for its entry before it reveals anything.
    pub(super) async fn finish(mut self, status: StatusCode) {
        self.status = status.as_u16();
        if self.class < Some(AuditClass::Access) {
            return;
        }
        let access = self.access;
        let identity = self.identity.clone();
        let method = self.method.clone();
        let path = self.path.clone();
        drop(self);
        // Anonymous clients must not be able to fill the node's log.
        if !access.try_flush_audit().await
            && let Some(identity) = identity
        {
            let status = status.as_u16();
            tracing::warn!(%method, path, status, by = identity.name, "the audit entry is not stored yet");
        }
    }

    fn target(&self) -> String {
        if self.query.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, self.query) }
    }

    fn event<'e>(&'e self, path: &'e str) -> Option<AuditEvent<'e>> {
        Some(AuditEvent {
            class: self.class?,
            identity: self.identity.as_deref(),
            address: self.address,
            method: self.method.as_str(),
            path,
            detail: self.detail.as_deref(),
            status: self.status,
        })
    }
}

impl Drop for RequestRecord<'_> {
    fn drop(&mut self) {
        let target = self.target();
        let Some(event) = self.event(&target) else { return };
        if event.class <= AuditClass::Operation {
            let by = event.identity.map(|identity| identity.name.as_str());
            tracing::info!(method = %self.method, path = self.path, status = self.status, by, "an operator's order");
        }
        self.access.record_part(&event, self.request);
    }
}

fn subject(names: &[&str], body: &[u8]) -> Option<String> {
    if names.is_empty() {
        return None;
    }
    let body = input::json_body(body).ok()?;
    let items: Vec<std::collections::BTreeMap<String, &RawValue>> =
        serde_json::from_slice(body).map(|one| vec![one]).or_else(|_| serde_json::from_slice(body)).ok()?;
    let places = items.iter().flat_map(|fields| names.iter().map(move |name| (fields, name)));
    let given = places.filter_map(|(fields, name)| {
        let value = fields.get(*name)?.get();
        // A URI may carry a password or a key.
        let value = if *name == "uri" && value.contains(['@', '?']) { "*****" } else { value };
        (!matches!(value, "null" | "[]")).then(|| format!("{name}={value}"))
    });
    Some(given.collect::<Vec<_>>().join(" ")).filter(|subject| !subject.is_empty())
}
