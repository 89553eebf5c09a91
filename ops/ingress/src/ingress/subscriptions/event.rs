//! The events of a response with many subscriptions.

use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;

/// `id` names the subscription, and `resume` is its position after the event.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(super) enum LiveEvent<'a> {
    Heartbeat {
        interval_ms: u128,
    },
    Value {
        id: &'a str,
        resume: &'a str,
        value: &'a RawValue,
    },
    /// The watched handler failed. The watch continues.
    Failure {
        id: &'a str,
        resume: &'a str,
        error: &'a RawValue,
    },
    /// The client already has the first result of a resumed watch.
    Unchanged {
        id: &'a str,
    },
    Entries {
        id: &'a str,
        resume: &'a str,
        entries: &'a RawValue,
        up_to_date: bool,
    },
    /// `me` is the id of the subscription's own member.
    Members {
        id: &'a str,
        me: &'a str,
        is_whole: bool,
        changed: &'a RawValue,
        left: &'a [String],
    },
    /// The stream is closed.
    End {
        id: &'a str,
    },
    /// The subscription is over. `retry_after` is in seconds.
    Error {
        id: &'a str,
        status: u16,
        #[serde(skip_serializing_if = "Option::is_none")]
        retry_after: Option<u64>,
        error: &'a RawValue,
    },
}

impl LiveEvent<'_> {
    /// Returns the server-sent event. Its data is one line.
    pub(super) fn encode(&self) -> Bytes {
        let mut out = format!("event: {}\ndata: ", self.name()).into_bytes();
        let data_start = out.len();
        serde_json::to_writer(&mut out, self).expect("strings and numbers serialize");
        // JSON has line breaks only as whitespace, which a handler's raw value may contain.
        for byte in &mut out[data_start..] {
            if matches!(*byte, b'\n' | b'\r') {
                *byte = b' ';
            }
        }
        out.extend_from_slice(b"\n\n");
        out.into()
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Heartbeat { .. } => "heartbeat",
            Self::Value { .. } => "value",
            Self::Failure { .. } => "failure",
            Self::Unchanged { .. } => "unchanged",
            Self::Entries { .. } => "entries",
            Self::Members { .. } => "members",
            Self::End { .. } => "end",
            Self::Error { .. } => "error",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_with_line_breaks_in_its_id_and_value_stays_one_line() {
        let value = serde_json::from_str("[1,\r\n\n2]").unwrap();
        let event = LiveEvent::Value { id: "a\n\nb", resume: "r", value }.encode();
        assert_eq!(event, "event: value\ndata: {\"id\":\"a\\n\\nb\",\"resume\":\"r\",\"value\":[1,   2]}\n\n");
    }
}
