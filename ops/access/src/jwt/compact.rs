//! The compact form of a signed JWT (RFC 7515): `header.claims.signature`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::Value;

use super::keys::PublicKey;
use super::signature::{Algorithm, RSA_BITS};
use super::{JwtError, invalid};

/// The values of `typ` for JWTs that a provider signs for other purposes (RFC 8725, section 3.11). Providers have their
/// own values for access tokens, so a list of allowed ones would refuse them.
const FOREIGN_TYPES: [&str; 5] =
    ["dpop+jwt", "logout+jwt", "oauth-authz-req+jwt", "secevent+jwt", "token-introspection+jwt"];

/// The used fields of a header. Keys and key URLs in a header are ignored, because the sender chooses them.
#[derive(Deserialize)]
struct JwtHeader {
    kid: Option<String>,
    /// The extensions that a verifier must understand.
    crit: Option<Vec<String>>,
    /// Whether the claims are in Base64 (RFC 7797).
    b64: Option<bool>,
}

impl JwtHeader {
    /// The only supported extension is `b64` with its default value.
    fn is_supported(&self) -> bool {
        match &self.crit {
            None => self.b64 != Some(false),
            Some(extensions) => extensions == &["b64"] && self.b64 == Some(true),
        }
    }
}

/// A JWT whose signature is not verified yet.
pub(super) struct UnverifiedJwt<'a> {
    algorithm: Algorithm,
    key_id: Option<String>,
    /// The signed text: the encoded header and claims.
    message: &'a str,
    claims: &'a str,
    signature: Vec<u8>,
}

impl<'a> UnverifiedJwt<'a> {
    pub(super) fn parse(jwt: &'a str) -> Result<Self, JwtError> {
        let unreadable = || invalid("is malformed or unsigned");
        let (message, signature) = jwt.rsplit_once('.').ok_or_else(unreadable)?;
        let (header, claims) = message.rsplit_once('.').ok_or_else(unreadable)?;
        let fields = decode_object(header).ok_or_else(unreadable)?;
        if fields["alg"].as_str().is_none_or(|name| name.eq_ignore_ascii_case("none")) {
            return Err(unreadable());
        }
        let algorithm =
            Algorithm::deserialize(&fields["alg"]).map_err(|_| invalid("is signed with an unsupported algorithm"))?;
        if algorithm.uses_shared_secret() {
            return Err(invalid("is signed with a shared secret; use an RSA, ECDSA or Ed25519 key"));
        }
        let media_type = fields["typ"].as_str().unwrap_or_default().to_ascii_lowercase();
        if FOREIGN_TYPES.contains(&media_type.trim_start_matches("application/")) {
            return Err(invalid("is neither an access token nor an ID token"));
        }
        let header = JwtHeader::deserialize(&fields).map_err(|_| malformed())?;
        if !header.is_supported() {
            return Err(malformed());
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| malformed())?;
        Ok(Self { algorithm, key_id: header.kid, message, claims, signature })
    }

    /// Returns the claims, or `None` if none of `keys` signed the JWT.
    pub(super) fn claims_signed_by(&self, keys: &[PublicKey]) -> Result<Option<Value>, JwtError> {
        let mut candidates = keys.iter().filter(|key| key.fits(self.algorithm, self.key_id.as_deref()));
        if !candidates.any(|key| key.material.verifies(self.algorithm, self.message.as_bytes(), &self.signature)) {
            return Ok(None);
        }
        decode_object(self.claims).map(Some).ok_or_else(malformed)
    }

    /// Returns whether the header has the id of one of `keys`.
    pub(super) fn names_one_of(&self, keys: &[PublicKey]) -> bool {
        self.key_id.is_some() && keys.iter().any(|key| key.id == self.key_id)
    }

    /// Returns the refusal of a JWT that none of `keys` verifies.
    pub(super) fn refusal(&self, keys: &[PublicKey]) -> JwtError {
        let mut candidates = keys.iter().filter(|key| key.fits(self.algorithm, self.key_id.as_deref()));
        if candidates.any(|key| key.material.has_wrong_size(self.algorithm)) {
            let (min, max) = RSA_BITS.into_inner();
            return invalid(&format!(
                "is not signed by a usable key of the identity provider; its algorithm needs an RSA key of {min} to {max} bits"
            ));
        }
        invalid("is not signed by a key of the identity provider")
    }
}

/// Decodes a JSON object. The last of two members with one name counts, as RFC 7519 allows.
pub(super) fn decode_object(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok().filter(Value::is_object)
}

fn malformed() -> JwtError {
    invalid("is malformed")
}
