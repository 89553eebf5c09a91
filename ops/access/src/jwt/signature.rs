//! Signature algorithms, and their verification with `ring`.

use std::ops::RangeInclusive;

use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;

pub(super) const ED25519_KEY_BYTES: usize = 32;
/// The sizes of RSA keys that verify, in bits. RFC 7518 requires the minimum, and `ring` sets the maximum.
pub(super) const RSA_BITS: RangeInclusive<usize> = 2_048..=8_192;

/// The values of `alg` in RFC 7518 and RFC 8037, without `none` and `ES512`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Algorithm {
    Hs256,
    Hs384,
    Hs512,
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    /// RFC 9864 gives it the name of its curve.
    #[serde(rename = "EdDSA", alias = "Ed25519")]
    EdDsa,
}

impl Algorithm {
    pub(super) fn uses_shared_secret(self) -> bool {
        matches!(self, Self::Hs256 | Self::Hs384 | Self::Hs512)
    }

    fn rsa_parameters(self) -> Option<&'static RsaParameters> {
        match self {
            Self::Rs256 => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
            Self::Ps256 => Some(&signature::RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => Some(&signature::RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => Some(&signature::RSA_PSS_2048_8192_SHA512),
            _ => None,
        }
    }
}

pub(super) enum KeyMaterial {
    /// Big-endian numbers without leading zeros.
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// An uncompressed point. Its length determines the curve.
    Ecdsa(Vec<u8>),
    Ed25519([u8; ED25519_KEY_BYTES]),
}

impl KeyMaterial {
    pub(super) fn rsa(modulus: &[u8], exponent: &[u8]) -> Self {
        let trim = |number: &[u8]| number.iter().copied().skip_while(|&byte| byte == 0).collect();
        Self::Rsa(RsaPublicKeyComponents { n: trim(modulus), e: trim(exponent) })
    }

    /// Returns whether this is an RSA key for `algorithm` whose size is outside [`RSA_BITS`].
    pub(super) fn has_wrong_size(&self, algorithm: Algorithm) -> bool {
        let Self::Rsa(key) = self else { return false };
        algorithm.rsa_parameters().is_some() && !RSA_BITS.contains(&(key.n.len() * 8))
    }

    /// Returns whether this key signed `message`. An algorithm for another type of key never verifies.
    pub(super) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let verify = |scheme: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(scheme, key).verify(message, signature).is_ok()
        };
        match (self, algorithm) {
            (Self::Rsa(key), _) => {
                algorithm.rsa_parameters().is_some_and(|scheme| key.verify(scheme, message, signature).is_ok())
            }
            (Self::Ecdsa(point), Algorithm::Es256) => verify(&signature::ECDSA_P256_SHA256_FIXED, point),
            (Self::Ecdsa(point), Algorithm::Es384) => verify(&signature::ECDSA_P384_SHA384_FIXED, point),
            (Self::Ed25519(key), Algorithm::EdDsa) => verify(&signature::ED25519, key),
            (Self::Ecdsa(_) | Self::Ed25519(_), _) => false,
        }
    }
}
