//! Starts an in-process node with its own folder and ports.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use abide::{Config, Running, ServerBuilder};

pub(crate) async fn start(server: ServerBuilder, dir: &Path) -> Running {
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut config = Config { data: dir.join("data"), ..Config::default() };
    config.ingress.addr = any_port;
    config.admin.addr = any_port;
    config.peer.addr = any_port;
    server.config(config).start().await.expect("the node starts")
}
