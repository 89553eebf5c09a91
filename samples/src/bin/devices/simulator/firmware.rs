//! The device's half of the protocol.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;

use abide::prelude::*;
use axum::BoxError;
use futures_util::{SinkExt as _, StreamExt as _};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::connect_async_with_config;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

use super::{Nodes, jittered};
use crate::device::Command;
use crate::socket::{MESSAGE_BYTES_MAX, SILENCE_MAX};

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Commands that a device remembers for the audit. The check sends this many in about six days.
const APPLIED_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct Firmware {
    pub(super) id: String,
    /// The number of the last applied command. A real device stores it with the command's effect.
    last_number: Cell<u64>,
    pub(crate) applied: RefCell<Vec<Command>>,
    pub(super) connections: Cell<u64>,
    /// Commands that arrived again, because their acknowledgement was lost.
    pub(crate) repeats: Cell<u64>,
}

impl Firmware {
    pub(crate) fn new(id: String) -> Self {
        Self { id, ..Self::default() }
    }

    /// Stays connected, and moves to the next node after each failure.
    pub(crate) async fn run(&self, nodes: &Nodes) -> Infallible {
        let mut place = nodes.pick();
        loop {
            let Err(error) = self.serve(&nodes.socket_urls[place]).await;
            tracing::debug!(id = self.id, %error, "a simulated device has lost its socket");
            place = (place + 1) % nodes.socket_urls.len();
            sleep(jittered(RECONNECT_DELAY)).await;
        }
    }

    async fn serve(&self, url: &str) -> Result<Infallible, BoxError> {
        let config = WebSocketConfig::default().read_buffer_size(MESSAGE_BYTES_MAX);
        let connect = connect_async_with_config(format!("{url}/sockets/{}", self.id), Some(config), true);
        let (mut socket, _response) = timeout(SILENCE_MAX, connect).await??;
        self.connections.set(self.connections.get() + 1);

        loop {
            // A healthy node sends pings, and the library answers them.
            let message = timeout(SILENCE_MAX, socket.next()).await.map_err(|_| "the node is silent")?;
            if let Message::Text(json) = message.ok_or("the node has closed the socket")?? {
                let (number, command): (u64, Command) = serde_json::from_str(json.as_str())?;
                self.receive(number, command);
                socket.send(Message::text(number.to_string())).await?;
            }
        }
    }

    // ANCHOR: receive
    pub(crate) fn receive(&self, number: u64, command: Command) {
        if number <= self.last_number.get() {
            self.repeats.set(self.repeats.get() + 1);
            return;
        }
        self.apply(command);
        self.last_number.set(number);
    }
    // ANCHOR_END: receive

    fn apply(&self, command: Command) {
        let mut applied = self.applied.borrow_mut();
        if applied.len() < APPLIED_MAX {
            applied.push(command);
        }
    }
}
