//! The provider's public keys, from a file or a JWKS URL.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use abide_engine::config;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::provider::Provider;

/// Age at which the keys are loaded again.
pub(super) const KEYS_AGE_MAX: Duration = Duration::from_secs(60);
/// Minimum time between two loads, because any client can send a JWT with an unknown key.
pub(super) const LOAD_PAUSE: Duration = Duration::from_secs(5);
/// Time that a request waits for old keys to be replaced before it uses them.
const STALE_WAIT: Duration = Duration::from_secs(1);
const KEYS_MAX: usize = 100;
const ED25519_KEY_BYTES: usize = 32;

pub(super) struct PublicKey {
    pub(super) key: DecodingKey,
    id: Option<String>,
    algorithm: Option<Algorithm>,
}

impl PublicKey {
    pub(super) fn fits(&self, header: &Header) -> bool {
        self.key.family() == header.alg.family()
            && self.algorithm.is_none_or(|algorithm| algorithm == header.alg)
            && (self.id.is_none() || header.kid.is_none() || self.id == header.kid)
    }
}

enum KeySource {
    File(String),
    Url(String),
    Discovery,
}

pub(super) struct KeyStore {
    source: KeySource,
    provider: Arc<Provider>,
    /// The keys, and the end of the last attempt to load them.
    loaded: RwLock<(Arc<[PublicKey]>, Option<Instant>)>,
    loading: Arc<Mutex<()>>,
}

impl KeyStore {
    pub(super) fn open(settings: &config::Jwt, provider: Arc<Provider>) -> Result<Self, String> {
        let (source, keys) = match settings.keys.as_str() {
            "" => (KeySource::Discovery, Vec::new()),
            url if url.contains("://") => (KeySource::Url(url.to_owned()), Vec::new()),
            path => (KeySource::File(path.to_owned()), read(path)?),
        };
        Ok(Self { source, provider, loaded: RwLock::new((keys.into(), None)), loading: Arc::default() })
    }

    pub(super) async fn current(self: &Arc<Self>) -> Arc<[PublicKey]> {
        if self.is_older_than(KEYS_AGE_MAX) {
            let _ = timeout(STALE_WAIT, self.refresh()).await;
        }
        self.keys()
    }

    /// Loads the keys, unless that was tried within [`LOAD_PAUSE`]. A failure keeps the previous keys.
    pub(super) async fn refresh(self: &Arc<Self>) -> Arc<[PublicKey]> {
        let loading = Arc::clone(&self.loading).lock_owned().await;
        if self.is_older_than(LOAD_PAUSE) {
            let store = Arc::clone(self);
            // The task finishes the load even if the client disconnects.
            let load = tokio::spawn(async move {
                let keys = store.load().await.map(Arc::from).unwrap_or_else(|error| {
                    tracing::warn!(error, "cannot load the keys of the identity provider; keeping the previous ones");
                    store.keys()
                });
                *store.loaded.write().expect("the lock is not poisoned") = (keys, Some(Instant::now()));
                drop(loading);
            });
            let _ = load.await;
        }
        self.keys()
    }

    fn keys(&self) -> Arc<[PublicKey]> {
        Arc::clone(&self.loaded.read().expect("the lock is not poisoned").0)
    }

    fn is_older_than(&self, age: Duration) -> bool {
        self.loaded.read().expect("the lock is not poisoned").1.is_none_or(|at| at.elapsed() >= age)
    }

    async fn load(&self) -> Result<Vec<PublicKey>, String> {
        let url = match &self.source {
            KeySource::File(path) => return read(path),
            KeySource::Url(url) => url.clone(),
            KeySource::Discovery => self.provider.endpoints().await?.jwks_uri,
        };
        usable(from_jwks(&self.provider.get(&url).await?)).map_err(|reason| format!("{url}: {reason}"))
    }
}

fn read(path: &str) -> Result<Vec<PublicKey>, String> {
    let text = abide_api::input::read_pem(path).map_err(|error| error.to_string());
    text.and_then(|text| parse(&text)).map_err(|reason| format!("`auth.jwt.keys`: cannot use `{path}`: {reason}"))
}

fn parse(text: &str) -> Result<Vec<PublicKey>, String> {
    let text = text.trim();
    if text.starts_with('{') {
        return usable(from_jwks(&serde_json::from_str(text).map_err(|error| error.to_string())?));
    }
    if text.contains("PRIVATE KEY-----") {
        return Err("it holds a private key; extract the public one with `openssl pkey -pubout`".to_owned());
    }
    let keys = text.split("-----BEGIN").skip(1).filter_map(|block| {
        let pem = format!("-----BEGIN{block}");
        let readers = [DecodingKey::from_rsa_pem, DecodingKey::from_ec_pem, DecodingKey::from_ed_pem];
        let key = readers.iter().find_map(|read| read(pem.as_bytes()).ok())?;
        Some(PublicKey { key, id: None, algorithm: None })
    });
    usable(keys.collect())
}

/// Reads a key set or a single key. Keys of unknown types and encryption keys are skipped.
fn from_jwks(document: &Value) -> Vec<PublicKey> {
    let keys = document["keys"].as_array().map_or(std::slice::from_ref(document), Vec::as_slice);
    let read = |value: &Value| {
        let jwk = Jwk::deserialize(value).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let algorithm = value["alg"].as_str().map(str::parse).transpose().ok()?;
        let signs = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
        signs.then_some(PublicKey { key, id: jwk.common.key_id, algorithm })
    };
    keys.iter().filter_map(read).collect()
}

fn usable(mut keys: Vec<PublicKey>) -> Result<Vec<PublicKey>, String> {
    keys.retain(|PublicKey { key, .. }| match key.family() {
        AlgorithmFamily::Hmac => false,
        // `jsonwebtoken` panics on a shorter key.
        AlgorithmFamily::Ed => key.try_get_as_bytes().is_ok_and(|bytes| bytes.len() == ED25519_KEY_BYTES),
        AlgorithmFamily::Rsa | AlgorithmFamily::Ec => true,
    });
    match keys.len() {
        0 => Err("it holds no public RSA, ECDSA or Ed25519 key in PEM or JWKS format".to_owned()),
        1..=KEYS_MAX => Ok(keys),
        _ => Err(format!("it holds more than {KEYS_MAX} keys")),
    }
}
