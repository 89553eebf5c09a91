//! The authorization code flow of OpenID Connect, with PKCE.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Method, Request, header};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

use super::provider::check_url;
use super::{JwtError, JwtVerifier, audience, invalid};

/// The secrets of one sign-in. The browser keeps them in a cookie, so that any node can finish the sign-in.
#[derive(Serialize, Deserialize)]
pub struct PendingLogin {
    state: String,
    nonce: String,
    code_verifier: String,
    redirect_uri: String,
}

impl PendingLogin {
    /// Returns the value that the provider passes back to the callback.
    #[must_use]
    pub fn state(&self) -> &str {
        &self.state
    }

    /// Returns whether a callback with this `state` belongs to this sign-in.
    #[must_use]
    pub fn has_state(&self, state: &str) -> bool {
        self.state.as_bytes().ct_eq(state.as_bytes()).into()
    }
}

impl JwtVerifier {
    /// Returns the provider's host if users can sign in through it.
    #[must_use]
    pub fn login_host(&self) -> Option<&str> {
        self.settings.issuer.split('/').nth(2).filter(|_| !self.settings.client_id.is_empty())
    }

    /// Returns the URL of the provider's sign-in page, which sends the browser on to `redirect_uri`.
    ///
    /// # Errors
    /// [`JwtError::Unavailable`] if the discovery fails.
    pub async fn begin_login(&self, redirect_uri: String) -> Result<(String, PendingLogin), JwtError> {
        let endpoint = self.provider.endpoints().await.map_err(failed)?.authorization_endpoint;
        check_url(&endpoint).map_err(failed)?;
        let login = PendingLogin { state: random(), nonce: random(), code_verifier: random(), redirect_uri };
        let mut scopes = vec!["openid"];
        scopes.extend(self.settings.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", &login.redirect_uri),
            ("scope", &scopes.join(" ")),
            ("state", &login.state),
            ("nonce", &login.nonce),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(digest(&SHA256, login.code_verifier.as_bytes()))),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok((format!("{endpoint}{separator}{query}"), login))
    }

    /// Exchanges `code` for an ID token and verifies it. Check [`PendingLogin::has_state`] first.
    ///
    /// # Errors
    /// Fails if the provider refuses the code, or if the ID token does not belong to `login`.
    pub async fn finish_login(&self, login: &PendingLogin, code: &str) -> Result<String, JwtError> {
        let busy = |_| JwtError::Unavailable("too many sign-ins are in progress; try again".to_owned());
        let _permit = self.provider.exchanges.try_acquire().map_err(busy)?;
        let endpoints = self.provider.endpoints().await.map_err(failed)?;
        let client = self.settings.client_id.as_str();
        let secret = self.settings.client_secret.expose();
        let mut request =
            Request::builder().method(Method::POST).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &login.redirect_uri),
            ("code_verifier", &login.code_verifier),
        ];
        let methods = &endpoints.token_endpoint_auth_methods_supported;
        if secret.is_empty() {
            fields.push(("client_id", client));
        } else if methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic") {
            let pair =
                [client, secret].map(|text| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
            request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair.join(":"))));
        } else {
            fields.extend([("client_id", client), ("client_secret", secret)]);
        }
        let tokens = self.provider.send(&endpoints.token_endpoint, request, form(&fields)).await.map_err(failed)?;
        let jwt = tokens["id_token"].as_str().ok_or_else(|| failed("it returned no ID token".to_owned()))?;
        let claims = self.decode(jwt).await?;
        if !audience::names(&claims, client)? {
            return Err(invalid("has another audience than `auth.jwt.client_id`"));
        }
        if claims["nonce"] != login.nonce || claims.get("azp").is_some_and(|party| party != client) {
            return Err(invalid("belongs to another sign-in"));
        }
        Ok(jwt.to_owned())
    }
}

fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

fn random() -> String {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the operating system provides random bytes");
    URL_SAFE_NO_PAD.encode(bytes)
}

fn failed(reason: String) -> JwtError {
    JwtError::Unavailable(format!("the request to the identity provider failed: {reason}"))
}
