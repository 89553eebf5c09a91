//! The TLS settings for the collector, with the certificates that the standard variables name.

use std::path::{Path, PathBuf};

use abide_tls::{Authorities, read_certificates, read_pem};
use rustls::ClientConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;

/// The PEM files that the `OTEL_EXPORTER_OTLP_*` variables name.
#[derive(Debug, Default)]
pub(crate) struct CertificateFiles {
    /// Replaces the system's root certificates.
    pub(crate) authority: Option<PathBuf>,
    pub(crate) client_certificate: Option<PathBuf>,
    pub(crate) client_key: Option<PathBuf>,
}

/// Builds the settings. An unusable file causes a warning, because a variable never stops a node.
pub(crate) fn client_config(files: &CertificateFiles, is_https: bool) -> Result<ClientConfig, String> {
    if !is_https {
        if files.authority.is_some() || files.client_certificate.is_some() || files.client_key.is_some() {
            tracing::warn!("the certificates of `OTEL_EXPORTER_OTLP_*` are ignored, because the endpoint is not HTTPS");
        }
        // Plain HTTP must work in a container without certificates.
        return Ok(Authorities::default().client().with_no_client_auth());
    }
    let named = files.authority.as_deref().map(|path| Authorities::read(path).map_err(|error| unusable(path, &error)));
    let named = named.transpose().unwrap_or_else(|error| {
        tracing::warn!(error, "`OTEL_EXPORTER_OTLP_CERTIFICATE` is ignored");
        None
    });
    let authorities = named.map_or_else(Authorities::system, Ok);
    let tls = authorities.map_err(|error| format!("{error}; install root certificates or set SSL_CERT_FILE"))?.client();
    let identified = match (&files.client_certificate, &files.client_key) {
        (None, None) => return Ok(tls.with_no_client_auth()),
        (Some(certificate), Some(key)) => {
            read_certificates(certificate).map_err(|error| unusable(certificate, &error)).and_then(|chain| {
                tls.clone().with_client_auth_cert(chain, read_key(key)?).map_err(|error| unusable(key, &error))
            })
        }
        _ => Err("only one of them is set".to_owned()),
    };
    Ok(identified.unwrap_or_else(|error| {
        tracing::warn!(
            error,
            "`OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE` and `OTEL_EXPORTER_OTLP_CLIENT_KEY` are ignored"
        );
        tls.with_no_client_auth()
    }))
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let pem = read_pem(path).map_err(|error| unusable(path, &error))?;
    // The parser's error may quote a line of the key.
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| unusable(path, &"it holds no private key"))
}

fn unusable(path: &Path, reason: &dyn std::fmt::Display) -> String {
    format!("cannot use `{}`: {reason}", path.display())
}
