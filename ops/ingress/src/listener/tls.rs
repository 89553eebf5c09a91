//! A listener's certificate, reloaded when its files change.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ServerConfig};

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
    /// Returns `None` if `cert` is empty. An error names the setting and the file.
    pub fn open(listener: &'static str, cert: &Path, key: &Path) -> Result<Option<Arc<Self>>, String> {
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
    pub fn reload(&self) -> Result<(), String> {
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
    fn read_cert(&self) -> Result<String, String> {
        read(&self.cert).map_err(|reason| self.bad_cert(&reason))
    }

    #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
    fn load(&self, pem: String) -> Result<LoadedCertificate, String> {
        let malformed = || self.bad_cert("it is not a chain of X.509 v3 certificates in PEM format");
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(|_| malformed())?;
        let end = chain.first().and_then(abide_peer::certificate_end).ok_or_else(malformed)?;
        if end < SystemTime::now() {
            return Err(self.bad_cert("the certificate has expired"));
        }
        let leaf = webpki::EndEntityCert::try_from(&chain[0]).map_err(|_| malformed())?;
        let names = leaf.valid_dns_names().map(str::to_owned).collect();
        let key = read(&self.key).map_err(|reason| self.bad_key(&reason))?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| self.bad_key("it holds no unencrypted private key in PEM format"))?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => self.bad_key("the key does not match the first certificate"),
                error => self.bad_key(&error.to_string()),
            })?;
        config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
        Ok(LoadedCertificate { end, names, pem, config: Arc::new(config) })
    }

    fn bad_cert(&self, reason: &str) -> String {
        format!("`{}.tls_cert`: cannot use `{}`: {reason}", self.listener, self.cert.display())
    }

    fn bad_key(&self, reason: &str) -> String {
        format!("`{}.tls_key`: cannot use `{}`: {reason}", self.listener, self.key.display())
    }
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    abide_model::text::decode_pem(&bytes).map_err(|_| "it is a binary file; convert it to PEM".to_owned())
}

#[cfg(test)]
mod tests;
