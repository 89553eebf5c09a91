//! Tells the evaluations of a watch from the calls of a deployment's shared turn.
//!
//! A call without a result enters the log. An evaluation is refused instead, because its watch repeats it anyway.

use std::time::Duration;

use abide_model::command::Invoke;
use abide_model::error::{NO_CODE, NO_DEPLOYMENT};
use abide_model::protocol::{Failure, Header};

use crate::deployed::DIRECT_TIME;
use crate::port::Refusal;

/// Maximum time that a deployment has for an evaluation.
pub const EVALUATION_TIME: Duration = DIRECT_TIME;

/// Names the deployment that the watch began on. The prefix is reserved, so no client of the ingress can set it.
const HEADER: &str = "x-abide-watch";

/// Marks `invoke` as an evaluation that only `deployment` may run.
pub fn mark(invoke: &mut Invoke, deployment: &str) {
    invoke.headers.push(Header { key: HEADER.to_owned(), value: deployment.to_owned() });
}

/// Returns the deployment of an evaluation, or `None` for any other request.
#[must_use]
pub fn deployment(invoke: &Invoke) -> Option<&str> {
    invoke.headers.iter().rfind(|header| header.key == HEADER).map(|header| header.value.as_str())
}

/// Creates the refusal of an evaluation that got no result. It omits the cause, which only operators may see.
#[must_use]
pub fn unanswered() -> Refusal {
    let text = "the deployment of the watched handler fails or responds too slowly; the watch tries again";
    Refusal::Invalid(Failure::coded(503, NO_DEPLOYMENT, text))
}

/// Creates the refusal that ends a watch whose service has changed. Clients open the watch again.
#[must_use]
pub fn replaced(service: &str) -> Refusal {
    let text = format!("the deployment of `{service}` has changed; open the watch again");
    Refusal::Invalid(Failure::coded(503, NO_CODE, text))
}
