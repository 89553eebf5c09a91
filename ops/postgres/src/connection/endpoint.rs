//! A database, and the search for a server that accepts a connection to it.
//!
//! The driver's own search waits forever for a host that accepts TCP and then stays silent.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::config::{LoadBalanceHosts, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, Connection, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::hosts::{PostgresHost, session_check};
use super::parameters::{ConnectionParameters, ConnectionStringError, DRIVER_NAMES};
use super::password_file;
use super::tls::{self, PostgresTls};
use crate::error::PostgresError;

/// The driver's client, and the future that owns its socket.
type DriverHalves = (Client, Connection<Socket, <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream>);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// With these values, a node notices a vanished server within about a minute.
const DEFAULTS: &str = "application_name=abide keepalives_idle=15 keepalives_interval=5 tcp_user_timeout=60000";

#[derive(Debug, thiserror::Error)]
enum HostFailure {
    #[error("Postgres did not accept a connection in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("cannot find the host: {0}")]
    Lookup(io::Error),
    #[error("cannot read the file in `passfile`: {0}")]
    PasswordFile(io::Error),
    #[error("the server closed the connection")]
    Closed,
    #[error("the server does not match `target_session_attrs`")]
    OtherSession,
    #[error("{0}")]
    Tls(&'static str),
    #[error(transparent)]
    Driver(PostgresError),
}

impl From<tokio_postgres::Error> for HostFailure {
    fn from(error: tokio_postgres::Error) -> Self {
        tls::cause(&error).and_then(tls::explain).map_or_else(|| Self::Driver(error.into()), Self::Tls)
    }
}

pub(crate) struct PostgresEndpoint {
    /// The host, port and database.
    pub(crate) label: String,
    /// The settings that all hosts share.
    config: Config,
    hosts: Vec<PostgresHost>,
    session_check: Option<&'static str>,
    password_file: Option<String>,
    pub(crate) tls: PostgresTls,
}

impl PostgresEndpoint {
    pub(crate) fn parse(text: &str) -> Result<Self, ConnectionStringError> {
        let parameters = ConnectionParameters::parse(text)?;
        let hosts = PostgresHost::list(&parameters)?;
        if parameters.get("gssencmode") == Some("require") {
            return Err(ConnectionStringError::Invalid("gssencmode"));
        }

        let mut pairs = DEFAULTS.to_owned();
        let mut config: Config = pairs.parse().expect("the defaults are valid");
        for &name in DRIVER_NAMES {
            let Some(value) = parameters.get(name) else { continue };
            pairs += &format!(" {name}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
            // Parsing after each parameter finds the invalid one without the driver's text.
            config = pairs.parse().map_err(|_| ConnectionStringError::Invalid(name))?;
        }
        if let Some(name) = parameters.get("application_name").or(parameters.get("fallback_application_name")) {
            config.application_name(name);
        }
        if let Some(count @ 1..) = parameters.get("keepalives_count").and_then(|count| count.parse::<u32>().ok()) {
            config.keepalives_retries(count);
        }
        let tls = PostgresTls::new(&parameters)?;
        config.ssl_mode(tls.mode);

        let port = parameters.get("port").map(|port| format!(":{port}")).unwrap_or_default();
        let database = parameters.get("dbname").or(parameters.get("user")).unwrap_or_default();
        let host = hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>().join(",");
        Ok(Self {
            label: format!("{host}{port}/{database}"),
            password_file: parameters.get("passfile").filter(|_| config.get_password().is_none()).map(str::to_owned),
            session_check: session_check(&parameters)?,
            config,
            hosts,
            tls,
        })
    }

    /// Tries each address of each host, for up to `connect_timeout`.
    pub(super) async fn connect(&self) -> Result<DriverHalves, PostgresError> {
        let connector = self.tls.connector()?;
        let mut causes = Vec::new();
        for host in self.in_order(self.hosts.iter().collect()) {
            let mut note = |failure: HostFailure| causes.push(format!("{}:{}: {failure}", host.name, host.port));
            let addresses = self.in_time(self.addresses(host)).await.map_err(&mut note).unwrap_or_default();
            for address in addresses {
                match self.in_time(self.open(host, address, &connector)).await {
                    Ok(halves) => return Ok(halves),
                    Err(failure) => note(failure),
                }
            }
        }
        causes.dedup();
        Err(PostgresError::Unreachable(causes))
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, HostFailure>>) -> Result<T, HostFailure> {
        timeout(*self.config.get_connect_timeout().unwrap_or(&CONNECT_TIMEOUT), work).await?
    }

    fn in_order<T>(&self, mut choices: Vec<T>) -> Vec<T> {
        if self.config.get_load_balance_hosts() == LoadBalanceHosts::Random {
            choices.sort_by_cached_key(|_| abide_engine::random::u128());
        }
        choices
    }

    /// A socket has the address `None`.
    async fn addresses(&self, host: &PostgresHost) -> Result<Vec<Option<IpAddr>>, HostFailure> {
        if host.is_socket() || host.address.is_some() {
            return Ok(vec![host.address]);
        }
        let found = tokio::net::lookup_host((host.name.as_str(), host.port)).await.map_err(HostFailure::Lookup)?;
        Ok(self.in_order(found.map(|address| Some(address.ip())).collect()))
    }

    async fn open(
        &self,
        host: &PostgresHost,
        address: Option<IpAddr>,
        connector: &MakeRustlsConnect,
    ) -> Result<DriverHalves, HostFailure> {
        let mut config = self.config.clone();
        config.host(&host.name).port(host.port);
        match address {
            Some(address) => config.hostaddr(address),
            // Postgres offers no TLS on a socket, and libpq ignores `sslmode` there.
            None => config.ssl_mode(SslMode::Disable),
        };
        if let Some(password) = self.stored_password(host).map_err(HostFailure::PasswordFile)? {
            config.password(password);
        }
        let (client, mut socket) = match config.connect(connector.clone()).await {
            Err(error) if self.tls.is_optional() && may_refuse_only_tls(&error) => {
                config.ssl_mode(SslMode::Disable).connect(connector.clone()).await.map_err(|_| error)?
            }
            connected => connected?,
        };
        if let Some(check) = self.session_check {
            tokio::select! {
                row = client.query_typed_opt(check, &[]) => row?.ok_or(HostFailure::OtherSession)?,
                ended = &mut socket => return Err(ended.map_or_else(HostFailure::from, |()| HostFailure::Closed)),
            };
        }
        Ok((client, socket))
    }

    /// Reads the file each time, so a new connection uses a rotated password.
    fn stored_password(&self, host: &PostgresHost) -> io::Result<Option<String>> {
        let Some(file) = &self.password_file else { return Ok(None) };
        let text = abide_model::text::decode(&std::fs::read(file)?)?;
        let user = self.config.get_user().unwrap_or_default();
        let database = self.config.get_dbname().unwrap_or(user);
        let find = |name: &str| password_file::find(&text, [name, &host.port.to_string(), database, user]);
        Ok(find(&host.name).or_else(|| find("localhost").filter(|_| host.is_socket())))
    }
}

/// Returns whether the handshake has failed, or `pg_hba.conf` has no entry for the connection.
fn may_refuse_only_tls(error: &tokio_postgres::Error) -> bool {
    tls::cause(error).is_some() || error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}
