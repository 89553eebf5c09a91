//! Decides whether an outside caller may run a query.
//!
//! A query is allowed or refused as a whole. Filtering its hits would still leak the others through counts and cursors.

use abide_api::Identity;
use abide_host::containment::{CheckError, Containment};
use abide_host::peer_rules::RuleSubject;
use abide_model::error;
use abide_model::hold::{CodePhase, CodeSite};
use abide_model::index::{IndexQuery, IndexScan};
use abide_model::protocol::scope::Scope;
use abide_sdk::host::IndexDeclaration;
use abide_sdk::service::ServiceDescriptor;
use abide_sdk::{IndexRequest, Registry};

use super::{Indexes, QueryCaller, count_rejection, refused};
use crate::engine::Requester;
use crate::request::EngineError;
use crate::request::permission::{self, NotPermitted, Requirement};

/// Checks that the index is public, and that the caller's token covers all of its objects.
pub(super) fn check_index(
    registry: &Registry,
    index: &IndexDeclaration,
    query: &IndexQuery,
    identity: Option<&Identity>,
) -> Result<(), EngineError> {
    let service =
        registry.get(&index.definition.service).filter(|_| index.is_public).ok_or_else(|| not_public(query))?;
    let Some(identity) = identity else { return Ok(()) };
    check_identity(service.descriptor(), index, query, identity).map_err(|reason| {
        count_rejection("permission");
        refused(403, error::NOT_PERMITTED, reason.0)
    })
}

/// A private and an unknown index get the same error, so outside callers cannot probe for names.
pub(super) fn not_public(query: &IndexQuery) -> EngineError {
    refused(404, error::NOT_FOUND, format!("`{}` has no public index `{}`", query.service, query.index))
}

fn check_identity(
    service: &ServiceDescriptor,
    index: &IndexDeclaration,
    query: &IndexQuery,
    identity: &Identity,
) -> Result<(), NotPermitted> {
    permission::check_role(identity)?;
    let name = service.names().find(|name| permission::check_service(identity, name).is_ok());
    // The query can return any key of its scope, so a prefix must allow even the shortest one.
    let scope = query.scope.as_deref().and_then(|name| Scope::new(name).ok());
    let shortest_key = scope.map(|scope| scope.qualify("")).unwrap_or_default();
    permission::check_target(identity, name.unwrap_or(&service.name), Some(&shortest_key))?;
    Requirement::of_index(service, index).map_or(Ok(()), |required| required.check_for("index", identity))
}

/// Refuses an outside query that a rule of another node may forbid.
pub(super) fn check_peer_rules(indexes: &Indexes, query: &IndexQuery, caller: &QueryCaller) -> Result<(), EngineError> {
    let rules = indexes.0.router.host().cluster_rules().peer_rules();
    if let QueryCaller::Outside(identity) = caller
        && !rules.is_empty()
    {
        let subject =
            RuleSubject::Index { service: indexes.0.registry.stored_name(&query.service), name: &query.index };
        rules.check_all(subject, &Requester::new(identity.as_ref()).headers)?;
    }
    Ok(())
}

/// Runs the index's `authorize` function, if it has one.
pub(super) async fn authorize(
    containment: &Containment,
    index: &IndexDeclaration,
    scan: &IndexScan,
    identity: Option<&Identity>,
) -> Result<(), EngineError> {
    let Some(allows) = index.authorize else { return Ok(()) };
    let mut headers = Vec::new();
    if let Some(identity) = identity {
        permission::add_caller(&mut headers, identity);
    }
    let name = &index.definition.name;
    let site = CodeSite { service: &index.definition.service, handler: name, ..CodeSite::default() };
    let scan = scan.clone();
    match containment.check(site, CodePhase::Authorize, move || allows(&IndexRequest::new(&scan, &headers))).await {
        Ok(true) => Ok(()),
        Ok(false) => {
            count_rejection("permission");
            Err(refused(403, error::NOT_AUTHORIZED, format!("the index `{name}` does not allow this query")))
        }
        Err(CheckError::Refused(refusal)) => Err(refusal.into()),
        Err(CheckError::Panicked) => {
            Err(refused(500, error::HANDLER_PANIC, format!("`authorize` of the index `{name}` panicked")))
        }
    }
}
