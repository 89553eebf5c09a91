//! The servers of a connection string, and the kind of session that it wants from them.

use std::net::IpAddr;
use std::path::Path;

use super::parameters::{ConnectionParameters, ConnectionStringError};

const DEFAULT_PORT: u16 = 5432;
/// The folder of the socket in packages for Linux.
const PACKAGED_SOCKETS: &str = "/var/run/postgresql";

pub(super) struct PostgresHost {
    /// A host name, or the folder of a socket.
    pub(super) name: String,
    /// Replaces the lookup of the name.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

impl PostgresHost {
    pub(super) fn list(parameters: &ConnectionParameters) -> Result<Vec<Self>, ConnectionStringError> {
        let [names, addresses, ports] = ["host", "hostaddr", "port"].map(|name| parameters.list(name));
        let count = names.len().max(addresses.len()).max(1);
        if !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len() {
            return Err(ConnectionStringError::Invalid("hostaddr"));
        }
        if ports.len() > 1 && ports.len() != count {
            return Err(ConnectionStringError::Invalid("port"));
        }
        let host = |index: usize| {
            let [name, address, port] = [names.get(index), addresses.get(index), ports.get(index).or(ports.first())]
                .map(|entry| entry.copied().filter(|entry| !entry.is_empty()));
            // The driver needs a name for TLS, even if it has an address.
            let name = name.or(address).or_else(|| default_socket(parameters));
            Ok(Self {
                name: name.ok_or(ConnectionStringError::Missing("host"))?.to_owned(),
                address: address.map(str::parse).transpose().map_err(|_| ConnectionStringError::Invalid("hostaddr"))?,
                port: port.map_or(Ok(DEFAULT_PORT), str::parse).map_err(|_| ConnectionStringError::Invalid("port"))?,
            })
        };
        (0..count).map(host).collect()
    }

    pub(super) fn is_socket(&self) -> bool {
        self.address.is_none() && self.name.starts_with('/')
    }
}

/// Returns `None` if the string is probably incomplete, or if libpq would take another server from the environment.
fn default_socket(parameters: &ConnectionParameters) -> Option<&'static str> {
    let is_redirected =
        ["PGHOST", "PGHOSTADDR", "PGPORT", "PGSERVICE"].iter().any(|name| std::env::var_os(name).is_some());
    let folder = if Path::new(PACKAGED_SOCKETS).is_dir() { PACKAGED_SOCKETS } else { "/tmp" };
    (parameters.get("dbname").is_some() && !is_redirected).then_some(folder)
}

/// Returns a query that yields a row if a session has the `target_session_attrs`, or `None` if any session does.
pub(super) fn session_check(parameters: &ConnectionParameters) -> Result<Option<&'static str>, ConnectionStringError> {
    match parameters.get("target_session_attrs").unwrap_or("any") {
        "any" => Ok(None),
        "read-write" => Ok(Some("SELECT WHERE current_setting('transaction_read_only') = 'off'")),
        "read-only" => Ok(Some("SELECT WHERE current_setting('transaction_read_only') = 'on'")),
        // A projection writes, so it cannot follow a preference for standbys.
        "primary" | "prefer-standby" => Ok(Some("SELECT WHERE NOT pg_is_in_recovery()")),
        "standby" => Ok(Some("SELECT WHERE pg_is_in_recovery()")),
        _ => Err(ConnectionStringError::Invalid("target_session_attrs")),
    }
}
