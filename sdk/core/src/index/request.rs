//! A query as an `authorize` function sees it.

use abide_model::index::IndexScan;
use abide_model::protocol::{Header, caller};
use serde::de::DeserializeOwned;

/// A query from outside, as the `authorize` function of its index sees it.
///
/// The function allows or refuses the whole query, including its later pages, its count and its watch. It filters no
/// hits, so it must check the values that the query fixes with `eq`.
#[derive(Clone, Copy, Debug)]
pub struct IndexRequest<'a> {
    scan: &'a IndexScan,
    headers: &'a [Header],
}

impl<'a> IndexRequest<'a> {
    #[doc(hidden)]
    #[must_use]
    pub fn new(scan: &'a IndexScan, headers: &'a [Header]) -> Self {
        Self { scan, headers }
    }

    /// Like [`crate::AccessRequest::caller`].
    #[must_use]
    pub fn caller(&self) -> Option<&'a str> {
        caller::name(self.headers)
    }

    /// Like [`crate::AccessRequest::issuer`].
    #[must_use]
    pub fn issuer(&self) -> Option<&'a str> {
        caller::issuer(self.headers)
    }

    /// Like [`crate::Turn::claims`].
    pub fn claims(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        caller::claims(self.headers)
    }

    /// Returns whether the caller has this claim.
    #[must_use]
    pub fn has_claim(&self, claim: &str) -> bool {
        self.claims().any(|own| own == claim)
    }

    /// Returns the scope that the query reads, or `None` for keys without a scope.
    #[must_use]
    pub fn scope(&self) -> Option<&'a str> {
        Some(self.scan.scope.as_str()).filter(|scope| !scope.is_empty())
    }

    /// Returns the `eq` value of the field with this stored name, or `None` if the query has none of the type `T`.
    #[must_use]
    pub fn value<T: DeserializeOwned>(&self, field: &str) -> Option<T> {
        let position = self.scan.definition.fields.iter().position(|indexed| indexed.name == field)?;
        serde_json::from_str(self.scan.equal.get(position)?).ok()
    }

    /// Returns whether the query has a caller, and fixes `field` to the caller's name with `eq`.
    #[must_use]
    pub fn is_caller(&self, field: &str) -> bool {
        self.caller().is_some_and(|caller| self.value::<String>(field).is_some_and(|value| value == caller))
    }
}
