//! Limits that hold for the whole cluster, and their permits. Since level 12.
//!
//! One partition keeps the queue and the holders of a limit. An invocation records its claims in its own row, so that
//! its partition can return them when it ends.

use bytes::Bytes;
use prost::Message;

use crate::base62;
use crate::error::{INVALID_REQUEST, TOO_LARGE};
use crate::feed::key_digest;
use crate::id::{InvocationId, PartitionKey};
use crate::limits::{KEY_BYTES_MAX, LIMIT_PERMITS_MAX, NAME_BYTES_MAX};
use crate::protocol::Failure;

/// Maximum periods that rate limits with one name and tenant count separately. Further ones share the last window.
pub const RATE_WINDOWS_MAX: u8 = 8;
/// Maximum rows of one rate in [`crate::table::TenantWords`].
const TENANT_WORDS_MAX: usize = 16;
/// The base-62 digits of the hash in an alias, which has 128 bits.
const ALIAS_DIGITS: usize = 22;

/// A limit as the code declares it. The numbers of the latest request or update apply.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LimitSpec {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Empty for a limit without tenants.
    #[prost(string, tag = "2")]
    pub tenant: String,
    #[prost(uint32, tag = "3")]
    pub max: u32,
    /// The period of a rate limit in ms, or 0 for a concurrency limit.
    #[prost(uint64, tag = "4")]
    pub per_ms: u64,
}

impl LimitSpec {
    /// Returns the id of the first window. It is the same for all numbers that a release may give the limit.
    #[must_use]
    pub fn id(&self) -> LimitId {
        LimitId { name: self.name.clone(), tenant: self.tenant.clone(), is_rate: self.is_rate(), window: 0 }
    }

    /// Returns the ids under which the limit may be stored.
    pub fn windows(&self) -> impl Iterator<Item = LimitId> {
        let count = if self.is_rate() { RATE_WINDOWS_MAX } else { 1 };
        (0..count).map(|window| LimitId { window, ..self.id() })
    }

    #[must_use]
    pub fn is_rate(&self) -> bool {
        self.per_ms > 0
    }

    /// Returns the key that selects the partition of the limit.
    #[must_use]
    pub fn partition_key(&self) -> PartitionKey {
        limit_hash(&self.name, &self.tenant)
    }

    /// Returns the failure for a limit that cannot be stored.
    #[must_use]
    pub fn fault(&self) -> Option<Failure> {
        self.fault_with_minimum(0)
    }

    /// Like [`LimitSpec::fault`], under the rules that refused a limit without permits.
    #[must_use]
    pub fn fault_before_level_13(&self) -> Option<Failure> {
        self.fault_with_minimum(1)
    }

    fn fault_with_minimum(&self, min: u32) -> Option<Failure> {
        for (subject, bytes, max) in
            [("name", self.name.len(), NAME_BYTES_MAX), ("tenant", self.tenant.len(), KEY_BYTES_MAX)]
        {
            if bytes > max {
                let text = format!("the {subject} of a limit has {bytes} bytes, more than the limit of {max}");
                return Some(Failure::coded(413, TOO_LARGE, text));
            }
        }
        (!(min..=LIMIT_PERMITS_MAX).contains(&self.max)).then(|| {
            let text =
                format!("limit `{}` has {} permits, but needs {min} to {LIMIT_PERMITS_MAX}", self.name, self.max);
            Failure::coded(400, INVALID_REQUEST, text)
        })
    }
}

/// A concurrency limit and a rate limit with the same name are independent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LimitId {
    pub name: String,
    pub tenant: String,
    pub is_rate: bool,
    /// Distinguishes rate limits with different periods. The limit's partition assigns it. Always 0 for a concurrency
    /// limit, and before level 13. An [alias](LimitId::alias) adds [`RATE_WINDOWS_MAX`].
    pub window: u8,
}

fn limit_hash(name: &str, tenant: &str) -> PartitionKey {
    PartitionKey::of(&format!("{name}/{tenant}"))
}

impl LimitId {
    #[must_use]
    pub fn partition_key(&self) -> PartitionKey {
        let stored = self.tenant.split_once('.').filter(|_| self.is_alias()).and_then(|(key, _)| key.parse().ok());
        stored.map_or_else(|| limit_hash(&self.name, &self.tenant), PartitionKey)
    }

    /// Returns a second id for a tenant's rate, with only the partition key and a hash of the tenant.
    #[must_use]
    pub fn alias(&self) -> Option<Self> {
        if !self.is_rate || self.tenant.is_empty() || self.is_alias() {
            return None;
        }
        let mut tenant = format!("{}.", self.partition_key().0);
        base62::encode(u128::from_be_bytes(*key_digest(&self.tenant).first_chunk()?), ALIAS_DIGITS, &mut tenant);
        Some(Self { name: self.name.clone(), tenant, is_rate: true, window: self.window + RATE_WINDOWS_MAX })
    }

    /// Returns the tenant from each place on where a key can begin. A tenant with too many such places has only the
    /// empty text, which every erasure reads.
    #[must_use]
    pub fn words(&self) -> Vec<&str> {
        let tenant = &self.tenant;
        let starts = tenant.char_indices().filter(|(start, _)| !tenant[..*start].ends_with(char::is_alphanumeric));
        let words: Vec<_> = starts.map(|(start, _)| &tenant[start..]).take(TENANT_WORDS_MAX + 1).collect();
        if words.len() > TENANT_WORDS_MAX { vec![""] } else { words }
    }

    #[must_use]
    pub fn is_alias(&self) -> bool {
        self.window >= RATE_WINDOWS_MAX
    }

    /// Returns the limit with the numbers that apply now.
    #[must_use]
    pub fn spec(&self, row: &LimitRow) -> LimitSpec {
        LimitSpec { name: self.name.clone(), tenant: self.tenant.clone(), max: row.max, per_ms: row.per_ms }
    }
}

/// A flow's request for a permit: the payload of the codes `ACQUIRE`, `STEP_PERMIT` and `STEP_PERMITTED`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PermitRequest {
    /// The completion of the command, or that of the step.
    #[prost(uint32, tag = "1")]
    pub completion: u32,
    /// The position among the limits of the step.
    #[prost(uint32, tag = "2")]
    pub index: u32,
    #[prost(message, required, tag = "3")]
    pub limit: LimitSpec,
    /// Whether this is the attempt's first request for a step. The attempt then learns of all permits that its steps
    /// hold already.
    #[prost(bool, tag = "4")]
    pub is_first: bool,
    /// Whether the attempt that made an `ACQUIRE` also journals those for a limit of 0. Since level 13.
    #[prost(bool, tag = "6")]
    pub allows_zero: bool,
}

/// A payload of [`crate::protocol::Code::STEP_PERMITTED`] that refuses a step's request. Since level 13.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StepRefusal {
    #[prost(uint32, tag = "1")]
    pub completion: u32,
    /// `None` if the payload is a [`PermitRequest`].
    #[prost(message, optional, tag = "5")]
    pub failure: Option<Failure>,
}

/// The payload of [`crate::protocol::Code::STEP_RELEASE`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StepRelease {
    #[prost(uint32, tag = "1")]
    pub completion: u32,
    /// Whether the step has only started, so that it keeps its permits of concurrency limits.
    #[prost(bool, tag = "2")]
    pub rates_only: bool,
    /// Whether the step has not started, so that its permits of rate limits are free at once. Since level 13.
    #[prost(bool, tag = "4")]
    pub is_unused: bool,
}

/// The limit that today's code names for a journaled `ACQUIRE`. Since level 13.
///
/// It is a payload of [`crate::protocol::Code::STEP_RELEASE`], which older rules ignore for a completion that is not a
/// step's.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AcquireChange {
    #[prost(uint32, tag = "1")]
    pub completion: u32,
    /// `None` if the code no longer acquires a permit here.
    #[prost(message, optional, tag = "3")]
    pub limit: Option<LimitSpec>,
    /// Whether the code has made the request, and has since dropped it or returned its permit.
    #[prost(bool, tag = "5")]
    pub is_withdrawn: bool,
}

/// A permit that an invocation holds or waits for.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PermitClaim {
    #[prost(message, required, tag = "1")]
    pub request: PermitRequest,
    /// Distinguishes the claims of one invocation id, so that a late grant never counts for a newer claim.
    #[prost(uint64, tag = "2")]
    pub ticket: u64,
    /// Whether a step claims it. It then ends with the attempt, unless the attempt suspends to wait for it.
    #[prost(bool, tag = "3")]
    pub for_step: bool,
    #[prost(bool, tag = "4")]
    pub granted: bool,
    /// Log time of the request, or 0 before level 16.
    #[prost(uint64, tag = "5")]
    pub since: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum PermitAction {
    /// Joins the queue. From level 13 on, a repeated request only repeats its grant.
    Request = 0,
    /// Returns a permit, or leaves the queue.
    Release = 1,
    Grant = 2,
    /// Changes the numbers of the limit, and keeps the claimant's place. Since level 13.
    Update = 3,
    /// Like `Release`, for a permit that was not used: a rate limit frees it at once. Since level 13.
    Withdraw = 4,
}

/// A message between the partitions of an invocation and of a limit.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PermitMessage {
    #[prost(enumeration = "PermitAction", tag = "1")]
    pub action: i32,
    #[prost(message, required, tag = "2")]
    pub limit: LimitSpec,
    #[prost(message, required, tag = "3")]
    pub claimant: Claimant,
}

impl PermitMessage {
    /// Returns the destination, or `None` if the message is malformed.
    #[must_use]
    pub fn partition_key(&self) -> Option<PartitionKey> {
        let claimant = self.claimant.id()?.partition_key;
        Some(if self.action() == PermitAction::Grant { claimant } else { self.limit.partition_key() })
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Claimant {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
    /// As [`PermitClaim::ticket`].
    #[prost(uint64, tag = "2")]
    pub ticket: u64,
}

impl Claimant {
    #[must_use]
    pub fn id(&self) -> Option<InvocationId> {
        InvocationId::from_bytes(&self.invocation)
    }
}

/// A limit that is in use. The row is removed once all counts are zero.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LimitRow {
    #[prost(uint32, tag = "1")]
    pub max: u32,
    /// As [`LimitSpec::per_ms`].
    #[prost(uint64, tag = "2")]
    pub per_ms: u64,
    #[prost(uint32, tag = "3")]
    pub held: u32,
    /// Returned permits that are not free yet. Each has an entry in the expiry index.
    #[prost(uint32, tag = "4")]
    pub cooling: u32,
    #[prost(uint64, tag = "5")]
    pub waiting: u64,
    /// The queue has no position below this one. Claimants that left it leave holes.
    #[prost(uint64, tag = "6")]
    pub head: u64,
    /// The position of the next claimant.
    #[prost(uint64, tag = "7")]
    pub tail: u64,
    /// Since level 13.
    #[prost(message, optional, tag = "8")]
    pub inherited: Option<InheritedPermits>,
    /// Whether [`LimitId::alias`] has a row. This and the next fields exist since level 14.
    #[prost(bool, tag = "9")]
    pub has_alias: bool,
    /// Whether the tenant has an erased key as a word, and no request has followed the erasure.
    #[prost(bool, tag = "10")]
    pub is_erased: bool,
    /// In the row of an alias, the tenant whose row has the counts. Empty if this row has them.
    #[prost(string, tag = "11")]
    pub alias_of: String,
    /// Whether the limit has rows in [`crate::table::TenantWords`].
    #[prost(bool, tag = "12")]
    pub has_words: bool,
}

/// The permits that a backlog had used when its period changed. They count as cooling, and one expiry frees them all.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct InheritedPermits {
    /// The number of the expiry.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(uint32, tag = "2")]
    pub permits: u32,
}

/// The key of [`crate::table::Permits`]. Holders sort before waiters, so they can be listed without a long scan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PermitKey {
    pub limit: LimitId,
    pub is_waiting: bool,
    pub invocation: InvocationId,
    pub ticket: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PermitRow {
    /// The position in the queue.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// Log time of the request, or of the grant.
    #[prost(uint64, tag = "2")]
    pub since: u64,
}
