//! The provider's public keys, from the settings, a file or a JWKS URL.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use abide_engine::config;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize as _;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::provider::Provider;
use super::signature::{Algorithm, KeyMaterial};
use super::{JwtSetupError, pem};

/// Age at which the keys are loaded again.
pub(super) const KEYS_AGE_MAX: Duration = Duration::from_secs(60);
/// Minimum time between two loads, because any client can send a JWT with an unknown key.
pub(super) const LOAD_PAUSE: Duration = Duration::from_secs(5);
/// Time that a request waits for old keys to be replaced before it uses them.
const STALE_WAIT: Duration = Duration::from_secs(1);
const KEYS_MAX: usize = 100;

/// The reason why a key file or key set cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UnusableKeys {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("it holds a private key; extract the public one with `openssl pkey -pubout`")]
    Private,
    #[error("it holds no public RSA, P-256, P-384 or Ed25519 key in PEM or JWKS format")]
    Empty,
    #[error("it holds more than {KEYS_MAX} keys")]
    TooMany,
}

pub(super) struct PublicKey {
    pub(super) material: KeyMaterial,
    pub(super) id: Option<String>,
    algorithm: Option<Algorithm>,
}

impl PublicKey {
    /// Returns whether the key may verify a JWT whose header has this algorithm and key id.
    pub(super) fn fits(&self, algorithm: Algorithm, id: Option<&str>) -> bool {
        let algorithm_fits = self.algorithm.is_none_or(|own| own == algorithm);
        let id_fits = self.id.as_deref().zip(id).is_none_or(|(own, id)| own == id);
        algorithm_fits && id_fits
    }
}

enum KeySource {
    Inline(String),
    File(String),
    Url(String),
    Discovery,
}

struct LoadedKeys {
    keys: Arc<[PublicKey]>,
    /// The end of the last attempt to load them.
    attempted_at: Option<Instant>,
    has_failed: bool,
}

pub(super) struct KeyStore {
    source: KeySource,
    provider: Arc<Provider>,
    loaded: RwLock<LoadedKeys>,
    loading: Arc<Mutex<()>>,
}

impl KeyStore {
    pub(super) fn open(settings: &config::Jwt, provider: Arc<Provider>) -> Result<Self, JwtSetupError> {
        let (source, keys) = match settings.keys.as_str() {
            "" => (KeySource::Discovery, Vec::new()),
            text if settings.has_inline_keys() => {
                (KeySource::Inline(text.to_owned()), parse_inline(text).map_err(JwtSetupError::InlineKeys)?)
            }
            url if url.contains("://") => (KeySource::Url(url.to_owned()), Vec::new()),
            path => (KeySource::File(path.to_owned()), read(path)?),
        };
        let loaded = RwLock::new(LoadedKeys { keys: keys.into(), attempted_at: None, has_failed: false });
        Ok(Self { source, provider, loaded, loading: Arc::default() })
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
                let result = store.load().await;
                let has_failed = result.is_err();
                let keys = result.map(Arc::from).unwrap_or_else(|error| {
                    tracing::warn!(error, "cannot load the keys of the identity provider; keeping the previous ones");
                    store.keys()
                });
                *store.loaded.write().expect("the lock is not poisoned") =
                    LoadedKeys { keys, attempted_at: Some(Instant::now()), has_failed };
                drop(loading);
            });
            let _ = load.await;
        }
        self.keys()
    }

    /// Returns whether the last request for the keys failed, so that the provider may have newer ones.
    pub(super) fn is_provider_down(&self) -> bool {
        let is_remote = matches!(self.source, KeySource::Url(_) | KeySource::Discovery);
        is_remote && self.loaded.read().expect("the lock is not poisoned").has_failed
    }

    fn keys(&self) -> Arc<[PublicKey]> {
        Arc::clone(&self.loaded.read().expect("the lock is not poisoned").keys)
    }

    fn is_older_than(&self, age: Duration) -> bool {
        self.loaded.read().expect("the lock is not poisoned").attempted_at.is_none_or(|at| at.elapsed() >= age)
    }

    async fn load(&self) -> Result<Vec<PublicKey>, String> {
        let url = match &self.source {
            KeySource::Inline(text) => return parse_inline(text).map_err(|error| error.to_string()),
            KeySource::File(path) => return read(path).map_err(|error| error.to_string()),
            KeySource::Url(url) => url.clone(),
            KeySource::Discovery => self.provider.endpoints().await?.jwks_uri,
        };
        usable(from_jwks(&self.provider.get(&url).await?)).map_err(|reason| format!("{url}: {reason}"))
    }
}

fn read(path: &str) -> Result<Vec<PublicKey>, JwtSetupError> {
    let text = abide_tls::read_pem(path.as_ref()).map_err(UnusableKeys::from);
    text.and_then(|text| parse(&text)).map_err(|source| JwtSetupError::Keys { path: path.into(), source })
}

/// Refuses private keys, because operators can read the setting.
fn parse_inline(text: &str) -> Result<Vec<PublicKey>, UnusableKeys> {
    let document: Value = serde_json::from_str(text)?;
    if members(&document).iter().any(|jwk| jwk.get("d").is_some()) {
        return Err(UnusableKeys::Private);
    }
    usable(from_jwks(&document))
}

fn parse(text: &str) -> Result<Vec<PublicKey>, UnusableKeys> {
    let text = text.trim();
    if text.starts_with('{') {
        return usable(from_jwks(&serde_json::from_str(text)?));
    }
    if text.contains("PRIVATE KEY-----") {
        return Err(UnusableKeys::Private);
    }
    usable(pem::public_keys(text).map(|material| PublicKey { material, id: None, algorithm: None }).collect())
}

/// Reads a key set or a single key. Keys of unknown types, shared secrets and encryption keys are skipped.
fn from_jwks(document: &Value) -> Vec<PublicKey> {
    members(document).iter().filter_map(from_jwk).collect()
}

fn members(document: &Value) -> &[Value] {
    document["keys"].as_array().map_or(std::slice::from_ref(document), Vec::as_slice)
}

fn from_jwk(jwk: &Value) -> Option<PublicKey> {
    let is_for_signatures = |operation: &Value| operation == "verify" || operation == "sign";
    let has_operation = jwk["key_ops"].as_array().is_none_or(|all| all.is_empty() || all.iter().any(is_for_signatures));
    let signs = has_operation && (jwk["use"].is_null() || jwk["use"] == "sig");
    let bytes = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok();
    let material = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("RSA", _) => KeyMaterial::rsa(&bytes("n")?, &bytes("e")?),
        // An uncompressed point starts with 4.
        ("EC", Some("P-256" | "P-384")) => KeyMaterial::Ecdsa([vec![4], bytes("x")?, bytes("y")?].concat()),
        ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(bytes("x")?.try_into().ok()?),
        _ => return None,
    };
    let id = Option::deserialize(&jwk["kid"]).ok()?;
    let algorithm = Option::deserialize(&jwk["alg"]).ok()?;
    signs.then_some(PublicKey { material, id, algorithm })
}

fn usable(keys: Vec<PublicKey>) -> Result<Vec<PublicKey>, UnusableKeys> {
    match keys.len() {
        0 => Err(UnusableKeys::Empty),
        1..=KEYS_MAX => Ok(keys),
        _ => Err(UnusableKeys::TooMany),
    }
}
