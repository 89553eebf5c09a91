//! Verifies tokens for a program's own routes, by the rules of the ingress.

use std::sync::Arc;

use abide_api::Identity;
use abide_engine::client::LocalTransport;
use abide_engine::request::TokenStatus;
use abide_engine::request::permission::{self, NotPermitted};
use abide_model::quota::QuotaSubject;
use abide_sdk::Client;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use tokio::sync::watch;

use super::access::with_stored_names;
use super::error::IngressError;
use super::live::CHECK_INTERVAL;
use super::{Ingress, IngressState, answer};

/// The owner of a valid token or JWT, see [`Ingress::authenticate`].
#[derive(Clone)]
pub struct VerifiedCaller {
    identity: Arc<Identity>,
    client: Client,
}

impl VerifiedCaller {
    /// Returns the name of the token, or the subject of the JWT. Handlers see it as `cx.caller()`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.identity.name
    }

    /// Returns the issuer of the JWT, or `None` for a token. It distinguishes a user from a token with the same name.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        self.identity.issuer.as_deref()
    }

    /// Returns the claims that handlers see as `cx.claims()`.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.identity.claims.iter().map(String::as_str)
    }

    /// Returns whether the caller has this claim.
    #[must_use]
    pub fn has_claim(&self, claim: &str) -> bool {
        self.claims().any(|own| own == claim)
    }

    /// Returns a client that reaches what the ingress serves to this caller. `private`, `require` and `authorize`
    /// apply, and so do the token's services and key prefixes.
    ///
    /// About a second after the token is revoked or expires, its watches and rooms end, and its requests get 401.
    /// They also end if the node cannot check the token. Requests then fail as in any outage, until it can again.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }
}

impl std::fmt::Debug for VerifiedCaller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VerifiedCaller").field("name", &self.name()).finish_non_exhaustive()
    }
}

/// The reason why a request has no [`VerifiedCaller`]. A route that returns it sends the response of the ingress.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TokenRefusal(Box<IngressError>);

impl TokenRefusal {
    /// Returns the status of the response.
    ///
    /// | status | cause |
    /// |---|---|
    /// | 401 | The token is missing, invalid, expired or revoked. |
    /// | 403 | The token lacks the role `invoke`, or the node lacks `auth.required`. |
    /// | 429 | The token has used up its quota of requests. |
    /// | 503 | The node cannot check the token now. |
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.0.class().status
    }
}

impl IntoResponse for TokenRefusal {
    fn into_response(self) -> Response {
        answer::error(&self.0).into_response()
    }
}

impl Ingress {
    /// Verifies the token or JWT in a request's `Authorization` header, as the ingress does for a call. This counts as
    /// one request towards the token's quota.
    ///
    /// # Errors
    /// Fails as [`TokenRefusal::status`] lists. A node without `auth.required` verifies no tokens, so it refuses all.
    pub async fn authenticate(&self, headers: &HeaderMap) -> Result<VerifiedCaller, TokenRefusal> {
        self.verify(abide_access::bearer(headers)).await
    }

    /// Like [`Ingress::authenticate`], for a token from another place. A browser cannot set the headers of a WebSocket,
    /// so it may send its token as the first message.
    ///
    /// # Errors
    /// Fails like [`Ingress::authenticate`]. It also refuses a query token, because that one may only read.
    pub async fn authenticate_token(&self, token: &str) -> Result<VerifiedCaller, TokenRefusal> {
        self.verify(Some(token)).await
    }

    async fn verify(&self, credential: Option<&str>) -> Result<VerifiedCaller, TokenRefusal> {
        self.0.verify_for_route(credential).await.map_err(|error| {
            if let Some(rejection) = error.class().rejection {
                self.0.rejections.count(rejection);
            }
            TokenRefusal(Box::new(error))
        })
    }
}

impl IngressState {
    async fn verify_for_route(self: &Arc<Self>, credential: Option<&str>) -> Result<VerifiedCaller, IngressError> {
        let verified = self.authenticator.authenticate(credential).await.map_err(IngressError::Denied)?;
        let Some(identity) = verified else {
            let reason = "the route requires a token, but this node verifies no tokens; set `auth.required`";
            return Err(NotPermitted(reason.to_owned()).into());
        };
        permission::check_role(&identity)?;
        self.engine.cluster().quotas().count_request(QuotaSubject::Token(&identity.name))?;

        let identity = with_stored_names(self.engine.registry(), identity);
        let (statuses, token) = watch::channel(TokenStatus::Valid);
        let credential = credential.map(str::to_owned);
        tokio::spawn(Arc::clone(self).follow_token(credential, Arc::clone(&identity), statuses));

        let transport = LocalTransport::for_caller(self.engine.clone(), Arc::clone(&identity), token);
        Ok(VerifiedCaller { identity, client: Client::new(Arc::new(transport)) })
    }

    /// Checks `credential` until it no longer proves `identity`. Returns early if the client is dropped, or if the node
    /// stops, because a route's cleanup may still call handlers.
    async fn follow_token(
        self: Arc<Self>,
        credential: Option<String>,
        identity: Arc<Identity>,
        statuses: watch::Sender<TokenStatus>,
    ) {
        loop {
            tokio::select! {
                () = self.stopping.requested() => return,
                () = statuses.closed() => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }

            let status = self.token_status(credential.as_deref(), &identity).await;
            statuses.send_if_modified(|known| std::mem::replace(known, status) != status);
            if status == TokenStatus::Ended {
                return;
            }
        }
    }

    async fn token_status(&self, credential: Option<&str>, identity: &Arc<Identity>) -> TokenStatus {
        let current = match self.authenticator.authenticate(credential).await {
            Ok(current) => current.map(|current| with_stored_names(self.engine.registry(), current)),
            Err(denial) if denial.status == StatusCode::SERVICE_UNAVAILABLE => return TokenStatus::Unknown,
            Err(_) => None,
        };
        if current.as_ref() == Some(identity) { TokenStatus::Valid } else { TokenStatus::Ended }
    }
}
