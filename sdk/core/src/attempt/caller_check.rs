//! The `authorize` function of a flow that may free its key, applied to that flow's caller.

use std::any::Any;
use std::sync::Arc;

use abide_model::authorization::AccessOperation;
use abide_model::protocol::Header;

use crate::access::AccessRequest;
use crate::collection::source::EntrySource;
use crate::executable::Executable;
use crate::fields::{Fields, StateError};
use crate::polling;

/// Decides whether the caller of a flow could start it on another state.
pub struct CallerCheck {
    /// The current code, which decides even if the flow runs on a kept version.
    pub code: Arc<dyn Executable>,
    /// The index of the flow's handler in `code`. Absent if only an earlier version has it.
    pub handler: Option<usize>,
    /// The value of [`AccessRequest::handler`].
    pub handler_name: String,
    /// The key of the object.
    pub key: String,
    /// The headers of the request, which name its caller.
    pub headers: Vec<Header>,
}

impl CallerCheck {
    fn request(&self, has_state: bool) -> AccessRequest<'_> {
        AccessRequest::new(AccessOperation::Invoke, &self.key, &self.handler_name, &self.headers, has_state)
    }

    /// Returns whether the caller is allowed on a stored state. Runs user code, whose reads are not journaled.
    pub(super) fn allows(&self, fields: &Fields, entries: Option<&EntrySource>) -> Result<bool, StateError> {
        polling::outside(|| {
            let instance = EntrySource::attach(entries, || self.code.instantiate(fields))?;
            Ok(instance.authorize(self.handler, &self.request(!fields.is_empty())))
        })
    }

    /// Returns whether the caller is refused on the `object` that another handler has written, or `None` if that has
    /// another type. Runs user code.
    pub(super) fn refuses_on(&self, object: &dyn Any) -> Option<bool> {
        let is_allowed = self.code.authorize_object(object, self.handler, &self.request(true))?;
        Some(!is_allowed)
    }
}
