//! Binds a node's three ports before anything is written, and starts the admin listener.

use std::net::{SocketAddr, TcpListener};

use abide_engine::config::Config;
use abide_engine::shutdown::Stop;
use abide_ingress::listener::{Listener, ReservedPort};
use axum::Router;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::StartError;
use super::certificates::ListenerCertificates;
use super::stop::DRAIN_TIME;
use crate::open_files::FileBudget;
use crate::operators;

#[derive(Clone, Copy)]
pub(super) struct ListenAddresses {
    pub(super) ingress: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) peer: SocketAddr,
}

pub(super) struct Ports {
    pub(super) addresses: ListenAddresses,
    pub(super) certificates: ListenerCertificates,
    /// Refuses connections until the node can serve requests.
    pub(super) ingress: ReservedPort,
    /// Passes the API to the running admin listener.
    pub(super) admin_api: watch::Sender<Option<Router>>,
    pub(super) admin_task: JoinHandle<()>,
    pub(super) stop: Stop,
}

/// Returns the HTTP ports and the socket for other nodes.
pub(super) fn bind(config: &Config, runtime: &Handle, files: FileBudget) -> Result<(Ports, TcpListener), StartError> {
    let _entered = runtime.enter();
    let certificates = ListenerCertificates::open(config)?;
    let ingress = ReservedPort::bind(config.ingress.addr, "ingress")?;
    let admin = Listener::bind(config.admin.addr, "admin")?.with_tls(certificates.admin.clone());
    let refused = |source| StartError::Peer { addr: config.peer.addr, source };
    let peer = TcpListener::bind(config.peer.addr).map_err(refused)?;
    let addresses =
        ListenAddresses { ingress: ingress.addr(), admin: admin.addr(), peer: peer.local_addr().map_err(refused)? };

    let stop = Stop::default();
    let (admin_api, api) = watch::channel(None);
    let router = operators::startup::router(api);
    let mut settings = config.admin.clone();
    let admin_stop = stop.clone();
    settings.hosts.extend(certificates.admin.iter().flat_map(|tls| tls.current().names.clone()));
    settings.allow_remote |= config.auth.required && settings.has_tls();
    let admin_task = runtime.spawn(async move {
        if let Err(error) = operators::serve(admin, router, &settings, files.admin, admin_stop, DRAIN_TIME).await {
            tracing::error!(%error, "cannot serve the admin API");
        }
    });
    Ok((Ports { addresses, certificates, ingress, admin_api, admin_task, stop }, peer))
}
