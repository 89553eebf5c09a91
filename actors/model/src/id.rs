//! Identifiers. Every id is a type with one printed form, which logs, errors, HTTP and the CLI share.
//!
//! An invocation id that derives from an idempotency key or a workflow key can be accepted again after its result
//! expires. Attempt and completion numbers then restart, so late messages for the first invocation could enter the
//! journal of the second. Each partition therefore gives every invocation it records an incarnation number,
//! `incarnation`. Attempts, turns, failures and call sinks carry it, and are ignored if it does not match. Signals and
//! operator orders carry only the id, so they reach the current incarnation. Rows from builds without this number have
//! `incarnation` 0.

use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::str::FromStr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD};
use bytes::Bytes;
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64;

use crate::base62;

/// An error from parsing an id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {expected}")]
pub struct ParseIdError {
    text: String,
    expected: &'static str,
}

impl ParseIdError {
    pub(crate) fn new(text: &str, expected: &'static str) -> Self {
        Self { text: text.chars().take(64).collect(), expected }
    }
}

/// A point in time, in milliseconds since the Unix epoch. Its JSON is that number. Arithmetic with [`Duration`]
/// saturates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl schemars::JsonSchema for Millis {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Millis".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let mut schema = generator.subschema_for::<u64>();
        schema.insert("description".to_owned(), "A Unix time in milliseconds".into());
        schema
    }
}

impl Millis {
    /// Whole milliseconds of a duration, saturating.
    #[must_use]
    pub fn of(duration: Duration) -> u64 {
        u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
    }

    /// This instant plus `ms` milliseconds, saturating.
    #[must_use]
    pub fn plus(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

impl Add<Duration> for Millis {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        self.plus(Self::of(duration))
    }
}

impl AddAssign<Duration> for Millis {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Millis {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(Self::of(duration)))
    }
}

impl SubAssign<Duration> for Millis {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for Millis {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// The last time that RFC 3339 can write.
const LAST_WRITTEN: u64 = 253_402_300_799_999;

/// RFC 3339 in UTC, with a fraction only when there is one: `2026-05-01T12:00:00Z`. Times beyond the year 9999 are
/// written as its end.
impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The conversion stops at `LAST_WRITTEN`. For a later time, humantime would fail and `to_string` would panic.
        let time = (*self).into();
        if self.0 < LAST_WRITTEN && self.0.is_multiple_of(1_000) {
            write!(f, "{}", humantime::format_rfc3339_seconds(time))
        } else {
            write!(f, "{}", humantime::format_rfc3339_millis(time))
        }
    }
}

/// Conversions to and from `SystemTime`. They read no clock.
#[expect(clippy::disallowed_types, reason = "a type, no clock")]
mod system {
    use std::time::{Duration, SystemTime};

    use super::Millis;

    impl From<Millis> for SystemTime {
        fn from(time: Millis) -> Self {
            Self::UNIX_EPOCH + Duration::from_millis(time.0.min(super::LAST_WRITTEN))
        }
    }

    /// Truncates to milliseconds. Times before 1970 become 0.
    impl From<SystemTime> for Millis {
        fn from(time: SystemTime) -> Self {
            Self(Self::of(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
        }
    }
}

/// Times beyond the year 9999 become its end.
#[cfg(feature = "chrono")]
impl From<Millis> for chrono::DateTime<chrono::Utc> {
    fn from(time: Millis) -> Self {
        Self::from_timestamp_millis(time.0.min(LAST_WRITTEN).cast_signed()).expect("chrono covers the year 9999")
    }
}

/// Truncates to milliseconds. Times before 1970 become 0.
#[cfg(feature = "chrono")]
impl<Zone: chrono::TimeZone> From<chrono::DateTime<Zone>> for Millis {
    fn from(time: chrono::DateTime<Zone>) -> Self {
        Self(u64::try_from(time.timestamp_millis()).unwrap_or(0))
    }
}

/// Times beyond the range of jiff, which ends in the year 9999, become its end.
#[cfg(feature = "jiff")]
impl From<Millis> for jiff::Timestamp {
    fn from(time: Millis) -> Self {
        Self::from_millisecond(time.0.min(LAST_WRITTEN).cast_signed()).unwrap_or(Self::MAX)
    }
}

/// Truncates to milliseconds. Times before 1970 become 0.
#[cfg(feature = "jiff")]
impl From<jiff::Timestamp> for Millis {
    fn from(time: jiff::Timestamp) -> Self {
        Self(u64::try_from(time.as_millisecond()).unwrap_or(0))
    }
}

/// Truncates to milliseconds. Times before 1970 become 0.
#[cfg(feature = "jiff")]
impl From<jiff::ZonedDateTime> for Millis {
    fn from(time: jiff::ZonedDateTime) -> Self {
        time.timestamp().into()
    }
}

/// A partition: a contiguous range of the key-hash space with a log and a machine of its own. Printed as `p3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId(pub u32);

impl PartitionId {
    /// The group that stores nodes, placements and settings. Printed as `meta`.
    pub const META: Self = Self(1023);

    /// Returns the partition that owns `key` when the space is cut into `count` equal ranges.
    #[must_use]
    pub fn of(key: PartitionKey, count: u32) -> Self {
        let partition = (u128::from(key.0) * u128::from(count)) >> 64;
        Self(u32::try_from(partition).expect("a 64-bit fraction of a u32 fits a u32"))
    }

    /// Returns the lowest key that this partition owns among `count` partitions.
    #[must_use]
    pub fn first_key(self, count: u32) -> PartitionKey {
        let key = (u128::from(self.0) << 64).div_ceil(u128::from(count.max(1)));
        PartitionKey(u64::try_from(key).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::META { f.write_str("meta") } else { write!(f, "p{}", self.0) }
    }
}

impl FromStr for PartitionId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "meta" {
            return Ok(Self::META);
        }
        text.strip_prefix('p')
            .and_then(|digits| digits.parse().ok())
            .map(Self)
            .ok_or_else(|| ParseIdError::new(text, "a partition id (`p` and a number)"))
    }
}

/// Identifies a node and its data directory. Ids are never reused. Printed as `n3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl FromStr for NodeId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.strip_prefix('n')
            .and_then(|digits| digits.parse().ok())
            .map(Self)
            .ok_or_else(|| ParseIdError::new(text, "a node id (`n` and a number)"))
    }
}

/// A replica of a partition: its node and its incarnation on that node.
///
/// A replica that is removed and added again gets a new incarnation, so the votes of the two are never confused. The
/// first is printed as `n3`, the second as `n3.1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId {
    pub node: NodeId,
    /// Number of earlier replicas of the partition on this node.
    pub incarnation: u32,
}

impl ReplicaId {
    #[must_use]
    pub fn first(node: NodeId) -> Self {
        Self { node, incarnation: 0 }
    }

    /// Returns the replica's raft id. No replica has the id 0.
    #[must_use]
    pub fn to_u64(self) -> u64 {
        (u64::from(self.incarnation) << 32) | u64::from(self.node.0)
    }

    #[must_use]
    pub fn from_u64(number: u64) -> Self {
        let low = |number: u64| u32::try_from(number & u64::from(u32::MAX)).expect("32 bits are left");
        Self { node: NodeId(low(number)), incarnation: low(number >> 32) }
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.node)?;
        if self.incarnation > 0 { write!(f, ".{}", self.incarnation) } else { Ok(()) }
    }
}

/// A point of the 64-bit hash space by which work is spread over partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey(pub u64);

impl PartitionKey {
    /// Returns the hash of an object key, or of the idempotency key of an un-keyed target: XXH3-64 of the text and one
    /// `0xFF` (service protocol §0.2, observed on the wire).
    #[must_use]
    pub fn of(text: &str) -> Self {
        // Nearly all keys fit, which saves an allocation for each call.
        let mut short = [0xFF; 64];
        if text.len() < short.len() {
            short[..text.len()].copy_from_slice(text.as_bytes());
            return Self(xxh3_64(&short[..=text.len()]));
        }
        Self(xxh3_64(&[text.as_bytes(), &[0xFF]].concat()))
    }
}

/// One execution of a handler. Printed as `inv_1` and 33 base-62 characters (service protocol §0.1). Its JSON is
/// that text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InvocationId {
    /// Selects the invocation's partition.
    pub partition_key: PartitionKey,
    /// Distinguishes invocations with the same partition key.
    pub unique: u128,
}

impl InvocationId {
    /// Length of the binary form in bytes.
    pub const LEN: usize = 24;
    const KEY_DIGITS: usize = 11;
    const UNIQUE_DIGITS: usize = 22;
    const PREFIX: &'static str = "inv_1";

    /// An id without a deterministic source: 48 bits of time and 80 random bits, so that ids sort by creation (a ULID).
    #[must_use]
    pub fn fresh(partition_key: PartitionKey, now: Millis, random: u128) -> Self {
        let unique = (u128::from(now.0 & 0xFFFF_FFFF_FFFF) << 80) | (random & ((1 << 80) - 1));
        Self { partition_key, unique }
    }

    /// Returns the time of [`InvocationId::fresh`]. In any other id, these bits are part of a hash.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn drawn_at(self) -> Millis {
        Millis((self.unique >> 80) as u64)
    }

    /// Derives the id from an idempotency key, so duplicates are detected without a lookup table (service protocol
    /// §0.3).
    #[must_use]
    pub fn idempotent(service: &str, key: Option<&str>, handler: &str, idempotency_key: &str) -> Self {
        let mut text = format!("ik,{service},");
        if let Some(key) = key {
            text.push_str(key);
            text.push(',');
        }
        text.push_str(handler);
        text.push(',');
        text.push_str(idempotency_key);
        Self { partition_key: PartitionKey::of(key.unwrap_or(idempotency_key)), unique: sha_128(&text) }
    }

    /// Returns the id of a workflow's `run`: one per workflow key (service protocol §0.3).
    #[must_use]
    pub fn workflow(workflow: &str, key: &str) -> Self {
        Self { partition_key: PartitionKey::of(key), unique: sha_128(&format!("wf,{workflow},{key}")) }
    }

    /// Returns the alias of an object's [named timer](crate::timer). No invocation has this id.
    #[doc(hidden)]
    #[must_use]
    pub fn timer_alias(service: &str, key: &str, name: &str) -> Self {
        let text = format!("timer,{service},{},{key},{name}", key.len());
        Self { partition_key: PartitionKey::of(key), unique: sha_128(&text) }
    }

    /// Returns the binary form: both numbers big endian, so that ids of one partition are neighbours.
    #[must_use]
    #[inline]
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[..8].copy_from_slice(&self.partition_key.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.unique.to_be_bytes());
        bytes
    }

    /// Returns the inverse of [`InvocationId::to_bytes`]; `None` unless `bytes` has exactly [`InvocationId::LEN`]
    /// bytes.
    #[must_use]
    #[inline]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let (key, unique) = bytes.split_at(8);
        Some(Self {
            partition_key: PartitionKey(u64::from_be_bytes(key.try_into().ok()?)),
            unique: u128::from_be_bytes(unique.try_into().ok()?),
        })
    }

    /// Returns a stable, uniformly distributed hash of the id. It is no secret.
    #[must_use]
    pub fn seed(self) -> u64 {
        xxh3_64(&self.to_bytes())
    }

    /// Returns the seed of the invocation's random numbers, given its [`crate::protocol::Input::random_secret`].
    /// Replays depend on the result, so this must never change.
    #[must_use]
    pub fn random_seed(self, secret: u64) -> u64 {
        self.seed() ^ secret
    }
}

impl fmt::Display for InvocationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The protocol reads the big-endian bytes as little-endian numbers before writing digits.
        let mut text = String::with_capacity(38);
        text.push_str(Self::PREFIX);
        base62::encode(u128::from(self.partition_key.0.swap_bytes()), Self::KEY_DIGITS, &mut text);
        base62::encode(self.unique.swap_bytes(), Self::UNIQUE_DIGITS, &mut text);
        f.write_str(&text)
    }
}

impl fmt::Debug for InvocationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl serde::Serialize for InvocationId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> serde::Deserialize<'de> for InvocationId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl schemars::JsonSchema for InvocationId {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "InvocationId".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "description": "An invocation id" })
    }
}

impl FromStr for InvocationId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let digits = text.strip_prefix(Self::PREFIX)?;
            if digits.len() != Self::KEY_DIGITS + Self::UNIQUE_DIGITS || !digits.is_ascii() {
                return None;
            }
            let (key, unique) = digits.split_at(Self::KEY_DIGITS);
            let key = u64::try_from(base62::decode(key)?).ok()?;
            Some(Self { partition_key: PartitionKey(key.swap_bytes()), unique: base62::decode(unique)?.swap_bytes() })
        };
        parse().ok_or_else(|| ParseIdError::new(text, "an invocation id (`inv_1` and 33 letters or digits)"))
    }
}

/// A schedule. Its binary form is that of an invocation id, so that timers and sinks can name either. Printed as
/// `sched_1` and 33 base-62 characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScheduleId(InvocationId);

impl ScheduleId {
    const PREFIX: &'static str = "sched_1";

    #[must_use]
    pub fn of(name: &str) -> Self {
        Self(InvocationId { partition_key: PartitionKey::of(name), unique: sha_128(&format!("sched,{name}")) })
    }

    #[must_use]
    pub fn partition_key(self) -> PartitionKey {
        self.0.partition_key
    }

    /// Returns the form in which timers and sinks name it.
    #[must_use]
    pub fn as_invocation(self) -> InvocationId {
        self.0
    }

    #[must_use]
    pub fn from_invocation(id: InvocationId) -> Self {
        Self(id)
    }

    #[must_use]
    pub fn to_bytes(self) -> [u8; InvocationId::LEN] {
        self.0.to_bytes()
    }

    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        InvocationId::from_bytes(bytes).map(Self)
    }
}

impl fmt::Display for ScheduleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        f.write_str(Self::PREFIX)?;
        f.write_str(text.strip_prefix(InvocationId::PREFIX).expect("every invocation id is printed with its prefix"))
    }
}

impl FromStr for ScheduleId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.strip_prefix(Self::PREFIX);
        let id = digits.and_then(|digits| format!("{}{digits}", InvocationId::PREFIX).parse().ok());
        id.map(Self).ok_or_else(|| ParseIdError::new(text, "a schedule id (`sched_1` and 33 letters or digits)"))
    }
}

/// Identifies a deployment. Printed as `dp_1…`. It derives from the address, so a deployment that is registered again
/// can finish its invocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeploymentId(u128);

impl DeploymentId {
    #[must_use]
    pub fn of(uri: &str) -> Self {
        Self(sha_128(&format!("dp,{uri}")))
    }
}

impl fmt::Display for DeploymentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = "dp_1".to_owned();
        base62::encode(self.0, InvocationId::UNIQUE_DIGITS, &mut text);
        f.write_str(&text)
    }
}

/// Identifies an awakeable. Printed as `sign_1` and the base64url of the invocation id, the optional token and the
/// signal number (service protocol §0.4). The parser also accepts base64 padding. SDKs of deployments compute this id
/// themselves, so they receive the token as a suffix of the invocation id.
///
/// Its JSON is the printed form, so it can be an argument, a result or a part of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AwakeableId {
    /// The invocation that waits.
    pub invocation: InvocationId,
    /// A secret known only to the invocation and the recipients of this id. The invocation id is not secret: callers
    /// receive it, and it can be computed from names. `None` for invocations accepted before the cluster had tokens
    /// (level 8).
    pub token: Option<AwakeableToken>,
    /// The signal it waits for; at least [`AwakeableId::FIRST_SIGNAL`].
    pub signal: u32,
}

/// 128 random bits, the same for all awakeables of an invocation.
pub type AwakeableToken = [u8; 16];

impl AwakeableId {
    /// Signals below this number are reserved for the platform.
    pub const FIRST_SIGNAL: u32 = 17;
    const PREFIX: &'static str = "sign_1";
    const TOKEN_LEN: usize = size_of::<AwakeableToken>();

    /// Returns the token as commands carry it: empty when there is none.
    #[must_use]
    pub fn token_bytes(self) -> Bytes {
        self.token.map_or_else(Bytes::new, |token| Bytes::copy_from_slice(&token))
    }
}

impl fmt::Display for AwakeableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Vec::with_capacity(InvocationId::LEN + Self::TOKEN_LEN + size_of::<u32>());
        bytes.extend(self.invocation.to_bytes());
        bytes.extend(self.token.iter().flatten());
        bytes.extend(self.signal.to_be_bytes());
        write!(f, "{}{}", Self::PREFIX, URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl serde::Serialize for AwakeableId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> serde::Deserialize<'de> for AwakeableId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let id: Self = String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)?;
        if id.signal < Self::FIRST_SIGNAL {
            return Err(serde::de::Error::custom("the id names a reserved signal instead of an awakeable"));
        }
        Ok(id)
    }
}

impl schemars::JsonSchema for AwakeableId {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "AwakeableId".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "description": "An awakeable id" })
    }
}

impl FromStr for AwakeableId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            // The Java and Kotlin SDKs pad their ids.
            let engine = if text.ends_with('=') { &URL_SAFE } else { &URL_SAFE_NO_PAD };
            let bytes = engine.decode(text.strip_prefix(Self::PREFIX)?).ok()?;
            let (invocation, rest) = bytes.split_at_checked(InvocationId::LEN)?;
            let (token, signal) = rest.split_last_chunk()?;
            let token = if token.is_empty() { None } else { Some(token.try_into().ok()?) };
            Some(Self { invocation: InvocationId::from_bytes(invocation)?, token, signal: u32::from_be_bytes(*signal) })
        };
        parse().ok_or_else(|| ParseIdError::new(text, "an awakeable id (`sign_1` and base64url)"))
    }
}

/// Identifies one load of an object's state by term and counter, to distinguish speculative states of the same version.
/// 0 marks writes from outside an activation. Printed as `a12`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActivationId(pub u64);

impl fmt::Display for ActivationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a{}", self.0)
    }
}

/// A keyed target: the name of its service and its key. Printed as `Account/alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    pub service: String,
    pub key: String,
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.service, self.key)
    }
}

pub(crate) fn sha_128(text: &str) -> u128 {
    let digest = Sha256::digest(text.as_bytes());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    u128::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_key_of_any_length_hashes_the_text_and_one_byte() {
        for length in 0..130 {
            let text = "k".repeat(length);
            assert_eq!(PartitionKey::of(&text).0, xxh3_64(&[text.as_bytes(), b"\xFF"].concat()), "{length}");
        }
    }

    #[test]
    fn millis_in_a_schema_is_an_inline_integer() {
        assert_eq!(schemars::schema_for!(Vec<Millis>).as_value()["items"]["type"], "integer");
    }

    #[test]
    fn invocation_id_in_json_is_its_printed_form() {
        let id = InvocationId::workflow("Signup", "ada");
        let json = serde_json::to_string(&id).unwrap();
        assert_eq!(json, format!("\"{id}\""));
        assert_eq!(serde_json::from_str::<InvocationId>(&json).unwrap(), id);
        let error = serde_json::from_str::<InvocationId>("\"inv_2\"").unwrap_err();
        assert!(error.to_string().contains("`inv_2` is not"), "{error}");
    }

    #[cfg(feature = "chrono")]
    #[test]
    fn millis_to_and_from_chrono_keep_the_instant_and_saturate() {
        use chrono::{DateTime, FixedOffset, Utc};

        let zoned: DateTime<FixedOffset> = "2026-01-01T09:00:00.0079+09:00".parse().unwrap();
        let time = Millis::from(zoned);
        assert_eq!(time.to_string(), "2026-01-01T00:00:00.007Z");
        assert_eq!(DateTime::<Utc>::from(time).timestamp_millis(), zoned.timestamp_millis());
        assert_eq!(Millis::from(DateTime::<Utc>::MIN_UTC), Millis(0));
        assert_eq!(Millis::from(DateTime::<Utc>::from(Millis(u64::MAX))), Millis(LAST_WRITTEN));
    }

    #[cfg(feature = "jiff")]
    #[test]
    fn millis_to_and_from_jiff_keep_the_instant_and_saturate() {
        use jiff::{Timestamp, ZonedDateTime};

        let zoned: ZonedDateTime = "2026-01-01T09:00:00.0079+09:00[Asia/Tokyo]".parse().unwrap();
        let time = Millis::from(zoned);
        assert_eq!(time.to_string(), "2026-01-01T00:00:00.007Z");
        assert_eq!(Timestamp::from(time).to_string(), "2026-01-01T00:00:00.007Z");
        assert_eq!(Millis::from(Timestamp::MIN), Millis(0));
        assert_eq!(Timestamp::from(Millis(u64::MAX)), Timestamp::MAX);
    }

    /// Unfinished flows are pinned to these ids.
    #[test]
    fn id_of_a_deployment_follows_from_its_address() {
        let id = DeploymentId::of("http://a:9080").to_string();
        assert_eq!(id, DeploymentId::of("http://a:9080").to_string());
        assert_ne!(id, DeploymentId::of("http://b:9080").to_string());
        assert_eq!((&id[..4], id.len()), ("dp_1", 26));
    }

    #[test]
    fn replicas_have_a_number_and_a_printed_form() {
        let second = ReplicaId { node: NodeId(3), incarnation: 2 };
        assert_eq!((ReplicaId::first(NodeId(1)).to_u64(), second.to_u64()), (1, (2 << 32) | 3));
        assert_eq!(ReplicaId::from_u64(second.to_u64()), second);
        assert_eq!((ReplicaId::first(NodeId(1)).to_string(), second.to_string()), ("n1".into(), "n3.2".into()));
        assert_eq!(("n7".parse(), "7".parse::<NodeId>().is_err()), (Ok(NodeId(7)), true));
        assert_eq!((PartitionId::META.to_string(), "meta".parse()), ("meta".into(), Ok(PartitionId::META)));
    }
    use proptest::prelude::*;

    #[test]
    fn times_are_written_as_rfc_3339() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00Z"),
            (1_709_251_200_000, "2024-03-01T00:00:00Z"),
            (1_795_416_432_191, "2026-11-23T06:47:12.191Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00Z"),
            (LAST_WRITTEN - 999, "9999-12-31T23:59:59Z"),
            (LAST_WRITTEN, "9999-12-31T23:59:59.999Z"),
            (LAST_WRITTEN + 1, "9999-12-31T23:59:59.999Z"),
            (u64::MAX, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(Millis(ms).to_string(), text);
        }
    }

    fn invocation(key: u64, unique: u128) -> InvocationId {
        InvocationId { partition_key: PartitionKey(key), unique }
    }

    /// The two pairs that were observed on the wire of the reference.
    #[test]
    fn text_form_matches_the_observed_vectors() {
        let workflow = invocation(0x5164_c775_648d_211b, 0x0b19_2d16_28a7_1da0_765a_31e4_0999_1ebb);
        assert_eq!(workflow.to_string(), "inv_12kpUQONmeFb5H5xZZ8qqOhdVtv7Ckal9p");
        let object = invocation(0x548a_e3cb_a540_55b3, 0x2662_4768_f58d_ac42_b8fc_4111_1d7c_79c8);
        assert_eq!(object.to_string(), "inv_1foAirY4KKzi66hZ0W3CZSmjggN04feGoK");
        assert_eq!("inv_1foAirY4KKzi66hZ0W3CZSmjggN04feGoK".parse(), Ok(object));
    }

    #[test]
    fn deterministic_ids_match_the_observed_vectors() {
        assert_eq!(
            InvocationId::workflow("BlockAndWaitWorkflow", "w1").to_string(),
            "inv_12kpUQONmeFb5H5xZZ8qqOhdVtv7Ckal9p"
        );
        assert_eq!(
            InvocationId::idempotent("Counter", Some("k1"), "add", "abc").to_string(),
            "inv_1foAirY4KKzi66hZ0W3CZSmjggN04feGoK"
        );
    }

    #[test]
    fn awakeables_match_the_observed_vector_and_have_tokens() {
        let invocation = InvocationId::idempotent("Counter", Some("k1"), "add", "abc");
        let plain = AwakeableId { invocation, token: None, signal: 17 };
        assert_eq!(plain.to_string(), "sign_1VIrjy6VAVbMmYkdo9Y2sQrj8QREdfHnIAAAAEQ");
        assert_eq!(plain.to_string().parse(), Ok(plain));

        let token = std::array::from_fn(|n| u8::try_from(n).unwrap());
        let id = AwakeableId { token: Some(token), ..plain };
        assert_eq!(id.to_string(), "sign_1VIrjy6VAVbMmYkdo9Y2sQrj8QREdfHnIAAECAwQFBgcICQoLDA0ODwAAABE");
        assert_eq!(id.to_string().parse(), Ok(id));
        // Public SDKs compute the id this way, from an invocation id of any length.
        let sent = [&invocation.to_bytes()[..], &token].concat();
        let computed = URL_SAFE_NO_PAD.encode([&sent[..], &17_u32.to_be_bytes()].concat());
        assert_eq!(id.to_string(), format!("sign_1{computed}"));
        // Partial tokens are invalid.
        for bytes in [27, 29, 32, 43, 45, 60] {
            let text = format!("sign_1{}", URL_SAFE_NO_PAD.encode(vec![1; bytes]));
            assert!(text.parse::<AwakeableId>().is_err(), "{bytes} bytes");
        }
    }

    #[test]
    fn awakeable_id_in_json_keeps_its_token_and_names_no_reserved_signal() {
        let id = AwakeableId { invocation: invocation(1, 2), token: Some([7; 16]), signal: AwakeableId::FIRST_SIGNAL };
        let json = serde_json::to_string(&id).unwrap();
        assert_eq!(json, format!("\"{id}\""));
        assert_eq!(serde_json::from_str::<AwakeableId>(&json).unwrap(), id);

        let cancellation = serde_json::to_string(&AwakeableId { signal: 1, ..id }).unwrap();
        assert!(serde_json::from_str::<AwakeableId>(&cancellation).is_err());
    }

    #[test]
    fn awakeable_id_with_padding_parses() {
        for (token, padding) in [(None, "=="), (Some([1; 16]), "=")] {
            let id = AwakeableId { invocation: invocation(1, 2), token, signal: 17 };
            assert_eq!(format!("{id}{padding}").parse(), Ok(id));
            for excess in ["=", "A"] {
                assert!(format!("{id}{padding}{excess}").parse::<AwakeableId>().is_err());
            }
        }
    }

    /// The id derives from the name alone and round-trips through its printed form.
    #[test]
    fn schedule_id_is_stable() {
        let id = ScheduleId::of("nightly");
        assert_eq!(id.to_string(), "sched_1j3k7l9jqAgC4J8HAF2QilG7m9vhiEjuBt");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(id.partition_key(), PartitionKey::of("nightly"));
        assert_eq!(ScheduleId::from_bytes(&id.to_bytes()), Some(id));
        assert_eq!(ScheduleId::from_invocation(id.as_invocation()), id);
        let as_invocation = id.as_invocation().to_string();
        for text in ["", "sched_1", "sched_2foAirY4KKzi66hZ0W3CZSmjggN04feGoK", &as_invocation] {
            assert!(text.parse::<ScheduleId>().is_err(), "{text}");
        }
    }

    #[test]
    fn malformed_ids_are_refused() {
        for text in [
            "",
            "inv_",
            "inv_1",
            "inv_2foAirY4KKzi66hZ0W3CZSmjggN04feGoK",
            "inv_1foAirY4KKzi66hZ0W3CZSmjggN04feGo!",
            "inv_1ZZZZZZZZZZZZZZZZZZZZZZZZZZZZZZZZZ",
            "inv_1foAirY4KKzi66hZ0W3CZSmjggN04feGoé",
        ] {
            assert!(text.parse::<InvocationId>().is_err(), "{text}");
        }
        assert!("sign_1AA".parse::<AwakeableId>().is_err());
    }

    #[test]
    fn partitions_cut_the_space_into_equal_ranges() {
        assert_eq!(PartitionId::of(PartitionKey(0), 8), PartitionId(0));
        assert_eq!(PartitionId::of(PartitionKey(u64::MAX), 8), PartitionId(7));
        assert_eq!(PartitionId::of(PartitionKey(1 << 61), 8), PartitionId(1));
        assert_eq!(PartitionId::of(PartitionKey((1 << 61) - 1), 8), PartitionId(0));
    }

    #[test]
    fn first_key_belongs_to_its_partition() {
        for count in [1, 3, 24, 1_000] {
            assert!((0..count).map(PartitionId).all(|it| PartitionId::of(it.first_key(count), count) == it));
        }
    }

    proptest! {
        #[test]
        fn invocation_ids_round_trip(key: u64, unique: u128) {
            let id = invocation(key, unique);
            prop_assert_eq!(id.to_string().parse(), Ok(id));
            prop_assert_eq!(InvocationId::from_bytes(&id.to_bytes()), Some(id));
        }

        #[test]
        fn any_text_parses_or_is_refused_without_panic(text in ".{0,64}") {
            let _ = text.parse::<InvocationId>();
            let _ = text.parse::<AwakeableId>();
        }
    }
}
