//! The rows and commands of access control: tokens and the audit log. They exist only in the meta group, from level 11
//! on. Times are in ms since the Unix epoch.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::id::NodeId;
use crate::table::{AccessPolicy, Table as _};
use crate::view::ReadError;

/// Maximum number of tokens that operators may create. Every node holds all tokens in memory.
pub const TOKENS_MAX: usize = 1_000;
/// Number of hashes in [`AccessRow::revoked`].
pub const REVOKED_MAX: usize = 128;
/// Number of users in [`AccessRow::sign_outs`].
pub const SIGNED_OUT_USERS_MAX: usize = 1_000;
/// Number of sessions in [`UserSignOuts::sessions`].
pub const USER_SIGN_OUTS_MAX: usize = 16;
/// Time for which the sign-outs of a user are kept after the latest one: the longest session, and an hour for clocks.
pub const SIGN_OUT_RETENTION_MS: u64 = 13 * 60 * 60 * 1000;
/// Time for which the audit log keeps an entry: 90 days.
pub const AUDIT_RETENTION_MS: u64 = 90 * 24 * 60 * 60 * 1000;
/// Maximum number of entries in one [`AuditBatch`].
pub const AUDIT_BATCH_MAX: usize = 256;
/// Number of entries in [`AuditBoundsRow::unfinished`]. The end of an older request becomes a second entry.
pub const AUDIT_UNFINISHED_MAX: usize = 1_024;

/// Returns the name of the token in a node's `admin-token` file.
#[must_use]
pub fn node_token_name(node: NodeId) -> String {
    format!("admin-{node}")
}

/// Returns the value of a row of the meta group without the session key, whose holder can act as any user.
///
/// # Errors
/// Fails if the access policy does not decode.
pub fn without_session_key(key: &[u8], value: Bytes) -> Result<Bytes, ReadError> {
    if key != [AccessPolicy::TAG] {
        return Ok(value);
    }
    let policy = AccessRow { session_key: Vec::new(), ..AccessPolicy::decode_value(&value)? };
    Ok(AccessPolicy::encode_value(&policy))
}

impl AccessCommand {
    /// Removes the session key, as [`without_session_key`] does for a row. Returns whether the command had one.
    pub fn remove_session_key(&mut self) -> bool {
        match &mut self.action {
            Some(AccessAction::Install(InstallToken { session_key: key, .. }))
            | Some(AccessAction::RotateKey(SessionKeyRotation { key, .. })) => !std::mem::take(key).is_empty(),
            _ => false,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccessRow {
    /// Whether every node requires tokens.
    #[prost(bool, tag = "1")]
    pub required: bool,
    /// Grows with each change of this row or of the set of tokens.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The key that encrypts query tokens and the cookies of the web UI. Snapshots omit it.
    #[prost(bytes = "vec", tag = "3")]
    pub session_key: Vec<u8>,
    /// The hash of each node's `admin-token` file. It outlives a revocation, so a restart does not revive the token.
    #[prost(btree_map = "uint32, bytes", tag = "4")]
    pub installed: BTreeMap<u32, Vec<u8>>,
    /// The hashes of the latest revoked tokens. Nodes refuse them without consulting a quorum.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub revoked: Vec<Vec<u8>>,
    /// The sign-outs from the web UI, by [`EndSession::user`]. Since level 13.
    #[prost(btree_map = "fixed64, message", tag = "6")]
    pub sign_outs: BTreeMap<u64, UserSignOuts>,
    /// Counts the session keys since level 14. Snapshots may contain a key of generation 0.
    #[prost(uint64, tag = "7")]
    pub key_generation: u64,
    /// All sessions with an earlier start have ended. Since level 14.
    #[prost(uint64, tag = "8")]
    pub sessions_since: u64,
}

impl AccessRow {
    /// Returns whether a file with this hash was installed or revoked before, and so yields no new token.
    #[must_use]
    pub fn knows(&self, hash: &[u8]) -> bool {
        self.installed.values().chain(&self.revoked).any(|known| known == hash)
    }

    #[must_use]
    pub fn has_ended(&self, session: &EndSession) -> bool {
        let user = self.sign_outs.get(&session.user);
        session.started_at < self.earliest_start(session.user)
            || user.is_some_and(|user| user.sessions.contains_key(&session.id))
    }

    /// Returns the time before which all sessions of `user` have ended.
    #[must_use]
    pub fn earliest_start(&self, user: u64) -> u64 {
        self.sign_outs.get(&user).map_or(0, |user| user.since).max(self.sessions_since)
    }
}

/// The sessions of one user that have signed out.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserSignOuts {
    /// The starts of the sessions, by id.
    #[prost(btree_map = "fixed64, uint64", tag = "1")]
    pub sessions: BTreeMap<u64, u64>,
    /// The user's sessions with an earlier start have ended. It rises when the oldest of `sessions` is dropped.
    #[prost(uint64, tag = "2")]
    pub since: u64,
    /// The time of the latest sign-out, in ms since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub latest_at: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct TokenRow {
    /// The SHA-256 hash of the secret.
    #[prost(bytes = "vec", tag = "1")]
    pub hash: Vec<u8>,
    #[prost(string, tag = "2")]
    pub role: String,
    #[prost(string, repeated, tag = "3")]
    pub claims: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub services: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub key_prefixes: Vec<String>,
    #[prost(uint64, tag = "6")]
    pub created_at: u64,
    #[prost(string, optional, tag = "7")]
    pub created_by: Option<String>,
    #[prost(uint64, optional, tag = "8")]
    pub expires_at: Option<u64>,
    #[prost(uint64, optional, tag = "9")]
    pub last_used_at: Option<u64>,
}

/// A part of the audit log with its own capacity, so that callers cannot displace the entries of higher roles. The
/// numbers are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum AuditClass {
    /// Changes that need the role `admin`.
    Administration = 0,
    /// Other changes.
    Operation = 1,
    /// Reads of payloads, and refusals of verified callers.
    Access = 2,
    /// Refusals of requests without a valid token.
    Anonymous = 3,
}

impl AuditClass {
    pub const ALL: [Self; 4] = [Self::Administration, Self::Operation, Self::Access, Self::Anonymous];

    /// Returns the number of entries above which the oldest are dropped.
    #[must_use]
    pub fn capacity(self) -> u64 {
        match self {
            Self::Administration | Self::Access => 20_000,
            Self::Operation => 50_000,
            Self::Anonymous => 5_000,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct AuditRow {
    #[prost(enumeration = "AuditClass", tag = "1")]
    pub class: i32,
    #[prost(uint64, tag = "2")]
    pub time: u64,
    #[prost(string, optional, tag = "3")]
    pub name: Option<String>,
    #[prost(string, optional, tag = "4")]
    pub issuer: Option<String>,
    #[prost(string, optional, tag = "5")]
    pub role: Option<String>,
    #[prost(string, optional, tag = "6")]
    pub address: Option<String>,
    #[prost(uint32, tag = "7")]
    pub node: u32,
    #[prost(string, tag = "8")]
    pub method: String,
    #[prost(string, tag = "9")]
    pub path: String,
    #[prost(string, optional, tag = "10")]
    pub detail: Option<String>,
    #[prost(uint32, tag = "11")]
    pub status: u32,
    #[prost(uint32, tag = "12")]
    pub count: u32,
    /// In a batch, a random number that links the start of a change to its end, or the repeats of another request to
    /// each other. It is not stored in the entry.
    #[prost(fixed64, optional, tag = "13")]
    pub request: Option<u64>,
}

/// The entries of one class have the numbers `first..next`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditBoundsRow {
    #[prost(uint64, tag = "1")]
    pub first: u64,
    #[prost(uint64, tag = "2")]
    pub next: u64,
    /// The last [`AuditBatch::id`] of each node.
    #[prost(btree_map = "uint32, fixed64", tag = "3")]
    pub batches: BTreeMap<u32, u64>,
    /// The numbers of the entries that await their status or more repeats, by [`AuditRow::request`]. Since level 14.
    #[prost(btree_map = "fixed64, uint64", tag = "4")]
    pub unfinished: BTreeMap<u64, u64>,
}

/// A command of access control. Each is safe to repeat after an unknown outcome.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccessCommand {
    #[prost(oneof = "AccessAction", tags = "1, 2, 3, 4, 5, 6, 7, 10, 11")]
    pub action: Option<AccessAction>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum AccessAction {
    #[prost(message, tag = "1")]
    Install(InstallToken),
    /// Sets [`AccessRow::required`].
    #[prost(bool, tag = "2")]
    Require(bool),
    #[prost(message, tag = "3")]
    Create(CreateToken),
    /// Revokes the token with this hash.
    #[prost(bytes, tag = "4")]
    Revoke(Vec<u8>),
    #[prost(message, tag = "5")]
    Used(TokenUses),
    #[prost(message, tag = "6")]
    Audit(AuditBatch),
    /// Since level 13.
    #[prost(message, tag = "7")]
    EndSession(EndSession),
    /// Since level 13.
    #[prost(message, tag = "10")]
    Redact(AuditRedactions),
    /// Since level 14.
    #[prost(message, tag = "11")]
    RotateKey(SessionKeyRotation),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct SessionKeyRotation {
    /// The [`AccessRow::key_generation`] to replace, so that a late repeat cannot bring an old key back.
    #[prost(uint64, tag = "1")]
    pub replaces: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
}

/// Up to [`AUDIT_BATCH_MAX`] changes of audit entries.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditRedactions {
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<AuditRedaction>,
}

/// Replaces the texts of an audit entry that names an erased key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditRedaction {
    #[prost(enumeration = "AuditClass", tag = "1")]
    pub class: i32,
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(string, tag = "3")]
    pub path: String,
    #[prost(string, optional, tag = "4")]
    pub detail: Option<String>,
}

/// Ends a session of the web UI on every node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EndSession {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub started_at: u64,
    /// A hash of the user's name and issuer.
    #[prost(fixed64, tag = "3")]
    pub user: u64,
}

/// Registers a node's `admin-token` file in place of its previous one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InstallToken {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(message, required, tag = "2")]
    pub row: TokenRow,
    /// Becomes [`AccessRow::session_key`] if there is none yet.
    #[prost(bytes = "vec", tag = "3")]
    pub session_key: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct CreateToken {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub row: TokenRow,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct TokenUses {
    /// The time of the last use, by token name.
    #[prost(btree_map = "string, uint64", tag = "1")]
    pub times: BTreeMap<String, u64>,
}

/// Appends entries to the audit log and drops old ones.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditBatch {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// A random number that identifies repeats of this batch.
    #[prost(fixed64, tag = "2")]
    pub id: u64,
    /// The sender's time of day. Log time is unsuitable for expiry, because it stays ahead after a wrong clock.
    #[prost(uint64, tag = "3")]
    pub now: u64,
    #[prost(message, repeated, tag = "4")]
    pub entries: Vec<AuditRow>,
}
