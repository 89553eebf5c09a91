//! Caches the node's credentials and those of assumed roles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use abide_model::causes::with_causes;
use abide_remote::function::InvokeError;
use aws_config::sts::AssumeRoleProvider;
use aws_config::{Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials as _;
use aws_credential_types::provider::error::CredentialsError;
use tokio::time::{Instant, timeout};
use tracing::Dispatch;
use tracing::instrument::WithSubscriber as _;

use crate::first_line;

/// Credentials are renewed this long before they expire.
const RENEWAL_MARGIN: Duration = Duration::from_secs(5 * 60);
/// Credentials without an expiry are loaded again after this time.
const RELOAD_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// Minimum time between two loads. Requests share a failure meanwhile.
const LOAD_INTERVAL_MIN: Duration = Duration::from_secs(2);
const LOAD_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum roles in the cache.
const ROLES_MAX: usize = 4_096;

/// Its lock lets concurrent requests share one load.
type CacheSlot = Arc<tokio::sync::Mutex<Option<LoadedCredentials>>>;

pub(crate) struct CredentialCache {
    config: SdkConfig,
    external_id: String,
    /// By role. `None` has the node's own credentials.
    slots: Mutex<BTreeMap<Option<String>, CacheSlot>>,
}

struct LoadedCredentials {
    result: Result<Credentials, InvokeError>,
    renew_at: Instant,
}

impl CredentialCache {
    pub(crate) fn new(config: SdkConfig, external_id: &str) -> Self {
        Self { config, external_id: external_id.to_owned(), slots: Mutex::default() }
    }

    /// Returns the credentials of `role`, from the STS of `region`, or the node's own.
    pub(crate) async fn get(&self, role: Option<&str>, region: &str) -> Result<Credentials, InvokeError> {
        let slot = self.slot(role);
        let mut cached = slot.lock().await;
        if let Some(loaded) = cached.as_ref().filter(|loaded| Instant::now() < loaded.renew_at) {
            return loaded.result.clone();
        }
        // The SDK logs key ids and the errors of STS, which can repeat a session token.
        let load = Box::pin(self.load(role, region)).with_subscriber(Dispatch::none());
        let result = timeout(LOAD_TIME_MAX, load).await;
        let result = result.unwrap_or_else(|_| Err(CredentialsError::provider_timed_out(LOAD_TIME_MAX)));
        let result = result.or_else(|error| {
            let previous = cached.take().and_then(|loaded| loaded.result.ok());
            let is_valid = |previous: &Credentials| previous.expiry().is_none_or(|at| at > SystemTime::now());
            previous.filter(is_valid).ok_or_else(|| unavailable(role, &error))
        });
        let usable = result.as_ref().map_or(Duration::ZERO, time_until_renewal);
        *cached = Some(LoadedCredentials {
            result: result.clone(),
            renew_at: Instant::now() + usable.max(LOAD_INTERVAL_MIN),
        });
        result
    }

    fn slot(&self, role: Option<&str>) -> CacheSlot {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        if slots.len() >= ROLES_MAX {
            slots.clear();
        }
        Arc::clone(slots.entry(role.map(str::to_owned)).or_default())
    }

    async fn load(&self, role: Option<&str>, region: &str) -> Result<Credentials, CredentialsError> {
        let Some(role) = role else {
            let provider = self.config.credentials_provider().ok_or_else(CredentialsError::not_loaded_no_source)?;
            return provider.provide_credentials().await;
        };
        let region = Region::new(region.to_owned());
        let mut builder =
            AssumeRoleProvider::builder(role).configure(&self.config).region(region).session_name("abide");
        if !self.external_id.is_empty() {
            builder = builder.external_id(&self.external_id);
        }
        builder.build().await.provide_credentials().await
    }
}

fn time_until_renewal(credentials: &Credentials) -> Duration {
    let Some(expiry) = credentials.expiry() else { return RELOAD_INTERVAL };
    expiry.duration_since(SystemTime::now()).unwrap_or_default().saturating_sub(RENEWAL_MARGIN)
}

fn unavailable(role: Option<&str>, error: &CredentialsError) -> InvokeError {
    let reason = first_line(&with_causes(error));
    InvokeError::Failed(match role {
        Some(role) => format!("cannot assume the role `{role}`: {reason}"),
        None => format!("this node has no AWS credentials: {reason}"),
    })
}
