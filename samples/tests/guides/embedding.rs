//! The guide on embedding.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use abide::client::HttpTransport;
use abide::prelude::*;
use abide::{Config, Ingress, Running, Server, ServerBuilder};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

#[object]
struct Counter {
    value: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }

    fn get(&self, _cx: &Read) -> i64 {
        self.value
    }
}

// ANCHOR: config
pub(crate) fn config(data: &Path) -> Config {
    let free_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut config = Config { data: data.to_owned(), ..Config::default() };
    config.ingress.addr = free_port;
    config.admin.addr = free_port;
    config.peer.addr = free_port;
    config
}
// ANCHOR_END: config

// ANCHOR: start
async fn count_start(config: Config) -> Result<i64, Box<dyn Error>> {
    let node = Server::builder().bind::<Counter>().config(config).start().await?;
    let starts = node.client().object::<Counter>("starts").add(1).await;
    node.stop().await;
    Ok(starts?)
}
// ANCHOR_END: start

// ANCHOR: router
fn server() -> ServerBuilder {
    Server::builder().bind::<Counter>().router(|node| Router::new().route("/", get(home)).with_state(node.client()))
}

async fn home(State(client): State<Client>) -> Result<String, StatusCode> {
    let visits = client.object::<Counter>("visits").add(1).await;
    let visits = visits.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(format!("visitor {visits}"))
}
// ANCHOR_END: router

// ANCHOR: token
fn server_for_members() -> ServerBuilder {
    Server::builder().bind::<Counter>().router(|node| Router::new().route("/", get(visit)).with_state(node.service()))
}

async fn visit(State(ingress): State<Ingress>, headers: HeaderMap) -> axum::response::Result<String> {
    let caller = ingress.authenticate(&headers).await?;
    let visits = caller.client().object::<Counter>(caller.name()).add(1).await;
    let visits = visits.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(format!("visit {visits} of {}", caller.name()))
}
// ANCHOR_END: token

// ANCHOR: axum
fn router(node: &Running) -> Router {
    Router::new().route("/", get(home)).with_state(node.client()).fallback_service(node.service().live())
}

/// Serves until `signal` completes, for example at SIGTERM.
async fn serve(node: Running, listener: TcpListener, signal: impl Future) -> std::io::Result<()> {
    // The ingress needs the client's address for its limits per client.
    let app = router(&node).into_make_service_with_connect_info::<SocketAddr>();
    let (close, closed) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { closed.await.unwrap_or_default() });

    // axum waits for open watches, and only the node's stop ends them. Both must therefore stop at the same time.
    let stop = async {
        signal.await;
        drop(close);
        node.stop().await;
    };
    let (served, ()) = tokio::join!(server.into_future(), stop);
    served
}
// ANCHOR_END: axum

// ANCHOR: http
async fn add_remotely(ingress_url: &str) -> Result<i64, Box<dyn Error>> {
    let client = Client::new(Arc::new(HttpTransport::new(ingress_url)?));
    Ok(client.object::<Counter>("visits").add(10).idempotency_key("import-1").await?)
}
// ANCHOR_END: http

fn get_home(address: SocketAddr) -> std::io::Result<String> {
    let mut connection = TcpStream::connect(address)?;
    connection.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}

#[tokio::test]
async fn embedded_node_after_a_restart_has_its_state() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(count_start(config(dir.path())).await.unwrap(), 1);
    assert_eq!(count_start(config(dir.path())).await.unwrap(), 2);
}

#[tokio::test]
async fn ingress_port_serves_the_router_and_the_handlers() {
    let dir = tempfile::tempdir().unwrap();
    let node = server().config(config(dir.path())).start().await.unwrap();
    let address = node.ingress();

    assert_eq!(add_remotely(&node.ingress_url()).await.unwrap(), 10);
    let response = tokio::task::spawn_blocking(move || get_home(address)).await.unwrap().unwrap();
    assert!(response.ends_with("visitor 11"), "{response}");
    node.stop().await;
}

#[tokio::test]
async fn route_that_authenticates_is_closed_until_tokens_are_required() {
    let dir = tempfile::tempdir().unwrap();
    let node = server_for_members().config(config(dir.path())).start().await.unwrap();
    let address = node.ingress();

    let response = tokio::task::spawn_blocking(move || get_home(address)).await.unwrap().unwrap();
    assert!(response.starts_with("HTTP/1.1 403") && response.contains("`auth.required`"), "{response}");
    node.stop().await;
}

#[tokio::test]
async fn router_serves_own_routes_and_the_ingress() {
    let dir = tempfile::tempdir().unwrap();
    let node = Server::builder().bind::<Counter>().config(config(dir.path())).start().await.unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, signal) = oneshot::channel::<()>();
    let server = tokio::spawn(serve(node, listener, signal));

    assert_eq!(add_remotely(&format!("http://{address}")).await.unwrap(), 10);
    let response = tokio::task::spawn_blocking(move || get_home(address)).await.unwrap().unwrap();
    assert!(response.ends_with("visitor 11"), "{response}");

    drop(stop);
    server.await.unwrap().unwrap();
}

#[tokio::test]
async fn own_server_with_an_open_watch_stops() {
    let dir = tempfile::tempdir().unwrap();
    let node = Server::builder().bind::<Counter>().config(config(dir.path())).start().await.unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (stop, signal) = oneshot::channel::<()>();
    let server = tokio::spawn(serve(node, listener, signal));

    let client = Client::new(Arc::new(HttpTransport::new(&url).unwrap()));
    let mut watch = client.object::<Counter>("visits").get().watch();
    assert_eq!(watch.next().await.unwrap().unwrap(), 0);

    drop(stop);
    server.await.unwrap().unwrap();
}
