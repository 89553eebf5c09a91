//! Connects a device's WebSocket to its object, on any node.
//!
//! The node sends each command as the JSON `[number, command]`. The device acknowledges it with the number, and sends
//! pings as heartbeats.

use abide::prelude::*;
use axum::BoxError;
use axum::extract::ws::{Message, WebSocket};
use axum::extract::{Path, State, WebSocketUpgrade};
use axum::response::Response;
use tokio::time::{Instant, sleep_until};

use crate::device::{Device, SILENCE_MAX};

/// Size of a socket's read buffer and of its largest message. The defaults are 128 KiB and 64 MiB.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1024;

// ANCHOR: socket
pub(crate) async fn connect(
    State(client): State<Client>,
    Path(id): Path<String>,
    upgrade: WebSocketUpgrade,
) -> Response {
    // A real route authenticates the device here.
    let upgrade = upgrade.read_buffer_size(MESSAGE_BYTES_MAX).max_message_size(MESSAGE_BYTES_MAX);
    upgrade.max_frame_size(MESSAGE_BYTES_MAX).on_upgrade(async move |socket| {
        if let Err(error) = relay(&client, &id, socket).await {
            tracing::debug!(id, %error, "a socket has failed");
        }
    })
}

async fn relay(client: &Client, id: &str, mut socket: WebSocket) -> Result<(), BoxError> {
    let device = client.object::<Device>(id);
    device.heartbeat().await?;
    let mut deadline = Instant::now() + SILENCE_MAX;
    let mut commands = device.outbox(0).follow().skip_trimmed();
    loop {
        tokio::select! {
            Some(entry) = commands.next() => {
                let (_index, numbered) = entry?;
                socket.send(Message::text(serde_json::to_string(&numbered)?)).await?;
            }
            message = socket.recv() => {
                match message.transpose()? {
                    Some(Message::Text(number)) => device.acknowledge(number.parse()?).await?,
                    Some(Message::Ping(_)) => device.heartbeat().await?,
                    Some(_) => {}
                    None => return Ok(()),
                }
                deadline = Instant::now() + SILENCE_MAX;
            }
            () = sleep_until(deadline) => return Err("the device is silent".into()),
        }
    }
}
// ANCHOR_END: socket
