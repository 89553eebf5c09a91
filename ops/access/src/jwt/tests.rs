mod providers;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use abide_api::Role;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::json;

use super::keys::{KEYS_AGE_MAX, LOAD_PAUSE};
use super::*;

fn key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).unwrap()
}

fn jwks(id: u8) -> String {
    let x = URL_SAFE_NO_PAD.encode(key(id).public_key());
    json!({"keys": [{"kty": "future"}, {"kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": x}]}).to_string()
}

/// Signs valid claims with `changes` applied. `null` removes a claim.
fn sign_with(header: &Value, id: u8, changes: &Value) -> String {
    let mut claims = json!({"iss": "test", "aud": "abide", "sub": "ada", "role": "view", "exp": u32::MAX});
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    let message = [header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(key(id).sign(message.as_bytes())))
}

fn sign(id: u8, changes: &Value) -> String {
    sign_with(&json!({"alg": "EdDSA", "kid": id.to_string()}), id, changes)
}

fn settings() -> config::Jwt {
    let mut section = config::Jwt::default();
    section.issuer = "test".into();
    section.audience = "abide".into();
    section
}

/// Returns a verifier whose key file is already deleted, so it keeps the keys of its start.
fn with_keys(keys: impl AsRef<[u8]>, settings: config::Jwt) -> Result<JwtVerifier, JwtSetupError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, keys).unwrap();
    let mut section = settings;
    section.keys = file.path().display().to_string();
    JwtVerifier::new(&section).map(Option::unwrap)
}

async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn jwt_with_a_fault_is_refused_with_the_cause() {
    let verifier = with_keys(jwks(1), settings()).unwrap();
    let valid = sign(1, &json!({"aud": ["other", "abide"]}));
    assert_eq!(verifier.verify(&valid).await.ok(), Some(verifier.cached(&valid).unwrap()));
    for (jwt, cause) in [
        (sign(1, &json!({"exp": 1})), "expired"),
        (sign(1, &json!({"exp": null})), "`exp`"),
        (sign(1, &json!({"nbf": u32::MAX})), "not valid yet"),
        (sign(1, &json!({"aud": "other"})), "audience"),
        (sign(1, &json!({"aud": ""})), "audience"),
        (sign(1, &json!({"aud": null})), "`aud`"),
        (sign(1, &json!({"iss": "other"})), "issuer"),
        (sign(1, &json!({"iss": null})), "`iss`"),
        (sign(1, &json!({"iss": ["other", "test"]})), "`iss`"),
        (sign(1, &json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}})), "neither"),
        (sign_with(&json!({"alg": "EdDSA", "typ": "application/Logout+JWT"}), 1, &json!({})), "neither"),
        (sign_with(&json!(["EdDSA", null, null, null]), 1, &json!({})), "malformed"),
        (sign_with(&json!({"alg": {"EdDSA": null}}), 1, &json!({})), "malformed"),
        (sign_with(&json!({"alg": "ES512"}), 1, &json!({})), "unsupported algorithm"),
        (sign(1, &json!({"sub": "a\nb"})), "`sub`"),
        (sign(1, &json!({"pad": "x".repeat(JWT_BYTES_MAX)})), "16384 bytes"),
        (sign(2, &json!({})), "not signed by"),
        (sign_with(&json!({"alg": "EdDSA", "kid": "1"}), 2, &json!({})), "not signed by"),
        (sign_with(&json!({"alg": "HS256"}), 1, &json!({})), "shared secret"),
        (sign_with(&json!({"alg": "none"}), 1, &json!({})), "unsigned"),
        (sign_with(&json!({"alg": "ES256"}), 1, &json!({})), "not signed by"),
        (sign_with(&json!({"alg": "EdDSA", "kid": "2"}), 1, &json!({})), "not signed by"),
        (sign_with(&json!({"alg": "EdDSA", "crit": ["future"], "future": 1}), 1, &json!({})), "malformed"),
        (sign_with(&json!({"alg": "EdDSA", "crit": []}), 1, &json!({})), "malformed"),
        (sign_with(&json!({"alg": "EdDSA", "b64": false}), 1, &json!({})), "malformed"),
        (sign(1, &json!({"exp": "4294967295"})), "`exp`"),
        (sign(1, &json!({"nbf": -1})), "`nbf`"),
        (sign(1, &json!({"aud": ["abide", 1]})), "`aud`"),
        (sign(1, &json!({"aud": []})), "audience"),
        (format!("{valid}="), "malformed"),
        (format!("{valid}.{valid}"), "malformed"),
        ("a.b.c".to_owned(), "malformed"),
    ] {
        let error = verifier.verify(&jwt).await.unwrap_err();
        assert!(matches!(&error, JwtError::Invalid(text) if text.contains(cause)), "{cause}: {error}");
        assert_eq!(verifier.cached(&jwt), None);
    }
}

#[tokio::test]
async fn jwt_of_the_largest_size_is_accepted() {
    let verifier = with_keys(jwks(1), settings()).unwrap();
    let padded = |bytes| sign(1, &json!({"pad": "x".repeat(bytes)}));
    let room = (JWT_BYTES_MAX - padded(0).len()) * 3 / 4;
    let largest = (room - 3..=room).map(padded).rfind(|jwt| jwt.len() <= JWT_BYTES_MAX).unwrap();
    assert!(largest.len() > 16_380);
    verifier.verify(&largest).await.unwrap();
}

#[tokio::test]
async fn header_with_a_known_type_or_the_curve_as_algorithm_is_accepted() {
    let verifier = with_keys(jwks(1), settings()).unwrap();
    for header in [json!({"alg": "EdDSA", "typ": "at+jwt"}), json!({"alg": "Ed25519", "typ": "JWT"})] {
        verifier.verify(&sign_with(&header, 1, &json!({}))).await.unwrap();
    }
}

#[tokio::test]
async fn key_set_in_the_setting_verifies_unless_it_is_private() {
    let inline = |keys: String| {
        let mut section = settings();
        section.keys = keys;
        JwtVerifier::new(&section)
    };
    inline(jwks(1)).unwrap().unwrap().verify(&sign(1, &json!({}))).await.unwrap();
    let error = inline(jwks(1).replace(r#""kid""#, r#""d":"c2VjcmV0","kid""#)).err().unwrap().to_string();
    assert!(error.contains("private key") && !error.contains("c2VjcmV0"), "{error}");
}

#[test]
fn key_for_encryption_or_on_another_curve_is_refused() {
    let keys: BTreeMap<String, KeyFixture> = serde_json::from_str(include_str!("fixtures/forms.json")).unwrap();
    let mut der = der_of(&keys["P-256"].forms["public key"]);
    // This is the last byte of the curve's identifier.
    der[22] ^= 1;
    for keys in [
        pem_of("PUBLIC KEY", &der),
        keys["P-256"].forms["JWK"].replace("P-256", "P-521"),
        jwks(1).replace(r#""kid""#, r#""key_ops":["encrypt"],"kid""#),
    ] {
        assert!(with_keys(&keys, settings()).err().unwrap().to_string().contains("no public"), "{keys}");
    }
}

fn der_of(pem: &str) -> Vec<u8> {
    STANDARD.decode(pem.lines().filter(|line| !line.starts_with('-')).collect::<String>()).unwrap()
}

fn pem_of(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----", STANDARD.encode(der))
}

#[tokio::test]
async fn rsa_key_with_padded_lengths_and_a_negative_modulus_verifies() {
    let keys: BTreeMap<String, KeyFixture> = serde_json::from_str(include_str!("fixtures/forms.json")).unwrap();
    let key = &keys["RSA-2048"];
    let der = der_of(&key.forms["PKCS #1"]);
    let numbers = der.strip_prefix(b"\x30\x82\x01\x0a\x02\x82\x01\x01\x00").unwrap();
    let pem = pem_of("RSA PUBLIC KEY", &[b"\x30\x83\x00\x01\x0a\x02\x83\x00\x01\x00", numbers, b"trailing"].concat());
    with_keys(pem, settings()).unwrap().verify(&key.jwts["RS256"]).await.unwrap();
}

#[test]
fn der_that_is_truncated_yields_no_key_and_damage_never_panics() {
    let keys: BTreeMap<String, KeyFixture> = serde_json::from_str(include_str!("fixtures/forms.json")).unwrap();
    for (kind, form, label) in [
        ("RSA-1024", "PKCS #1", "RSA PUBLIC KEY"),
        ("P-256", "compressed point", "PUBLIC KEY"),
        ("Ed25519", "certificate", "CERTIFICATE"),
    ] {
        let der = der_of(&keys[kind].forms[form]);
        let count = |der: &[u8]| pem::public_keys(&pem_of(label, der)).count();
        assert_eq!(count(&der), 1);
        for position in 0..der.len() {
            assert_eq!(count(&der[..position]), 0, "{form} up to {position}");
            for byte in [0, 0x82, 0xff] {
                let mut damaged = der.clone();
                damaged[position] = byte;
                assert!(count(&damaged) <= 1);
            }
        }
    }
}

#[test]
fn roles_that_do_not_include_each_other_add_up() {
    for (given, allowed) in [
        (json!(["invoke", "view"]), &[Role::View, Role::Invoke][..]),
        (json!(["view", "invoke", "read"]), &[Role::View, Role::Read, Role::Invoke]),
        (json!(["view", "read"]), &[Role::View, Role::Read]),
    ] {
        let identity = claims::identity(&settings(), &json!({"sub": "ada", "role": given})).unwrap();
        assert_eq!(Role::ALL.into_iter().filter(|role| identity.has_role(*role)).collect::<Vec<_>>(), allowed);
        let may_invoke = abide_engine::request::permission::check_role(&identity).is_ok();
        assert_eq!(may_invoke, allowed.contains(&Role::Invoke));
    }
}

#[tokio::test]
async fn jwt_of_another_client_needs_the_audience_of_the_api_or_an_entry() {
    let mut any = settings();
    any.client_id = "ui".into();
    let mut listed = any.clone();
    listed.authorized_parties = vec!["shop".into()];
    let verifiers = [any, listed].map(|settings| with_keys(jwks(1), settings).unwrap());
    for (claims, accepted) in [
        (json!({"aud": "ui"}), [true, true]),
        (json!({"aud": ["other", "ui"], "azp": "ui"}), [true, true]),
        (json!({"aud": ["other", "ui"], "azp": "other"}), [false, false]),
        (json!({"aud": "ui", "azp": 1}), [true, false]),
        (json!({"aud": ["other", "ui"], "client_id": "other"}), [true, false]),
        (json!({"aud": "ui", "azp": "shop"}), [true, true]),
        (json!({"azp": "shop"}), [true, true]),
        (json!({"client_id": "shop"}), [true, true]),
        (json!({"azp": "other"}), [true, false]),
        (json!({}), [true, false]),
        (json!({"aud": "account", "azp": "abide"}), [false, false]),
        (json!({"aud": null, "token_use": "access", "client_id": "abide"}), [true, true]),
        (json!({"aud": null, "token_use": "access", "client_id": "shop"}), [false, true]),
        (json!({"aud": null, "token_use": "access"}), [false, false]),
        (json!({"aud": "other", "token_use": "access", "client_id": "abide"}), [false, false]),
        (json!({"aud": null, "client_id": "abide"}), [false, false]),
    ] {
        for (verifier, is_accepted) in verifiers.iter().zip(accepted) {
            assert_eq!(verifier.verify(&sign(1, &claims)).await.is_ok(), is_accepted, "{claims}");
        }
    }
}

#[tokio::test]
async fn rsa_key_that_is_too_short_is_named_as_the_cause() {
    let key = json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode([0xff; 128]), "e": "AQAB"});
    let verifier = with_keys(key.to_string(), settings()).unwrap();
    for (algorithm, cause) in [("PS256", "2048 to 8192 bits"), ("RS256", "2048 to 8192 bits"), ("EdDSA", "by a key")] {
        let error = verifier.verify(&sign_with(&json!({"alg": algorithm}), 1, &json!({}))).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
async fn key_set_with_a_short_rsa_key_verifies_only_with_its_other_key() {
    let keys: BTreeMap<String, KeyFixture> = serde_json::from_str(include_str!("fixtures/forms.json")).unwrap();
    let (short, good) = (&keys["RSA-1024"], &keys["RSA-2048"]);
    let key_set = format!(r#"{{"keys": [{}, {}]}}"#, short.forms["JWK"], good.forms["JWK"]);
    let pem_bundle = format!("{}\n{}", short.forms["public key"], good.forms["public key"]);
    for text in [key_set, pem_bundle] {
        let verifier = with_keys(text, settings()).unwrap();
        for algorithm in ["RS256", "RS512"] {
            verifier.verify(&good.jwts[algorithm]).await.unwrap();
            let error = verifier.verify(&short.jwts[algorithm]).await.unwrap_err();
            assert!(error.to_string().contains("2048 to 8192 bits"), "{error}");
        }
    }
}

#[test]
fn validity_period_tolerates_five_seconds() {
    let claims = json!({"iss": "test", "nbf": 100, "exp": 199.6});
    let is_valid = |now| claims::validate(&claims, "test", now).is_ok();
    assert_eq!([94, 95, 204, 205].map(is_valid), [false, true, true, false]);
}

/// One key of `fixtures/forms.py`.
#[derive(serde::Deserialize)]
struct KeyFixture {
    forms: BTreeMap<String, String>,
    jwts: BTreeMap<String, String>,
}

#[tokio::test]
async fn every_key_form_verifies_only_its_own_unchanged_jwts() {
    let keys: BTreeMap<String, KeyFixture> = serde_json::from_str(include_str!("fixtures/forms.json")).unwrap();
    assert_eq!(keys.values().map(|key| key.jwts.len()).sum::<usize>(), 11);
    let other_claims = sign(1, &json!({"role": "admin"})).split('.').nth(1).unwrap().to_owned();
    for (kind, key) in &keys {
        for (form, text) in &key.forms {
            let verifier = with_keys(text, settings()).unwrap();
            for (signer, signed) in &keys {
                for (algorithm, jwt) in &signed.jwts {
                    let case = format!("{kind} as {form}, {algorithm} by {signer}");
                    assert_eq!(verifier.verify(jwt).await.is_ok(), signer == kind && kind != "RSA-1024", "{case}");
                    let forged = jwt.replace(jwt.split('.').nth(1).unwrap(), &other_claims);
                    assert!(verifier.verify(&forged).await.is_err(), "{case}");
                }
            }
        }
    }
}

/// Both points have the same x, so only their first bytes differ.
#[tokio::test]
async fn compressed_point_with_the_other_sign_verifies_nothing() {
    let keys: BTreeMap<String, KeyFixture> = serde_json::from_str(include_str!("fixtures/forms.json")).unwrap();
    let key = &keys["P-256"];
    let mut der = der_of(&key.forms["compressed point"]);
    let point_start = der.len() - 33;
    der[point_start] ^= 1;
    let pem = pem_of("PUBLIC KEY", &der);
    assert!(with_keys(pem, settings()).unwrap().verify(&key.jwts["ES256"]).await.is_err());
}

/// OpenSSL made the fixtures: an RSA key, a P-256 key, and a JWT signed by each.
#[tokio::test]
async fn pem_file_with_bom_and_crlf_verifies_rsa_and_ecdsa() {
    let pem = format!("\u{feff}{}", include_str!("fixtures/public.pem").replace('\n', "\r\n"));
    let verifier = with_keys(pem, settings()).unwrap();
    for jwt in include_str!("fixtures/signed.txt").lines() {
        assert_eq!(verifier.verify(jwt).await.unwrap().name, "ada");
    }
}

#[tokio::test]
async fn pem_file_in_utf16_verifies() {
    let pem = format!("\u{feff}{}", include_str!("fixtures/public.pem"));
    let verifier = with_keys(pem.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(), settings()).unwrap();
    let jwt = include_str!("fixtures/signed.txt").lines().next().unwrap();
    assert_eq!(verifier.verify(jwt).await.unwrap().name, "ada");
}

#[test]
fn key_file_without_a_public_key_is_refused() {
    for keys in ["", "{", r#"{"kty":"oct","k":"AAAA"}"#, r#"{"kty":"OKP","crv":"Ed25519","x":"AAAA"}"#] {
        assert!(with_keys(keys, settings()).err().unwrap().to_string().contains("`auth.jwt.keys`"), "{keys}");
    }
}

#[test]
fn claims_map_to_the_highest_role_and_to_limits() {
    let mut mapped = settings();
    mapped.role_claim = "realm.groups".into();
    mapped.roles = vec!["staff=view".into(), "cn=on call = Operate".into()];
    mapped.handler_claims = vec!["scope".into(), "https://app.example/teams".into()];
    let claims = json!({
        "sub": "ada", "realm": {"groups": ["staff", "admin", "cn=on call"]},
        "scope": "billing audit", "https://app.example/teams": ["a b"], "abide_services": "Account",
    });
    let identity = claims::identity(&mapped, &claims).unwrap();
    assert_eq!(identity.role, Role::Operate);
    assert_eq!(identity.claims, ["billing", "audit", "a b"]);
    assert_eq!(identity.services, ["Account"]);
    for claims in [
        json!({"sub": "ada"}),
        json!({"sub": "ada", "role": "former admin"}),
        json!({"sub": "ada", "role": "invoke", "abide_services": []}),
        json!({"sub": "ada", "role": "invoke", "abide_key_prefixes": [""]}),
    ] {
        assert!(matches!(claims::identity(&settings(), &claims), Err(JwtError::NoRole(_))), "{claims}");
    }
}

#[tokio::test]
async fn jwks_url_follows_rotation_and_outlasts_an_outage() {
    // The served document and the number of requests.
    let served = Arc::new(Mutex::new(("down".to_owned(), 0)));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let keys = format!("http://{}/keys", listener.local_addr().unwrap());
    let shared = Arc::clone(&served);
    let router = axum::Router::new().fallback(move || {
        let mut served = shared.lock().unwrap();
        served.1 += 1;
        std::future::ready(served.0.clone())
    });
    tokio::spawn(async { axum::serve(listener, router).await });
    let mut section = settings();
    section.keys = keys;
    let verifier = JwtVerifier::new(&section).unwrap().unwrap();
    let [old, new] = [1, 2].map(|id| sign(id, &json!({})));
    assert!(matches!(verifier.verify(&old).await, Err(JwtError::Unavailable(_))));

    served.lock().unwrap().0 = jwks(1);
    skip(LOAD_PAUSE).await;
    verifier.verify(&old).await.unwrap();
    for _ in 0..100 {
        assert!(matches!(verifier.verify(&new).await, Err(JwtError::Invalid(_))));
    }
    assert!(served.lock().unwrap().1 < 10);

    served.lock().unwrap().0 = jwks(2);
    skip(LOAD_PAUSE).await;
    verifier.verify(&new).await.unwrap();
    served.lock().unwrap().0 = "down".to_owned();
    skip(KEYS_AGE_MAX).await;
    verifier.verify(&new).await.unwrap();
    assert!(matches!(verifier.verify(&old).await, Err(JwtError::Unavailable(_))));
    let forged = sign_with(&json!({"alg": "EdDSA", "kid": "2"}), 1, &json!({}));
    assert!(matches!(verifier.verify(&forged).await, Err(JwtError::Invalid(_))));

    served.lock().unwrap().0 = jwks(2);
    skip(LOAD_PAUSE).await;
    assert!(matches!(verifier.verify(&old).await, Err(JwtError::Invalid(_))));
}
