//! Ties the client of a verified caller to that caller's token.

use abide_sdk::client::{BoxStream, TransportError};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::LocalTransport;
use crate::request::client_error::refused;
use crate::request::{EngineError, TokenStatus};

type Results = BoxStream<Result<Bytes, TransportError>>;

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
