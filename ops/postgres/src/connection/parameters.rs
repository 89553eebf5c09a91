//! Splits both forms of a connection string into parameters.
//!
//! The driver's parser refuses `sslrootcert` and `sslmode=verify-full`, and its errors can quote a part of a password.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

/// Parameters that the driver interprets.
pub(super) const DRIVER_NAMES: &[&str] = &[
    "host",
    "hostaddr",
    "port",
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
    "target_session_attrs",
    "tcp_user_timeout",
];
const OWN_NAMES: &[&str] = &["sslmode", "sslrootcert", "sslcert", "sslkey", "gssencmode"];
/// Parameters for other clients that share the connection string.
const IGNORED_NAMES: &[&str] = &[
    "client_encoding",
    "connection_limit",
    "keepalives_count",
    "pgbouncer",
    "pool_timeout",
    "schema",
    "statement-cache-capacity",
    "supa",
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
    #[error("has an invalid `{0}`")]
    Invalid(&'static str),
    #[error("has no `{0}`")]
    Missing(&'static str),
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
        Ok(parameters)
    }

    /// An empty value counts as absent.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), ConnectionStringError> {
        let mut known = DRIVER_NAMES.iter().chain(OWN_NAMES).chain(IGNORED_NAMES).copied();
        let Some(name) = known.find(|known| *known == name) else {
            return Err(self.latest.map_or(ConnectionStringError::Form, ConnectionStringError::UnknownAfter));
        };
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
                (name, value) => self.set(name, decode(value)?)?,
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
