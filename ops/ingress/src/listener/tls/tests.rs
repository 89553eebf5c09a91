use std::net::SocketAddr;
use std::time::Duration;
use std::{fs, io};

use abide_engine::metrics::Rejections;
use abide_engine::shutdown::Stop;
use abide_peer::TlsFiles;
use abide_peer::certs::{CertOptions, NODE_VALIDITY, create_ca, create_node};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::listener::stream::HANDSHAKE_TIMEOUT;
use crate::listener::{ConnectionLimit, Drained, Listener, ListenerSettings, STALL_TIMEOUT};

/// Exceeds the buffers of TLS and of the socket.
const RESPONSE_BYTES: usize = 8 << 20;

fn certificates() -> (TempDir, TlsFiles) {
    let dir = tempfile::tempdir().unwrap();
    create_ca(dir.path(), CertOptions::for_ca()).unwrap();
    let files = create_node(dir.path(), dir.path(), None, &["localhost".into()], CertOptions::for_node()).unwrap();
    (dir, files)
}

struct TestListener {
    addr: SocketAddr,
    tls: Arc<ListenerTls>,
    stop: Stop,
    task: tokio::task::JoinHandle<Drained>,
}

impl TestListener {
    fn start(files: &TlsFiles, open: usize) -> Self {
        let tls = ListenerTls::open("ingress", &files.certificate, &files.key).unwrap().unwrap();
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap().with_tls(Some(Arc::clone(&tls)));
        let settings = ListenerSettings {
            limit: ConnectionLimit { open, refusals: 10 },
            stall_timeout: STALL_TIMEOUT,
            idle_timeout: STALL_TIMEOUT,
            open: metrics::Gauge::noop(),
            rejections: Arc::new(Rejections::new("ingress")),
        };
        let respond = |_: Request<_>| std::future::ready(Ok(Response::new("x".repeat(RESPONSE_BYTES))));
        let addr = listener.addr();
        let stop = Stop::default();
        let serve = listener.serve(move |_| hyper::service::service_fn(respond), settings, stop.clone(), STALL_TIMEOUT);
        Self { addr, tls, stop, task: tokio::spawn(serve) }
    }

    async fn connect(&self, trusted: &TlsFiles, protocol: &str) -> io::Result<TlsStream<TcpStream>> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&trusted.ca).unwrap()).unwrap();
        #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
        let config = rustls::ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let mut config =
            config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let stream = TcpStream::connect(self.addr).await?;
        TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream).await
    }
}

async fn get(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> String {
    stream.write_all(b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn listener_serves_both_http_versions_and_explains_plain_http() {
    let (_dir, files) = certificates();
    let listener = TestListener::start(&files, 100);
    assert!(get(listener.connect(&files, "http/1.1").await.unwrap()).await.len() > RESPONSE_BYTES);

    let stream = listener.connect(&files, "h2").await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(Request::get("https://localhost/").body(String::new()).unwrap()).await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes().len(), RESPONSE_BYTES);

    let plain = get(TcpStream::connect(listener.addr).await.unwrap()).await;
    assert!(plain.starts_with("HTTP/1.1 400") && plain.contains("use https://"), "{plain}");
}

#[tokio::test]
async fn reload_with_a_mismatched_pair_keeps_the_previous_one() {
    let (_old_dir, old) = certificates();
    let (_new_dir, new) = certificates();
    let listener = TestListener::start(&old, 100);
    let left = listener.tls.current().end.duration_since(SystemTime::now()).unwrap();
    assert!(left.abs_diff(NODE_VALIDITY) < Duration::from_secs(3600));

    fs::write(&old.certificate, "").unwrap();
    assert!(listener.tls.reload().unwrap_err().to_string().contains("`ingress.tls_cert`"));
    let pem = fs::read_to_string(&new.certificate).unwrap();
    fs::write(&old.certificate, format!("\u{feff}{}", pem.replace('\n', "\r\n"))).unwrap();
    assert!(listener.tls.reload().unwrap_err().to_string().contains("does not match"));
    let earlier = listener.connect(&old, "http/1.1").await.unwrap();

    fs::copy(&new.key, &old.key).unwrap();
    listener.tls.reload().unwrap();
    listener.connect(&new, "h2").await.unwrap();
    listener.connect(&old, "h2").await.unwrap_err();
    assert!(get(earlier).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn unfinished_handshake_is_evicted_or_times_out() {
    let (_dir, files) = certificates();
    let listener = TestListener::start(&files, 4);
    let mut silent = Vec::new();
    for _ in 0..4 {
        silent.push(TcpStream::connect(listener.addr).await.unwrap());
    }
    assert!(get(listener.connect(&files, "http/1.1").await.unwrap()).await.starts_with("HTTP/1.1 200"));
    tokio::time::pause();
    tokio::time::advance(HANDSHAKE_TIMEOUT).await;
    tokio::time::resume();
    for mut stream in silent {
        stream.read_u8().await.unwrap_err();
    }
    listener.stop.request();
    assert_eq!(listener.task.await.unwrap(), Drained { cut: 0 });
}

#[tokio::test]
async fn excess_connection_gets_429_over_tls() {
    let (_dir, files) = certificates();
    let listener = TestListener::start(&files, 0);
    assert!(get(listener.connect(&files, "h2").await.unwrap()).await.starts_with("HTTP/1.1 429"));
}
