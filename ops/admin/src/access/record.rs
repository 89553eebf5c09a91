//! Builds the audit entry and the log line of a request.

use std::net::IpAddr;
use std::sync::Arc;

use abide_access::{AuditEvent, Authenticator, Denial};
use abide_api::{ClientAddr, Identity, Role, input};
use abide_model::access::AuditClass;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use serde_json::value::RawValue;

use super::rule::AccessRule;

/// The status of a request whose client left before the response. The request may have taken effect.
const CLIENT_CLOSED: u16 = 499;

/// The fields of request bodies that name the subject of a change, by path prefix. None holds a payload or a secret.
const SUBJECTS: &[(&str, &[&str])] = &[
    ("/tokens", &["name", "role", "expires", "claims", "services", "key_prefixes"]),
    ("/deployments", &["uri", "dry_run"]),
    ("/erasures", &["service"]),
    ("/holds/", &["service", "key", "handler", "invocation"]),
    ("/indexes/", &["fields", "counted", "public"]),
    ("/internal/", &["dry_run", "filter", "invocation_ids"]),
    ("/services/", &["key", "object_key", "public"]),
    ("/schedules/", &["service", "key", "handler"]),
    ("/cluster/", &["value", "node", "partition"]),
    ("/quotas/", &["requests_per_second", "stored_bytes"]),
];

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
}

impl<'a> RequestRecord<'a> {
    pub(super) fn new(access: &'a Authenticator, head: &Parts, rule: &AccessRule) -> Self {
        let known = rule.route.filter(|_| rule.is_change()).map(|route| route.query).unwrap_or_default();
        let given = known.iter().filter_map(|(name, _)| {
            Some(format!("{name}={}", abide_engine::delay::parameter(head.uri.query()?, name)?))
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
            status: CLIENT_CLOSED,
        }
    }

    pub(super) fn identify(&mut self, identity: &Arc<Identity>) {
        self.identity = Some(Arc::clone(identity));
    }

    pub(super) fn refuse(mut self, denial: &Denial) {
        self.class = Some(if self.identity.is_some() { AuditClass::Access } else { AuditClass::Anonymous });
        self.detail = Some(denial.message.clone());
        self.status = denial.status.as_u16();
    }

    /// Marks the start of the handler.
    pub(super) fn begin(&mut self, rule: &AccessRule, body: &[u8]) {
        let may_read = self.identity.as_ref().is_some_and(|identity| identity.role.includes(Role::Read));
        if rule.is_change() {
            let is_admin = rule.role == Some(Role::Admin);
            self.class = Some(if is_admin { AuditClass::Administration } else { AuditClass::Operation });
            self.detail = rule.route.and_then(|route| subject(route.path, body));
            // This line remains if the node dies between the change and its audit entry.
            let by = self.identity.as_ref().map(|identity| identity.name.as_str());
            tracing::info!(method = %self.method, path = self.path, by, "an order begins");
        } else if may_read && rule.shows_payloads() {
            self.class = Some(AuditClass::Access);
        }
    }

    pub(super) fn finish(mut self, status: StatusCode) {
        self.status = status.as_u16();
    }
}

impl Drop for RequestRecord<'_> {
    fn drop(&mut self) {
        let Some(class) = self.class else { return };
        let identity = self.identity.as_deref();
        let detail = self.detail.as_deref();
        let method = self.method.as_str();
        let status = self.status;
        if class <= AuditClass::Operation {
            let by = identity.map(|identity| identity.name.as_str());
            tracing::info!(%method, path = self.path, status, by, "an operator's order");
        }
        let path = if self.query.is_empty() { &self.path } else { &format!("{}?{}", self.path, self.query) };
        self.access.record(&AuditEvent { class, identity, address: self.address, method, path, detail, status });
    }
}

fn subject(path: &str, body: &[u8]) -> Option<String> {
    let (_, names) = SUBJECTS.iter().find(|(prefix, _)| path.starts_with(prefix))?;
    let fields: std::collections::BTreeMap<String, &RawValue> =
        serde_json::from_slice(input::json_body(body).ok()?).ok()?;
    let given = names.iter().filter_map(|name| {
        let value = fields.get(*name)?.get();
        // A URI may carry a password or a key.
        let value = if *name == "uri" && value.contains(['@', '?']) { "*****" } else { value };
        (!matches!(value, "null" | "[]")).then(|| format!("{name}={value}"))
    });
    Some(given.collect::<Vec<_>>().join(" ")).filter(|subject| !subject.is_empty())
}
