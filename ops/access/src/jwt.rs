//! Verifies the JWTs of an identity provider, and signs users in through it.

mod audience;
mod cache;
mod claims;
mod compact;
mod keys;
mod login;
mod pem;
mod provider;
mod signature;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use abide_api::Identity;
use abide_engine::config;
use serde_json::{Value, json};

use self::cache::JwtCache;
use self::compact::UnverifiedJwt;
use self::keys::KeyStore;
pub use self::keys::UnusableKeys;
pub use self::login::PendingLogin;
use self::provider::Provider;

/// Maximum size of a JWT, in bytes.
pub const JWT_BYTES_MAX: usize = 16 << 10;

/// The reason why a JWT was refused. The message never contains the JWT.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    #[error("{0}")]
    Invalid(String),
    /// The JWT is valid, but grants nothing.
    #[error("{0}")]
    NoRole(String),
    /// The provider or its keys are unavailable.
    #[error("{0}")]
    Unavailable(String),
}

/// The reason why the settings of `auth.jwt` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JwtSetupError {
    #[error("`auth.jwt.keys`: cannot use `{}`: {source}", path.display())]
    Keys { path: PathBuf, source: UnusableKeys },
    #[error("`auth.jwt.keys`: cannot use the key set: {0}")]
    InlineKeys(UnusableKeys),
    #[error("`auth.jwt.ca`: cannot use `{}`: {source}", path.display())]
    UnreadableCa { path: PathBuf, source: io::Error },
    #[error("`auth.jwt.ca`: cannot use `{}`: it holds no certificate in PEM format", path.display())]
    EmptyCa { path: PathBuf },
}

/// Verifies the JWTs of one issuer. Clones share the keys and the cache.
#[derive(Clone)]
pub struct JwtVerifier {
    settings: Arc<config::Jwt>,
    provider: Arc<Provider>,
    keys: Arc<KeyStore>,
    cache: Arc<JwtCache>,
}

impl JwtVerifier {
    /// Returns `None` if `settings` name no issuer. The provider is first contacted when a JWT arrives.
    ///
    /// # Errors
    /// Fails if a file in `settings` is unusable.
    pub fn new(settings: &config::Jwt) -> Result<Option<Self>, JwtSetupError> {
        if settings.issuer.is_empty() {
            return Ok(None);
        }
        let provider = Arc::new(Provider::new(settings)?);
        let keys = Arc::new(KeyStore::open(settings, Arc::clone(&provider))?);
        Ok(Some(Self { settings: Arc::new(settings.clone()), provider, keys, cache: Arc::default() }))
    }

    /// Returns the identity of a JWT that was verified recently.
    #[must_use]
    pub fn cached(&self, jwt: &str) -> Option<Arc<Identity>> {
        self.cache.get(jwt)
    }

    /// Checks the signature, issuer, audience and validity period of `jwt`.
    ///
    /// # Errors
    /// [`JwtError`].
    pub async fn verify(&self, jwt: &str) -> Result<Arc<Identity>, JwtError> {
        if let Some(identity) = self.cached(jwt) {
            return Ok(identity);
        }
        let claims = self.decode(jwt).await?;
        audience::check(&self.settings, &claims)?;
        let identity = Arc::new(claims::identity(&self.settings, &claims)?);
        self.cache.insert(jwt, Arc::clone(&identity), claims["exp"].as_f64().unwrap_or_default() as u64);
        Ok(identity)
    }

    pub(crate) fn session_lifetime(&self) -> Duration {
        self.settings.session_lifetime
    }

    /// Returns a hash of the settings that decide the identity and the end of a session. Builds must agree on it.
    pub(crate) fn settings_hash(&self) -> u64 {
        let jwt = &*self.settings;
        let parties = json!([jwt.issuer, jwt.audience, jwt.client_id, jwt.authorized_parties]);
        let mapping = json!([jwt.name_claim, jwt.role_claim, jwt.roles, jwt.handler_claims]);
        let hash = crate::secret::hash(&format!("{parties}{mapping}{}", jwt.session_lifetime.as_secs()));
        u64::from_le_bytes(*hash.first_chunk().expect("SHA-256 has more than 8 bytes"))
    }

    /// Returns the claims of a JWT that is valid for some audience.
    async fn decode(&self, jwt: &str) -> Result<Value, JwtError> {
        if jwt.len() > JWT_BYTES_MAX {
            return Err(invalid(&format!("is longer than {JWT_BYTES_MAX} bytes")));
        }
        let claims = self.signed_claims(&UnverifiedJwt::parse(jwt)?).await?;
        claims::validate(&claims, &self.settings.issuer, unix_seconds())?;
        Ok(claims)
    }

    /// Returns the claims of `jwt` if a key of the provider signed it.
    async fn signed_claims(&self, jwt: &UnverifiedJwt<'_>) -> Result<Value, JwtError> {
        let known = self.keys.current().await;
        if let Some(claims) = jwt.claims_signed_by(&known)? {
            return Ok(claims);
        }
        // The provider may have rotated its keys.
        let fresh = self.keys.refresh().await;
        let retried = if Arc::ptr_eq(&known, &fresh) { None } else { jwt.claims_signed_by(&fresh)? };
        retried.ok_or_else(|| {
            // A 401 would make clients discard a JWT that may be valid.
            if fresh.is_empty() || (self.keys.is_provider_down() && !jwt.names_one_of(&fresh)) {
                let reason = "the keys of the identity provider are unavailable; the node's log has the reason";
                return JwtError::Unavailable(reason.to_owned());
            }
            jwt.refusal(&fresh)
        })
    }
}

/// Returns the expiry of a verified JWT, in ms since the Unix epoch.
pub(crate) fn expires_at(verified: &str) -> Option<u64> {
    let claims = compact::decode_object(verified.split('.').nth(1)?)?;
    claims["exp"].as_f64().map(|seconds| (seconds * 1_000.0) as u64)
}

/// Like [`expires_at`], plus the tolerance for clocks.
pub(crate) fn accepted_until(verified: &str) -> u64 {
    expires_at(verified).unwrap_or_default().saturating_add(claims::LEEWAY_SECONDS * 1_000)
}

fn unix_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn invalid(fault: &str) -> JwtError {
    JwtError::Invalid(format!("the JWT {fault}"))
}

#[cfg(test)]
mod tests;
