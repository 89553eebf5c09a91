//! Decodes the log entries that change a group's members.
//!
//! raft-rs encodes these entries with protobuf 2, whose decoder overflows the stack on deeply nested unknown fields
//! (RUSTSEC-2024-0437). Entries come from peers and from disk, so prost decodes them: it limits recursion.

use prost::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, EntryType};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfChangeError {
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    #[error("unknown membership change type {0}")]
    UnknownType(i32),
    #[error("unknown membership transition {0}")]
    UnknownTransition(i32),
}

/// The data of an `EntryConfChangeV2` entry.
#[derive(prost::Message)]
struct JointChange {
    #[prost(int32, tag = "1")]
    transition: i32,
    #[prost(message, repeated, tag = "2")]
    steps: Vec<MemberStep>,
}

#[derive(prost::Message)]
struct MemberStep {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    replica: u64,
}

/// The data of an `EntryConfChange` entry.
#[derive(prost::Message)]
struct SimpleChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    replica: u64,
}

pub(crate) fn decode(entry_type: EntryType, data: &[u8]) -> Result<ConfChangeV2, ConfChangeError> {
    let change = if entry_type == EntryType::EntryConfChangeV2 {
        JointChange::decode(data)?
    } else {
        let SimpleChange { kind, replica } = SimpleChange::decode(data)?;
        JointChange { transition: ConfChangeTransition::Auto as i32, steps: vec![MemberStep { kind, replica }] }
    };
    let transition = [ConfChangeTransition::Auto, ConfChangeTransition::Implicit, ConfChangeTransition::Explicit]
        .into_iter()
        .find(|known| *known as i32 == change.transition)
        .ok_or(ConfChangeError::UnknownTransition(change.transition))?;
    let changes = change.steps.iter().map(MemberStep::to_raft).collect::<Result<_, _>>()?;
    Ok(ConfChangeV2 { transition, changes, ..ConfChangeV2::default() })
}

impl MemberStep {
    fn to_raft(&self) -> Result<ConfChangeSingle, ConfChangeError> {
        let change_type = [ConfChangeType::AddNode, ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode]
            .into_iter()
            .find(|known| *known as i32 == self.kind)
            .ok_or(ConfChangeError::UnknownType(self.kind))?;
        Ok(ConfChangeSingle { change_type, node_id: self.replica, ..ConfChangeSingle::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: [u8; 18] = [8, 2, 18, 2, 16, 5, 18, 4, 8, 2, 16, 6, 18, 4, 8, 1, 16, 7];

    fn steps(change: &ConfChangeV2) -> Vec<(ConfChangeType, u64)> {
        change.changes.iter().map(|step| (step.change_type, step.node_id)).collect()
    }

    #[test]
    fn decode_stored_bytes_returns_the_change() {
        let joint = decode(EntryType::EntryConfChangeV2, &STORED).unwrap();
        assert_eq!(joint.transition, ConfChangeTransition::Explicit);
        let expected =
            [(ConfChangeType::AddNode, 5), (ConfChangeType::AddLearnerNode, 6), (ConfChangeType::RemoveNode, 7)];
        assert_eq!(steps(&joint), expected);

        assert!(decode(EntryType::EntryConfChangeV2, &[]).unwrap().leave_joint());
        let simple = decode(EntryType::EntryConfChange, &[16, 1, 24, 9]).unwrap();
        assert_eq!(steps(&simple), [(ConfChangeType::RemoveNode, 9)]);
    }

    /// Raft encodes these entries with generated code, so their bytes depend on our `protobuf-build`.
    #[test]
    fn change_encoded_by_raft_has_the_stored_bytes() {
        let joint = decode(EntryType::EntryConfChangeV2, &STORED).unwrap();
        assert_eq!(protobuf::Message::write_to_bytes(&joint).unwrap(), STORED);
    }

    #[test]
    fn decode_deeply_nested_unknown_fields_fails_without_overflow() {
        const START_GROUP_15: u8 = 15 << 3 | 3;
        for entry_type in [EntryType::EntryConfChange, EntryType::EntryConfChangeV2] {
            let error = decode(entry_type, &vec![START_GROUP_15; 1 << 20]).unwrap_err();
            assert!(error.to_string().contains("recursion limit"), "{error}");
        }
    }

    #[test]
    fn decode_unknown_numbers_fails() {
        assert_eq!(decode(EntryType::EntryConfChangeV2, &[8, 3]), Err(ConfChangeError::UnknownTransition(3)));
        assert_eq!(decode(EntryType::EntryConfChange, &[16, 3]), Err(ConfChangeError::UnknownType(3)));
    }
}
