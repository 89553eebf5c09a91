//! The access rules. The node applies them to every request from outside, so handlers check nothing.

use abide::{AccessRequest, IndexRequest};

/// The claim in the JWTs of support agents.
pub const AGENT_CLAIM: &str = "agent";

/// Returns the customer who owns the object with this key.
pub(super) fn customer_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(customer, _)| customer)
}

/// A customer has one account. [`owner`] would also accept the keys below it, which an erasure does not cover.
pub(super) fn account_holder<T>(_state: &T, request: &AccessRequest) -> bool {
    request.caller() == Some(request.key())
}

pub(super) fn owner<T>(_state: &T, request: &AccessRequest) -> bool {
    request.caller() == Some(customer_of(request.key()))
}

pub(super) fn agent<T>(_state: &T, request: &AccessRequest) -> bool {
    request.has_claim(AGENT_CLAIM)
}

pub(super) fn owner_or_agent<T>(state: &T, request: &AccessRequest) -> bool {
    owner(state, request) || agent(state, request)
}

pub(super) fn query_of_agent(request: &IndexRequest) -> bool {
    request.has_claim(AGENT_CLAIM)
}

/// A customer's query must fix the field `customer` to the caller, so no page or count includes other tickets.
pub(super) fn own_tickets_or_agent(request: &IndexRequest) -> bool {
    request.is_caller("customer") || query_of_agent(request)
}
