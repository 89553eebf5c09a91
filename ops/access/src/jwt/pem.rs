//! Reads public keys from PEM blocks: `PUBLIC KEY`, `RSA PUBLIC KEY` and `CERTIFICATE`.

use std::convert::Infallible;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bcder::decode::{Constructed, DecodeError, SliceSource};
use bcder::{BitString, Mode, Oid, Tag};
use p256::elliptic_curve::sec1::ToSec1Point as _;

use super::signature::KeyMaterial;

type Values<'a, 'b> = Constructed<'a, SliceSource<'b>>;
type DecodedKey = Result<KeyMaterial, DecodeError<Infallible>>;

/// 1.2.840.113549.1.1.1
const RSA_OID: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
/// 1.2.840.10045.2.1
const ECDSA_OID: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
/// 1.2.840.10045.3.1.7
const P256_OID: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
/// 1.3.132.0.34
const P384_OID: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x22];
/// 1.3.101.112
const ED25519_OID: &[u8] = &[0x2b, 0x65, 0x70];

/// Returns the keys in `text`. Other blocks and malformed ones are skipped.
pub(super) fn public_keys(text: &str) -> impl Iterator<Item = KeyMaterial> {
    text.split("-----BEGIN ").skip(1).filter_map(|block| {
        let (label, rest) = block.split_once("-----")?;
        let (body, _) = rest.split_once("-----END ")?;
        let der = STANDARD.decode(body.split_whitespace().collect::<String>()).ok()?;
        let read = match label {
            "PUBLIC KEY" => from_key_info,
            "RSA PUBLIC KEY" => from_pkcs1,
            "CERTIFICATE" => from_certificate,
            _ => return None,
        };
        // Unlike DER, BER allows padded lengths, which OpenSSL also reads.
        Mode::Ber.decode(&der[..], read).ok()
    })
}

/// The certificate only carries the key, so its signature and validity period are not checked.
fn from_certificate(values: &mut Values<'_, '_>) -> DecodedKey {
    values.take_sequence(|certificate| {
        let key = certificate.take_sequence(|fields| {
            // Version 1 omits its number.
            fields.take_opt_constructed_if(Tag::CTX_0, |version| version.skip_all())?;
            for _field in ["serial number", "signature algorithm", "issuer", "validity", "subject"] {
                fields.skip_one()?;
            }
            let key = from_key_info(fields)?;
            fields.skip_all().map(|()| key)
        })?;
        certificate.skip_all().map(|()| key)
    })
}

/// Reads a `SubjectPublicKeyInfo` (RFC 5280).
fn from_key_info(values: &mut Values<'_, '_>) -> DecodedKey {
    values.take_sequence(|fields| {
        let (algorithm, curve) = fields.take_sequence(|identifier| {
            let names = (Oid::take_from(identifier)?, Oid::take_opt_from(identifier)?);
            identifier.skip_all().map(|()| names)
        })?;
        // A key with explicit parameters names no curve. `ring` checks its point.
        let has_known_curve = curve.is_none_or(|curve| [P256_OID, P384_OID].contains(&curve.as_ref()));
        let key = BitString::take_from(fields)?.octet_bytes();
        let unknown = || fields.content_err("unknown kind of key");
        match algorithm.as_ref() {
            RSA_OID => Mode::Ber.decode(&key[..], from_pkcs1),
            ECDSA_OID if has_known_curve => Ok(KeyMaterial::Ecdsa(decompress(&key).unwrap_or_else(|| key.to_vec()))),
            ED25519_OID => key[..].try_into().map(KeyMaterial::Ed25519).map_err(|_| unknown()),
            _ => Err(unknown()),
        }
    })
}

/// Reads the numbers as bytes, so a modulus may lack the zero that keeps it positive.
fn from_pkcs1(values: &mut Values<'_, '_>) -> DecodedKey {
    values.take_sequence(|fields| {
        let modulus = fields.take_primitive_if(Tag::INTEGER, |number| number.take_all())?;
        let exponent = fields.take_primitive_if(Tag::INTEGER, |number| number.take_all())?;
        Ok(KeyMaterial::rsa(&modulus, &exponent))
    })
}

/// Expands a compressed point of P-256 or P-384 (SEC 1), because `ring` reads only uncompressed ones.
fn decompress(point: &[u8]) -> Option<Vec<u8>> {
    if let Ok(key) = p256::PublicKey::from_sec1_bytes(point) {
        return Some(key.to_uncompressed_point().to_vec());
    }
    let key = p384::PublicKey::from_sec1_bytes(point).ok()?;
    Some(key.to_uncompressed_point().to_vec())
}
