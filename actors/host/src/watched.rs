//! Tells the evaluations of a watch from the calls of a deployment's shared turn.
//!
//! A call without a result enters the log. An evaluation is refused instead, because its watch repeats it anyway.

use abide_model::command::Invoke;
use abide_model::error::{NO_CODE, NO_DEPLOYMENT};
use abide_model::protocol::{Failure, Header};
use abide_sdk::host::Executable;

pub use crate::deployed::direct_time_of;
use crate::port::Refusal;

/// Names the registration that the watch began on. The prefix is reserved, so no client of the ingress can set it.
const HEADER: &str = "x-abide-watch";

/// Marks `invoke` as an evaluation that only `code` may run.
pub fn mark(invoke: &mut Invoke, code: &dyn Executable) {
    invoke.headers.push(Header { key: HEADER.to_owned(), value: registration(code) });
}

/// Names the registration of `code`. The deployment's id alone would not do, because an update keeps it.
pub(crate) fn registration(code: &dyn Executable) -> String {
    let edition = code.remote().and_then(|remote| remote.edition()).unwrap_or_default();
    format!("{}/{edition}", code.descriptor().version)
}

/// Returns the registration that an evaluation needs, or `None` for any other request.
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
