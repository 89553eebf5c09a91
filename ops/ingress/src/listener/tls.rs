//! A listener's certificate, reloaded when its files change.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ServerConfig};

/// A file that a listener cannot use. The message names its setting.
#[derive(Debug, thiserror::Error)]
pub enum ListenerTlsError {
    #[error("`{listener}.tls_cert`: cannot use `{}`: {fault}", path.display())]
    Certificate { listener: &'static str, path: PathBuf, fault: TlsFileFault },
    #[error("`{listener}.tls_key`: cannot use `{}`: {fault}", path.display())]
    Key { listener: &'static str, path: PathBuf, fault: TlsFileFault },
}

#[derive(Debug, thiserror::Error)]
pub enum TlsFileFault {
    #[error(transparent)]
    Unreadable(#[from] std::io::Error),
    #[error("it is a binary file; convert it to PEM")]
    Binary,
    #[error("it is not a chain of X.509 v3 certificates in PEM format")]
    NoChain,
    #[error("the certificate has expired")]
    Expired,
    #[error("it holds no unencrypted private key in PEM format")]
    NoKey,
    #[error("the key does not match the first certificate")]
    OtherKey,
    #[error(transparent)]
    Refused(rustls::Error),
}

#[derive(Debug)]
pub struct ListenerTls {
    files: CertificateFiles,
    current: Mutex<Arc<LoadedCertificate>>,
}

#[derive(Debug)]
struct CertificateFiles {
    /// The listener's name, which is also its section of the settings.
    listener: &'static str,
    cert: PathBuf,
    key: PathBuf,
}

#[derive(Debug)]
pub struct LoadedCertificate {
    pub end: SystemTime,
    /// The host names in the certificate.
    pub names: Vec<String>,
    pem: String,
    config: Arc<ServerConfig>,
}

impl ListenerTls {
    /// Returns `None` if `cert` is empty.
    pub fn open(listener: &'static str, cert: &Path, key: &Path) -> Result<Option<Arc<Self>>, ListenerTlsError> {
        if cert.as_os_str().is_empty() {
            return Ok(None);
        }
        let files = CertificateFiles { listener, cert: cert.to_owned(), key: key.to_owned() };
        let current = Mutex::new(Arc::new(files.load(files.read_cert()?)?));
        Ok(Some(Arc::new(Self { files, current })))
    }

    pub fn listener(&self) -> &'static str {
        self.files.listener
    }

    pub fn current(&self) -> Arc<LoadedCertificate> {
        Arc::clone(&self.current.lock().expect("the lock is not poisoned"))
    }

    /// Loads a changed certificate for new connections. After an error, the previous one stays in use.
    pub fn reload(&self) -> Result<(), ListenerTlsError> {
        // Contents are compared, because copies and swapped links can keep the modification time.
        let pem = self.files.read_cert()?;
        if pem != self.current().pem {
            let loaded = Arc::new(self.files.load(pem)?);
            *self.current.lock().expect("the lock is not poisoned") = loaded;
            tracing::info!(target: "abide_node::listener::tls", listener = self.listener(), "reloaded the certificate");
        }
        Ok(())
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.current().config).into()
    }

    /// Returns an acceptor that negotiates no protocol, so that clients use HTTP/1.1.
    pub(super) fn http1_acceptor(&self) -> TlsAcceptor {
        let mut config = ServerConfig::clone(&self.current().config);
        config.alpn_protocols.clear();
        Arc::new(config).into()
    }
}

impl CertificateFiles {
    fn read_cert(&self) -> Result<String, ListenerTlsError> {
        read(&self.cert).map_err(|fault| self.bad_cert(fault))
    }

    #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
    fn load(&self, pem: String) -> Result<LoadedCertificate, ListenerTlsError> {
        let malformed = || self.bad_cert(TlsFileFault::NoChain);
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(|_| malformed())?;
        let end = chain.first().and_then(abide_peer::certificate_end).ok_or_else(malformed)?;
        if end < SystemTime::now() {
            return Err(self.bad_cert(TlsFileFault::Expired));
        }
        let leaf = webpki::EndEntityCert::try_from(&chain[0]).map_err(|_| malformed())?;
        let names = leaf.valid_dns_names().map(str::to_owned).collect();
        let key = read(&self.key).map_err(|fault| self.bad_key(fault))?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| self.bad_key(TlsFileFault::NoKey))?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => self.bad_key(TlsFileFault::OtherKey),
                error => self.bad_key(TlsFileFault::Refused(error)),
            })?;
        config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
        Ok(LoadedCertificate { end, names, pem, config: Arc::new(config) })
    }

    fn bad_cert(&self, fault: TlsFileFault) -> ListenerTlsError {
        ListenerTlsError::Certificate { listener: self.listener, path: self.cert.clone(), fault }
    }

    fn bad_key(&self, fault: TlsFileFault) -> ListenerTlsError {
        ListenerTlsError::Key { listener: self.listener, path: self.key.clone(), fault }
    }
}

fn read(path: &Path) -> Result<String, TlsFileFault> {
    abide_model::text::decode_pem(&std::fs::read(path)?).map_err(|_| TlsFileFault::Binary)
}

#[cfg(test)]
mod tests;
