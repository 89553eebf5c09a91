//! Starts, checks and ends the sessions of the web UI. The admin port keeps them in cookies.
//!
//! Only a sign-out writes to meta, so users can sign in to diagnose a cluster without a quorum.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_api::{Identity, JwtSession, UiSessionId};
use abide_engine::clock;
use abide_model::access::{AccessAction, EndSession};
use tokio::time::{sleep, timeout};

use crate::lease::LEASE;
use crate::{Authenticator, Denial, secret};

/// Maximum size of an identity in a session, as JSON. The cookies of a session have room for it.
const IDENTITY_BYTES_MAX: usize = 8 << 10;
/// Number of sign-outs that a node remembers itself.
const LOCAL_SIGN_OUTS_MAX: usize = 10_000;
/// Time that a sign-out waits for a quorum.
const SIGN_OUT_TIMEOUT: Duration = Duration::from_secs(5);

/// The ids of the sessions that signed out on this node. Meta may lack them.
#[derive(Default)]
pub(crate) struct LocalSignOuts(Mutex<VecDeque<u64>>);

impl LocalSignOuts {
    fn add(&self, id: u64) {
        let mut ids = self.0.lock().expect("the lock is not poisoned");
        ids.truncate(LOCAL_SIGN_OUTS_MAX - 1);
        ids.push_front(id);
    }

    fn contains(&self, id: u64) -> bool {
        self.0.lock().expect("the lock is not poisoned").contains(&id)
    }
}

/// The way in which a user signed in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignInMethod {
    /// The user pasted a credential. The session ends with it, so that a stolen JWT gains no time.
    Form,
    Provider,
}

impl Authenticator {
    #[must_use]
    pub fn new_session_id(&self, identity: &Identity) -> UiSessionId {
        let hash = secret::hash(&serde_json::json!([identity.issuer, identity.name]).to_string());
        let user = u64::from_le_bytes(*hash.first_chunk().expect("SHA-256 has more than 8 bytes"));
        // The node that set this bound may have a faster clock.
        let earliest = self.0.engine.cluster().wanted().access.earliest_start(user);
        UiSessionId { id: u64::from_le_bytes(secret::random()), started_at: clock::system().0.max(earliest), user }
    }

    /// Returns the session that replaces a verified `credential`, or `None` if that is no JWT.
    #[must_use]
    pub fn jwt_session(
        &self,
        id: UiSessionId,
        credential: &str,
        identity: &Identity,
        method: SignInMethod,
    ) -> Option<JwtSession> {
        let verifier = self.jwt().filter(|_| !secret::is_token(credential))?;
        let mut expires_at = clock::system().0 + verifier.session_lifetime().as_millis() as u64;
        if method == SignInMethod::Form {
            expires_at = expires_at.min(crate::jwt::accepted_until(credential));
        }
        let mut identity = identity.clone();
        let claims_omitted = serde_json::to_vec(&identity).is_ok_and(|json| json.len() > IDENTITY_BYTES_MAX);
        if claims_omitted {
            identity.claims.clear();
        }
        Some(JwtSession { id, expires_at, settings: self.session_settings()?, identity, claims_omitted })
    }

    /// Like [`Authenticator::authenticate`], for a session from a cookie that this cluster sealed.
    pub async fn resume(&self, session: &JwtSession) -> Result<Option<Arc<Identity>>, Denial> {
        self.verify_session(session, true).await
    }

    /// Like [`Authenticator::authenticate_for_diagnosis`], for a session from a cookie that this cluster sealed.
    pub async fn resume_for_diagnosis(&self, session: &JwtSession) -> Result<Option<Arc<Identity>>, Denial> {
        self.verify_session(session, false).await
    }

    async fn verify_session(&self, session: &JwtSession, needs_quorum: bool) -> Result<Option<Arc<Identity>>, Denial> {
        if !self.is_required() {
            return Ok(None);
        }
        if session.expires_at <= clock::system().0 {
            return Err(Denial::unauthenticated("the session has expired"));
        }
        let is_current = self.0.lease.is_valid() || self.await_lease(true, needs_quorum).await;
        if self.session_settings() != Some(session.settings) {
            return Err(Denial::unauthenticated(
                "the session began under other settings of `auth.jwt`, or another key",
            ));
        }
        if self.has_signed_out(session.id) {
            return Err(Denial::unauthenticated("the session has signed out"));
        }
        if needs_quorum && !is_current {
            return Err(Denial::unavailable(
                "this node cannot check the session, because it reaches no quorum; use another node",
            ));
        }
        Ok(Some(Arc::new(Identity { claims_omitted: session.claims_omitted, ..session.identity.clone() })))
    }

    /// Returns whether this node knows that the session has signed out.
    #[must_use]
    pub fn has_signed_out(&self, session: UiSessionId) -> bool {
        self.0.sign_outs.contains(session.id)
            || self.0.engine.cluster().wanted().access.has_ended(&sign_out_of(session))
    }

    /// Ends a session, and returns once no node accepts it.
    ///
    /// # Errors
    /// Fails if meta did not confirm the sign-out. This node refuses the session anyway.
    pub async fn sign_out(&self, session: UiSessionId) -> Result<(), Denial> {
        self.0.sign_outs.add(session.id);
        let stored = timeout(SIGN_OUT_TIMEOUT, self.change(AccessAction::EndSession(sign_out_of(session)))).await;
        let stored = stored.map_err(|_| Denial::unavailable("this node reaches no quorum"))?;
        stored.map_err(|error| Denial::unavailable(error.to_string()))?;
        if !self.is_alone() {
            sleep(LEASE).await;
        }
        Ok(())
    }

    /// Returns [`JwtSession::settings`]. It changes with the key, because an open page holds its session without a cookie.
    fn session_settings(&self) -> Option<u64> {
        Some(self.jwt()?.settings_hash().wrapping_add(self.key_generation()))
    }
}

fn sign_out_of(UiSessionId { id, started_at, user }: UiSessionId) -> EndSession {
    EndSession { id, started_at, user }
}
