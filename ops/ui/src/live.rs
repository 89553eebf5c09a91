//! Live page updates through server-sent events. Each event holds the whole page content as a JSON string.
//!
//! The script replaces the old content with it. It listens only while the tab is visible, because browsers allow only six connections per
//! host.

use std::convert::Infallible;
use std::time::Duration;

use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use tokio::time::{Instant, sleep_until};

use crate::address::PageAddress;
use crate::page;
use crate::state::UiState;

/// The interval between checks for changes.
const EVERY: Duration = Duration::from_secs(1);

/// Streams the updates of a page until the client disconnects or the node stops.
pub(crate) fn changes(ui: UiState, place: PageAddress) -> Response {
    let begin = (ui, place, String::new(), Instant::now());
    let changes = stream::unfold(begin, |(ui, place, last, due)| async move {
        let mut due = due;
        loop {
            sleep_until(due).await;
            due = Instant::now() + EVERY;
            // End the stream when the node stops, because shutdown waits for open responses.
            ui.api.get::<abide_api::Health>("/health").await.ok()?;
            let page = page::render(&ui, &place).await.body.into_string();
            if page != last {
                // As JSON it has no line breaks, which would end an event.
                let text = serde_json::to_string(&page).ok()?;
                return Some((Ok::<_, Infallible>(Event::default().data(text)), (ui, place, page, due)));
            }
        }
    });
    Sse::new(changes).keep_alive(KeepAlive::default()).into_response()
}
