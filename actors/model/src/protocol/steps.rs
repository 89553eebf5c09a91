//! Reads and writes the two journal entries of a step without building their messages, because every replica does so
//! for every step.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::encoded_len_varint;

use super::{Notification, PlainCommand};
use crate::wire::{self, WireFields, WireValue, WireWriter};

impl PlainCommand {
    /// Returns the completion id of an encoded command, or `None` if it does not decode.
    #[must_use]
    pub fn completion_of(payload: &[u8]) -> Option<u32> {
        let mut fields = WireFields(payload);
        let mut completion = 0;
        loop {
            match fields.next() {
                Ok(None) => return Some(completion),
                Ok(Some((11, WireValue::Number(number)))) => completion = number as u32,
                Ok(Some((12, WireValue::Bytes(name)))) if name.is_ascii() || wire::text(name).is_ok() => {}
                _ => return Self::decode(payload).ok().map(|command| command.result_completion_id),
            }
        }
    }
}

impl Notification {
    /// Returns the encoded notification that completes `completion` with a value.
    #[must_use]
    pub fn encode_value(completion: u32, content: &[u8]) -> Bytes {
        // Each of the three keys takes one byte.
        let field_bytes = |len: usize| 1 + encoded_len_varint(len as u64) + len;
        let value_bytes = if content.is_empty() { 0 } else { field_bytes(content.len()) };
        let id_bytes = 1 + encoded_len_varint(completion.into());

        let mut out = WireWriter(Vec::with_capacity(id_bytes + field_bytes(value_bytes)));
        out.optional_number(1, Some(completion.into()));
        out.begin_bytes(5, value_bytes);
        out.bytes(1, content);
        out.0.into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::{NotificationId, NotificationResult, Value};

    fn completion() -> impl Strategy<Value = u32> {
        prop_oneof![0..2_u32, 126..130_u32, any::<u32>()]
    }

    proptest! {
        /// The payload comes from a deployment, and all releases must agree on whether it is valid.
        #[test]
        fn any_command_has_the_completion_that_prost_finds(
            result_completion_id in completion(),
            name in "[aé]{0,3}",
            damage in proptest::option::of((any::<prop::sample::Index>(), any::<u8>())),
            tail in prop::collection::vec(prop::sample::select(vec![0_u8, 1, 0x58, 0x5D, 0x62, 0x65, 0x80]), 0..6),
        ) {
            let mut payload = PlainCommand { result_completion_id, name }.encode_to_vec();
            if let Some((place, byte)) = damage.filter(|_| !payload.is_empty()) {
                *place.get_mut(&mut payload) = byte;
            }
            for payload in [payload.clone(), [payload, tail].concat()] {
                let decoded = PlainCommand::decode(&payload[..]).ok().map(|command| command.result_completion_id);
                prop_assert_eq!(PlainCommand::completion_of(&payload), decoded);
            }
        }

        #[test]
        fn value_has_the_bytes_of_prost(completion in completion(), len in prop_oneof![0..2_usize, 120..130_usize]) {
            let content = Bytes::from(vec![7; len]);
            let encoded = Notification::encode_value(completion, &content);
            let result = Some(NotificationResult::Value(Value { content }));
            let notification = Notification { id: Some(NotificationId::Completion(completion)), result };
            prop_assert_eq!(encoded, notification.encode_to_vec());
        }
    }
}
