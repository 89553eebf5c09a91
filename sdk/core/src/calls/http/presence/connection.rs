//! Reads the events of one member's connection into the list of all members.

use std::time::Duration;

use abide_model::batch::ErrorDocument;
use bytes::{Bytes, BytesMut};
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::calls::http::events::{self, ServerEvent};
use crate::calls::http::{failure_of, refusal_of};
use crate::calls::presence::ListedMember;
use crate::transport::TransportError;

/// Maximum size of an event, in bytes. The list of a full room has about half as many.
const EVENT_BYTES_MAX: usize = 4 << 20;

pub(super) struct RoomConnection {
    body: Incoming,
    /// The received bytes after the last complete event.
    buffer: BytesMut,
    roster: Roster,
}

/// The room as the events so far describe it.
#[derive(Clone, Default)]
pub(super) struct Roster {
    own_id: String,
    members: Vec<ListedMember>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MembersEvent {
    me: String,
    #[serde(default)]
    is_whole: bool,
    #[serde(default)]
    changed: Vec<ListedMember>,
    #[serde(default)]
    left: Vec<String>,
}

/// Ends the subscription.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ErrorEvent {
    status: u16,
    /// In seconds.
    retry_after: Option<u64>,
    error: ErrorDocument,
}

impl RoomConnection {
    /// Waits for the first list, which a node sends once it has admitted the member. `roster` is that of the previous
    /// connection, because a new leader's list only adds to it.
    pub(super) async fn start(body: Incoming, roster: Roster) -> Result<Self, TransportError> {
        let mut connection = Self { body, buffer: BytesMut::new(), roster };
        connection.next_change().await?;
        Ok(connection)
    }

    pub(super) fn into_roster(self) -> Roster {
        self.roster
    }

    pub(super) fn own_id(&self) -> &str {
        &self.roster.own_id
    }

    /// Returns the JSON of all members.
    pub(super) fn list(&self) -> Bytes {
        self.roster.list()
    }

    /// Waits for the next event about members, and applies it.
    pub(super) async fn next_change(&mut self) -> Result<(), TransportError> {
        loop {
            let event = self.next_event().await?;
            if self.roster.apply(&event)? {
                return Ok(());
            }
        }
    }

    async fn next_event(&mut self) -> Result<ServerEvent, TransportError> {
        loop {
            if let Some(event) = events::split_event(&mut self.buffer) {
                return Ok(event);
            }
            if self.buffer.len() > EVENT_BYTES_MAX {
                let message = format!("an event has more than {EVENT_BYTES_MAX} bytes");
                return Err(TransportError::Rejected { code: 413, message });
            }

            let Some(bytes) = events::receive(&mut self.body).await else {
                let message = "the connection to the node has ended".to_owned();
                return Err(TransportError::OutcomeUnknown { id: None, message });
            };
            self.buffer.extend_from_slice(&bytes);
        }
    }
}

impl Roster {
    fn list(&self) -> Bytes {
        serde_json::to_vec(&self.members).expect("strings and JSON serialize").into()
    }

    /// Returns whether `event` was about members. A heartbeat is not, and later releases may add other events.
    fn apply(&mut self, event: &ServerEvent) -> Result<bool, TransportError> {
        match event.name.as_slice() {
            b"members" => {
                self.update(parse(event)?);
                Ok(true)
            }
            b"error" => Err(parse::<ErrorEvent>(event)?.into_error()),
            _ => Ok(false),
        }
    }

    fn update(&mut self, event: MembersEvent) {
        self.own_id = event.me;
        if event.is_whole {
            self.members = event.changed;
            return;
        }

        self.members.retain(|member| !event.left.contains(&member.id));
        for member in event.changed {
            match self.members.iter().position(|known| known.id == member.id) {
                Some(index) => self.members[index] = member,
                None => self.members.push(member),
            }
        }
    }
}

impl ErrorEvent {
    fn into_error(self) -> TransportError {
        if self.error.is_from_invocation() {
            return TransportError::Failure(failure_of(self.error));
        }
        refusal_of(self.status, self.error.message, self.retry_after.map(Duration::from_secs), None)
    }
}

fn parse<T: DeserializeOwned>(event: &ServerEvent) -> Result<T, TransportError> {
    serde_json::from_slice(&event.data)
        .map_err(|error| TransportError::Rejected { code: 502, message: format!("the node sent a bad event: {error}") })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn event(name: &str, data: &Value) -> ServerEvent {
        ServerEvent { name: name.as_bytes().to_vec(), data: data.to_string().into_bytes() }
    }

    fn member(id: &str, value: u8) -> Value {
        json!({ "id": id, "info": null, "value": value })
    }

    #[test]
    fn changes_replace_append_and_remove_until_a_whole_list_arrives() {
        let mut roster = Roster::default();
        let mut apply = |is_whole: bool, changed: &[Value], left: &[&str]| -> Value {
            let data = json!({ "id": "1", "me": "a", "isWhole": is_whole, "changed": changed, "left": left });
            assert_eq!(roster.apply(&event("members", &data)), Ok(true));
            serde_json::from_slice(&roster.list()).unwrap()
        };

        apply(true, &[member("a", 1), member("b", 1)], &[]);
        assert_eq!(apply(false, &[member("c", 1), member("a", 2)], &["b"]), json!([member("a", 2), member("c", 1)]));
        assert_eq!(apply(true, &[member("a", 3)], &[]), json!([member("a", 3)]));
    }

    #[test]
    fn status_503_is_transient_unless_the_handler_returned_it() {
        let is_transient = |source: &str| {
            let data = json!({ "id": "1", "status": 503, "error": { "code": 503, "source": source } });
            events::is_transient(&Roster::default().apply(&event("error", &data)).unwrap_err())
        };
        assert_eq!([is_transient("ingress"), is_transient("invocation")], [true, false]);
    }
}
