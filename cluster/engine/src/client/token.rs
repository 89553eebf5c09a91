//! Ends the client of a verified caller together with that caller's token.

use std::sync::Arc;

use abide_sdk::client::{BoxStream, TransportError};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::LocalTransport;
use crate::request::client_error::refused;
use crate::request::{EngineError, permission};

type Results = BoxStream<Result<Bytes, TransportError>>;

impl LocalTransport {
    pub(super) fn check_token(&self) -> Result<(), EngineError> {
        let has_ended = self.rights.token_end.as_ref().is_some_and(|end| end.is_requested());
        if has_ended { Err(permission::ended_token().into()) } else { Ok(()) }
    }

    /// Passes on `results` while the token is valid. Its end becomes their last item.
    pub(super) fn until_token_ends(&self, results: Results) -> Results {
        let Some(token_end) = self.rights.token_end.clone() else { return results };
        Box::pin(stream::unfold(Some(results), move |results| {
            let token_end = Arc::clone(&token_end);
            async move {
                let mut results = results?;
                tokio::select! {
                    biased;
                    () = token_end.requested() => Some((Err(refused(None, permission::ended_token().into())), None)),
                    result = results.next() => Some((result?, Some(results))),
                }
            }
        }))
    }
}
