//! Loads certificates, and the certificate authorities that a TLS connection trusts. Creates HTTPS clients.

mod client;

use std::io;
use std::path::Path;

use rustls::client::WantsClientCert;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

pub use client::{ConnectionSettings, HttpsClient, https_client};

/// The reason why a file yields no certificates. The caller names the file or its setting.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    Malformed(#[from] pem::Error),
    #[error(transparent)]
    InvalidAuthority(#[from] rustls::Error),
    #[error("it holds no certificate")]
    Empty,
}

/// The operating system has no usable authority, as in a minimal container.
#[derive(Debug, thiserror::Error)]
#[error("no native root CA certificates found (errors: {0:?})")]
pub struct NoSystemAuthorities(Vec<rustls_native_certs::Error>);

/// Reads a text file with keys or certificates, in any encoding of [`abide_model::text`].
pub fn read_pem(path: &Path) -> io::Result<String> {
    Ok(abide_model::text::decode_pem(&std::fs::read(path)?)?)
}

/// Reads a file with at least one certificate and no malformed block.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let bytes = std::fs::read(path)?;
    // The comments between the blocks may have any encoding.
    let pem = abide_model::text::decode_pem(&bytes);
    let all = CertificateDer::pem_slice_iter(pem.as_ref().map_or(&bytes[..], String::as_bytes));
    let all = all.collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() {
        return Err(pem.map_or_else(|error| PemError::Unreadable(error.into()), |_| PemError::Empty));
    }
    Ok(all)
}

/// Trusted certificate authorities. The default has none, which is enough for plain HTTP.
#[derive(Debug, Default)]
pub struct Authorities(Vec<CertificateDer<'static>>);

impl Authorities {
    /// Returns the authorities of the operating system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
    pub fn system() -> Result<Self, NoSystemAuthorities> {
        let found = rustls_native_certs::load_native_certs();
        Self(found.certs).usable().ok_or(NoSystemAuthorities(found.errors))
    }

    /// Skips the unusable certificates of a bundle. Returns `None` if no other remains.
    pub fn from_bundle(pem: &str) -> Option<Self> {
        Self(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect()).usable()
    }

    /// Reads a file in which every certificate must be usable.
    pub fn read(path: &Path) -> Result<Self, PemError> {
        let certificates = read_certificates(path)?;
        let mut roots = RootCertStore::empty();
        certificates.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        Ok(Self(certificates))
    }

    fn usable(self) -> Option<Self> {
        (!self.roots().is_empty()).then_some(self)
    }

    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }

    pub fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.0.iter().cloned());
        roots
    }

    /// Starts the settings of a client that trusts these authorities.
    #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
    pub fn client(&self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions of TLS")
            .with_root_certificates(self.roots())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOT_X509: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    fn authority() -> String {
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert.pem()
    }

    fn read(content: impl AsRef<[u8]>) -> Result<Authorities, PemError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        Authorities::read(file.path())
    }

    #[test]
    fn unusable_certificate_is_skipped_only_in_a_bundle() {
        let mixed = format!("{NOT_X509}{}", authority());
        assert_eq!(Authorities::from_bundle(&mixed).unwrap().roots().len(), 1);
        assert!(Authorities::from_bundle(NOT_X509).is_none());
        assert!(matches!(read(mixed), Err(PemError::InvalidAuthority(_))));
    }

    #[test]
    fn file_in_utf16_or_with_latin1_comments_is_read() {
        let utf16 = format!("\u{feff}{}", authority()).encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [utf16, [b"# Z\xfcrich\n", authority().as_bytes()].concat()] {
            assert_eq!(read(content).unwrap().roots().len(), 1);
        }
    }

    #[test]
    fn file_without_certificates_reports_the_cause() {
        assert!(matches!(read("text"), Err(PemError::Empty)));
        assert!(matches!(read(b"\x30\x82"), Err(PemError::Unreadable(_))));
        assert!(matches!(read(NOT_X509.replace("AAAA", "!")), Err(PemError::Malformed(_))));
    }
}
