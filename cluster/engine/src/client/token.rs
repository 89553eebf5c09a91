//! Ties the client of a verified caller to that caller's token.

use std::future::pending;

use abide_host::Refusal;
use abide_model::error::{NO_LEADER, UNAUTHENTICATED};
use abide_model::protocol::Failure;
use abide_sdk::client::{BoxStream, TransportError};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tokio::sync::watch;

use super::LocalTransport;
use crate::request::EngineError;
use crate::request::client_error::refused;

type Results = BoxStream<Result<Bytes, TransportError>>;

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
    fn refusal(self) -> Option<Refusal> {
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

impl LocalTransport {
    pub(super) fn check_token(&self) -> Result<(), EngineError> {
        match self.rights.token.as_ref().and_then(|token| token.borrow().refusal()) {
            Some(refusal) => Err(refusal.into()),
            None => Ok(()),
        }
    }

    /// Passes on `results` while the token is valid. Its refusal becomes their last item.
    pub(super) fn while_token_is_valid(&self, results: Results) -> Results {
        let Some(token) = self.rights.token.clone() else { return results };
        Box::pin(stream::unfold(Some((results, token)), |state| async move {
            let (mut results, mut token) = state?;
            let result = tokio::select! {
                biased;
                refusal = TokenStatus::next_refusal(Some(&mut token)) => {
                    return Some((Err(refused(None, refusal.into())), None));
                }
                result = results.next() => result?,
            };
            Some((result, Some((results, token))))
        }))
    }
}
