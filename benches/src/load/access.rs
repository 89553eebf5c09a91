//! The token and the TLS settings with which the generator reaches a node.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use super::args::Args;

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

#[derive(Clone, Default)]
pub(crate) struct NodeAccess {
    /// The value of the `authorization` header.
    pub(super) authorization: Option<String>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl NodeAccess {
    /// Reads the files in `args`. Call it after the node has started, because the node may write the token.
    pub(super) fn read(args: &Args) -> anyhow::Result<Self> {
        let token =
            args.token_file.as_ref().map(std::fs::read_to_string).transpose().context("reading --token-file")?;
        let authorization = token.map(|token| format!("Bearer {}", token.trim()));
        let Some(ca) = &args.ca else { return Ok(Self { authorization, tls: None }) };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca).context("reading --ca")?)?;
        #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
        let config = ClientConfig::builder_with_provider(crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { authorization, tls: Some(Arc::new(config)) })
    }

    /// Returns the `authorization` line of an HTTP/1 request, or nothing.
    pub(crate) fn header_line(&self) -> String {
        self.authorization.as_ref().map(|value| format!("authorization: {value}\r\n")).unwrap_or_default()
    }

    pub(super) async fn connect(&self, to: SocketAddr) -> anyhow::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(to).await.context("connecting to the ingress")?;
        stream.set_nodelay(true)?;
        Ok(match &self.tls {
            Some(config) => Box::new(TlsConnector::from(Arc::clone(config)).connect(to.ip().into(), stream).await?),
            None => Box::new(stream),
        })
    }
}
