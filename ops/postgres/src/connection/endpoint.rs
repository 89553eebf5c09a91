//! A database, and the settings for connections to it.

use std::time::Duration;

use tokio_postgres::Config;

use super::parameters::{ConnectionParameters, ConnectionStringError, DRIVER_NAMES};
use super::tls::PostgresTls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// With these values, a node notices a vanished server within about a minute.
const DEFAULTS: &str = "application_name=abide keepalives_idle=15 keepalives_interval=5 tcp_user_timeout=60000";

pub(crate) struct PostgresEndpoint {
    /// The host, port and database.
    pub(crate) label: String,
    pub(super) config: Config,
    pub(crate) tls: PostgresTls,
}

impl PostgresEndpoint {
    pub(crate) fn parse(text: &str) -> Result<Self, ConnectionStringError> {
        let parameters = ConnectionParameters::parse(text)?;
        let host = parameters.get("host").or(parameters.get("hostaddr"));
        let host = host.ok_or(ConnectionStringError::Missing("host"))?;
        if parameters.get("gssencmode") == Some("require") {
            return Err(ConnectionStringError::Invalid("gssencmode"));
        }

        let mut pairs = DEFAULTS.to_owned();
        let mut config = Config::new();
        for &name in DRIVER_NAMES {
            // The driver needs a host for TLS, even if it has an address.
            let Some(value) = parameters.get(name).or((name == "host").then_some(host)) else { continue };
            pairs += &format!(" {name}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
            // Parsing after each parameter finds the invalid one without the driver's text.
            config = pairs.parse().map_err(|_| ConnectionStringError::Invalid(name))?;
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        let tls = PostgresTls::new(&parameters)?;
        config.ssl_mode(tls.mode);

        let port = parameters.get("port").map(|port| format!(":{port}")).unwrap_or_default();
        let database = parameters.get("dbname").or(parameters.get("user")).unwrap_or_default();
        Ok(Self { label: format!("{host}{port}/{database}"), config, tls })
    }

    /// Returns the time for trying each host, and for the login at the last one.
    pub(super) fn login_timeout(&self) -> Duration {
        let steps = u32::try_from(self.config.get_hosts().len() + 1).unwrap_or(u32::MAX);
        self.config.get_connect_timeout().unwrap_or(&CONNECT_TIMEOUT).saturating_mul(steps)
    }
}
