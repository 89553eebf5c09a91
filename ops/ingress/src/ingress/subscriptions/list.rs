//! Parses the list of subscriptions in a request's body.

use std::collections::HashSet;

use bytes::Bytes;
use http::Uri;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::member::MemberValue;
use super::{ARGUMENT_BYTES_MAX, invalid};
use crate::ingress::error::IngressError;
use crate::ingress::stream::Position;
use crate::upload::UploadError;

/// Maximum number of subscriptions in one request.
const SUBSCRIPTIONS_MAX: usize = 256;
/// Maximum size of the request's body, in bytes.
const LIST_BYTES_MAX: usize = 256 << 10;
/// Maximum size of a subscription's id, in bytes. Every event repeats it.
const ID_BYTES_MAX: usize = 64;

/// A subscription of which only the id is checked. Any other fault, such as an unknown kind, fails it alone.
pub(super) struct ListEntry {
    pub(super) id: String,
    json: Box<RawValue>,
}

pub(super) struct SubscriptionRequest {
    /// The path of the single route. Only that of an index may have a query.
    pub(super) path: Uri,
    pub(super) kind: SubscriptionKind,
}

pub(super) enum SubscriptionKind {
    /// `known` is the tag of the result that the client has.
    Watch {
        argument: Bytes,
        known: Option<String>,
    },
    Stream(Position),
    Join {
        argument: Bytes,
        member: MemberValue,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListBody {
    subscriptions: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
struct EntryId {
    id: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EntryFields {
    #[serde(rename = "id")]
    _id: IgnoredAny,
    watch: Option<String>,
    stream: Option<String>,
    join: Option<String>,
    #[serde(default, deserialize_with = "present")]
    argument: Option<Box<RawValue>>,
    resume: Option<String>,
    secret: Option<String>,
    sequence: Option<u64>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Box<RawValue>>,
}

/// Keeps the argument `null` apart from a missing one.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

pub(super) fn parse(body: &[u8]) -> Result<Vec<ListEntry>, IngressError> {
    if body.len() > LIST_BYTES_MAX {
        return Err(UploadError::TooLarge { limit: LIST_BYTES_MAX }.into());
    }
    let malformed = |error: serde_json::Error| {
        invalid(format!(r#"bad subscriptions: {error}; expected {{"subscriptions":[{{"id":"1","watch":"/…"}}]}}"#))
    };
    let ListBody { subscriptions } = serde_json::from_slice(body).map_err(malformed)?;
    if !(1..=SUBSCRIPTIONS_MAX).contains(&subscriptions.len()) {
        return Err(invalid(format!(
            "a request has 1 to {SUBSCRIPTIONS_MAX} subscriptions, not {}",
            subscriptions.len()
        )));
    }
    let mut ids = HashSet::new();
    let mut entries = Vec::with_capacity(subscriptions.len());
    for json in subscriptions {
        let EntryId { id } = serde_json::from_str(json.get()).map_err(malformed)?;
        if !(1..=ID_BYTES_MAX).contains(&id.len()) {
            return Err(invalid(format!("the id of a subscription has 1 to {ID_BYTES_MAX} bytes")));
        }
        if !ids.insert(id.clone()) {
            return Err(invalid(format!("two subscriptions have the id `{id}`")));
        }
        entries.push(ListEntry { id, json });
    }
    Ok(entries)
}

impl ListEntry {
    pub(super) fn is_join(&self) -> bool {
        self.request().is_ok_and(|request| matches!(request.kind, SubscriptionKind::Join { .. }))
    }

    pub(super) fn request(&self) -> Result<SubscriptionRequest, IngressError> {
        let EntryFields { watch, stream, join, argument, resume, secret, sequence, value, .. } =
            serde_json::from_str(self.json.get()).map_err(|error| invalid(format!("bad subscription: {error}")))?;
        if join.is_none() && (secret.is_some() || sequence.is_some() || value.is_some()) {
            return Err(invalid("only `join` takes a `secret`, a `sequence` and a `value`"));
        }
        match (watch, stream, join) {
            (Some(path), None, None) => {
                let kind = SubscriptionKind::Watch { argument: parse_argument(argument.as_deref())?, known: resume };
                Ok(SubscriptionRequest { path: parse_path(&path)?, kind })
            }
            (None, Some(_), None) if argument.is_some() => Err(invalid("a stream takes no `argument`")),
            (None, Some(path), None) => {
                let position = resume.as_deref().map_or(Ok(Position::Oldest), Position::parse)?;
                Ok(SubscriptionRequest { path: parse_path(&path)?, kind: SubscriptionKind::Stream(position) })
            }
            (None, None, Some(path)) => {
                let (Some(secret), Some(value)) = (secret, value) else {
                    return Err(invalid("`join` needs a `secret` and a `value`"));
                };
                let member = MemberValue::new(secret, sequence.unwrap_or(0), &value)?;
                let kind = SubscriptionKind::Join { argument: parse_argument(argument.as_deref())?, member };
                Ok(SubscriptionRequest { path: parse_path(&path)?, kind })
            }
            _ => Err(invalid("a subscription needs either `watch` or `stream`, or else `join`")),
        }
    }
}

fn parse_argument(json: Option<&RawValue>) -> Result<Bytes, IngressError> {
    let json = json.map_or("", RawValue::get);
    if json.len() > ARGUMENT_BYTES_MAX {
        return Err(IngressError::WatchArgumentTooLarge);
    }
    Ok(Bytes::copy_from_slice(json.as_bytes()))
}

pub(super) fn parse_path(path: &str) -> Result<Uri, IngressError> {
    let uri = path.parse::<Uri>().ok().filter(|_| path.starts_with('/') && !path.contains('#'));
    uri.ok_or(IngressError::BadPath("expected a percent-encoded path"))
}
