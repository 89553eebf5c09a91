//! Turns the credential of a request into an identity.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use abide_api::Identity;
use abide_engine::clock;
use abide_engine::config::Config;
use abide_engine::engine::Engine;
use abide_model::access::{TOKENS_MAX, TokenRow, node_token_name};

use crate::Denial;
use crate::audit::AuditQueue;
use crate::exposure::Exposure;
use crate::index::TokenIndex;
use crate::jwt::{JwtError, JwtSetupError, JwtVerifier};
use crate::lease::Lease;
use crate::secret::{self, SecretHash};
use crate::session::LocalSignOuts;

/// Time that a request waits for the lease. It spans several elections.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a confirmation after which the node assumes a lost quorum instead of a failover.
pub(crate) const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum wait for a quorum. A process that was paused has an overdue lease, but renews it quickly.
pub(crate) const QUORUM_WAIT_MIN: Duration = Duration::from_millis(250);

/// The access control of a node. Clones share it.
///
/// A node that has peers must poll [`Authenticator::run`], or it accepts no token.
#[derive(Clone)]
pub struct Authenticator(pub(crate) Arc<AuthenticatorInner>);

pub(crate) struct AuthenticatorInner {
    pub(crate) engine: Engine,
    pub(crate) lease: Lease,
    pub(crate) audit: AuditQueue,
    pub(crate) exposure: Exposure,
    /// The token in this node's `admin-token` file.
    pub(crate) node_token: OnceLock<TokenRow>,
    pub(crate) index: RwLock<TokenIndex>,
    pub(crate) sign_outs: LocalSignOuts,
    pub(crate) masked_names: Vec<String>,
    jwt: Option<JwtVerifier>,
    /// The names of tokens that a JWT has also had.
    namesakes: Mutex<BTreeSet<String>>,
}

impl Authenticator {
    /// # Errors
    /// Returns the reason if the settings of `auth.jwt` cannot be used.
    pub fn new(engine: &Engine, config: &Config) -> Result<Self, JwtSetupError> {
        if config.auth.required {
            engine.cluster().configure_tokens();
        }
        Ok(Self(Arc::new(AuthenticatorInner {
            engine: engine.clone(),
            lease: Lease::new(),
            audit: AuditQueue::default(),
            exposure: Exposure::new(config),
            node_token: OnceLock::new(),
            index: RwLock::default(),
            sign_outs: LocalSignOuts::default(),
            masked_names: config.auth.masked_names.clone(),
            jwt: JwtVerifier::new(&config.auth.jwt)?,
            namesakes: Mutex::default(),
        })))
    }

    /// Returns whether requests need a token. Another node can change the answer at any time.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.0.engine.cluster().requires_tokens()
    }

    #[must_use]
    pub fn jwt(&self) -> Option<&JwtVerifier> {
        self.0.jwt.as_ref()
    }

    /// Returns the cluster's key for session cookies. It exists once a node has registered its `admin-token`.
    #[must_use]
    pub fn session_key(&self) -> Option<[u8; 32]> {
        self.0.engine.cluster().wanted().access.session_key.as_slice().try_into().ok()
    }

    /// Returns one sentence for each listener that other machines can reach without tokens or without TLS.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.0.exposure.warnings(self.is_required())
    }

    /// Verifies a token or JWT. Returns `None` if requests need none. Waits during a failover of meta.
    ///
    /// # Errors
    /// Fails if the credential is missing or invalid, or if this node cannot rule out that it was revoked.
    pub async fn authenticate(&self, credential: Option<&str>) -> Result<Option<Arc<Identity>>, Denial> {
        self.verify(credential, true).await
    }

    /// Like [`Authenticator::authenticate`], but trusts the last known tokens once the quorum is lost. Use it only for
    /// reports on the health of the cluster.
    pub async fn authenticate_for_diagnosis(&self, credential: Option<&str>) -> Result<Option<Arc<Identity>>, Denial> {
        self.verify(credential, false).await
    }

    // The waiting paths are boxed, so that they do not enlarge the future of every request.
    async fn verify(&self, credential: Option<&str>, needs_quorum: bool) -> Result<Option<Arc<Identity>>, Denial> {
        if !self.is_required() {
            return Ok(None);
        }
        let Some(credential) = credential else {
            return Err(Denial::unauthenticated("a token is required; send it as `Authorization: Bearer TOKEN`"));
        };
        if !secret::is_token(credential) {
            let jwt = self.jwt().ok_or_else(|| Denial::unauthenticated("invalid token: tokens start with `abd_`"))?;
            return match jwt.cached(credential) {
                Some(identity) => Ok(Some(identity)),
                None => Ok(Some(Box::pin(self.verify_jwt(jwt, credential)).await?)),
            };
        }
        self.verify_hash(secret::hash(credential), needs_quorum).await.map(Some)
    }

    /// One person may have a token and a JWT, so a shared name gets a warning instead of a refusal.
    async fn verify_jwt(&self, jwt: &JwtVerifier, credential: &str) -> Result<Arc<Identity>, JwtError> {
        let identity = jwt.verify(credential).await?;
        if self.0.engine.cluster().is_namesake_of_token(&identity) {
            let mut known = self.0.namesakes.lock().unwrap_or_else(PoisonError::into_inner);
            if known.len() < TOKENS_MAX && known.insert(identity.name.clone()) {
                tracing::warn!(
                    caller = identity.name,
                    "a JWT has the name of a token, so `caller()` confuses them; replace the token, or check `issuer()`"
                );
            }
        }
        Ok(identity)
    }

    /// Verifies one of the cluster's own tokens.
    pub(crate) async fn verify_hash(&self, hash: SecretHash, needs_quorum: bool) -> Result<Arc<Identity>, Denial> {
        // The lease vouches only for a copy that is read after it.
        let is_current = self.0.lease.is_valid() || self.is_alone();
        match self.look_up(&hash) {
            Some(Ok(identity)) if is_current => Ok(identity),
            Some(Err(denial)) => Err(denial),
            found => Box::pin(self.verify_with_quorum(hash, found.is_some(), needs_quorum)).await,
        }
    }

    async fn verify_with_quorum(
        &self,
        hash: SecretHash,
        is_known: bool,
        needs_quorum: bool,
    ) -> Result<Arc<Identity>, Denial> {
        let is_confirmed = self.await_lease(is_known, needs_quorum).await;
        match self.look_up(&hash) {
            Some(Err(denial)) => Err(denial),
            Some(identity) if is_confirmed || !needs_quorum => identity,
            None if is_confirmed => Err(Denial::unauthenticated("the token is unknown or was revoked")),
            _ => Err(Denial::unavailable(
                "this node cannot check the token, because it reaches no quorum; use another node, or see `abide cluster status`",
            )),
        }
    }

    /// Waits until the local copy is recent enough to judge a credential. Returns whether it is.
    pub(crate) async fn await_lease(&self, is_known: bool, needs_quorum: bool) -> bool {
        let lease = &self.0.lease;
        let brief = QUORUM_TIMEOUT.saturating_sub(lease.overdue()).max(QUORUM_WAIT_MIN);
        let patience = if is_known && needs_quorum { LEASE_TIMEOUT } else { brief };
        self.is_alone() || lease.wait(is_known, patience).await
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.0.engine.cluster().is_alone()
    }

    /// Checks a token against the local copy. Returns `None` for an unknown token.
    fn look_up(&self, hash: &SecretHash) -> Option<Result<Arc<Identity>, Denial>> {
        self.index().verify(hash, clock::wall()).or_else(|| {
            let is_revoked = self.0.engine.cluster().wanted().access.revoked.iter().any(|revoked| revoked == hash);
            is_revoked.then(|| Err(Denial::unauthenticated("the token was revoked")))
        })
    }

    /// Returns the index of the tokens in the local meta replica.
    pub(crate) fn index(&self) -> RwLockReadGuard<'_, TokenIndex> {
        let cluster = self.0.engine.cluster();
        let wanted = cluster.wanted();
        let read = || self.0.index.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(index) = Some(read()).filter(|index| index.version >= Some(wanted.access.version)) {
            return index;
        }
        let mut index = self.0.index.write().unwrap_or_else(PoisonError::into_inner);
        if index.version < Some(wanted.access.version) {
            // A new file works here before meta stores it, which needs a quorum.
            let name = node_token_name(cluster.node());
            let own = self.0.node_token.get().filter(|row| !wanted.access.knows(&row.hash)).map(|row| (&name, row));
            index.rebuild(wanted.access.version, own.into_iter().chain(&wanted.tokens));
        }
        drop(index);
        read()
    }
}

impl From<JwtError> for Denial {
    fn from(error: JwtError) -> Self {
        let message = error.to_string();
        match error {
            JwtError::Invalid(_) => Self::unauthenticated(message),
            JwtError::NoRole(_) => Self::not_permitted(message),
            JwtError::Unavailable(_) => Self::unavailable(message),
        }
    }
}
