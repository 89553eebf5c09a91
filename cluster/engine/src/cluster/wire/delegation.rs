//! Messages between a leader and the node that runs an attempt for it ([`crate::transport::delegation`]).

use std::collections::BTreeMap;

use abide_host::StartAttempt;
use abide_model::collection::CollectionChange;
use abide_model::command::{Command, Target};
use abide_model::effect::Work;
use abide_model::id::{InvocationId, NodeId, PartitionId};
use abide_model::protocol::{Failure, Header};
use abide_model::table::JournalRow;
use abide_sdk::host::Weight;
use bytes::Bytes;
use prost::Message;

/// A version of a service's code that a node has.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CodeStatus {
    #[prost(string, tag = "1")]
    pub service: String,
    /// The version; empty for code without versions.
    #[prost(string, tag = "2")]
    pub version: String,
    /// Whether the node starts new invocations on this version.
    #[prost(bool, tag = "3")]
    pub current: bool,
}

/// An attempt with all inputs that the delegate needs.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WireAttempt {
    /// The node that leads its partition.
    #[prost(uint32, tag = "1")]
    pub(crate) delegator: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) partition: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) id: Bytes,
    #[prost(message, optional, tag = "4")]
    pub(crate) target: Option<Target>,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) input: Bytes,
    #[prost(message, repeated, tag = "6")]
    pub(crate) headers: Vec<Header>,
    /// Failed attempts, for the retry policy.
    #[prost(uint32, tag = "7")]
    pub(crate) work_failures: u32,
    #[prost(uint64, tag = "8")]
    pub(crate) incarnation: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) term: u64,
    #[prost(uint32, tag = "10")]
    pub(crate) attempt: u32,
    #[prost(string, optional, tag = "11")]
    pub(crate) version: Option<String>,
    /// Failed attempts since the last stored entry.
    #[prost(uint32, tag = "12")]
    pub(crate) failures: u32,
    #[prost(message, repeated, tag = "13")]
    pub(crate) journal: Vec<JournalRow>,
    #[prost(btree_map = "string, bytes", tag = "14")]
    pub(crate) fields: BTreeMap<String, Bytes>,
    #[prost(bool, tag = "15")]
    pub(crate) awaited: bool,
    #[prost(message, optional, tag = "16")]
    pub(crate) last_failure: Option<Failure>,
    /// The collections of the object, each as the change that would create it.
    #[prost(message, repeated, tag = "17")]
    pub(crate) collections: Vec<CollectionChange>,
    /// Whether `collections` omits the entries, which the delegate reads from its own replica.
    #[prost(bool, tag = "18")]
    pub(crate) entries_in_replica: bool,
    /// The oldest version of the object that a shared flow accepts from that replica.
    #[prost(uint64, tag = "19")]
    pub(crate) replica_version_min: u64,
    #[prost(message, optional, boxed, tag = "25")]
    pub(crate) retries: Option<Box<abide_model::retries::StepRetries>>,
    #[prost(fixed64, tag = "26")]
    pub(crate) life: u64,
    #[prost(uint32, tag = "27")]
    pub(crate) handled_len: u32,
    #[prost(fixed64, tag = "40")]
    pub(crate) random_secret: u64,
    #[prost(uint32, tag = "28")]
    pub(crate) lost_len: u32,
    #[prost(uint32, tag = "29")]
    pub(crate) level: u32,
}

/// Events for one attempt that the receiver runs, in log order.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AttemptEvents {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) id: Bytes,
    #[prost(uint32, tag = "2")]
    pub(crate) attempt: u32,
    #[prost(message, repeated, tag = "3")]
    pub(crate) events: Vec<WireAttemptEvent>,
    #[prost(message, optional, tag = "4")]
    pub(crate) version: Option<DelegatedVersion>,
}

/// A new version of a shared flow's object. The flow must have it before it receives further events.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DelegatedVersion {
    /// Replaces the other fields if the delegate has a replica: the log index which that replica must have applied.
    #[prost(uint64, optional, tag = "1")]
    pub(crate) applied: Option<u64>,
    #[prost(btree_map = "string, bytes", tag = "2")]
    pub(crate) fields: BTreeMap<String, Bytes>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) collections: Vec<CollectionChange>,
}

/// A journal entry that the machine appended. Without an entry, it reports that the attempt's own entry is durable.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireAttemptEvent {
    #[prost(uint32, tag = "1")]
    pub(crate) index: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) entry: Option<JournalRow>,
    /// Replaces the other fields: the attempt must end.
    #[prost(enumeration = "abide_model::handover::DrainMode", optional, tag = "3")]
    pub(crate) drain_mode: Option<i32>,
}

/// Commands of a delegated attempt, for the log of its partition.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AttemptCommands {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) id: Bytes,
    #[prost(uint32, tag = "3")]
    pub(crate) attempt: u32,
    #[prost(message, repeated, tag = "4")]
    pub(crate) commands: Vec<Command>,
}

impl WireAttempt {
    pub(crate) fn new(delegator: NodeId, start: StartAttempt) -> Self {
        // The object is derived from the target. The idempotency key is omitted: only deployments need it, and every
        // node reaches them directly.
        let StartAttempt { partition, work, term, attempt, version, failures, journal, fields, .. } = start;
        let Work { id, target, input, headers, failures: work_failures, incarnation, awaited, random_secret } = work;
        Self {
            delegator: delegator.0,
            partition: partition.0,
            id: Bytes::copy_from_slice(&id.to_bytes()),
            target: Some(target),
            input,
            headers,
            work_failures,
            last_failure: start.last_failure,
            retries: start.retries,
            life: start.life,
            handled_len: start.handled_len,
            lost_len: start.lost_len,
            level: start.level,
            collections: Vec::new(),
            entries_in_replica: false,
            replica_version_min: 0,
            incarnation,
            awaited,
            random_secret,
            term,
            attempt,
            version,
            failures,
            journal,
            fields,
        }
    }

    /// Returns `None` if the message is malformed.
    pub(crate) fn read(self) -> Option<StartAttempt> {
        let Self {
            partition,
            target,
            input,
            headers,
            incarnation,
            term,
            attempt,
            version,
            failures,
            journal,
            fields,
            ..
        } = self;
        let id = InvocationId::from_bytes(&self.id)?;
        let target = target?;
        let object = target.object();
        let work = Work {
            id,
            target,
            input,
            headers,
            failures: self.work_failures,
            incarnation,
            awaited: self.awaited,
            random_secret: self.random_secret,
        };
        let partition = PartitionId(partition);
        let idempotency_key = None;
        let weight = Weight::default();
        Some(StartAttempt {
            collections: None,
            latest: None,
            stored: None,
            last_failure: self.last_failure,
            retries: self.retries,
            life: self.life,
            handled_len: self.handled_len,
            lost_len: self.lost_len,
            level: self.level,
            partition,
            work,
            object,
            term,
            attempt,
            version,
            failures,
            journal,
            fields,
            idempotency_key,
            weight,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_model::codec;
    use abide_model::command::{Access, Form};
    use abide_model::id::PartitionKey;

    #[test]
    fn attempt_round_trips() {
        let target = Target {
            service: "Order".into(),
            key: Some("k".into()),
            handler: "ship".into(),
            access: Access::Exclusive as i32,
            form: Form::Flow as i32,
            ..Target::default()
        };
        let id = InvocationId { partition_key: PartitionKey(1), unique: 2 };
        let header = Header { key: "a".into(), value: "b".into() };
        let entry = JournalRow { code: 7, payload: "x".into(), appended_at: 9, took_ms: 0 };
        let start = StartAttempt {
            collections: None,
            latest: None,
            stored: None,
            partition: PartitionId(3),
            object: target.object(),
            work: Work {
                id,
                target,
                input: "in".into(),
                headers: vec![header],
                failures: 4,
                incarnation: 5,
                awaited: true,
                random_secret: 8,
            },
            term: 6,
            attempt: 7,
            version: Some("1".into()),
            failures: 8,
            last_failure: Some(Failure::new(500, "down")),
            retries: Some(Box::default()),
            life: 9,
            handled_len: 10,
            lost_len: 11,
            level: 12,
            journal: vec![entry],
            fields: [("total".to_owned(), Bytes::from_static(b"100"))].into(),
            idempotency_key: None,
            weight: Weight::default(),
        };
        let wire = WireAttempt::new(NodeId(2), start.clone());
        let read: WireAttempt = codec::decode("an attempt", &codec::encode(&wire)).unwrap();
        assert_eq!((read.delegator, read.read()), (2, Some(start)));
        assert_eq!(WireAttempt::default().read(), None);
    }

    #[test]
    fn delegation_messages_are_golden() {
        let wire = WireAttempt {
            delegator: 1,
            partition: 2,
            term: 3,
            attempt: 4,
            version: Some("v".into()),
            failures: 5,
            ..WireAttempt::default()
        };
        assert_eq!(codec::encode(&wire), [1, 8, 1, 16, 2, 72, 3, 80, 4, 90, 1, b'v', 96, 5][..]);
        let events = AttemptEvents {
            attempt: 1,
            events: vec![WireAttemptEvent { index: 2, ..WireAttemptEvent::default() }],
            ..AttemptEvents::default()
        };
        assert_eq!(codec::encode(&events), [1, 16, 1, 26, 2, 8, 2][..]);
        let commands = AttemptCommands { partition: 1, attempt: 2, ..AttemptCommands::default() };
        assert_eq!(codec::encode(&commands), [1, 8, 1, 24, 2][..]);
        let code = CodeStatus { service: "S".into(), version: "1".into(), current: true };
        assert_eq!(codec::encode(&code), [1, 10, 1, b'S', 18, 1, b'1', 24, 1][..]);
    }
}
