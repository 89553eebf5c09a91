//! A blocking client for the admin API and the ingress, with limits on time and response size.
//!
//! With several addresses, the client first probes for a node that responds. It starts each later request with the
//! address that answered last.

use std::cell::Cell;
use std::ops::Deref;
use std::sync::mpsc;
use std::time::Duration;

use abide_api::{Refused, Renewed};
use abide_model::batch::FOUNDED_HEADER;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use ureq::Agent;
use ureq::http::{Method, Request};

use crate::credentials::Credentials;
use crate::error::CliError;

/// The maximum response size, in bytes.
const ANSWER_BYTES_MAX: u64 = 256 << 20;

const CONNECT_TIME: Duration = Duration::from_secs(5);

/// Time that an address has to answer a probe before the next one is probed as well.
const PROBE_DELAY: Duration = Duration::from_millis(300);

/// The characters to escape in a path segment: all but the unreserved ones of RFC 3986.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~').remove(b'.');

/// The characters to escape when an error message quotes a body.
const UNPRINTABLE: &AsciiSet = CONTROLS;

/// A listener of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerKind {
    Admin,
    Ingress,
}

impl ListenerKind {
    fn what(self) -> &'static str {
        match self {
            Self::Admin => "the admin API",
            Self::Ingress => "the ingress",
        }
    }

    fn flag(self) -> &'static str {
        match self {
            Self::Admin => "--admin",
            Self::Ingress => "--ingress",
        }
    }

    fn variable(self) -> &'static str {
        match self {
            Self::Admin => "ABIDE_ADMIN",
            Self::Ingress => "ABIDE_INGRESS",
        }
    }
}

/// A client of one listener.
#[derive(Clone)]
pub(crate) struct HttpClient {
    nodes: Vec<NodeAddress>,
    /// The index of the address that answered last.
    current: Cell<Option<usize>>,
    timeout: Option<Duration>,
    listener: ListenerKind,
}

#[derive(Clone)]
struct NodeAddress {
    base: String,
    agent: Agent,
    token: Option<String>,
}

/// An HTTP response with any status.
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// The body, with invalid UTF-8 replaced.
    pub(crate) body: String,
    /// The value of [`FOUNDED_HEADER`].
    pub(crate) founded_at: Option<u64>,
}

impl HttpClient {
    /// Creates a client for `addresses`, each a URL or `host:port`. `timeout` is the request timeout, if any.
    ///
    /// # Errors
    /// Returns [`CliError::Usage`] if an address is invalid.
    pub(crate) fn new(
        listener: ListenerKind,
        addresses: &[String],
        timeout: Option<Duration>,
        credentials: &Credentials,
    ) -> Result<Self, CliError> {
        let node = |address: &String| {
            let base = base(listener, address)?;
            let config = Agent::config_builder()
                .http_status_as_error(false)
                // Nodes are local or on a private network, so ignore the proxy of the environment.
                .proxy(None)
                .max_redirects(0)
                .timeout_connect(Some(CONNECT_TIME))
                .tls_config(credentials.tls(&base))
                .user_agent(concat!("abide-cli/", env!("CARGO_PKG_VERSION")))
                .build();
            Ok(NodeAddress { agent: config.into(), token: credentials.token(&base).map(str::to_owned), base })
        };
        let nodes = addresses.iter().map(node).collect::<Result<_, CliError>>()?;
        Ok(Self { nodes, current: Cell::new(None), timeout, listener })
    }

    /// Returns a copy of this client without a timeout, for slow operations.
    ///
    /// # Errors
    /// Never fails, because the addresses were already validated.
    pub(crate) fn without_timeout(&self) -> Result<Self, CliError> {
        Ok(Self { timeout: None, ..self.clone() })
    }

    /// Returns a copy of this client with another timeout.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }

    /// The address that answered last.
    pub(crate) fn base(&self) -> &str {
        &self.nodes[self.current.get().unwrap_or_default()].base
    }

    pub(crate) fn bases(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.base.clone()).collect()
    }

    /// Fetches the document at `path`.
    ///
    /// # Errors
    /// As [`Self::request`].
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &Path) -> Result<ParsedResponse<T>, CliError> {
        self.request(&Method::GET, path)
    }

    /// Sends a request without a body and parses the response.
    ///
    /// # Errors
    /// Fails if no node responds, the status is an error, or the response cannot be parsed.
    pub(crate) fn request<T: DeserializeOwned>(
        &self,
        method: &Method,
        path: &Path,
    ) -> Result<ParsedResponse<T>, CliError> {
        self.read(path, &self.send(method, path)?.success()?)
    }

    /// Sends a request with a JSON body and parses the response.
    ///
    /// # Errors
    /// As [`Self::request`].
    pub(crate) fn request_with<T: DeserializeOwned>(
        &self,
        method: &Method,
        path: &Path,
        body: &impl Serialize,
    ) -> Result<ParsedResponse<T>, CliError> {
        let body = serde_json::to_string(body).expect("API types serialize to JSON");
        self.read(path, &self.send_body(method, path, Some(&body))?.success()?)
    }

    fn read<T: DeserializeOwned>(&self, path: &Path, answer: &HttpResponse) -> Result<ParsedResponse<T>, CliError> {
        serde_json::from_str(&answer.body).map_err(|error| {
            CliError::Local(format!(
                "{} at {} sent an invalid response to {} ({error}); is it an Abide node? An older node needs \
                 the command of its own release",
                self.listener.what(),
                self.base(),
                path.0
            ))
        })
    }

    /// Sends a request without a body and returns the response, whatever its status.
    ///
    /// # Errors
    /// Fails if no node responds.
    pub(crate) fn send(&self, method: &Method, path: &Path) -> Result<HttpResponse, CliError> {
        self.send_body(method, path, None)
    }

    /// Returns the index of the first address that responds. A frozen node still accepts connections, and an order sent
    /// to it could not be repeated elsewhere.
    fn probe(&self) -> Result<usize, CliError> {
        let path = match self.listener {
            ListenerKind::Admin => "/live",
            ListenerKind::Ingress => "/restate/health",
        };
        let (sender, results) = mpsc::channel();
        let mut last = ureq::Error::ConnectionFailed;
        for (number, node) in self.nodes.iter().enumerate() {
            let request = node.agent.get(format!("{}{path}", node.base)).config().timeout_global(self.timeout).build();
            let sender = sender.clone();
            std::thread::spawn(move || {
                let _ = sender.send(request.call().map(|_| number));
            });
            match results.recv_timeout(PROBE_DELAY) {
                Ok(Ok(number)) => return Ok(number),
                Ok(Err(error)) => last = error,
                Err(_) => {}
            }
        }
        drop(sender);
        for result in results {
            match result {
                Ok(number) => return Ok(number),
                Err(error) => last = error,
            }
        }
        Err(self.unreachable(self.bases().join(", "), &last))
    }

    /// Like [`Self::send`], with a JSON body.
    pub(crate) fn send_body(&self, method: &Method, path: &Path, body: Option<&str>) -> Result<HttpResponse, CliError> {
        let first = match self.current.get() {
            None if self.nodes.len() > 1 => self.probe()?,
            current => current.unwrap_or_default(),
        };
        let mut last = None;
        for offset in 0..self.nodes.len() {
            let number = (first + offset) % self.nodes.len();
            let node = &self.nodes[number];
            match self.send_to(node, method, path, body) {
                Ok(answer) => {
                    self.current.set(Some(number));
                    return Ok(answer);
                }
                Err(SendFailure::Address(error)) => return Err(error),
                // Do not retry a request that may have taken effect.
                Err(SendFailure::Transport(error)) if *method != Method::GET && !not_sent(&error) => {
                    return Err(self.unreachable(node.base.clone(), &error));
                }
                Err(SendFailure::Transport(error)) => last = Some(error),
            }
        }
        let error = last.expect("there is at least one address");
        Err(self.unreachable(self.bases().join(", "), &error))
    }

    /// Sends a request with a binary body and returns that of the response. After a failure, the next request goes to
    /// the next address.
    ///
    /// # Errors
    /// Fails if the node does not respond, or the status is an error.
    pub(crate) fn exchange_protobuf(&self, method: &Method, path: &Path, body: &[u8]) -> Result<Vec<u8>, CliError> {
        let number = self.current.get().unwrap_or_default();
        let NodeAddress { base, agent, token } = &self.nodes[number];
        let mut request = Request::builder().method(method).uri(format!("{base}{}", path.0));
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let exchange = || -> Result<_, ureq::Error> {
            let mut response = if body.is_empty() {
                agent.run(agent.configure_request(request.body(())?).timeout_global(self.timeout).build())?
            } else {
                let request = request.header("content-type", "application/x-protobuf").body(body)?;
                agent.run(agent.configure_request(request).timeout_global(self.timeout).build())?
            };
            let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?;
            Ok(response.map(|_| body))
        };
        let error = match exchange() {
            Ok(response) if response.status().is_success() => return Ok(response.into_body()),
            Ok(response) => {
                let body = String::from_utf8_lossy(response.body()).into_owned();
                HttpResponse { status: response.status().as_u16(), body, founded_at: None }.error()
            }
            Err(error) => self.unreachable(base.clone(), &error),
        };
        self.current.set(Some((number + 1) % self.nodes.len()));
        Err(error)
    }

    fn send_to(
        &self,
        NodeAddress { base, agent, token }: &NodeAddress,
        method: &Method,
        path: &Path,
        body: Option<&str>,
    ) -> Result<HttpResponse, SendFailure> {
        let bad = |error: ureq::http::Error| {
            let text = format!("`{base}` is not an address for {}: {error}", self.listener.what());
            SendFailure::Address(CliError::Usage(text))
        };
        let request = Request::builder().method(method).uri(format!("{base}{}", path.0));
        let mut request = request.header("accept", "application/json");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let sent = match body {
            Some(body) => {
                let request = request.header("content-type", "application/json").body(body);
                agent.run(agent.configure_request(request.map_err(bad)?).timeout_global(self.timeout).build())
            }
            None => {
                agent.run(agent.configure_request(request.body(()).map_err(bad)?).timeout_global(self.timeout).build())
            }
        };
        let mut response = sent.map_err(SendFailure::Transport)?;
        let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).lossy_utf8(true).read_to_string();
        let founded_at = response.headers().get(FOUNDED_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(HttpResponse { status: response.status().as_u16(), body: body.map_err(SendFailure::Transport)?, founded_at })
    }

    fn unreachable(&self, address: String, error: &ureq::Error) -> CliError {
        CliError::Unreachable {
            what: self.listener.what(),
            address,
            cause: cause(error),
            flag: self.listener.flag(),
            variable: self.listener.variable(),
        }
    }
}

/// The reason why a request got no response.
enum SendFailure {
    /// The address is invalid.
    Address(CliError),
    /// The connection failed or timed out.
    Transport(ureq::Error),
}

fn tls_error(error: &ureq::Error) -> Option<&rustls::Error> {
    let ureq::Error::Io(error) = error else { return None };
    error.get_ref()?.downcast_ref()
}

fn cause(error: &ureq::Error) -> String {
    use rustls::CertificateError::{BadSignature, UnknownIssuer};
    match tls_error(error) {
        Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) => {
            "its certificate is from an unknown authority; trust that with `--ca FILE` or ABIDE_CA".to_owned()
        }
        Some(rustls::Error::InvalidMessage(_)) => "it does not serve TLS; try http://".to_owned(),
        Some(error) => error.to_string(),
        None => error.to_string(),
    }
}

/// Returns whether the request failed before it reached a node.
fn not_sent(error: &ureq::Error) -> bool {
    match error {
        _ if matches!(tls_error(error), Some(rustls::Error::InvalidCertificate(_))) => true,
        ureq::Error::Io(error) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        ureq::Error::Timeout(what) => matches!(what, ureq::Timeout::Connect | ureq::Timeout::Resolve),
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => true,
        _ => false,
    }
}

impl HttpResponse {
    /// Returns the response if its status is a success.
    ///
    /// # Errors
    /// Returns [`CliError::Answered`] with the message from the body otherwise.
    pub(crate) fn success(self) -> Result<Self, CliError> {
        if (200..300).contains(&self.status) { Ok(self) } else { Err(self.error()) }
    }

    /// Returns the id of the invocation that an order created. Most orders create none and return an empty body.
    pub(crate) fn renewed(&self) -> Option<String> {
        serde_json::from_str::<Renewed>(&self.body).ok().map(|renewed| renewed.new_invocation_id)
    }

    /// Converts the body, a [`Refused`] or plain text, to an error.
    pub(crate) fn error(&self) -> CliError {
        let refused: Refused = serde_json::from_str(&self.body).unwrap_or_default();
        let message = if !refused.message.is_empty() {
            refused.message
        } else if self.body.trim().is_empty() {
            format!("the server answered with status {}", self.status)
        } else {
            let text: String = self.body.trim().chars().take(500).collect();
            format!("the server answered with status {}: {}", self.status, utf8_percent_encode(&text, UNPRINTABLE))
        };
        CliError::Answered { status: self.status, message, code: refused.abide_code.or(refused.restate_code) }
    }
}

/// A response, both parsed and raw. `--json` prints the raw document, which includes the fields of later builds.
#[derive(Clone, Debug)]
pub(crate) struct ParsedResponse<T> {
    text: Box<RawValue>,
    read: T,
}

impl<T> ParsedResponse<T> {
    /// Returns the parsed document.
    pub(crate) fn read(self) -> T {
        self.read
    }
}

impl<T> Deref for ParsedResponse<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.read
    }
}

impl<T> Serialize for ParsedResponse<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for ParsedResponse<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        let read = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        Ok(Self { text, read })
    }
}

/// Normalizes an address to `scheme://host:port`.
fn base(listener: ListenerKind, address: &str) -> Result<String, CliError> {
    let bad = |reason: &str| {
        CliError::Usage(format!(
            "`{address}` is not an address for {}: {reason}; expected http://HOST:PORT (from {} or {})",
            listener.what(),
            listener.flag(),
            listener.variable()
        ))
    };
    let address = address.trim().trim_matches(['"', '\'']).trim_end_matches('/');
    let (scheme, host) = address.split_once("://").unwrap_or(("http", address));
    let scheme = scheme.to_ascii_lowercase();
    if !matches!(&*scheme, "http" | "https")
        || host.is_empty()
        || host.contains("://")
        || host.contains(char::is_whitespace)
    {
        return Err(bad("it is not an HTTP address"));
    }
    if let Ok(port @ 1..) = host.strip_prefix(':').unwrap_or(host).parse::<u16>() {
        return Ok(format!("{scheme}://127.0.0.1:{port}"));
    }
    // The resolver would take any other number for the IPv4 address of an unrelated host.
    let name = host.split([':', '/']).next().unwrap_or(host);
    if name.bytes().all(|byte| byte.is_ascii_digit()) && !host.starts_with("0:") {
        return Err(bad("it is neither a host nor a port from 1 to 65535"));
    }
    Ok(format!("{scheme}://{host}"))
}

/// A path with its query, escaped as it is built.
#[derive(Clone)]
pub(crate) struct Path(String);

impl Path {
    /// Escapes and joins the segments.
    pub(crate) fn of<'a>(segments: impl IntoIterator<Item = &'a str>) -> Self {
        let mut path = String::new();
        for segment in segments {
            path.push('/');
            path.extend(utf8_percent_encode(segment, SEGMENT));
        }
        Self(path)
    }

    /// Appends a query parameter, unless `value` is absent.
    pub(crate) fn with(mut self, name: &str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            self.0.push(if self.0.contains('?') { '&' } else { '?' });
            self.0.push_str(name);
            self.0.push('=');
            self.0.extend(utf8_percent_encode(&value.to_string(), SEGMENT));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_escaped() {
        let path = Path::of(["services", "A/b", "state", "ä ?"]).with("after", Some("x&y")).with("limit", None::<u32>);
        assert_eq!(path.with("n", Some(1)).0, "/services/A%2Fb/state/%C3%A4%20%3F?after=x%26y&n=1");
    }

    #[test]
    fn addresses_are_normalized() {
        for address in ["http://localhost:9070", "http://localhost:9070/", "localhost:9070", " localhost:9070 "] {
            assert_eq!(base(ListenerKind::Admin, address).unwrap(), "http://localhost:9070");
        }
        assert_eq!(base(ListenerKind::Admin, "HTTPS://x/").unwrap(), "https://x");
        for address in ["", "ftp://x", "a b"] {
            assert!(base(ListenerKind::Admin, address).unwrap_err().to_string().contains("ABIDE_ADMIN"), "{address}");
        }
    }

    #[test]
    fn errors_are_json_or_text() {
        let parsed =
            |status, body: &str| HttpResponse { status, body: body.into(), founded_at: None }.error().to_string();
        assert_eq!(
            parsed(404, r#"{"message":"no such","restate_code":null,"abide_code":"AB0404"}"#),
            "no such [AB0404]"
        );
        assert_eq!(parsed(400, r#"{"message":"no","restate_code":"META0003"}"#), "no [META0003]");
        assert_eq!(parsed(400, "bad\u{1b}[31m"), "the server answered with status 400: bad%1B[31m");
        assert_eq!(parsed(500, ""), "the server answered with status 500");
    }

    #[test]
    fn response_keeps_unknown_fields() {
        let text = r#"{"keys":["a"],"next":null,"colour":"red"}"#;
        let parsed: ParsedResponse<abide_api::Keys> = serde_json::from_str(text).unwrap();
        assert_eq!((parsed.keys.len(), serde_json::to_string(&parsed).unwrap().as_str()), (1, text));
        let error = serde_json::from_str::<ParsedResponse<abide_api::Keys>>(r#"{"colour":"red"}"#).unwrap_err();
        assert!(error.to_string().contains("missing field `keys`"), "{error}");
    }

    #[test]
    fn address_that_is_a_number_is_a_local_port() {
        for address in ["29081", ":29081", "http://29081/", "\"29081\"\r", "'127.0.0.1:29081'"] {
            assert_eq!(base(ListenerKind::Admin, address).unwrap(), "http://127.0.0.1:29081");
        }
        for address in ["290810", "0", ":", "29081:80", "29081/v2"] {
            assert!(base(ListenerKind::Admin, address).is_err(), "{address}");
        }
        assert_eq!(base(ListenerKind::Admin, "[::1]:9070").unwrap(), "http://[::1]:9070");
    }
}
