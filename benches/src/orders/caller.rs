//! One caller's requests to the orders.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;

use crate::load::http1::Connection;

const CALL_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) struct OrderCall<'a> {
    pub(super) order: usize,
    pub(super) handler: &'a str,
    pub(super) body: String,
    pub(super) idempotency_key: Option<String>,
}

pub(super) struct OrderCaller {
    ingress: SocketAddr,
    /// Dropped after a failure, because a late response would be taken for that of the next call.
    connection: Option<Connection>,
}

impl OrderCaller {
    pub(super) async fn open(ingress: SocketAddr) -> anyhow::Result<Self> {
        Ok(Self { ingress, connection: Some(Connection::open(ingress).await?) })
    }

    pub(super) async fn call(&mut self, call: &OrderCall<'_>) -> anyhow::Result<String> {
        let path = format!("/Order/o{}/{}", call.order, call.handler);
        let exchange = async {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => Connection::open(self.ingress).await?,
            };
            connection.idempotency_key.clone_from(&call.idempotency_key);
            let result = connection.call(&path, &call.body).await?.to_owned();
            self.connection = Some(connection);
            Ok(result)
        };
        tokio::time::timeout(CALL_TIME_MAX, exchange).await.with_context(|| format!("calling {path}"))?
    }
}
