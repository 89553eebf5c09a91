//! TLS with the meanings that libpq gives to `sslmode` and `sslrootcert`.

use std::fmt::Display;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::parameters::{ConnectionParameters, ConnectionStringError};

/// The value of `sslrootcert` that selects the authorities of the operating system.
const SYSTEM_ROOTS: &str = "system";

#[derive(Debug, thiserror::Error)]
#[error("cannot use the file in `{parameter}`: {reason}")]
pub(crate) struct CertificateFileError {
    parameter: &'static str,
    reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerCheck {
    Nothing,
    Authority,
    AuthorityAndName,
}

pub(crate) struct PostgresTls {
    pub(super) mode: SslMode,
    check: ServerCheck,
    /// `None` selects the system's authorities.
    root_file: Option<String>,
    certificate_file: Option<String>,
    key_file: Option<String>,
}

impl PostgresTls {
    pub(super) fn new(parameters: &ConnectionParameters) -> Result<Self, ConnectionStringError> {
        let roots = parameters.get("sslrootcert");
        let default = if roots == Some(SYSTEM_ROOTS) { "verify-full" } else { "prefer" };
        let name = parameters.get("sslmode").unwrap_or(default);
        let mode = match name {
            "disable" => SslMode::Disable,
            "allow" | "prefer" => SslMode::Prefer,
            "require" | "verify-ca" | "verify-full" => SslMode::Require,
            _ => return Err(ConnectionStringError::Invalid("sslmode")),
        };
        let check = match (name, roots) {
            ("disable", _) => ServerCheck::Nothing,
            // Public authorities sign for any owner of a domain, so their signature proves nothing without the name.
            ("verify-full", _) | ("verify-ca", None) | (_, Some(SYSTEM_ROOTS)) => ServerCheck::AuthorityAndName,
            (_, Some(_)) => ServerCheck::Authority,
            (_, None) => ServerCheck::Nothing,
        };
        Ok(Self {
            mode,
            check,
            root_file: roots.filter(|roots| *roots != SYSTEM_ROOTS).map(str::to_owned),
            certificate_file: parameters.get("sslcert").map(str::to_owned),
            key_file: parameters.get("sslkey").map(str::to_owned),
        })
    }

    /// Reads the files each time, so a new connection uses renewed certificates.
    pub(crate) fn connector(&self) -> Result<MakeRustlsConnect, CertificateFileError> {
        let provider = Arc::new(ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = PostgresVerifier { check: self.check, roots: self.roots()?, algorithms };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.certificate_file {
            None => builder.with_no_client_auth(),
            Some(file) => {
                let chain = read_certificates("sslcert", file)?;
                let key = PrivateKeyDer::from_pem_file(self.key_file.as_ref().unwrap_or(file));
                let key = key.map_err(|error| unusable("sslkey", error))?;
                builder.with_client_auth_cert(chain, key).map_err(|error| unusable("sslkey", error))?
            }
        };
        // `sslnegotiation=direct` needs the name of the protocol.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }

    fn roots(&self) -> Result<RootCertStore, CertificateFileError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.root_file {
            _ if self.check == ServerCheck::Nothing => Vec::new(),
            Some(file) => read_certificates("sslrootcert", file)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        Ok(roots)
    }
}

fn read_certificates(
    parameter: &'static str,
    file: &str,
) -> Result<Vec<CertificateDer<'static>>, CertificateFileError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    let certificates = read.map_err(|error| unusable(parameter, error))?;
    if certificates.is_empty() {
        return Err(unusable(parameter, "it holds no PEM certificate"));
    }
    Ok(certificates)
}

fn unusable(parameter: &'static str, reason: impl Display) -> CertificateFileError {
    CertificateFileError { parameter, reason: reason.to_string() }
}

/// Always checks the signature of the handshake, because channel binding relies on it.
#[derive(Debug)]
struct PostgresVerifier {
    check: ServerCheck,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PostgresVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if self.check != ServerCheck::Nothing {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        }
        if self.check == ServerCheck::AuthorityAndName {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
