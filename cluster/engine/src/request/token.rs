//! The status of a token that a lasting client depends on.

use std::future::pending;

use abide_host::Refusal;
use abide_model::error::{NO_LEADER, UNAUTHENTICATED};
use abide_model::protocol::Failure;
use tokio::sync::watch;

/// The result of the latest check of a token that was valid when its client was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenStatus {
    Valid,
    /// The node cannot check the token now. It may have been revoked meanwhile.
    Unknown,
    /// The token was revoked, has expired, or has other rights now.
    Ended,
}

impl TokenStatus {
    pub(crate) fn refusal(self) -> Option<Refusal> {
        let failure = match self {
            Self::Valid => return None,
            Self::Unknown => Failure::coded(503, NO_LEADER, "this node cannot check the caller's token now; try again"),
            Self::Ended => {
                Failure::coded(401, UNAUTHENTICATED, "the caller's token is no longer valid; authenticate again")
            }
        };
        Some(Refusal::Invalid(failure))
    }

    /// Waits until the token is not known to be valid. Waits forever without a token, or once nothing checks it.
    pub(crate) async fn next_refusal(token: Option<&mut watch::Receiver<Self>>) -> Refusal {
        let Some(token) = token else { return pending().await };
        loop {
            let status = *token.borrow_and_update();
            if let Some(refusal) = status.refusal() {
                return refusal;
            }
            if token.changed().await.is_err() {
                return pending().await;
            }
        }
    }
}
