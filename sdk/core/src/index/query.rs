//! Queries whose values the compiler checks against the fields of their index.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use abide_model::index::IndexQuery;
use serde::Serialize;

use super::value::{UnfitValue, to_json};
use crate::transport::TransportError;

/// A query of an index, for [`crate::Client::find`] or [`crate::Flow::find`].
///
/// `#[object]` generates a function for each index, such as `Order::by_status()`, which selects all objects. `V` is the
/// tuple of the indexed types, and `Open` is the tuple of those that can still get a condition.
#[must_use = "pass the query to `find` or `count`"]
pub struct TypedQuery<V, Open = V> {
    pub(crate) draft: QueryDraft,
    types: PhantomData<fn() -> (V, Open)>,
}

/// A query without its types.
#[derive(Clone, Debug)]
pub(crate) struct QueryDraft {
    pub(crate) query: IndexQuery,
    /// The first value that did not encode. It fails the query when it runs, so that the builder returns no `Result`.
    unfit: Option<UnfitValue>,
}

impl QueryDraft {
    fn encode(&mut self, value: &impl Serialize) -> String {
        to_json(value).unwrap_or_else(|reason| {
            self.unfit.get_or_insert(reason);
            String::new()
        })
    }

    pub(crate) fn counting(mut self) -> Self {
        self.query.is_count = true;
        self.query.is_descending = false;
        self.query.limit = None;
        self.query.after = None;
        self.query.until = None;
        self
    }

    pub(crate) fn finish(self) -> Result<IndexQuery, TransportError> {
        let Some(reason) = self.unfit else { return Ok(self.query) };
        Err(TransportError::Rejected { code: 400, message: format!("query of `{}`: {reason}", self.query.index) })
    }
}

impl<V, Open> TypedQuery<V, Open> {
    #[doc(hidden)]
    pub fn __new(service: &str, index: &str, fields: &str) -> Self {
        let mut query = IndexQuery::new(service, index);
        query.fields = Some(fields.to_owned());
        Self { draft: QueryDraft { query, unfit: None }, types: PhantomData }
    }

    /// Selects the objects whose next field equals `value`.
    pub fn eq(mut self, value: impl QueryValue<Open::Next>) -> TypedQuery<V, Open::Rest>
    where
        Open: OpenFields,
    {
        let json = self.draft.encode(&value);
        self.draft.query.equal.push(json);
        TypedQuery { draft: self.draft, types: PhantomData }
    }

    /// Selects the objects whose next field is in `range`. No condition can follow it.
    ///
    /// `None` sorts before all values, so a range without a start includes it.
    pub fn range<T: QueryValue<Open::Next>>(mut self, range: impl RangeBounds<T>) -> TypedQuery<V, ()>
    where
        Open: OpenFields,
    {
        self.draft.query.from = range.start_bound().map(|value| self.draft.encode(value));
        self.draft.query.to = range.end_bound().map(|value| self.draft.encode(value));
        TypedQuery { draft: self.draft, types: PhantomData }
    }

    /// Returns the largest values first.
    pub fn descending(mut self) -> Self {
        self.draft.query.is_descending = true;
        self
    }

    /// Sets the size of a page, from 1 to 1,000 hits. The default is 100.
    pub fn limit(mut self, hits: u32) -> Self {
        self.draft.query.limit = Some(hits);
        self
    }

    /// Continues at the [`crate::HitPage::next`] of the previous page. `None` selects the first page.
    pub fn after(mut self, cursor: impl Into<Option<String>>) -> Self {
        self.draft.query.after = cursor.into();
        self
    }

    /// Ends the page at a [`crate::HitPage::next`], so that a live page keeps meeting the page after that cursor.
    pub fn until(mut self, cursor: impl Into<Option<String>>) -> Self {
        self.draft.query.until = cursor.into();
        self
    }

    /// Reads the objects of a scope. By default, a flow reads its own scope and a client the keys without one.
    pub fn scope(mut self, name: impl Into<String>) -> Self {
        self.draft.query.scope = Some(name.into());
        self
    }
}

impl<V, Open> Clone for TypedQuery<V, Open> {
    fn clone(&self) -> Self {
        Self { draft: self.draft.clone(), types: PhantomData }
    }
}

impl<V, Open> fmt::Debug for TypedQuery<V, Open> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.draft.query, f)
    }
}

/// The fields of an index that can still get a condition.
#[diagnostic::on_unimplemented(
    message = "the query has no field left for this condition",
    label = "one condition too many",
    note = "each `eq` fixes the next field of the index, and one `range` may follow them"
)]
pub trait OpenFields {
    /// The type of the first field.
    type Next;
    /// The tuple of the other fields.
    type Rest;
}

macro_rules! open_fields {
    ($($rest:ident),*) => {
        #[diagnostic::do_not_recommend]
        impl<A, $($rest),*> OpenFields for (A, $($rest,)*) {
            type Next = A;
            type Rest = ($($rest,)*);
        }
    };
}

open_fields!();
open_fields!(B);
open_fields!(B, C);
open_fields!(B, C, D);

/// A value whose JSON is that of a `Field`.
#[diagnostic::on_unimplemented(
    message = "the next field of the index has the type `{Field}`, not `{Self}`",
    label = "expected a `{Field}`",
    note = "conditions follow the order of the fields in the index"
)]
pub trait QueryValue<Field>: Serialize {}

#[diagnostic::do_not_recommend]
impl<T: Serialize> QueryValue<T> for T {}
#[diagnostic::do_not_recommend]
impl<T: Serialize> QueryValue<T> for &T {}
#[diagnostic::do_not_recommend]
impl<T: Serialize> QueryValue<Option<T>> for T {}
#[diagnostic::do_not_recommend]
impl<T: Serialize> QueryValue<Option<T>> for &T {}
#[diagnostic::do_not_recommend]
impl QueryValue<String> for &str {}
#[diagnostic::do_not_recommend]
impl QueryValue<Option<String>> for &str {}
