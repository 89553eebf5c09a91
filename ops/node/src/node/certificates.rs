//! Reloads the listeners' certificates and reports when all certificates expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use abide_engine::cluster::Cluster;
use abide_engine::config::Config;
use abide_engine::shutdown::Stop;
use abide_ingress::listener::ListenerTls;
use abide_model::id::Millis;
use abide_peer::Peers;
use tokio::time::timeout;

use super::StartError;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct ListenerCertificates {
    pub(super) ingress: Option<Arc<ListenerTls>>,
    pub(super) admin: Option<Arc<ListenerTls>>,
}

impl ListenerCertificates {
    pub(super) fn open(Config { ingress, admin, .. }: &Config) -> Result<Self, StartError> {
        let refused = |reason| StartError::System { what: "TLS", source: std::io::Error::other(reason) };
        Ok(Self {
            ingress: ListenerTls::open("ingress", &ingress.tls_cert, &ingress.tls_key).map_err(refused)?,
            admin: ListenerTls::open("admin", &admin.tls_cert, &admin.tls_key).map_err(refused)?,
        })
    }

    /// Runs until `stop` is requested. It ends at once on a node without TLS.
    pub(super) async fn watch(self, peers: Peers, cluster: Cluster, stop: Stop) {
        let mut logged = BTreeMap::new();
        loop {
            let mut ends = peers.certificate_ends();
            for tls in self.ingress.iter().chain(&self.admin) {
                let error = tls.reload().err().map(|error| error.to_string());
                if logged.insert(tls.listener(), error.clone()).flatten() != error && error.is_some() {
                    tracing::error!(error, "cannot reload the certificate; keeping the previous one");
                }
                ends.push((tls.listener(), tls.current().end));
            }
            for &(name, end) in &ends {
                let seconds = end.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
                cluster.set_certificate_expiry(name, Millis(seconds * 1_000));
            }
            if ends.is_empty() || timeout(RELOAD_INTERVAL, stop.requested()).await.is_ok() {
                return;
            }
        }
    }
}
