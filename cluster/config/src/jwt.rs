//! The section `auth.jwt`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use abide_api::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Check;
use super::{Secret, units};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Jwt {
    /// The claim `iss` of accepted JWTs, for example `https://login.example/realms/main`. Empty turns JWTs off.
    pub issuer: String,
    /// The value that the claim `aud` must contain.
    pub audience: String,
    /// Further clients that may obtain accepted JWTs, as the claim `azp` or `client_id` names them. If empty, any
    /// client may obtain one for `audience`.
    pub authorized_parties: Vec<String>,
    /// The provider's public keys: a PEM file, a JWKS file, a JWKS URL or the JWKS itself. If empty, the node finds the
    /// URL by OpenID Connect discovery.
    pub keys: String,
    /// PEM file with the authority of the provider's TLS certificate. If empty, the system's authorities apply.
    pub ca: PathBuf,
    /// The claim with the caller's name.
    pub name_claim: String,
    /// The claim that maps to a role. Dots select a nested claim, as in `realm_access.roles`.
    pub role_claim: String,
    /// Maps values of that claim to roles, for example `["sre=admin", "staff=view"]`. If empty, the values are role
    /// names.
    pub roles: Vec<String>,
    /// The claims whose values handlers can require, for example `["scope", "groups"]`.
    pub handler_claims: Vec<String>,
    /// The OpenID Connect client of the web UI. Its ID tokens are accepted as well. Empty turns sign-in through the
    /// provider off.
    pub client_id: String,
    /// The secret of that client, unless it is a public client.
    pub client_secret: Secret,
    /// The scopes that the web UI requests besides `openid`.
    pub scopes: Vec<String>,
    /// Time after which the web UI asks the provider again for a user's role, from 1m to 12h.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub session_lifetime: Duration,
}

impl Default for Jwt {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            audience: String::new(),
            authorized_parties: Vec::new(),
            keys: String::new(),
            ca: PathBuf::new(),
            name_claim: "sub".to_owned(),
            role_claim: "role".to_owned(),
            roles: Vec::new(),
            handler_claims: vec!["claims".to_owned()],
            client_id: String::new(),
            client_secret: Secret::default(),
            scopes: vec!["profile".to_owned(), "email".to_owned()],
            session_lifetime: Duration::from_secs(8 * 60 * 60),
        }
    }
}

impl Jwt {
    /// The longest session of the web UI.
    #[doc(hidden)]
    pub const SESSION_LIFETIME_MAX: Duration = Duration::from_secs(12 * 60 * 60);
    const SESSION_LIFETIME_MIN: Duration = Duration::from_secs(60);

    /// Returns whether `keys` is a key set instead of its path or URL.
    #[doc(hidden)]
    #[must_use]
    pub fn has_inline_keys(&self) -> bool {
        self.keys.trim_start().starts_with('{')
    }

    /// Returns the valid entries of `roles`.
    #[doc(hidden)]
    pub fn role_rules(&self) -> impl Iterator<Item = (&str, Role)> {
        self.roles.iter().filter_map(|rule| {
            let (value, role) = rule.rsplit_once('=')?;
            Some((value.trim(), role.parse().ok()?))
        })
    }

    /// Returns whether `url` uses HTTPS, or HTTP on loopback. Keys from any other URL could be replaced in transit.
    #[doc(hidden)]
    #[must_use]
    pub fn is_secure_url(url: &str) -> bool {
        let Ok(url) = url.parse::<http::Uri>() else { return false };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local = host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        url.scheme_str() == Some("https") || (url.scheme_str() == Some("http") && is_local)
    }

    pub(super) fn check(&self, check: Check<'_>) {
        if self.issuer.is_empty() {
            return check(*self == Self::default(), "auth.jwt.issuer", "must be set if other `auth.jwt` settings are");
        }
        check(
            !self.audience.is_empty() || !self.client_id.is_empty(),
            "auth.jwt.audience",
            "must be set, so that JWTs for other applications are refused",
        );
        check(
            Self::is_secure_url(&self.issuer) || (!self.keys.is_empty() && self.client_id.is_empty()),
            "auth.jwt.issuer",
            "must be an https URL if `auth.jwt.keys` is empty or `auth.jwt.client_id` is set",
        );
        check(
            self.has_inline_keys() || !self.keys.contains("://") || Self::is_secure_url(&self.keys),
            "auth.jwt.keys",
            "must be a file or an https URL; http is allowed only on loopback",
        );
        check(
            self.role_rules().count() == self.roles.len(),
            "auth.jwt.roles",
            "must list entries such as \"sre=admin\"; the roles are view, read, invoke, operate and admin",
        );
        check(
            (Self::SESSION_LIFETIME_MIN..=Self::SESSION_LIFETIME_MAX).contains(&self.session_lifetime),
            "auth.jwt.session_lifetime",
            "must be between 1m and 12h",
        );
        check(!self.name_claim.is_empty(), "auth.jwt.name_claim", "must name a claim");
        check(!self.role_claim.is_empty(), "auth.jwt.role_claim", "must name a claim");
        check(
            self.client_secret.is_empty() || !self.client_id.is_empty(),
            "auth.jwt.client_secret",
            "needs `auth.jwt.client_id`",
        );
    }
}
