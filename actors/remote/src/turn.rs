//! The request and the response of a turn.
//!
//! The request ends after the input, so it takes one write. The caller polls the response itself, without a task or a
//! queue.

use std::future::poll_fn;

use abide_model::command::Next;
use abide_model::error::TOO_LARGE;
use abide_model::limits::TURN_BYTES_MAX;
use abide_model::protocol::{Code, Failure, RawMessage};
use abide_sdk::host::RemoteFailure;

use crate::attempt::error;
use crate::buffered::is_local;
use crate::exchange::Exchange;
use crate::message::AWAITING_ON;

/// Maximum memory of a response, in bytes. It exceeds the limit of a turn, because each read repeats its value.
const RESPONSE_BYTES_MAX: usize = 2 * TURN_BYTES_MAX;

/// See [`abide_sdk::host::TurnResponse`].
pub(crate) async fn run(exchange: Exchange) -> Result<Vec<RawMessage>, RemoteFailure> {
    exchange.outbox.close();
    let mut response = exchange.open().await?;
    let mut messages = Vec::new();
    let mut bytes = 0;
    let ended = loop {
        let next = poll_fn(|cx| {
            // The response can begin before a large state is sent.
            response.flush_request(cx);
            exchange.poll_next(&mut response, cx)
        });
        let message = next.await?.message;
        bytes += size_of::<RawMessage>() + message.payload.len();
        if bytes > RESPONSE_BYTES_MAX {
            let text = format!("the reads, changes and messages of the turn have more than {RESPONSE_BYTES_MAX} bytes");
            return Err(RemoteFailure { failure: Failure::coded(413, TOO_LARGE, text), next: Some(Next::Fail(true)) });
        }
        match message.code {
            AWAITING_ON => {}
            Code::ERROR => break Err(error(&message)),
            Code::ONE_WAY_CALL | Code::SEND_SIGNAL => messages.push(message),
            code if is_local(code) => messages.push(message),
            // A step ends the turn here, because its own failure would cause a retry and hide the cause.
            _ => {
                messages.push(message);
                break Ok(messages);
            }
        }
    };
    response.drain();
    ended
}
