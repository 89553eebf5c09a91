//! Records a flow's protocol version in its first command, because the version decides its random numbers.

use abide_model::protocol::RawMessage;
use prost::Message;

/// The first protocol version in which the node supplies the random seed. Later ones replay each other's journals.
pub(crate) const SEEDED: u32 = 6;

/// Fields that follow those of any command. Deployments never receive them.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ProtocolPin {
    #[prost(uint32, tag = "2010")]
    pub(crate) protocol: u32,
    /// The [`crate::Manifest::edition`] that supported it.
    #[prost(uint64, tag = "2011")]
    pub(crate) edition: u64,
}

impl ProtocolPin {
    pub(crate) fn of(entry: &RawMessage) -> Option<Self> {
        entry.code.is_command().then(|| entry.decode::<Self>().ok())?.filter(|pin| pin.protocol != 0)
    }

    pub(crate) fn add(self, command: &mut RawMessage) {
        command.payload = [&command.payload[..], &self.encode_to_vec()].concat().into();
    }

    pub(crate) fn remove(entry: &mut RawMessage) {
        if let Some(pin) = Self::of(entry).filter(|pin| entry.payload.ends_with(&pin.encode_to_vec())) {
            entry.payload.truncate(entry.payload.len() - pin.encoded_len());
        }
    }
}
