//! The JSON of the batch route: an array of items, and an array with one result for each.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::{ErrorCode, INVALID_REQUEST};
use crate::limits::BATCH_ITEMS_MAX;
use crate::protocol::Failure;

/// The header in which a node reports its leaderships, if the request has it too. The value has one digit for each
/// partition, which is `1` if the node leads it.
pub const LEADS_HEADER: &str = "x-abide-leads";
/// The header of a health check with the time at which the cluster was founded or restored, in ms since 1970.
pub const FOUNDED_HEADER: &str = "x-abide-founded";
/// Retention that must remain for a retry, in ms. It covers a failover and differences between clocks. Half of a
/// shorter retention must remain.
const RETRY_MARGIN_MS: u64 = 60_000;
/// Bytes of a decoding error that are reported. It can quote the whole body.
const CAUSE_BYTES_MAX: usize = 512;

/// One call or send. `Json` is a borrowed or boxed [`RawValue`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", bound(deserialize = "Json: Deserialize<'de>"))]
#[serde(expecting = "an object with `service` and `handler`")]
pub struct BatchItem<Json> {
    pub service: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    pub handler: String,
    #[serde(default = "Option::default", deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub input: Option<Json>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    /// The time since an attempt that may have run. The node refuses the item unless it would still know that attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_age_ms: Option<u64>,
}

/// The result of one item. It has `output` for a call, `status` for a send, or `error`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ItemResult {
    #[serde(deserialize_with = "present")]
    pub output: Option<Box<RawValue>>,
    pub invocation_id: Option<String>,
    pub status: Option<String>,
    pub error: Option<ErrorDocument>,
    /// The seconds until a retry may succeed.
    pub retry_after: Option<u64>,
}

/// An error as the ingress reports it, for an item or for a whole request.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ErrorDocument {
    pub code: u32,
    pub message: String,
    pub source: String,
    pub abide_code: Option<String>,
    pub metadata: BTreeMap<String, String>,
}

impl ErrorDocument {
    /// Returns whether the invocation ran and ended with this error.
    #[must_use]
    pub fn is_from_invocation(&self) -> bool {
        self.source == "invocation"
    }

    #[must_use]
    pub fn has_code(&self, code: ErrorCode) -> bool {
        self.abide_code == Some(code.to_string())
    }
}

/// The time for which a node would keep the result of a new invocation of one handler.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionDocument {
    pub retention_ms: u64,
}

/// Returns whether a result of this age may expire before a retry reaches it.
#[must_use]
pub fn may_expire(age_ms: u64, retention_ms: u64) -> bool {
    age_ms.saturating_add(RETRY_MARGIN_MS.min(retention_ms / 2)) >= retention_ms
}

/// Keeps `null` distinct from a missing value.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// Returns the start of a decoding error's message.
pub(crate) fn short_cause(error: &serde_json::Error) -> String {
    let mut cause = error.to_string();
    cause.truncate(cause.floor_char_boundary(CAUSE_BYTES_MAX));
    cause
}

/// Stops at the limit, so that a huge array takes no memory.
struct ItemsVisitor;

impl<'de> Visitor<'de> for ItemsVisitor {
    type Value = Vec<BatchItem<&'de RawValue>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element()? {
            if items.len() == BATCH_ITEMS_MAX {
                return Err(A::Error::custom("too many items"));
            }
            items.push(item);
        }
        Ok(items)
    }
}

/// Reads the body of a request in one pass.
///
/// # Errors
/// A failure with status 400 for a malformed body or too many items.
pub fn parse(body: &[u8]) -> Result<Vec<BatchItem<&RawValue>>, Failure> {
    let mut json = serde_json::Deserializer::from_slice(body);
    let items = (&mut json).deserialize_seq(ItemsVisitor).map_err(malformed)?;
    json.end().map_err(malformed)?;
    Ok(items)
}

fn malformed(error: serde_json::Error) -> Failure {
    let text = format!(
        "a batch is a JSON array of up to {BATCH_ITEMS_MAX} objects with `service` and `handler`, and optionally \
         `key`, `input` and `idempotencyKey`: {}",
        short_cause(&error)
    );
    Failure::coded(400, INVALID_REQUEST, text)
}

/// Reads the response to a request with `count` items.
///
/// # Errors
/// Fails unless the body has a result for each item.
pub fn parse_results(body: &[u8], count: usize) -> Result<Vec<ItemResult>, serde_json::Error> {
    let results: Vec<ItemResult> = serde_json::from_slice(body)?;
    let is_empty = |result: &ItemResult| result.output.is_none() && result.status.is_none() && result.error.is_none();
    if results.len() != count || results.iter().any(is_empty) {
        return Err(serde_json::Error::custom("the response lacks the result of an item"));
    }
    Ok(results)
}
