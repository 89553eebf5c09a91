//! Splits both forms of a connection string into parameters.
//!
//! The driver's parser refuses `sslrootcert` and `sslmode=verify-full`, and its errors can quote a part of a password.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::service_file;

/// Parameters that the driver interprets.
pub(super) const DRIVER_NAMES: &[&str] = &[
    "dbname",
    "user",
    "password",
    "options",
    "application_name",
    "channel_binding",
    "connect_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "load_balance_hosts",
    "sslnegotiation",
    "tcp_user_timeout",
];
const OWN_NAMES: &[&str] = &[
    "host",
    "hostaddr",
    "port",
    "target_session_attrs",
    "passfile",
    "service",
    "fallback_application_name",
    "keepalives_count",
    "requiressl",
    "sslsni",
    "ssl_min_protocol_version",
    "ssl_max_protocol_version",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "gssencmode",
];
/// Parameters for other clients that share the connection string.
const IGNORED_NAMES: &[&str] = &[
    "client_encoding",
    "connection_limit",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "max_protocol_version",
    "sslcompression",
    "pgbouncer",
    "pool_timeout",
    "schema",
    "statement-cache-capacity",
    "supa",
];
/// Parameters of libpq that select or protect a connection, so ignoring them would be unsafe.
const REFUSED_NAMES: &[&str] = &[
    "min_protocol_version",
    "replication",
    "require_auth",
    "requirepeer",
    "sslcertmode",
    "sslcrl",
    "sslcrldir",
    "sslpassword",
];

/// No variant holds text of the string, because a mistake can turn a password into any other part.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionStringError {
    #[error("is neither a `postgres://` URL nor a list of `name=value`")]
    Form,
    #[error("is not a valid URL; percent-encode `/`, `?`, `@`, `&` and `%` in the password")]
    Url,
    #[error("has a quote that does not end")]
    Quote,
    #[error("has an unsupported parameter after `{0}`")]
    UnknownAfter(&'static str),
    #[error("has the unsupported parameter `{0}`")]
    Unsupported(&'static str),
    #[error("has an invalid `{0}`")]
    Invalid(&'static str),
    #[error("has no `{0}`")]
    Missing(&'static str),
    #[error("names a `service` that no file defines; set `PGSERVICEFILE`")]
    UnknownService,
    #[error("names a `service` whose file cannot be read: {0}")]
    ServiceFile(std::io::ErrorKind),
}

#[derive(Default)]
pub(super) struct ConnectionParameters {
    values: BTreeMap<&'static str, String>,
    latest: Option<&'static str>,
}

impl ConnectionParameters {
    pub(super) fn parse(text: &str) -> Result<Self, ConnectionStringError> {
        let text = text.trim();
        let mut parameters = Self::default();
        match text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) {
            Some(url) => parameters.read_url(url)?,
            None => parameters.read_pairs(text)?,
        }
        parameters.read_service()?;
        Ok(parameters)
    }

    /// Takes the absent parameters from the section that `service` names.
    fn read_service(&mut self) -> Result<(), ConnectionStringError> {
        let Some(service) = self.get("service") else { return Ok(()) };
        let lines = service_file::find(service).map_err(|error| ConnectionStringError::ServiceFile(error.kind()))?;
        for line in lines.ok_or(ConnectionStringError::UnknownService)? {
            let pair = line.split_once('=').filter(|(name, _)| *name != "service");
            let (name, value) = pair.ok_or(ConnectionStringError::Invalid("service"))?;
            if self.get(name).is_none() {
                self.set(name, value.to_owned())?;
            }
        }
        Ok(())
    }

    /// An empty value counts as absent.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns the entries of a value with commas. An absent value has none.
    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        self.get(name).into_iter().flat_map(|value| value.split(',')).map(str::trim).collect()
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), ConnectionStringError> {
        let mut known = DRIVER_NAMES.iter().chain(OWN_NAMES).chain(IGNORED_NAMES).chain(REFUSED_NAMES).copied();
        let Some(name) = known.find(|known| *known == name) else {
            return Err(self.latest.map_or(ConnectionStringError::Form, ConnectionStringError::UnknownAfter));
        };
        if REFUSED_NAMES.contains(&name) && !value.is_empty() {
            return Err(ConnectionStringError::Unsupported(name));
        }
        // In `user= password=x`, the password becomes the user, whose name appears in errors.
        if name != "password" && (value.to_lowercase().contains("password=") || value.contains("://")) {
            return Err(ConnectionStringError::Invalid(name));
        }
        self.latest = Some(name);
        self.values.insert(name, value);
        Ok(())
    }

    fn read_url(&mut self, url: &str) -> Result<(), ConnectionStringError> {
        let (location, query) = url.split_once('?').unwrap_or((url, ""));
        let (authority, database) = location.split_once('/').unwrap_or((location, ""));
        if database.contains('@') {
            return Err(ConnectionStringError::Url);
        }
        let (login, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(split_port).unzip();
        self.set("user", decode(user)?)?;
        self.set("password", decode(password)?)?;
        self.set("host", decode(&hosts.join(","))?)?;
        self.set("port", ports.join(","))?;
        self.set("dbname", decode(database)?)?;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=').ok_or(ConnectionStringError::Url)? {
                ("ssl", "true") => self.set("sslmode", "require".to_owned())?,
                (name, value) => self.set(&decode(name)?, decode(value)?)?,
            }
        }
        Ok(())
    }

    fn read_pairs(&mut self, mut text: &str) -> Result<(), ConnectionStringError> {
        while !text.is_empty() {
            let (name, rest) = text.split_once('=').ok_or(ConnectionStringError::Form)?;
            text = rest.trim_start();
            self.set(name.trim(), take_value(&mut text)?)?;
        }
        Ok(())
    }
}

fn split_port(server: &str) -> (&str, &str) {
    let (host, port) = server.rsplit_once(':').filter(|_| !server.ends_with(']')).unwrap_or((server, ""));
    (host.trim_matches(['[', ']']), port)
}

fn decode(text: &str) -> Result<String, ConnectionStringError> {
    percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| ConnectionStringError::Url)
}

/// Removes a plain or quoted value from the start of `text`.
fn take_value(text: &mut &str) -> Result<String, ConnectionStringError> {
    let is_quoted = text.starts_with('\'');
    let mut characters = text.strip_prefix('\'').unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match characters.next() {
            None if is_quoted => return Err(ConnectionStringError::Quote),
            None => break,
            Some('\'') if is_quoted => break,
            Some(space) if space.is_whitespace() && !is_quoted => break,
            Some('\\') => value.extend(characters.next()),
            Some(other) => value.push(other),
        }
    }
    *text = characters.as_str();
    Ok(value)
}
