//! Renders values of user code for documents.

use abide_api::{Content, Failure};
use abide_model::protocol;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::causes::marked_message;

/// Maximum bytes of a value to display.
pub(crate) const SHOWN_BYTES_MAX: usize = 16 << 10;

/// Renders up to `SHOWN_BYTES_MAX` bytes of a value, as text if possible and otherwise as base64.
#[must_use]
pub fn content(bytes: &[u8]) -> Content {
    let (value, value_base64) = match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text[..text.floor_char_boundary(SHOWN_BYTES_MAX)].to_owned()), None),
        Err(_) => (None, Some(STANDARD.encode(&bytes[..bytes.len().min(SHOWN_BYTES_MAX)]))),
    };
    Content { value, value_base64, value_cut: bytes.len() > SHOWN_BYTES_MAX }
}

/// Renders a failure. The message includes the journal position at which the attempt failed.
#[must_use]
pub fn failure(failure: &protocol::Failure) -> Failure {
    let (place, facts): (Vec<_>, Vec<_>) =
        failure.metadata.iter().partition(|fact| fact.key == protocol::PLACE_METADATA);
    let message = marked_message(failure);
    let message = match place.first() {
        Some(place) => format!("{message} (at {})", place.value),
        None => message.into_owned(),
    };
    let metadata = facts.into_iter().map(|fact| (fact.key.clone(), fact.value.clone())).collect();
    Failure { code: failure.code, message, metadata }
}

/// Renders a name, such as that of a state field.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployments_error_without_its_mark_gets_one() {
        for (stored, fact, shown) in [
            ("secret", ("stacktrace", "at pay"), "the deployment reported: secret"),
            ("secret", ("at", "command 2, Run"), "the deployment reported: secret (at command 2, Run)"),
            ("the deployment reported: secret", ("stacktrace", "at pay"), "the deployment reported: secret"),
            ("closed", ("at", "noon"), "closed (at noon)"),
        ] {
            let metadata = vec![protocol::Metadata { key: fact.0.into(), value: fact.1.into() }];
            assert_eq!(failure(&protocol::Failure { code: 500, message: stored.into(), metadata }).message, shown);
        }
    }

    #[test]
    fn long_values_are_cut_between_characters() {
        let long = "é".repeat(SHOWN_BYTES_MAX);
        let shown = content(long.as_bytes());
        assert!(shown.value_cut && shown.value.unwrap().len() == SHOWN_BYTES_MAX);
        let odd = content(format!("x{long}").as_bytes());
        assert_eq!(odd.value.unwrap().len(), SHOWN_BYTES_MAX - 1);
        assert_eq!(content(b"\xff\x00").value_base64.as_deref(), Some("/wA="));
        assert_eq!(content(b""), Content { value: Some(String::new()), ..Content::default() });
    }
}
