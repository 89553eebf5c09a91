//! Selects the request headers that a handler receives. These headers are also stored in the log, the journal, dead
//! letters and snapshots.
//!
//! | header | handlers |
//! |---|---|
//! | connection and idempotency headers | do not get it |
//! | `authorization`, `proxy-authorization`, `cookie` | get those in [`Options::credentials`], unless `ingress.credentials` is off |
//! | those three, and the known tokens of proxies | do not get them if they read no header, in the build of any running node |
//! | `authorization` and the web UI's cookies, from a verified caller | get the caller's name instead |
//! | `x-abide-read` | get it: the caller chooses how stale a read may be |
//! | `x-abide-priority` | get it when they let requests choose ([`Options::request_priority`]); for others it is dropped, with a warning |
//! | `x-abide-…`, `x-restate-…` | get those that the platform sets |
//! | anything else | get it |
//!
//! Reserved headers from clients are dropped rather than refused, because some programs, including handlers, forward
//! every header they receive.

use abide_api::Identity;
use abide_model::command::Priority;
use abide_model::protocol::credentials::{is_credential, is_secret, mask, masked};
use abide_model::protocol::{Failure, Header, caller};
use abide_model::scope_rule;
use abide_sdk::service::CREDENTIALS;
#[cfg(doc)]
use abide_sdk::service::Options;
use http::header::{self, HeaderName};
use http::request::Parts;

use super::directory::PublicHandler;
use super::request::IDEMPOTENCY_KEY;
use abide_engine::cluster::Cluster;
use abide_engine::request::{Freshness, permission};

const IDEMPOTENCY_EXPIRES: HeaderName = HeaderName::from_static("idempotency-expires");
const PRIORITY: HeaderName = HeaderName::from_static(Priority::HEADER);
const INGRESS_PATH: &str = caller::INGRESS_PATH_HEADER;
/// Reserved name prefixes.
const PLATFORM: [&str; 2] = ["x-abide-", "x-restate-"];

/// Returns the raw path, followed by the headers that all `handlers` may receive, in request order. Invalid UTF-8 is
/// replaced.
pub(super) fn for_handlers(
    head: &Parts,
    handlers: &[&PublicHandler],
    credentials: bool,
    identity: Option<&Identity>,
    cluster: &Cluster,
) -> Vec<Header> {
    let mut headers = Vec::with_capacity(head.headers.len() + 1);
    let path = head.uri.path_and_query().map_or("", |path| path.as_str());
    headers.push(Header { key: INGRESS_PATH.to_owned(), value: path.to_owned() });
    let has_token = || abide_access::bearer(&head.headers).is_some_and(abide_access::is_token);
    for (name, value) in &head.headers {
        if handlers.iter().all(|handler| is_for(name, handler)) && (credentials || !is_credential(name.as_str())) {
            let text = || String::from_utf8_lossy(value.as_bytes());
            let value = match identity {
                // Clients get their tokens before a cluster begins to require them.
                _ if name == header::AUTHORIZATION && (identity.is_some() || has_token()) => None,
                Some(_) if name == header::COOKIE => without_session(&text()),
                _ => Some(text().into_owned()),
            };
            headers.extend(value.map(|value| Header { key: name.as_str().to_owned(), value }));
        }
    }
    if has_unused_secrets(&headers, handlers, cluster) {
        headers.retain(|header| !is_secret(&header.key));
        // A URL may hold a token too.
        mask(&mut headers);
    }
    if let Some(identity) = identity {
        permission::add_caller(&mut headers, identity);
    }
    headers
}

/// Returns whether `headers` have a secret that none of `handlers` can read.
fn has_unused_secrets(headers: &[Header], handlers: &[&PublicHandler], cluster: &Cluster) -> bool {
    if handlers.iter().any(|handler| handler.uses_secrets) {
        return false;
    }
    // Nearly every request has these two, and the search for a secret compares a name with long lists.
    let describes_body = |header: &Header| matches!(header.key.as_str(), "content-type" | "content-length");
    let has_secret = headers.iter().any(|header| !describes_body(header) && masked(header) != header.value);
    // During a deploy, the build of another node may run the request.
    has_secret && !handlers.iter().any(|handler| cluster.is_defined_elsewhere(handler.header_reader))
}

/// Leaves only the path in the header that has the request's path and query.
pub(super) fn remove_query(headers: &mut [Header]) {
    for header in headers.iter_mut().filter(|header| header.key == INGRESS_PATH) {
        header.value.truncate(header.value.find('?').unwrap_or(header.value.len()));
    }
}

/// Removes the web UI's cookies. Browsers send them to every port of the host.
fn without_session(cookies: &str) -> Option<String> {
    let is_foreign = |cookie: &&str| {
        let name = cookie.trim_start_matches("__Host-").trim_start_matches("__Secure-");
        !name.starts_with("abide_") && !name.starts_with("abide-")
    };
    let kept: Vec<_> = cookies.split(';').map(str::trim).filter(is_foreign).collect();
    (!kept.is_empty()).then(|| kept.join("; "))
}

pub(super) fn warn_of_ignored_priority(head: &Parts, found: &PublicHandler, service: &str, handler: &str) {
    if !found.request_priority && head.headers.contains_key(PRIORITY) {
        found.priority_warning.call_once(|| {
            tracing::warn!(
                target: "abide_node::ingress::headers",
                service,
                handler,
                "the header `x-abide-priority` is ignored; declare the handler with `request_priority = true` to honour it"
            );
        });
    }
}

/// Returns the platform's header for the limit key of a request in a scope.
pub(super) fn limit_key(head: &Parts) -> Result<Option<Header>, Failure> {
    let in_header = head.headers.get(scope_rule::KEY_HEADER).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let given = in_header.or_else(|| abide_engine::delay::parameter(head.uri.query()?, "limit-key"));
    scope_rule::key_header(&given.unwrap_or_default()).map_err(|error| Failure::new(400, error.to_string()))
}

fn is_for(name: &HeaderName, handler: &PublicHandler) -> bool {
    if [header::CONNECTION, header::HOST, IDEMPOTENCY_KEY, IDEMPOTENCY_EXPIRES].contains(name) {
        return false;
    }
    let name = name.as_str();
    if CREDENTIALS.contains(&name) {
        return handler.credentials.contains(&name);
    }
    if name == Priority::HEADER {
        return handler.request_priority;
    }
    !PLATFORM.iter().any(|prefix| name.starts_with(prefix)) || name == Freshness::HEADER
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;
    use abide_engine::metrics::HandlerMetrics;

    fn given(credentials: &'static [&'static str], headers: &[(&str, &str)]) -> Vec<String> {
        given_to(true, credentials, headers)
    }

    fn given_to(uses_secrets: bool, credentials: &'static [&'static str], headers: &[(&str, &str)]) -> Vec<String> {
        let mut request = Request::builder().uri("http://h/Counter/k/add?a=b");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let head = request.body(()).unwrap().into_parts().0;
        let metrics = HandlerMetrics::new("Counter", "add");
        let takes = None;
        let output_type = None;
        let reads = false;
        let is_deployed = false;
        let handler = PublicHandler {
            reads,
            is_watchable_turn: false,
            is_shared: false,
            is_stream: false,
            requirement: None,
            is_anonymous: false,
            is_deployed,
            takes,
            output_type,
            request_priority: true,
            priority_warning: std::sync::Once::new(),
            argument_warning: std::sync::Once::new(),
            credentials,
            uses_secrets,
            header_reader: 0,
            run: false,
            metrics,
        };
        for_handlers(&head, &[&handler], true, None, &Cluster::new(abide_model::id::NodeId(1)))
            .iter()
            .map(|header| format!("{}: {}", header.key, header.value))
            .collect()
    }

    const PATH: &str = "x-restate-ingress-path: /Counter/k/add?a=b";

    #[test]
    fn handler_receives_the_path_and_ordinary_headers() {
        let headers = given(
            &[],
            &[
                ("host", "h"),
                ("connection", "close"),
                ("content-length", "2"),
                ("idempotency-key", "i"),
                ("idempotency-expires", "1"),
                ("x-b", "2"),
                ("x-a", "1"),
                ("x-a", "3"),
            ],
        );
        assert_eq!(headers, [PATH, "content-length: 2", "x-b: 2", "x-a: 1", "x-a: 3"]);
    }

    #[test]
    fn reserved_headers_from_clients_are_dropped() {
        let headers = given(
            &[],
            &[
                ("x-abide-schedule", "nightly"),
                ("x-abide-scheduled-at", "2026-11-23T06:47:11Z"),
                ("X-Abide-Later", "1"),
                ("x-restate-ingress-path", "/Admin/all/delete"),
                ("x-abide-read", "stale"),
                ("x-abide-priority", "low"),
            ],
        );
        assert_eq!(headers, [PATH, "x-abide-read: stale", "x-abide-priority: low"]);
    }

    #[test]
    fn handler_that_reads_no_header_gets_no_token_in_a_url() {
        let sent = [("cookie", "b=c"), ("referer", "/a?access_token=secret&page=2")];
        assert_eq!(given_to(false, &CREDENTIALS, &sent), [PATH, "referer: /a?access_token=*****&page=2"]);
    }

    #[test]
    fn credentials_follow_the_handlers_list() {
        let sent = [("Authorization", "Bearer a"), ("cookie", "b=c"), ("proxy-authorization", "Basic d")];
        assert_eq!(given(&[], &sent), [PATH]);
        assert_eq!(given(&["cookie"], &sent), [PATH, "cookie: b=c"]);
        assert_eq!(given(&CREDENTIALS, &sent).len(), 4);
    }
}
