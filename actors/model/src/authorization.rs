//! The values that the option `authorize` adds to requests and results. Since level 13.

use prost::Message;

use crate::command::{Outcome, OutcomeKind};
use crate::error::{NOT_AUTHORIZED, RESULT_WITHHELD};
use crate::protocol::{Failure, Header, caller};

/// The metadata key that marks a service or handler with the option `authorize`.
pub const AUTHORIZE_METADATA: &str = "abide.authorize";

/// The message of [`Failure::withheld`]. Rust clients recognize the failure by it, so it must never change.
pub const WITHHELD_MESSAGE: &str = "the invocation ran and does not run again, but its result is withheld: it belongs \
                                    to another caller or to deleted state, or this caller has lost access";

const UNAUTHENTICATED: u32 = 401;
const FORBIDDEN: u32 = 403;

/// The action that a caller requests on a handler or on one of its invocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum AccessOperation {
    /// A call, a send, a watch or the read of a stream.
    Invoke = 0,
    /// A request for the result of an invocation.
    Attach = 1,
    /// A signal to an invocation, or the completion of one of its awakeables.
    Signal = 2,
    /// The cancellation or kill of an invocation.
    Cancel = 3,
}

/// The caller and the state for which a result was computed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResultOwner {
    /// Empty on a node that verifies no tokens.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The issuer of a JWT, or empty.
    #[prost(string, tag = "2")]
    pub issuer: String,
    /// Whether the handler read its verified caller, so that no other caller may receive the result.
    #[prost(bool, tag = "3")]
    pub is_private: bool,
    /// Whether the invocation ended without changing state, sending a message or running a step.
    #[prost(bool, tag = "4")]
    pub has_no_effects: bool,
    /// Whether the sender was trusted, so that only `lives` restricts the result. This field and the later ones are
    /// never set before level 14.
    #[prost(bool, tag = "5")]
    pub is_trusted: bool,
    /// Whether the machine has yet to add the life of the key to `lives`.
    #[prost(bool, tag = "6")]
    pub needs_life: bool,
    /// Whether the key had state when the handler started.
    #[prost(bool, tag = "7")]
    pub has_seen_state: bool,
    /// At most one [`crate::table::ObjectRow::life`] per part. Outside callers receive the result while all last.
    #[prost(fixed64, repeated, tag = "8")]
    pub lives: Vec<u64>,
    /// Whether named tokens are exempt from `is_private`, because the handler read only the headers of such a token.
    #[prost(bool, tag = "9")]
    pub allows_tokens: bool,
    /// Whether an exclusive flow has freed its key, so its result may hold the writes of later callers. Since level 17.
    #[prost(bool, tag = "10")]
    pub has_freed_key: bool,
}

impl ResultOwner {
    /// Returns the sender of a request with these headers, or `None` if it is trusted.
    #[must_use]
    pub fn of(headers: &[Header]) -> Option<Self> {
        caller::is_outside(headers).then(|| Self {
            name: caller::name(headers).unwrap_or_default().to_owned(),
            issuer: caller::issuer(headers).unwrap_or_default().to_owned(),
            ..Self::default()
        })
    }

    /// Returns whether a request with these headers comes from this caller.
    #[must_use]
    pub fn is_sender_of(&self, headers: &[Header]) -> bool {
        !self.is_trusted
            && caller::is_outside(headers)
            && caller::name(headers).unwrap_or_default() == self.name
            && caller::issuer(headers).unwrap_or_default() == self.issuer
    }

    /// Makes the result private. Named tokens stay exempt only while every call allows them.
    pub fn make_private(&mut self, allows_tokens: bool) {
        self.allows_tokens = allows_tokens && (self.allows_tokens || !self.is_private);
        self.is_private = true;
    }

    /// Returns whether the handler's reads keep its result from another caller.
    #[must_use]
    pub fn excludes_other(&self, is_token: bool) -> bool {
        self.is_private && !(self.allows_tokens && is_token)
    }

    /// Returns whether this is an outside caller other than the sender of `headers`.
    #[must_use]
    pub fn is_foreign_to(&self, headers: &[Header]) -> bool {
        !self.is_trusted && !self.is_sender_of(headers)
    }
}

impl Failure {
    /// Creates the failure of a caller that may not access its target.
    #[must_use]
    pub fn not_authorized(message: impl Into<String>) -> Self {
        Self::coded(FORBIDDEN, NOT_AUTHORIZED, message)
    }

    /// Creates the failure that replaces a result which the caller may not receive.
    #[must_use]
    pub fn withheld() -> Self {
        Self::coded(410, RESULT_WITHHELD, WITHHELD_MESSAGE)
    }

    /// Returns whether this is a [`Failure::not_authorized`].
    #[must_use]
    pub fn is_not_authorized(&self) -> bool {
        self.code == FORBIDDEN && self.has_code(NOT_AUTHORIZED)
    }
}

impl Outcome {
    /// Returns whether this result only refused another caller than the sender of `headers`.
    #[must_use]
    pub fn refused_another_caller(&self, headers: &[Header]) -> bool {
        matches!(self.kind, Some(OutcomeKind::Failure(Failure { code: UNAUTHENTICATED | FORBIDDEN, .. })))
            && self.owner.as_ref().is_some_and(|owner| owner.has_no_effects && owner.is_foreign_to(headers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &str, issuer: Option<&str>) -> Vec<Header> {
        let mut headers = Vec::new();
        caller::add(&mut headers, name, issuer);
        headers
    }

    #[test]
    fn owner_differs_by_name_issuer_and_origin() {
        let owner = ResultOwner::of(&headers("ada", Some("https://id.example"))).unwrap();
        assert!(owner.is_sender_of(&headers("ada", Some("https://id.example"))));
        assert!(!owner.is_sender_of(&headers("ada", None)));
        assert!(!owner.is_sender_of(&headers("bob", Some("https://id.example"))));

        let anonymous = [Header { key: caller::INGRESS_PATH_HEADER.into(), value: "/".into() }];
        assert!(!owner.is_sender_of(&anonymous));
        assert!(!ResultOwner::of(&anonymous).unwrap().is_sender_of(&[]));
        assert_eq!(ResultOwner::of(&[]), None);
    }

    #[test]
    fn claims_keep_their_boundaries_and_need_a_name() {
        let mut verified = Vec::new();
        caller::add_claims(&mut verified, &["CN=a,OU=b".into(), "x\tadmin".into(), String::new(), "ä b".into()]);
        assert_eq!(caller::claims(&verified).count(), 0);
        caller::add(&mut verified, "ada", None);
        assert_eq!(caller::claims(&verified).collect::<Vec<_>>(), ["CN=a,OU=b", "ä b"]);
        caller::remove(&mut verified);
        assert!(verified.is_empty());
    }
}
