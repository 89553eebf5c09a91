//! Client and server TLS, reloaded when the certificate files change.
//!
//! Only TLS 1.3 is allowed, and both ends present certificates from the cluster's authority. Host names are ignored,
//! because a certificate names its nodes (see [`crate::subject`]). Sessions are not resumed, so every connection is
//! verified against the current files.

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use abide_tls::{Authorities, PemError, read_certificates};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
    client::{
        Resumption, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::WebPkiClientVerifier,
};
use webpki::{EndEntityCert, KeyUsage};

use crate::{
    error::PeerError,
    identity::NodeId,
    log_once::LogOnce,
    settings::TlsFiles,
    subject::{ANY_NODE, Subject},
};

/// The protocol id of HTTP/2 in a TLS handshake.
const ALPN: &[u8] = b"h2";

pub(crate) struct Material {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    verifier: Arc<WebPkiServerVerifier>,
    server: Arc<ServerConfig>,
    /// The end of the longest-lived authority. The file holds two while one replaces the other.
    ca_end: Option<SystemTime>,
}

impl Material {
    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        self.server.clone()
    }

    pub(crate) fn ends(&self) -> Vec<(&'static str, SystemTime)> {
        let ends = [("peer", certificate_end(&self.chain[0])), ("peer-ca", self.ca_end)];
        ends.into_iter().filter_map(|(name, end)| Some((name, end?))).collect()
    }

    /// Settings for a connection to `node`, or to any node.
    pub(crate) fn client(&self, node: Option<NodeId>) -> Result<Arc<ClientConfig>, rustls::Error> {
        let verifier = Arc::new(NodeVerifier { verifier: self.verifier.clone(), node });
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(Arc::new(config))
    }

    fn read(files: &TlsFiles) -> Result<Self, PeerError> {
        let broken = |path: &Path, reason: String| PeerError::Material { path: path.to_path_buf(), reason };
        let authorities = Authorities::read(&files.ca).map_err(|error| unusable(&files.ca, error))?;
        let ca_end = authorities.certificates().iter().filter_map(certificate_end).max();
        let chain = read_certificates(&files.certificate).map_err(|error| unusable(&files.certificate, error))?;
        let key = read_pem(&files.key)?;
        let key =
            PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| broken(&files.key, error.to_string()))?;
        let roots = authorities.roots();
        check_chain(files, &roots, &chain)?;

        let roots = Arc::new(roots);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|error| broken(&files.ca, error.to_string()))?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider())
            .build()
            .map_err(|error| broken(&files.ca, error.to_string()))?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| broken(&files.certificate, error.to_string()))?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(|error| broken(&files.key, error.to_string()))?;
        server.alpn_protocols = vec![ALPN.to_vec()];
        server.send_tls13_tickets = 0;
        Ok(Self { chain, key, verifier, server: Arc::new(server), ca_end })
    }
}

/// Returns the time at which a certificate expires, or `None` if it is malformed.
#[must_use]
pub fn certificate_end(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    // webpki reports the date only in its error for an expired certificate.
    let never = UnixTime::since_unix_epoch(Duration::MAX);
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    match certificate.verify_for_usage(&[], &[], &[], never, KeyUsage::server_auth(), None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => {
            Some(SystemTime::UNIX_EPOCH + Duration::from_secs(not_after.as_secs()))
        }
        _ => None,
    }
}

#[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

pub(crate) fn read_pem(path: &Path) -> Result<String, PeerError> {
    abide_tls::read_pem(path).map_err(|error| PeerError::file("read", path, error))
}

pub(crate) fn unusable(path: &Path, error: PemError) -> PeerError {
    match error {
        PemError::Unreadable(error) => PeerError::file("read", path, error),
        error => PeerError::Material { path: path.to_path_buf(), reason: error.to_string() },
    }
}

/// Verifies this node's certificate as its peers will.
pub(crate) fn check_chain(
    files: &TlsFiles,
    roots: &RootCertStore,
    chain: &[CertificateDer<'static>],
) -> Result<(), PeerError> {
    let path = files.certificate.clone();
    let (first, intermediates) = chain.split_first().expect("an empty file is refused");
    let certificate = EndEntityCert::try_from(first)
        .map_err(|error| PeerError::Material { path: path.clone(), reason: error.to_string() })?;
    let algorithms = provider().signature_verification_algorithms.all;
    for usage in [KeyUsage::client_auth(), KeyUsage::server_auth()] {
        certificate
            .verify_for_usage(algorithms, &roots.roots, intermediates, UnixTime::now(), usage, None, None)
            .map_err(|error| match error {
                webpki::Error::CertExpired { .. } => PeerError::Expired { path: path.clone() },
                webpki::Error::CertNotValidYet { .. } => PeerError::NotYetValid { path: path.clone() },
                error => PeerError::Foreign { path: path.clone(), ca: files.ca.clone(), reason: error.to_string() },
            })?;
    }
    if Subject::of(first).is_none() {
        return Err(PeerError::NoNode { path });
    }
    Ok(())
}

/// Accepts a certificate that the authority issued for the intended node.
#[derive(Debug)]
struct NodeVerifier {
    verifier: Arc<WebPkiServerVerifier>,
    node: Option<NodeId>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let name = Subject::of(end_entity)
            .and_then(|subject| subject.name_for(self.node))
            .and_then(|name| ServerName::try_from(name).ok())
            .ok_or(rustls::Error::InvalidCertificate(CertificateError::NotValidForName))?;
        self.verifier.verify_server_cert(end_entity, intermediates, &name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

/// Returns a placeholder server name. TLS requires one, but peers ignore it.
pub(crate) fn server_name() -> ServerName<'static> {
    ServerName::try_from(ANY_NODE).expect("it is a valid name")
}

/// The modification time and size of each file.
type Stamp = [(SystemTime, u64); 3];

/// The files, read again when they change.
pub(crate) struct TlsStore {
    files: TlsFiles,
    current: Mutex<(Option<Stamp>, Arc<Material>)>,
    logged_failures: LogOnce<String>,
}

impl TlsStore {
    pub(crate) fn open(files: TlsFiles, node: Option<NodeId>) -> Result<Self, PeerError> {
        // Take the stamp first, so that a change during the read triggers a reload.
        let stamp = stamp(&files).ok();
        let material = Material::read(&files)?;
        if let Some(node) = node
            && !Subject::of(&material.chain[0]).is_some_and(|subject| subject.allows(Some(node)))
        {
            return Err(PeerError::OtherNode { path: files.certificate, node });
        }
        Ok(Self { files, current: Mutex::new((stamp, Arc::new(material))), logged_failures: LogOnce::new() })
    }

    /// Returns the TLS material for a new connection, reloading changed files. The check is cheap compared with a
    /// handshake. If the files are unusable (half written, expired), the old material stays and the next connection
    /// retries.
    pub(crate) fn current(&self) -> Arc<Material> {
        let mut current = self.current.lock().expect("the lock is not poisoned");
        let found = stamp(&self.files);
        match found {
            Ok(found) if current.0 == Some(found) => {}
            Ok(found) => match Material::read(&self.files) {
                Ok(material) => {
                    tracing::info!(certificate = %self.files.certificate.display(), "node certificates reloaded");
                    *current = (Some(found), Arc::new(material));
                    self.logged_failures.forget(|_| true);
                }
                Err(error) => self.report_failure(&error),
            },
            Err(error) => self.report_failure(&error),
        }
        current.1.clone()
    }

    pub(crate) fn reload(&self) {
        self.current.lock().expect("the lock is not poisoned").0 = None;
        self.logged_failures.forget(|_| true);
        self.current();
    }

    fn report_failure(&self, error: &PeerError) {
        crate::metrics::tls_reload_failed();
        if self.logged_failures.first(error.to_string()) {
            tracing::error!(code = error.code(), %error, "cannot reload the certificates; keeping the previous ones");
        }
    }
}

fn stamp(files: &TlsFiles) -> Result<Stamp, PeerError> {
    let stamp = |path: &Path| {
        let look = || fs::metadata(path).and_then(|metadata| Ok((metadata.modified()?, metadata.len())));
        look().map_err(|error| PeerError::file("inspect", path, error))
    };
    Ok([stamp(&files.ca)?, stamp(&files.certificate)?, stamp(&files.key)?])
}
