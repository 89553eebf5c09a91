//! TLS with the meanings that libpq gives to `sslmode` and `sslrootcert`.

use std::error::Error as _;
use std::fmt::Display;
use std::sync::Arc;

use abide_tls::{Authorities, PemError};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme, SupportedProtocolVersion,
};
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
    versions: Vec<&'static SupportedProtocolVersion>,
    sends_name: bool,
}

impl PostgresTls {
    pub(super) fn new(parameters: &ConnectionParameters) -> Result<Self, ConnectionStringError> {
        let roots = parameters.get("sslrootcert");
        let default = if roots == Some(SYSTEM_ROOTS) {
            "verify-full"
        } else if parameters.get("requiressl") == Some("1") {
            "require"
        } else {
            "prefer"
        };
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
            versions: versions(parameters)?,
            sends_name: parameters.get("sslsni") != Some("0"),
        })
    }

    /// Returns whether a connection may continue without TLS after it has failed with TLS.
    pub(super) fn is_optional(&self) -> bool {
        self.mode == SslMode::Prefer && self.check == ServerCheck::Nothing
    }

    /// Reads the files each time, so a new connection uses renewed certificates.
    pub(crate) fn connector(&self) -> Result<MakeRustlsConnect, CertificateFileError> {
        #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
        let provider = Arc::new(ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = PostgresVerifier { check: self.check, trusted: self.trusted()?, algorithms };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions)
            .expect("ring supports both versions")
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
        config.enable_sni = self.sends_name;
        Ok(MakeRustlsConnect::new(config))
    }

    fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, CertificateFileError> {
        Ok(match &self.root_file {
            _ if self.check == ServerCheck::Nothing => Vec::new(),
            Some(file) => read_certificates("sslrootcert", file)?,
            None => Authorities::system().unwrap_or_default().certificates().to_vec(),
        })
    }
}

fn versions(
    parameters: &ConnectionParameters,
) -> Result<Vec<&'static SupportedProtocolVersion>, ConnectionStringError> {
    let minor = |parameter, default| {
        let value = parameters.get(parameter).unwrap_or(default);
        let minor = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"].iter().position(|name| name.eq_ignore_ascii_case(value));
        minor.ok_or(ConnectionStringError::Invalid(parameter))
    };
    match (minor("ssl_min_protocol_version", "TLSv1.2")?, minor("ssl_max_protocol_version", "TLSv1.3")?) {
        (..=2, 3) => Ok(vec![&TLS13, &TLS12]),
        (..=2, 2) => Ok(vec![&TLS12]),
        (3, 3) => Ok(vec![&TLS13]),
        _ => Err(ConnectionStringError::Invalid("ssl_max_protocol_version")),
    }
}

pub(super) fn cause(error: &tokio_postgres::Error) -> Option<&rustls::Error> {
    error.source()?.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref()
}

/// Returns a sentence for an error of a certificate, because rustls prints only the name of its variant.
pub(super) fn explain(error: &rustls::Error) -> Option<&'static str> {
    use CertificateError as Fault;
    use rustls::AlertDescription as Alert;
    let fault = match error {
        rustls::Error::InvalidCertificate(fault) => fault,
        rustls::Error::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateRequired,
        ) => {
            return Some("the server needs a valid client certificate of an authority that it trusts: check `sslcert`");
        }
        _ => return None,
    };
    Some(match (fault, detail(error)) {
        (Fault::UnknownIssuer | Fault::BadSignature, _) | (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            "no trusted authority has signed the server's certificate: name the file of its authority in `sslrootcert`"
        }
        (Fault::NotValidForName | Fault::NotValidForNameContext { .. }, _) => {
            "the host is not among the alternative names of the server's certificate: use one of them, or \
             `sslmode=verify-ca` with `sslrootcert`"
        }
        (Fault::Expired | Fault::ExpiredContext { .. }, _) => "the server's certificate has expired",
        (Fault::NotValidYet | Fault::NotValidYetContext { .. }, _) => {
            "the server's certificate is not valid yet: check the clocks"
        }
        (Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. }, _) => {
            "the server's certificate was not issued for servers"
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "the server's certificate is older than X.509 version 3: issue it again with an alternative name"
        }
        _ => "the server's certificate is malformed, or has an unsupported algorithm or extension",
    })
}

fn detail(error: &rustls::Error) -> Option<&webpki::Error> {
    let rustls::Error::InvalidCertificate(CertificateError::Other(other)) = error else { return None };
    other.0.downcast_ref()
}

/// Unlike the parser of rustls, this one reads X.509 version 1, which `openssl x509 -req` writes.
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let parsed = webpki::anchor_from_trusted_cert(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(webpki::spki_for_anchor(&parsed))
}

fn read_certificates(
    parameter: &'static str,
    file: &str,
) -> Result<Vec<CertificateDer<'static>>, CertificateFileError> {
    abide_tls::read_certificates(file.as_ref()).map_err(|error| match error {
        PemError::Empty => unusable(parameter, "it holds no PEM certificate"),
        PemError::Unreadable(error) => unusable(parameter, format_args!("I/O error: {error}")),
        error => unusable(parameter, error),
    })
}

fn unusable(parameter: &'static str, reason: impl Display) -> CertificateFileError {
    CertificateFileError { parameter, reason: reason.to_string() }
}

/// Always checks the signature of the handshake, because channel binding relies on it.
#[derive(Debug)]
struct PostgresVerifier {
    check: ServerCheck,
    trusted: Vec<CertificateDer<'static>>,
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
        if self.check == ServerCheck::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.trusted.iter().cloned());
        let is_trusted = self.trusted.iter().any(|trusted| trusted[..] == certificate[..]);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, self.algorithms.all) {
            // `openssl req -x509` marks a self-signed certificate as an authority. The check of its dates comes first.
            Err(error) if is_trusted && matches!(detail(&error), Some(webpki::Error::CaUsedAsEndEntity)) => {}
            verified => verified?,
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
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme does not fix the curve, so it can have several algorithms.
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
