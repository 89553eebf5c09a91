//! Protects the listeners from requests that foreign web pages send through a browser.
//!
//! A web page can make a browser send requests to any address that the browser reaches, including this node. Two rules
//! block them:
//!
//! - **Origins.** Browsers report a request's source in `Origin` and, on trusted connections, in `Sec-Fetch-Site`. The
//!   listener accepts its own origin and the configured ones. It refuses requests from other pages, even if the page
//!   could not read the response.
//! - **Names.** A page on `evil.example` can resolve that name to 127.0.0.1 and so become same-origin (DNS rebinding).
//!   Its requests carry `evil.example` in `Host`, so a listener that checks names accepts only known ones. IP addresses
//!   are always accepted, because they cannot be rebound. A wildcard address is no protection, because a container
//!   often publishes its port on a developer's machine.

use std::net::{IpAddr, SocketAddr};

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Uri};

use abide_engine::config::{self, ANY};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OriginError {
    #[error(
        "the host `{host}` is not a name of this node; use localhost or an address, or add the name to `{setting}`"
    )]
    Host { host: String, setting: &'static str },
    #[error("pages of {origin} may not use this node{advice}")]
    Origin { origin: String, advice: &'static str },
}

/// The requests whose host names a listener checks.
#[derive(Clone, Copy, Debug)]
enum HostCheck {
    All,
    Browsers,
    Off,
}

/// The hosts and origins that one listener accepts.
#[derive(Clone, Debug)]
pub struct OriginPolicy {
    /// Accepted names in addition to the loopback names.
    hosts: Vec<String>,
    host_check: HostCheck,
    /// The setting that `hosts` come from.
    hosts_setting: &'static str,
    origins: Vec<String>,
    /// The hint in the error for a refused origin.
    advice: &'static str,
    /// The start of the listener's own origin. It is empty if the scheme is unknown, because a proxy may add TLS.
    scheme: &'static str,
}

impl OriginPolicy {
    /// Returns the policy for an ingress at `addr`.
    pub(crate) fn ingress(settings: &config::Ingress, addr: SocketAddr) -> Self {
        let host_check = if settings.hosts.iter().any(|host| host == ANY) {
            HostCheck::Off
        } else if addr.ip().is_loopback() {
            HostCheck::All
        } else if settings.has_tls() && settings.hosts.is_empty() {
            // The browser checks the name against the certificate.
            HostCheck::Off
        } else {
            // A node on a network may not know all its names, and only a browser can be misled by one.
            HostCheck::Browsers
        };
        Self {
            hosts: settings.hosts.clone(),
            host_check,
            hosts_setting: "ingress.hosts",
            origins: settings.origins.clone(),
            advice: "; if they are yours, add the origin to `ingress.origins`",
            scheme: own_scheme(settings.has_tls()),
        }
    }

    /// Returns the policy for the admin listener, which always checks host names and accepts no other origin.
    pub fn admin(settings: &config::Admin) -> Self {
        Self {
            hosts: settings.hosts.clone(),
            host_check: HostCheck::All,
            hosts_setting: "admin.hosts",
            origins: Vec::new(),
            advice: "",
            scheme: own_scheme(settings.has_tls()),
        }
    }

    /// Checks a request. Returns the value for `Access-Control-Allow-Origin` if the request comes from another allowed
    /// origin.
    pub fn check(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<Option<HeaderValue>, OriginError> {
        let text = |name: &HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let host = uri.authority().map(|authority| authority.as_str()).or_else(|| text(&header::HOST));
        let checks_host = match self.host_check {
            HostCheck::All => true,
            HostCheck::Browsers => may_be_browser(headers),
            HostCheck::Off => false,
        };
        // Browsers always send a host, but old tools may not.
        if let Some(host) = host
            && checks_host
            && !is_known_host(host, &self.hosts)
        {
            let host = host.chars().take(SHOWN_MAX).collect();
            return Err(OriginError::Host { host, setting: self.hosts_setting });
        }
        let origin = text(&header::ORIGIN);
        match (text(&FETCH_SITE), origin) {
            // `none` means that the user entered the URL.
            (Some("same-origin" | "none"), _) | (None, None) => return Ok(None),
            // A followed link is safe: the linking page cannot read the response, and GET changes nothing.
            (Some(_), None) if method == Method::GET && text(&FETCH_MODE) == Some("navigate") => return Ok(None),
            (None, Some(origin))
                if origin.starts_with(self.scheme) && host.is_some_and(|host| is_same_origin(origin, host)) =>
            {
                return Ok(None);
            }
            _ => {}
        }
        if self.origins.iter().any(|known| known == ANY) {
            return Ok(Some(HeaderValue::from_static(ANY)));
        }
        if let Some(value) = headers.get(header::ORIGIN)
            && self.origins.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
        {
            return Ok(Some(value.clone()));
        }
        let origin = match origin {
            Some(origin) => format!("`{}`", origin.chars().take(SHOWN_MAX).collect::<String>()),
            None => "another origin".to_owned(),
        };
        Err(OriginError::Origin { origin, advice: self.advice })
    }
}

fn own_scheme(has_tls: bool) -> &'static str {
    if has_tls { "https://" } else { "" }
}

/// Returns whether a foreign page may have caused an admitted GET request. The cause may be a followed link or, on
/// untrusted connections where browsers report no source, an image. The page cannot read the response, but the request
/// must not change anything.
pub(crate) fn may_be_cross_site(headers: &HeaderMap) -> bool {
    let text = |name: &HeaderName| headers.get(name).map(HeaderValue::as_bytes);
    match text(&FETCH_SITE) {
        Some(site) => !matches!(site, b"same-origin" | b"none"),
        None => has_browser_agent(headers),
    }
}

/// Every browser's user agent has this prefix, and few others do.
fn has_browser_agent(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Returns whether a web page may have sent the request.
fn may_be_browser(headers: &HeaderMap) -> bool {
    // A plain page's own GET has no origin, and its script can replace the user agent. It cannot remove the language.
    // The `fetch` of Node.js also sends a language, but with a mode, which no plain page can send.
    let has_language = headers.contains_key(header::ACCEPT_LANGUAGE) && !headers.contains_key(FETCH_MODE);
    has_language
        || has_browser_agent(headers)
        || headers.contains_key(header::ORIGIN)
        || headers.contains_key(FETCH_SITE)
}

/// Maximum length of a foreign name quoted in a refusal.
const SHOWN_MAX: usize = 100;

/// Returns whether `host`, with or without a port, is an IP address, a loopback name or one of `names`.
fn is_known_host(host: &str, names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    // The usual name needs neither a parser nor a copy.
    if name == "localhost" {
        return true;
    }
    let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    if bare.parse::<IpAddr>().is_ok() {
        return true;
    }
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost") || names.iter().any(|known| known.eq_ignore_ascii_case(&name))
}

/// Returns whether `origin` has the same name and port as `host`. Another port on the same machine is a different
/// origin.
fn is_same_origin(origin: &str, host: &str) -> bool {
    let authority = origin.split_once("://").map(|(_, authority)| authority);
    authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ingress(addr: &str, hosts: &[&str], origins: &[&str]) -> OriginPolicy {
        let [hosts, origins] = [hosts, origins].map(|list| list.iter().map(|text| (*text).to_owned()).collect());
        let mut section = config::Ingress::default();
        section.hosts = hosts;
        section.origins = origins;
        OriginPolicy::ingress(&section, addr.parse().unwrap())
    }

    fn check(policy: &OriginPolicy, method: &Method, headers: &[(&str, &str)]) -> Result<Option<String>, OriginError> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(HeaderName::try_from(*name).unwrap(), HeaderValue::try_from(*value).unwrap());
        }
        let allowed = policy.check(method, &Uri::from_static("/Counter/k/add"), &map)?;
        Ok(allowed.map(|value| value.to_str().unwrap().to_owned()))
    }

    #[test]
    fn host_of_a_plain_client_is_checked_only_on_loopback() {
        let ours = ["localhost", "LOCALHOST:8080", "a.localhost", "localhost.", "127.0.0.1:1", "10.0.0.1", "[::1]:80"];
        let foreign =
            ["", "evil.example", "localhost.evil.example:80", "notlocalhost", "localhost@evil.example", "a:b"];
        for (addr, names, any) in [
            ("127.0.0.1:8080", &[][..], false),
            ("[::1]:8080", &["Abide.internal"], false),
            ("0.0.0.0:8080", &["Abide.internal"], true),
            ("0.0.0.0:8080", &[], true),
            ("10.0.0.1:8080", &[], true),
            ("127.0.0.1:8080", &["*"], true),
        ] {
            let policy = ingress(addr, names, &[]);
            let accepts = |host: &str| check(&policy, &Method::GET, &[("host", host)]).is_ok();
            assert!(ours.into_iter().all(accepts), "{addr} {names:?}");
            assert_eq!(foreign.into_iter().any(accepts), any, "{addr} {names:?}");
            assert_eq!(accepts("abide.internal:8080"), any || !names.is_empty(), "{addr} {names:?}");
        }
        let refused = check(&ingress("127.0.0.1:1", &[], &[]), &Method::GET, &[("host", "evil.example")]).unwrap_err();
        assert!(refused.to_string().contains("`evil.example` is not a name of this node"), "{refused}");
        assert!(refused.to_string().contains("`ingress.hosts`"), "{refused}");
    }

    #[test]
    fn browser_with_an_unknown_host_is_refused_on_a_wildcard_address() {
        let policy = ingress("0.0.0.0:8080", &[], &[]);
        let with_name = ingress("0.0.0.0:8080", &["app.example"], &[]);
        assert_eq!(
            check(&with_name, &Method::GET, &[("host", "app.example"), ("user-agent", "Mozilla/5.0")]),
            Ok(None)
        );
        for (headers, is_browser) in [
            (&[("origin", "http://page.example:8080")][..], true),
            (&[("sec-fetch-site", "same-origin")], true),
            (&[("user-agent", "Mozilla/5.0")], true),
            (&[("user-agent", "curl/8"), ("accept-language", "*")], true),
            (&[("user-agent", "curl/8")], false),
            (&[("user-agent", "node"), ("accept-language", "*"), ("sec-fetch-mode", "cors")], false),
        ] {
            for policy in [&policy, &with_name] {
                let checked = check(policy, &Method::GET, &[&[("host", "page.example:8080")], headers].concat());
                assert_eq!(matches!(checked, Err(OriginError::Host { .. })), is_browser, "{headers:?}");
            }
        }
        assert_eq!(check(&policy, &Method::GET, &[("host", "localhost"), ("user-agent", "Mozilla/5.0")]), Ok(None));
    }

    /// Covers every kind of browser request, with default settings.
    #[test]
    fn pages_of_other_origins_are_refused() {
        let policy = ingress("127.0.0.1:8080", &[], &[]);
        let host = ("host", "localhost:8080");
        for (method, headers, fine) in [
            // Clients other than browsers, including server-side `fetch`.
            (Method::POST, &[][..], true),
            (Method::POST, &[("sec-fetch-mode", "cors")], true),
            // Same-origin pages, with and without a secure context, and behind a proxy that changes `Host`.
            (Method::POST, &[("origin", "http://localhost:8080")], true),
            (Method::POST, &[("origin", "http://localhost:8080"), ("sec-fetch-site", "same-origin")], true),
            (Method::POST, &[("origin", "https://app.example"), ("sec-fetch-site", "same-origin")], true),
            // A typed URL and a followed link.
            (Method::GET, &[("sec-fetch-site", "none"), ("sec-fetch-mode", "navigate")], true),
            (Method::GET, &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")], true),
            // Forms and plain-text `fetch` need no preflight.
            (Method::POST, &[("origin", "https://evil.example")], false),
            (Method::POST, &[("origin", "null")], false),
            (Method::POST, &[("origin", "")], false),
            (Method::POST, &[("origin", "http://localhost:3000"), ("sec-fetch-site", "same-site")], false),
            (Method::POST, &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")], false),
            // A CORS `fetch`, an image and a preflight.
            (Method::GET, &[("origin", "https://evil.example"), ("sec-fetch-site", "cross-site")], false),
            (Method::GET, &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors")], false),
            (Method::OPTIONS, &[("origin", "https://evil.example")], false),
        ] {
            let checked = check(&policy, &method, &[&[host], headers].concat());
            assert_eq!(checked.is_ok(), fine, "{method} {headers:?}");
            assert!(checked.is_err() || checked == Ok(None), "{method} {headers:?}");
        }
    }

    #[test]
    fn plain_page_of_the_same_host_is_foreign_under_tls() {
        let mut section = config::Admin::default();
        section.tls_cert = "node.pem".into();
        let policy = OriginPolicy::admin(&section);
        let accepts = |origin| check(&policy, &Method::POST, &[("host", "localhost"), ("origin", origin)]).is_ok();
        assert!(accepts("https://localhost") && !accepts("http://localhost"));
    }

    #[test]
    fn configured_origins_may_read_responses() {
        let host = ("host", "localhost:8080");
        let own = [host, ("origin", "http://localhost:8080")];
        let named = [host, ("origin", "https://App.example"), ("sec-fetch-site", "cross-site")];
        let other = [host, ("origin", "https://app.example:444")];
        let policy = ingress("127.0.0.1:8080", &[], &["https://b.example", "https://app.example"]);
        assert_eq!(check(&policy, &Method::POST, &own), Ok(None));
        assert_eq!(check(&policy, &Method::POST, &named), Ok(Some("https://App.example".to_owned())));
        let refused = check(&policy, &Method::POST, &other).unwrap_err().to_string();
        assert!(refused.contains("`https://app.example:444`") && refused.contains("`ingress.origins`"), "{refused}");
        let policy = ingress("127.0.0.1:8080", &[], &["*"]);
        assert_eq!(check(&policy, &Method::POST, &other), Ok(Some("*".to_owned())));
        // The host name is checked even if the origin is allowed.
        assert!(check(&policy, &Method::POST, &[("host", "evil.example")]).is_err());
    }
}
