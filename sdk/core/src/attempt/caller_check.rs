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

/// A caller receives the result of its own call if the function allows one of these. The engine's `check_result` asks
/// the same, so a function that only refuses new calls ends no wait.
const RESULT_OPERATIONS: [AccessOperation; 2] = [AccessOperation::Invoke, AccessOperation::Attach];

/// Decides whether the caller of a flow could receive its result on another state.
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
    fn request(&self, operation: AccessOperation, has_state: bool) -> AccessRequest<'_> {
        AccessRequest::new(operation, &self.key, &self.handler_name, &self.headers, has_state)
    }

    /// Returns whether the caller is allowed on a stored state. Runs user code, whose reads are not journaled.
    pub(super) fn allows(&self, fields: &Fields, entries: Option<&EntrySource>) -> Result<bool, StateError> {
        polling::outside(|| {
            let instance = EntrySource::attach(entries, || self.code.instantiate(fields))?;
            let allows = |operation| instance.authorize(self.handler, &self.request(operation, !fields.is_empty()));
            Ok(RESULT_OPERATIONS.into_iter().any(allows))
        })
    }

    /// Returns whether the caller is refused on the `object` that another handler has written, or `None` if that has
    /// another type. Runs user code.
    pub(super) fn refuses_on(&self, object: &dyn Any) -> Option<bool> {
        for operation in RESULT_OPERATIONS {
            if self.code.authorize_object(object, self.handler, &self.request(operation, true))? {
                return Some(false);
            }
        }
        Some(true)
    }
}
