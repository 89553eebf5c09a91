//! The response of a deployment to the request for a turn.

use std::pin::Pin;

use abide_model::command::Next;
use abide_model::protocol::{Failure, RawMessage};

/// Yields the handler's messages. The last one is End, a suspension, or a command that no turn may send. Dropping the
/// future ends the request.
pub type TurnResponse = Pin<Box<dyn Future<Output = Result<Vec<RawMessage>, RemoteFailure>>>>;

/// A request to a deployment that ended without a result.
#[derive(Debug)]
pub struct RemoteFailure {
    /// The cause.
    pub failure: Failure,
    /// `None` defers to the handler's retry policy.
    pub next: Option<Next>,
}

impl From<Failure> for RemoteFailure {
    fn from(failure: Failure) -> Self {
        Self { failure, next: None }
    }
}
