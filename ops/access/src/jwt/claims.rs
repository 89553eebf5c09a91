//! Validates the claims of a signed JWT, and maps them to an identity.

use abide_api::{Identity, Role};
use abide_engine::config;
use serde_json::Value;

use super::{JwtError, invalid};

/// Tolerated difference between the clocks of the provider and the node, in seconds.
pub(super) const LEEWAY_SECONDS: u64 = 5;
/// Maximum size of a name, in bytes. OpenID Connect has the same limit for subjects.
const NAME_BYTES_MAX: usize = 255;
/// The first of these roles that a JWT has is its main one.
const PRECEDENCE: [Role; 5] = [Role::Admin, Role::Operate, Role::Read, Role::View, Role::Invoke];
/// The event that marks a logout token, which has the issuer, audience and subject of an ID token.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// Checks the validity period, the issuer and the purpose. `now` is in seconds since 1970.
pub(super) fn validate(claims: &Value, issuer: &str, now: u64) -> Result<(), JwtError> {
    let expires = seconds(&claims["exp"]).ok_or_else(|| missing("exp"))?;
    let named_issuer = claims["iss"].as_str().ok_or_else(|| missing("iss"))?;
    let starts = claims.get("nbf").map_or(Some(0), seconds).ok_or_else(|| missing("nbf"))?;
    if now >= expires.saturating_add(LEEWAY_SECONDS) {
        return Err(invalid("has expired"));
    }
    if starts > now + LEEWAY_SECONDS {
        return Err(invalid("is not valid yet"));
    }
    if named_issuer != issuer {
        return Err(invalid("has another issuer than `auth.jwt.issuer`"));
    }
    if claims["events"].get(LOGOUT_EVENT).is_some() {
        return Err(invalid("is neither an access token nor an ID token"));
    }
    Ok(())
}

pub(super) fn missing(name: &str) -> JwtError {
    invalid(&format!("has no valid claim `{name}`"))
}

/// Reads a time, which may have a fraction.
fn seconds(claim: &Value) -> Option<u64> {
    let rounded =
        || claim.as_f64().filter(|time| (0.0..u64::MAX as f64).contains(time)).map(|time| time.round() as u64);
    claim.as_u64().or_else(rounded)
}

/// Reads one string or an array of strings.
pub(super) fn strings(claim: &Value) -> Option<Vec<&str>> {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().map(Value::as_str).collect()
}

pub(super) fn identity(settings: &config::Jwt, claims: &Value) -> Result<Identity, JwtError> {
    let name = find(claims, &settings.name_claim).as_str().unwrap_or_default();
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        let claim = &settings.name_claim;
        return Err(invalid(&format!("needs a claim `{claim}` with a name of up to {NAME_BYTES_MAX} bytes")));
    }
    let granted = granted_roles(settings, claims);
    let role = PRECEDENCE.into_iter().find(|role| granted.contains(role)).ok_or_else(|| no_role(settings, claims))?;
    Ok(Identity {
        name: name.to_owned(),
        role,
        other_roles: PRECEDENCE.into_iter().filter(|other| granted.contains(other) && !role.includes(*other)).collect(),
        claims_omitted: false,
        issuer: Some(settings.issuer.clone()),
        claims: settings.handler_claims.iter().flat_map(|claim| values(claims, claim)).map(str::to_owned).collect(),
        services: limit(claims, "abide_services")?,
        key_prefixes: limit(claims, "abide_key_prefixes")?,
    })
}

fn granted_roles(settings: &config::Jwt, claims: &Value) -> Vec<Role> {
    if has_unverified_role(settings, claims) {
        return Vec::new();
    }
    let given = values(claims, &settings.role_claim);
    if settings.roles.is_empty() {
        given.iter().filter_map(|value| value.parse().ok()).collect()
    } else {
        settings.role_rules().filter(|(value, _)| given.contains(value)).map(|(_, role)| role).collect()
    }
}

/// Many providers let users enter any address. Some of them send the flag as a string.
fn has_unverified_role(settings: &config::Jwt, claims: &Value) -> bool {
    let verified = &claims["email_verified"];
    settings.role_claim == "email" && (verified.as_bool() == Some(false) || verified.as_str() == Some("false"))
}

fn no_role(settings: &config::Jwt, claims: &Value) -> JwtError {
    let claim = &settings.role_claim;
    JwtError::NoRole(if has_unverified_role(settings, claims) {
        "the claim `email` of the JWT grants no role, because the address is not verified".to_owned()
    } else if claims["_claim_names"].get(claim).is_some() {
        format!("the provider left the claim `{claim}` out of the JWT, because it has too many values")
    } else {
        format!("the claim `{claim}` of the JWT maps to no role; see `auth.jwt.roles`")
    })
}

/// Reads a claim that restricts calls. An empty one is refused, because an empty list in an [`Identity`] allows
/// everything.
fn limit(claims: &Value, name: &str) -> Result<Vec<String>, JwtError> {
    let allowed = values(claims, name);
    if allowed.is_empty() && claims.get(name).is_some() {
        return Err(JwtError::NoRole(format!("the claim `{name}` of the JWT allows nothing")));
    }
    Ok(allowed.into_iter().map(str::to_owned).collect())
}

/// Returns the claim `name`, which may be a URL or a path such as `realm_access.roles`.
fn find<'a>(claims: &'a Value, name: &str) -> &'a Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |value, field| &value[field]))
}

fn values<'a>(claims: &'a Value, name: &str) -> Vec<&'a str> {
    let mut values: Vec<&str> = match find(claims, name) {
        // Only scopes are split: the group `former admin` must not grant `admin`.
        Value::String(text) if matches!(name, "scope" | "scp") => text.split(' ').collect(),
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    values.retain(|value| !value.is_empty());
    values
}
