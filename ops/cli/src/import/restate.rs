//! A client for Restate's admin API, its SQL and its ingress.

use std::fmt;
use std::io::{self, BufReader, Read, Seek as _};
use std::sync::Mutex;
use std::time::Duration;

use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use ureq::http::{Method, Request, Response};
use ureq::{Agent, Body, BodyReader};

use crate::context::CliContext;
use crate::error::CliError;
use crate::parallel::PARALLEL_REQUESTS;
use crate::text::{clean, shorten};

/// Earlier versions do not show the arguments of queued calls.
const VERSION_MIN: [u32; 2] = [1, 8];
const RESPONSE_BYTES_MAX: u64 = 256 << 20;
/// The time for a whole query. Its rows arrive only as quickly as the cluster stores them.
const QUERY_TIME: Duration = Duration::from_secs(6 * 3_600);
const ERROR_COLUMNS_MAX: usize = 500;

pub(super) struct Restate {
    admin: Listener,
    ingress: Listener,
    token: Option<String>,
    timeout: Duration,
    /// Held while a query is open.
    query_turn: Mutex<()>,
}

struct Listener {
    base: String,
    agent: Agent,
}

impl Listener {
    fn new(address: &str, context: &CliContext) -> Self {
        let address = address.trim().trim_end_matches('/');
        let base = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .max_idle_connections(PARALLEL_REQUESTS)
            .max_idle_connections_per_host(PARALLEL_REQUESTS)
            .tls_config(context.credentials.tls(&base))
            .build();
        Self { base, agent: config.into() }
    }
}

/// Shows the address without the credentials in it.
impl fmt::Display for Listener {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.base.split_once("://"), self.base.rsplit_once('@')) {
            (Some((scheme, _)), Some((_, rest))) => write!(formatter, "{scheme}://…@{rest}"),
            _ => formatter.write_str(&self.base),
        }
    }
}

pub(super) struct RestateResponse {
    pub(super) status: u16,
    /// Whether an error is the result of an invocation.
    pub(super) is_from_invocation: bool,
    pub(super) body: Vec<u8>,
}

impl RestateResponse {
    pub(super) fn success(self) -> Result<Self, CliError> {
        if self.status < 300 {
            return Ok(self);
        }
        let text = shorten(&clean(&String::from_utf8_lossy(&self.body)), ERROR_COLUMNS_MAX);
        let message = format!("Restate answered with status {}: {text}", self.status);
        Err(CliError::Answered { status: self.status, message, code: None })
    }
}

impl Restate {
    pub(super) fn connect(admin: &str, ingress: Option<&str>, context: &CliContext) -> Result<Self, CliError> {
        #[derive(Deserialize)]
        struct Version {
            version: String,
            ingress_endpoint: Option<String>,
        }
        let mut restate = Self {
            admin: Listener::new(admin, context),
            ingress: Listener::new(admin, context),
            token: std::env::var("RESTATE_AUTH_TOKEN").ok().filter(|token| !token.is_empty()),
            timeout: context.timeout,
            query_turn: Mutex::new(()),
        };
        let wrong_address = |cause: &str| {
            let text = format!(
                "{} is not the admin API of Restate 1.8 or later, usually on port 9070: {cause}",
                restate.admin
            );
            CliError::Usage(clean(&text))
        };
        let response = restate.admin(&Method::GET, "/version", &[])?;
        let response = if matches!(response.status, 400 | 404) { response } else { response.success()? };
        let Version { version, ingress_endpoint } =
            parse(&response.body).map_err(|_| wrong_address("it reports no version"))?;
        let numbers: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
        if numbers[..] < VERSION_MIN[..] {
            return Err(wrong_address(&format!("it reports the version {version}")));
        }
        let missing = || CliError::Usage("Restate does not report its ingress: pass --restate-ingress".to_owned());
        restate.ingress = Listener::new(ingress.or(ingress_endpoint.as_deref()).ok_or_else(missing)?, context);
        restate.ingress(&Method::GET, "/restate/health", &[], &[])?.success()?;
        Ok(restate)
    }

    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CliError> {
        parse(&self.admin(&Method::GET, path, &[])?.success()?.body)
    }

    pub(super) fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, CliError> {
        let body = serde_json::to_vec(body).expect("requests serialize to JSON");
        parse(&self.admin(&Method::POST, path, &body)?.success()?.body)
    }

    /// Returns the source of each Kafka subscription.
    pub(super) fn subscriptions(&self) -> Result<Vec<String>, CliError> {
        #[derive(Deserialize)]
        struct Subscriptions {
            subscriptions: Vec<Subscription>,
        }
        #[derive(Deserialize)]
        struct Subscription {
            source: String,
        }
        Ok(self.get::<Subscriptions>("/subscriptions")?.subscriptions.into_iter().map(|it| it.source).collect())
    }

    /// Sends an order, and returns whether it applied to the invocation's present status.
    pub(super) fn order(&self, id: &str, order: &str) -> Result<bool, CliError> {
        let response = self.admin(&Method::PATCH, &format!("/invocations/{id}/{order}"), &[])?;
        if matches!(response.status, 404 | 409 | 425) { Ok(false) } else { response.success().map(|_| true) }
    }

    fn admin(&self, method: &Method, path: &str, body: &[u8]) -> Result<RestateResponse, CliError> {
        self.read(&self.admin, self.send(&self.admin, method, path, JSON, body, self.timeout)?)
    }

    pub(super) fn ingress(
        &self,
        method: &Method,
        path: &str,
        headers: &[[&str; 2]],
        body: &[u8],
    ) -> Result<RestateResponse, CliError> {
        self.read(&self.ingress, self.send(&self.ingress, method, path, headers, body, self.timeout)?)
    }

    pub(super) fn query<T: DeserializeOwned>(&self, sql: &str) -> Result<Vec<T>, CliError> {
        let mut rows = Vec::new();
        self.for_each(sql, |row| {
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Counts the rows of the statement `SELECT … FROM from`.
    pub(super) fn count(&self, from: &str) -> Result<u64, CliError> {
        #[derive(Deserialize)]
        struct Count {
            n: u64,
        }
        Ok(self.query::<Count>(&format!("SELECT count(*) AS n FROM {from}"))?.iter().map(|row| row.n).sum())
    }

    /// Visits the rows as they arrive, so that a table need not fit into memory.
    ///
    /// # Panics
    /// If `visit` sends a query. Restate would not answer it before the client has read the rows of this one.
    pub(super) fn for_each<T: DeserializeOwned>(
        &self,
        sql: &str,
        visit: impl FnMut(T) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.read_query(sql, |body| self.visit_rows(body, visit))
    }

    /// Like [`Self::for_each`], but `visit` may send queries. The rows wait in a temporary file without a name.
    pub(super) fn for_each_spooled<T: DeserializeOwned>(
        &self,
        sql: &str,
        visit: impl FnMut(T) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let failed = |error| CliError::Local(format!("cannot read Restate's rows into a temporary file: {error}"));
        let mut spool = tempfile::tempfile().map_err(failed)?;
        self.read_query(sql, |mut body| io::copy(&mut body, &mut spool).map(drop).map_err(failed))?;
        spool.rewind().map_err(failed)?;
        self.visit_rows(spool, visit)
    }

    fn read_query(
        &self,
        sql: &str,
        read: impl FnOnce(BodyReader<'static>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let _only_query = self.query_turn.try_lock().expect("the import sends one query at a time");
        let body = serde_json::json!({ "query": sql }).to_string();
        let response = self.send(&self.admin, &Method::POST, "/query", JSON, body.as_bytes(), QUERY_TIME)?;
        if !response.status().is_success() {
            return self.read(&self.admin, response)?.success().map(drop);
        }
        read(response.into_body().into_reader())
    }

    fn visit_rows<T: DeserializeOwned>(
        &self,
        body: impl Read,
        mut visit: impl FnMut(T) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let mut stop = None;
        let mut visit = |row| visit(row).map_err(|error| stop = Some(error)).is_ok();
        let read = serde_json::Deserializer::from_reader(BufReader::new(body)).deserialize_map(RowVisitor(&mut visit));
        match (stop, read) {
            (Some(error), _) => Err(error),
            (None, Err(error)) if error.is_io() || error.is_eof() => Err(self.unreachable(&self.admin, &error)),
            (None, read) => read.map_err(invalid),
        }
    }

    fn send(
        &self,
        listener: &Listener,
        method: &Method,
        path: &str,
        headers: &[[&str; 2]],
        body: &[u8],
        timeout: Duration,
    ) -> Result<Response<Body>, CliError> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", listener.base));
        for [name, value] in headers {
            request = request.header(*name, *value);
        }
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let bad = |error| CliError::Usage(format!("cannot send a request to `{listener}`: {error}"));
        let agent = &listener.agent;
        let sent = if *method == Method::GET {
            agent.run(agent.configure_request(request.body(()).map_err(bad)?).timeout_global(Some(timeout)).build())
        } else {
            agent.run(agent.configure_request(request.body(body).map_err(bad)?).timeout_global(Some(timeout)).build())
        };
        sent.map_err(|error| self.unreachable(listener, &error))
    }

    fn read(&self, listener: &Listener, mut response: Response<Body>) -> Result<RestateResponse, CliError> {
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
        Ok(RestateResponse {
            status: response.status().as_u16(),
            is_from_invocation: response.headers().get("x-restate-error-source").is_some_and(|it| it == "invocation"),
            body: body.map_err(|error| self.unreachable(listener, &error))?,
        })
    }

    fn unreachable(&self, listener: &Listener, cause: &dyn fmt::Display) -> CliError {
        let hint = if std::ptr::eq(listener, &self.ingress) { "; --restate-ingress sets this address" } else { "" };
        let message = format!("cannot reach Restate at {listener}: {cause}{hint}");
        CliError::Answered { status: 502, message, code: None }
    }
}

const JSON: &[[&str; 2]] = &[["content-type", "application/json"], ["accept", "application/json"]];

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, CliError> {
    serde_json::from_slice(body).map_err(invalid)
}

pub(super) fn invalid(cause: impl fmt::Display) -> CliError {
    CliError::Local(format!("Restate sent an unexpected response: {}", clean(&cause.to_string())))
}

/// Returns the texts as the list of an SQL `IN`.
pub(super) fn sql_list<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    texts.into_iter().map(|text| format!("'{}'", text.replace('\'', "''"))).collect::<Vec<_>>().join(", ")
}

/// Reads `{"rows": [...]}`. The function returns whether to continue.
struct RowVisitor<'a, T>(&'a mut dyn FnMut(T) -> bool);

impl<'de, T: DeserializeOwned> Visitor<'de> for RowVisitor<'_, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the rows of a query")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        if map.next_key::<String>()?.as_deref() != Some("rows") {
            return Err(A::Error::missing_field("rows"));
        }
        map.next_value_seed(self)?;
        // An error can follow the first rows.
        match map.next_entry::<String, serde_json::Value>()? {
            Some((name, value)) => Err(A::Error::custom(format!("{name}: {value}"))),
            None => Ok(()),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut rows: A) -> Result<(), A::Error> {
        while let Some(row) = rows.next_element()? {
            if !(self.0)(row) {
                return Err(A::Error::custom("stopped"));
            }
        }
        Ok(())
    }
}

impl<'de, T: DeserializeOwned> DeserializeSeed<'de> for RowVisitor<'_, T> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, rows: D) -> Result<(), D::Error> {
        rows.deserialize_seq(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_end_early_or_with_an_error_are_refused() {
        let read = |text: &str| {
            let mut sum = 0;
            let mut add = |number: u32| {
                sum += number;
                true
            };
            let read = serde_json::Deserializer::from_str(text).deserialize_map(RowVisitor(&mut add));
            read.ok().map(|()| sum)
        };
        assert_eq!(read(r#"{"rows":[1,2]}"#), Some(3));
        for text in [r#"{"rows":[1,2"#, r#"{"rows":[1],"error":"lost"}"#, "{}"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
