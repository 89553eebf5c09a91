//! Verifies the JWTs of an identity provider, and signs users in through it.

mod cache;
mod claims;
mod keys;
mod login;
mod provider;

use std::sync::Arc;

use abide_api::Identity;
use abide_engine::config;
use jsonwebtoken::crypto::{CryptoProvider, rust_crypto};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde_json::Value;

use self::cache::JwtCache;
use self::keys::{KeyStore, PublicKey};
pub use self::login::PendingLogin;
use self::provider::Provider;

/// Maximum size of a JWT, in bytes.
pub const JWT_BYTES_MAX: usize = 8 << 10;
/// Tolerated difference between the clocks of the provider and the node, in seconds.
const LEEWAY_SECONDS: u64 = 5;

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
    pub fn new(settings: &config::Jwt) -> Result<Option<Self>, String> {
        // If the program enables the other backend too, `jsonwebtoken` panics until one is chosen, also in the program's own calls.
        if CryptoProvider::try_get_default().is_none() {
            let _ = rust_crypto::DEFAULT_PROVIDER.install_default();
        }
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
        let claims = self.decode(jwt, &[&self.settings.audience, &self.settings.client_id]).await?;
        let identity = Arc::new(claims::identity(&self.settings, &claims)?);
        self.cache.insert(jwt, Arc::clone(&identity), claims["exp"].as_f64().unwrap_or_default() as u64);
        Ok(identity)
    }

    /// Returns the claims of a valid JWT for one of `audiences`.
    async fn decode(&self, jwt: &str, audiences: &[&str]) -> Result<Value, JwtError> {
        if jwt.len() > JWT_BYTES_MAX {
            return Err(invalid(&format!("is longer than {JWT_BYTES_MAX} bytes")));
        }
        let header = jsonwebtoken::decode_header(jwt).map_err(|_| invalid("is malformed or unsigned"))?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(invalid("is signed with a shared secret; use an RSA, ECDSA or Ed25519 key"));
        }
        let mut rules = Validation::new(header.alg);
        rules.set_required_spec_claims(&["exp", "iss", "aud"]);
        rules.set_issuer(&[&self.settings.issuer]);
        rules.set_audience(&audiences.iter().filter(|audience| !audience.is_empty()).collect::<Vec<_>>());
        rules.validate_nbf = true;
        rules.leeway = LEEWAY_SECONDS;

        let known = self.keys.current().await;
        if let Some(result) = decode_with(&known, jwt, &header, &rules) {
            return result;
        }
        // The provider may have rotated its keys.
        let fresh = self.keys.refresh().await;
        if fresh.is_empty() {
            return Err(JwtError::Unavailable(
                "the keys of the identity provider are unavailable; the node's log has the reason".to_owned(),
            ));
        }
        let retried = if Arc::ptr_eq(&known, &fresh) { None } else { decode_with(&fresh, jwt, &header, &rules) };
        retried.unwrap_or_else(|| Err(invalid("is not signed by a key of the identity provider")))
    }
}

/// Returns `None` if none of `keys` signed the JWT.
fn decode_with(keys: &[PublicKey], jwt: &str, header: &Header, rules: &Validation) -> Option<Result<Value, JwtError>> {
    keys.iter().filter(|key| key.fits(header)).find_map(|key| match jsonwebtoken::decode(jwt, &key.key, rules) {
        Ok(data) => Some(Ok(data.claims)),
        Err(error) => Some(Err(match error.kind() {
            ErrorKind::ExpiredSignature => invalid("has expired"),
            ErrorKind::ImmatureSignature => invalid("is not valid yet"),
            ErrorKind::InvalidIssuer => invalid("has another issuer than `auth.jwt.issuer`"),
            ErrorKind::InvalidAudience => invalid("has another audience than `auth.jwt.audience`"),
            ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                invalid(&format!("has no valid claim `{name}`"))
            }
            ErrorKind::InvalidToken | ErrorKind::Base64(_) | ErrorKind::Json(_) => invalid("is malformed"),
            _ => return None,
        })),
    })
}

fn invalid(fault: &str) -> JwtError {
    JwtError::Invalid(format!("the JWT {fault}"))
}

#[cfg(test)]
mod tests;
