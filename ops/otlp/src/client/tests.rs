//! Tests of the client against a collector that requires a client certificate.

use std::convert::Infallible;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::PathBuf;

use abide_engine::config::Tracing;
use flate2::read::GzDecoder;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

const AUTHORITY: (&str, &str) = ("OTEL_EXPORTER_OTLP_CERTIFICATE", "certificate.pem");
const CERTIFICATE: (&str, &str) = ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE", "certificate.pem");
const KEY: (&str, &str) = ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "key.pem");
/// An export response whose partial success has 3 rejected spans and the message `old`.
const THREE_REJECTED: &[u8] = b"\x0a\x07\x08\x03\x12\x03old";

/// Returns each request's body, which must be compressed, as the response. Both ends use one self-signed certificate.
struct EchoCollector {
    address: SocketAddr,
    folder: TempDir,
}

impl EchoCollector {
    #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
    async fn start() -> Self {
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("certificate.pem"), issued.cert.pem()).unwrap();
        std::fs::write(folder.path().join("key.pem"), issued.signing_key.serialize_pem()).unwrap();

        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(issued.cert.der().clone()).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
        let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap())
            .with_single_cert(vec![issued.cert.der().clone()], key.into())
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Ok(stream) = acceptor.accept(stream).await {
                    tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(echo)));
                }
            }
        });
        Self { address, folder }
    }

    /// Returns a client with the variables in `files`, whose values are names in the collector's folder.
    fn client(&self, files: &[(&str, &str)]) -> CollectorClient {
        let lookup = |name: &str| {
            if name == "OTEL_EXPORTER_OTLP_COMPRESSION" {
                return Some("gzip".to_owned());
            }
            let path: PathBuf = self.folder.path().join(files.iter().find(|file| file.0 == name)?.1);
            Some(path.display().to_string())
        };
        let mut config = Tracing::default();
        config.endpoint = format!("https://{}", self.address);
        CollectorClient::new(&ExportSettings::resolve(&config, &lookup).unwrap().unwrap()).unwrap()
    }

    async fn send(&self, client: &CollectorClient, body: &'static [u8]) -> Result<Response<Bytes>, HttpError> {
        let request = Request::post(format!("https://{}/v1/traces", self.address)).body(Bytes::from_static(body));
        client.send_bytes(request.unwrap()).await
    }
}

async fn echo(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    assert_eq!(request.headers()[CONTENT_ENCODING], "gzip");
    let compressed = request.into_body().collect().await.unwrap().to_bytes();
    let mut body = Vec::new();
    GzDecoder::new(&compressed[..]).read_to_end(&mut body).unwrap();
    Ok(Response::new(Full::new(body.into())))
}

#[tokio::test]
async fn variables_give_mutual_tls_and_compression() {
    let collector = EchoCollector::start().await;
    let client = collector.client(&[AUTHORITY, CERTIFICATE, KEY]);
    assert_eq!(collector.send(&client, b"spans").await.unwrap().into_body(), "spans");
}

#[tokio::test]
async fn unusable_client_key_fails_the_export_but_not_the_start() {
    let collector = EchoCollector::start().await;
    for files in [&[AUTHORITY, CERTIFICATE][..], &[AUTHORITY, CERTIFICATE, (KEY.0, "missing.pem")][..]] {
        let client = collector.client(files);
        collector.send(&client, b"spans").await.unwrap_err();
        assert!(client.last_error().is_some());
    }
}

#[tokio::test]
async fn partial_success_is_reported_for_its_own_request_only() {
    let collector = EchoCollector::start().await;
    let client = collector.client(&[AUTHORITY, CERTIFICATE, KEY]);
    collector.send(&client, THREE_REJECTED).await.unwrap();
    assert_eq!(client.last_rejection(), PartialSuccess { rejected_spans: 3, error_message: "old".to_owned() });
    for body in [&b""[..], &b"{}"[..]] {
        collector.send(&client, body).await.unwrap();
        assert_eq!(client.last_rejection(), PartialSuccess::default());
    }
}
