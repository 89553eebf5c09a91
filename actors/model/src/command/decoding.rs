//! Decodes a log entry with less work for the appends of flows, which every follower decodes.
//!
//! Only the fields of a usual append are read here. prost decodes each other field on its own, which gives the same
//! result, because a protobuf message is the sum of its fields. A new field therefore needs no change here.

use bytes::Bytes;
use prost::Message;

use super::{Append, Body, Command, Entry, FlowMessage};
use crate::codec;
use crate::wire::{self, WireFields, WireValue};

impl Entry {
    /// Returns the same entry as [`codec::decode`]. After `None`, call that function for the cause.
    #[must_use]
    pub fn decode_plain(data: &Bytes) -> Option<Self> {
        let mut entry = Self::default();
        merge(&mut entry, codec::content("a log entry", data).ok()?, data)?;
        Some(entry)
    }
}

trait UsualFields: Message {
    /// Takes a field whose bytes are a part of `data`. Returns `None` if it is malformed.
    fn take_field(&mut self, tag: u32, value: WireValue<'_>, data: &Bytes) -> Option<FieldUse>;
}

#[derive(PartialEq, Eq)]
enum FieldUse {
    Taken,
    LeftToProst,
}

/// Adds the fields in `encoded`, which is a part of `data`, to `message`.
fn merge(message: &mut impl UsualFields, encoded: &[u8], data: &Bytes) -> Option<()> {
    let mut fields = WireFields(encoded);
    loop {
        let start = fields.0;
        let Some((tag, value)) = fields.next().ok()? else { return Some(()) };
        if message.take_field(tag, value, data)? == FieldUse::LeftToProst {
            let field = &start[..start.len() - fields.0.len()];
            message.merge(data.slice_ref(field)).ok()?;
        }
    }
}

impl UsualFields for Entry {
    #[inline]
    fn take_field(&mut self, tag: u32, value: WireValue<'_>, data: &Bytes) -> Option<FieldUse> {
        match (tag, value) {
            (1, WireValue::Number(time)) => self.proposed_at = time,
            (2, WireValue::Bytes(command)) => merge(self.commands.push_mut(Command::default()), command, data)?,
            _ => return Some(FieldUse::LeftToProst),
        }
        Some(FieldUse::Taken)
    }
}

impl UsualFields for Command {
    #[inline]
    fn take_field(&mut self, tag: u32, value: WireValue<'_>, data: &Bytes) -> Option<FieldUse> {
        match (tag, value) {
            (1, WireValue::Number(request)) => self.request = request,
            (5, WireValue::Bytes(encoded)) if self.body.is_none() => {
                let Body::Append(append) = self.body.insert(Body::Append(Append::default())) else { return None };
                merge(append, encoded, data)?;
            }
            _ => return Some(FieldUse::LeftToProst),
        }
        Some(FieldUse::Taken)
    }
}

impl UsualFields for Append {
    #[inline]
    fn take_field(&mut self, tag: u32, value: WireValue<'_>, data: &Bytes) -> Option<FieldUse> {
        match (tag, value) {
            (1, WireValue::Bytes(id)) => self.id = data.slice_ref(id),
            (2, WireValue::Number(term)) => self.term = term,
            (3, WireValue::Number(attempt)) => self.attempt = attempt as u32,
            (4, WireValue::Bytes(message)) => merge(self.messages.push_mut(FlowMessage::default()), message, data)?,
            (5, WireValue::Number(seen)) => self.seen = seen as u32,
            (6, WireValue::Number(incarnation)) => self.incarnation = incarnation,
            (7, WireValue::Bytes(version)) => self.version = wire::text(version).ok()?.to_owned(),
            (11, WireValue::Number(is_idle)) => self.is_idle = is_idle != 0,
            (12, WireValue::Number(retention_ms)) => self.early_promise_ms = retention_ms,
            _ => return Some(FieldUse::LeftToProst),
        }
        Some(FieldUse::Taken)
    }
}

impl UsualFields for FlowMessage {
    #[inline]
    fn take_field(&mut self, tag: u32, value: WireValue<'_>, data: &Bytes) -> Option<FieldUse> {
        match (tag, value) {
            (1, WireValue::Number(code)) => self.code = code as u32,
            (2, WireValue::Bytes(payload)) => self.payload = data.slice_ref(payload),
            _ => return Some(FieldUse::LeftToProst),
        }
        Some(FieldUse::Taken)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::Turn;
    use crate::quota::Quotas;

    fn sample() -> Entry {
        let call = FlowMessage { code: 0x040D, payload: "call".into(), callee: Some(Box::default()) };
        let append = Append {
            id: "id".into(),
            term: 2,
            attempt: 3,
            messages: vec![call, FlowMessage::default()],
            seen: 500,
            incarnation: 6,
            version: "v7".into(),
            confirms_start: true,
            is_idle: true,
            early_promise_ms: 12,
            owner: Some(Box::default()),
            ..Append::default()
        };
        let turn = Turn { id: "turn".into(), ..Turn::default() };
        let commands = vec![
            Command { request: 9, body: Some(Body::Append(append)) },
            Command::new(Body::Turn(turn)),
            Command::default(),
        ];
        Entry { proposed_at: 1 << 40, commands, cut: 3, quotas: Some(Quotas::IMPLIED), date: 5 }
    }

    #[test]
    fn entry_with_usual_and_rare_fields_decodes() {
        assert_eq!(Entry::decode_plain(&codec::encode(&sample())), Some(sample()));
    }

    proptest! {
        #[test]
        fn damaged_entry_never_decodes_unlike_prost(place: prop::sample::Index, byte: u8) {
            let mut data = codec::encode(&sample()).to_vec();
            *place.get_mut(&mut data) = byte;
            let data = Bytes::from(data);
            if let Some(entry) = Entry::decode_plain(&data) {
                prop_assert_eq!(codec::decode::<Entry>("an entry", &data), Ok(entry));
            }
        }
    }
}
