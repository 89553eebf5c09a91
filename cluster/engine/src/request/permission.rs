//! Decides which handlers and keys an identity may call.

use abide_api::{Identity, Role};
use abide_model::protocol::caller;
use abide_model::protocol::{Failure, Header};
use abide_model::transaction;
use abide_sdk::Registry;
use abide_sdk::host::IndexDeclaration;
use abide_sdk::service::ServiceDescriptor;
use bytes::Bytes;

use super::anonymous;

/// The reason why an identity may not call a target.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NotPermitted(pub String);

/// The role or claim that a handler requires of its callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Requirement {
    Role(Role),
    Claim(String),
}

impl Requirement {
    /// Returns the requirement of the handler at index `handler`, or else that of its service. An `anonymous` handler
    /// inherits none.
    #[must_use]
    pub fn of(service: &ServiceDescriptor, handler: usize) -> Option<Self> {
        let own = service.handlers[handler].options.require.as_deref();
        let inherited = || service.options.require.as_deref().filter(|_| !anonymous::opens_handler(service, handler));
        own.or_else(inherited).map(Self::named)
    }

    /// Like [`Requirement::of`], for an index.
    #[must_use]
    pub(crate) fn of_index(service: &ServiceDescriptor, index: &IndexDeclaration) -> Option<Self> {
        let inherited = service.options.require.as_deref().filter(|_| !anonymous::opens_index(service, index));
        index.require.or(inherited).map(Self::named)
    }

    fn named(word: &str) -> Self {
        let word = word.trim();
        word.parse().map_or_else(|_| Self::Claim(word.to_owned()), Self::Role)
    }

    pub fn check(&self, identity: &Identity) -> Result<(), NotPermitted> {
        self.check_for("handler", identity)
    }

    /// As [`Requirement::check`], with the kind of target that the error names.
    pub(crate) fn check_for(&self, target: &str, identity: &Identity) -> Result<(), NotPermitted> {
        let (is_met, kind, word) = match self {
            Self::Role(role) => (identity.has_role(*role), "role", role.as_str()),
            Self::Claim(claim) => (identity.claims.contains(claim), "claim", claim.as_str()),
        };
        permit(is_met, || format!("the {target} requires the {kind} `{word}`, which `{}` lacks", identity.name))
    }
}

/// Adds the name, issuer and claims of `identity` to `headers`, which must not name a caller yet.
pub fn add_caller(headers: &mut Vec<Header>, identity: &Identity) {
    caller::add_claims(headers, &identity.claims);
    caller::add(headers, &identity.name, identity.issuer.as_deref());
}

/// Returns the identity of a caller that the program itself vouches for.
#[must_use]
pub fn vouched_identity(name: &str, claims: &[&str]) -> Identity {
    Identity {
        name: name.to_owned(),
        role: Role::Invoke,
        other_roles: Vec::new(),
        claims_omitted: false,
        issuer: None,
        claims: claims.iter().map(|&claim| claim.to_owned()).collect(),
        services: Vec::new(),
        key_prefixes: Vec::new(),
    }
}

/// Checks the requirement of a handler. A handler that is missing from `registry` has none.
pub fn check_handler(
    identity: &Identity,
    registry: &Registry,
    service: &str,
    handler: &str,
) -> Result<(), NotPermitted> {
    let found = registry.handler(service, handler).ok();
    let requirement = found.and_then(|(service, number)| Requirement::of(service.descriptor(), number));
    requirement.map_or(Ok(()), |requirement| requirement.check(identity))
}

/// Like [`check_handler`], and for a transaction checks each part in `input`.
pub fn check_request(
    identity: &Identity,
    registry: &Registry,
    service: &str,
    handler: &str,
    input: &Bytes,
) -> Result<(), NotPermitted> {
    if !transaction::is_target(service, handler) {
        return check_handler(identity, registry, service, handler);
    }
    // The engine refuses an argument that does not parse.
    for (position, part) in (0..).zip(transaction::parse(input).unwrap_or_default()) {
        check_handler(identity, registry, &part.service, &part.handler)
            .map_err(|refusal| NotPermitted(Failure::new(403, refusal.0).in_part(position, &part).message))?;
    }
    Ok(())
}

pub fn check_role(identity: &Identity) -> Result<(), NotPermitted> {
    let Identity { name, role, .. } = identity;
    permit(identity.has_role(Role::Invoke), || {
        format!("the ingress requires the role `invoke`, but `{name}` has `{role}`")
    })
}

pub fn check_service(identity: &Identity, service: &str) -> Result<(), NotPermitted> {
    let Identity { name, services, .. } = identity;
    let is_allowed = services.is_empty() || services.iter().any(|allowed| allowed == service);
    permit(is_allowed, || format!("`{name}` may call only the services {services:?}"))
}

/// Checks the services and key prefixes of an identity. `key` includes its scope. The error never names the target,
/// because a request by id must not reveal it.
pub fn check_target(identity: &Identity, service: &str, key: Option<&str>) -> Result<(), NotPermitted> {
    check_service(identity, service)?;
    let Identity { name, services, key_prefixes, .. } = identity;
    let is_allowed = match key {
        _ if key_prefixes.is_empty() => true,
        Some(key) => key_prefixes.iter().any(|prefix| key.starts_with(prefix.as_str())),
        // A service without keys can reach any object, so the identity must name it.
        None => !services.is_empty(),
    };
    permit(is_allowed, || format!("`{name}` may call only keys that start with one of {key_prefixes:?}"))
}

fn permit(is_allowed: bool, reason: impl FnOnce() -> String) -> Result<(), NotPermitted> {
    if is_allowed { Ok(()) } else { Err(NotPermitted(reason())) }
}
