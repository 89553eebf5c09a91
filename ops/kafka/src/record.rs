//! Turns a record into an invocation, or else into a dead letter.

use std::panic::{AssertUnwindSafe, catch_unwind};

use abide_engine::engine::RecordHandler;
use abide_engine::{clock, random};
use abide_model::command::{Access, Invoke, Target};
use abide_model::id::{InvocationId, Millis};
use abide_model::limits::{BODY_BYTES_MAX, HEADER_BYTES_MAX, HEADERS_MAX};
use abide_model::protocol::credentials::{BINARY_SUFFIX, RECORD_PREFIX};
use abide_model::protocol::{Failure, Header};
use abide_model::subscription::{ErasedKeys, RecordMark, RejectedRecord, SourceId};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use bytes::Bytes;
use rdkafka::message::{Headers as _, Message};
use serde_json::Value;

use crate::settings::KeyRule;

const INVALID: u32 = 400;
const TOO_LARGE: u32 = 413;

pub(crate) fn mark(record: &impl Message) -> RecordMark {
    let timestamp = record.timestamp().to_millis().unwrap_or_default();
    let key = record.key().unwrap_or_default();
    RecordMark::new(record.offset().cast_unsigned(), timestamp, key, record.payload().unwrap_or_default())
}

pub(crate) struct RecordConverter<'a> {
    pub(crate) handler: &'a RecordHandler,
    pub(crate) key: &'a KeyRule,
}

impl RecordConverter<'_> {
    /// Returns whether `record` precedes an erasure of its key. A record without a time counts as earlier.
    pub(crate) fn is_erased(&self, erased: &ErasedKeys, record: &impl Message) -> bool {
        let published_at = Millis(record.timestamp().to_millis().unwrap_or_default().try_into().unwrap_or_default());
        key_of(self.key, record).is_ok_and(|key| erased.covers(&key, published_at))
    }

    pub(crate) fn convert(&self, source: &SourceId, record: &impl Message) -> Result<Invoke, Box<RejectedRecord>> {
        let value = record.payload().unwrap_or_default();
        let key = self.handler.is_keyed().then(|| key_of(self.key, record)).transpose().map_err(|reason| {
            let kept = if value.len() <= BODY_BYTES_MAX { value } else { &[] };
            self.reject(source, record, Failure::new(INVALID, reason), kept)
        })?;
        let admitted = headers_of(source, record)
            .and_then(|headers| self.handler.admit(key, Bytes::copy_from_slice(value), headers));
        // The letter has no key, so an erasure of this record's key would not find the value.
        let invoke = admitted.map_err(|failure| self.reject(source, record, failure, &[]))?;
        Ok(Invoke { invoked_by: source.subscription.clone().into(), ..invoke })
    }

    fn reject(&self, source: &SourceId, record: &impl Message, cause: Failure, value: &[u8]) -> Box<RejectedRecord> {
        let id = InvocationId::fresh(source.partition_key(), clock::now(), random::u128());
        let target = Target {
            service: self.handler.service().to_owned(),
            handler: self.handler.name().to_owned(),
            access: Access::Exclusive.into(),
            ..Target::default()
        };
        let invoke = Invoke {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            target: Some(target),
            input: Bytes::copy_from_slice(value),
            headers: place_headers(source, record),
            invoked_by: source.subscription.clone().into(),
            one_way: true,
            ..Invoke::default()
        };
        let place = format!("offset {} of partition {} of `{}`", record.offset(), source.partition, source.topic);
        Box::new(RejectedRecord { invoke, failure: Failure::new(cause.code, format!("{}: {place}", cause.message)) })
    }
}

fn key_of(rule: &KeyRule, record: &impl Message) -> Result<String, &'static str> {
    let key = record.key().ok_or("the record has no key");
    match rule {
        KeyRule::Utf8 => str::from_utf8(key?).map(str::to_owned).map_err(|_| "the record's key is not UTF-8"),
        KeyRule::Base64 => Ok(URL_SAFE.encode(key?)),
        KeyRule::Pointer(pointer) => {
            let value = serde_json::from_slice::<Value>(record.payload().unwrap_or_default());
            match value.map_err(|_| "the record's value is not JSON")?.pointer(pointer) {
                Some(Value::String(key)) => Ok(key.clone()),
                // Other numbers are rounded, so two of them could name one object.
                Some(Value::Number(key)) if !key.is_f64() => Ok(key.to_string()),
                _ => Err("the record's value has no string or integer at `abide.key`"),
            }
        }
    }
}

fn header(key: impl Into<String>, value: impl ToString) -> Header {
    Header { key: key.into(), value: value.to_string() }
}

/// Returns the headers that say where a record is.
fn place_headers(source: &SourceId, record: &impl Message) -> Vec<Header> {
    let mut headers = vec![
        header("restate.subscription.id", &source.subscription),
        header("kafka.topic", &source.topic),
        header("kafka.partition", source.partition),
        header("kafka.offset", record.offset()),
    ];
    headers.extend(record.timestamp().to_millis().map(|time| header("kafka.timestamp", time)));
    headers
}

/// The record's own headers get a prefix, so that none can pose as a caller or set a priority.
fn headers_of(source: &SourceId, record: &impl Message) -> Result<Vec<Header>, Failure> {
    let mut headers = place_headers(source, record);
    headers.extend(record.key().map(|key| header("kafka.key", URL_SAFE.encode(key))));
    // rdkafka panics on a name that is not UTF-8.
    let own = catch_unwind(AssertUnwindSafe(|| {
        record.headers().map_or_else(Vec::new, |own| own.iter().take(HEADERS_MAX).collect())
    }));
    for own in own.map_err(|_| Failure::new(INVALID, "the name of a header is not UTF-8"))? {
        let value = own.value.unwrap_or_default();
        match str::from_utf8(value) {
            Ok(text) if matches!(own.key, "traceparent" | "tracestate") => headers.push(header(own.key, text)),
            Ok(text) => headers.push(header(format!("{RECORD_PREFIX}{}", own.key), text)),
            Err(_) => {
                headers.push(header(format!("{RECORD_PREFIX}{}{BINARY_SUFFIX}", own.key), URL_SAFE.encode(value)))
            }
        }
    }
    let bytes: usize = headers.iter().map(|header| header.key.len() + header.value.len()).sum();
    if headers.len() > HEADERS_MAX || bytes > HEADER_BYTES_MAX {
        return Err(Failure::new(TOO_LARGE, "the record's key and headers exceed the limits of headers"));
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use rdkafka::Timestamp;
    use rdkafka::message::{self, OwnedHeaders, OwnedMessage};

    use super::*;

    fn record(key: Option<&[u8]>, value: &str, headers: &[(&str, &[u8])]) -> OwnedMessage {
        let add =
            |all: OwnedHeaders, (key, value): &(&str, &[u8])| all.insert(message::Header { key, value: Some(*value) });
        let headers = headers.iter().fold(OwnedHeaders::new(), add);
        let key = key.map(<[u8]>::to_vec);
        OwnedMessage::new(Some(value.into()), key, "t".into(), Timestamp::CreateTime(5), 0, 7, Some(headers))
    }

    #[test]
    fn key_follows_its_rule() {
        let pointer = KeyRule::Pointer("/a/id".into());
        for (rule, key, value, expected) in [
            (&KeyRule::Utf8, Some(&b"ada"[..]), "", Some("ada")),
            (&KeyRule::Utf8, Some(&[0xff]), "", None),
            (&KeyRule::Utf8, None, "", None),
            (&KeyRule::Base64, Some(&[0xff]), "", Some("_w==")),
            (&pointer, None, r#"{"a": {"id": "bob"}}"#, Some("bob")),
            (&pointer, None, r#"{"a": {"id": 12}}"#, Some("12")),
            (&pointer, None, r#"{"a": {"id": 123456789012345678901234567890}}"#, None),
            (&pointer, None, "{", None),
        ] {
            assert_eq!(key_of(rule, &record(key, value, &[])).ok().as_deref(), expected, "{rule:?} {value}");
        }
    }

    #[test]
    fn own_headers_get_a_prefix_and_have_a_limit() {
        let source = SourceId::default();
        let own = [("x-abide-caller", &b"root"[..]), ("raw", &[0xff]), ("traceparent", b"00")];
        let expected = [
            header("kafka.header.x-abide-caller", "root"),
            header("kafka.header.raw.base64", "_w=="),
            header("traceparent", "00"),
        ];
        assert!(headers_of(&source, &record(None, "", &own)).unwrap().ends_with(&expected));
        let many = [("a", &b""[..]); HEADERS_MAX];
        assert_eq!(headers_of(&source, &record(None, "", &many)).unwrap_err().code, TOO_LARGE);
    }

    #[test]
    fn credentials_among_own_headers_reach_the_handler_and_are_masked_for_operators() {
        let own =
            [("Authorization", &b"secret"[..]), ("x-api-key", &[0xff]), ("referer", b"/?jwt=a"), ("color", b"red")];
        let headers = headers_of(&SourceId::default(), &record(None, "", &own)).unwrap();
        let own = &headers[headers.len() - own.len()..];
        assert_eq!(Vec::from_iter(own.iter().map(|header| &header.value)), ["secret", "_w==", "/?jwt=a", "red"]);

        let shown = Vec::from_iter(own.iter().map(abide_model::protocol::credentials::masked));
        assert_eq!(shown, ["*****", "*****", "/?jwt=*****", "red"]);
    }
}
