//! Connects a device's WebSocket to its object, on any node.
//!
//! The node sends each command as the JSON `[number, command]`, and the device acknowledges it with the number. The node
//! also sends the pings, because a browser can only answer them.

use abide::client::PresenceRoom;
use abide::prelude::*;
use axum::BoxError;
use axum::body::Bytes;
use axum::extract::ws::{Message, WebSocket};
use axum::extract::{Path, State, WebSocketUpgrade};
use axum::http::StatusCode;
use axum::response::Response;
use tokio::time::{Instant, interval_at, sleep_until};

use crate::device::Device;
use crate::error::FleetError;

/// Size of a socket's read buffer and of its largest message. The defaults are 128 KiB and 64 MiB.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1024;
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Time without any frame after which either end drops the socket. One late ping must not end it.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(30);

// ANCHOR: socket
pub(crate) async fn connect(
    State(client): State<Client>,
    Path(id): Path<String>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, StatusCode> {
    // A real route authenticates the device here.
    let joined = client.object::<Device>(&id).connections().join(()).await;
    let room = joined.map_err(|error| StatusCode::from_u16(error.code()).unwrap_or(StatusCode::SERVICE_UNAVAILABLE))?;

    let upgrade = upgrade.read_buffer_size(MESSAGE_BYTES_MAX).max_message_size(MESSAGE_BYTES_MAX);
    Ok(upgrade.max_frame_size(MESSAGE_BYTES_MAX).on_upgrade(async move |socket| {
        if let Err(error) = relay(&client, &id, room, socket).await {
            tracing::debug!(id, %error, "a socket has failed");
        }
    }))
}

/// The device counts as connected while this function holds `room`.
async fn relay(
    client: &Client,
    id: &str,
    mut room: PresenceRoom<(), (), FleetError>,
    mut socket: WebSocket,
) -> Result<(), BoxError> {
    let device = client.object::<Device>(id);
    let mut commands = device.outbox(0).follow().skip_trimmed();
    let mut pings = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
    let mut deadline = Instant::now() + SILENCE_MAX;
    loop {
        tokio::select! {
            Some(entry) = commands.next() => {
                let (_index, numbered) = entry?;
                socket.send(Message::text(serde_json::to_string(&numbered)?)).await?;
            }
            message = socket.recv() => {
                match message.transpose()? {
                    Some(Message::Text(number)) => device.acknowledge(number.parse()?).await?,
                    Some(_) => {}
                    None => return Ok(()),
                }
                deadline = Instant::now() + SILENCE_MAX;
            }
            // The room fails once the device is no longer registered.
            Some(members) = room.next() => drop(members?),
            _ = pings.tick() => socket.send(Message::Ping(Bytes::new())).await?,
            () = sleep_until(deadline) => return Err("the device is silent".into()),
        }
    }
}
// ANCHOR_END: socket
