//! Builds frames for other nodes and handles their frames.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::codec;
use abide_model::command::{Body, Command};
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::limits::{COMMAND_BYTES_MAX, ENTRY_BYTES_SOFT_MAX};
use abide_partition::{Bounds, Dropped, Input, Message};
use abide_storage::{LogStore, StateStore};
use bytes::Bytes;
use prost::Message as _;

use super::{Driver, Fatal, PeerInput};
use crate::cluster::wire::{Frame, FullStatus, GroupChange, NodeStatus, Proposal, RaftMessage};
use crate::cluster::{Cluster, FrameSender, Route, node_of};

/// Estimated size of a message without its entries, in bytes.
const HEAD_BYTES: usize = 64;

// The transport drops oversized frames, and the sender would retry forever. A frame holds at most one large entry: one command
// and the data batched before it. The node's status and the framing take less than 2 MiB.
const _: () =
    assert!(COMMAND_BYTES_MAX + ENTRY_BYTES_SOFT_MAX + Bounds::REAL.window + (2 << 20) <= abide_peer::FRAME_BYTES_MAX);

/// Gathers what goes to each node, so that one frame carries it.
pub(super) struct Outgoing {
    post: Option<Arc<dyn FrameSender>>,
    frames: BTreeMap<NodeId, Open>,
    /// Bytes of messages and commands that may share a frame. One that is larger has a frame of its own.
    window: usize,
}

/// A frame that is being filled.
#[derive(Default)]
struct Open {
    frame: Frame,
    bytes: usize,
}

impl Outgoing {
    pub(super) fn new(post: Option<Arc<dyn FrameSender>>, window: usize) -> Self {
        Self { post, frames: BTreeMap::new(), window }
    }

    /// A message between replicas.
    pub(super) fn letter(&mut self, partition: PartitionId, message: Message) {
        let (to, bytes) = (node_of(message.to), HEAD_BYTES + message.data_bytes());
        self.room(to, bytes).letters.push(RaftMessage { partition: partition.0, message: Some(message) });
    }

    /// Sends a command to a partition's leader on another node. Drops it if there is no leader, because the sender retries.
    pub(super) fn propose(&mut self, cluster: &Cluster, partition: PartitionId, body: Body) {
        if let Route::There(node) = cluster.route(partition) {
            let command = Command::new(body);
            let bytes = command.encoded_len();
            let proposal = Proposal { partition: partition.0, command: Some(command) };
            self.room(node, bytes).proposals.push(proposal);
        }
    }

    pub(super) fn status(&mut self, to: NodeId, status: NodeStatus) {
        self.room(to, 0).status = Some(status);
    }

    /// Returns the outgoing queues that were recently full.
    pub(super) fn full(&self) -> Vec<FullStatus> {
        self.post.as_ref().map(|post| post.full()).unwrap_or_default()
    }

    pub(super) fn flush(&mut self) {
        for (to, open) in std::mem::take(&mut self.frames) {
            self.send(to, &open.frame);
        }
    }

    /// Returns a frame with room for `bytes`. Sends the open frame first if they do not fit.
    fn room(&mut self, to: NodeId, bytes: usize) -> &mut Frame {
        let is_full = |open: &Open| open.bytes > 0 && open.bytes + bytes > self.window;
        if self.frames.get(&to).is_some_and(is_full)
            && let Some(full) = self.frames.remove(&to)
        {
            self.send(to, &full.frame);
        }
        let open = self.frames.entry(to).or_default();
        open.bytes += bytes;
        &mut open.frame
    }

    fn send(&self, to: NodeId, frame: &Frame) {
        if let Some(post) = &self.post {
            post.send(to, codec::encode(frame));
        }
    }
}

/// Decodes a frame from another node. Logs and drops an undecodable frame, which an incompatible build may send.
pub(crate) fn decode_frame(from: NodeId, bytes: &Bytes) -> Vec<PeerInput> {
    let frame: Frame = match codec::decode("a frame", bytes) {
        Ok(frame) => frame,
        Err(error) => {
            tracing::warn!(%from, %error, "a frame is not understood");
            return Vec::new();
        }
    };
    let mut inputs = Vec::with_capacity(frame.letters.len());
    for letter in frame.letters {
        if let Some(message) = letter.message {
            // A node speaks for its own replicas only.
            if node_of(message.from) == from {
                inputs.push(PeerInput::RaftMessage {
                    partition: PartitionId(letter.partition),
                    message: Box::new(message),
                });
            }
        }
    }
    for proposal in frame.proposals {
        // Only what one partition's leader tells another's: everything else comes with an answer.
        if let Some(command) = proposal.command
            && matches!(command.body, Some(Body::Deliver(_) | Body::OutboxAck(_)))
        {
            let (partition, command) = (PartitionId(proposal.partition), Box::new(command));
            inputs.push(PeerInput::Propose { partition, command });
        }
    }
    inputs.extend(frame.wishes.into_iter().map(PeerInput::GroupChange));
    inputs.extend(frame.status.map(|status| PeerInput::Status { from, status: Box::new(status) }));
    inputs
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Something of another node.
    pub(super) fn peer(&mut self, input: PeerInput) -> Result<(), Fatal> {
        match input {
            PeerInput::RaftMessage { partition, message } => self.letter(partition, message),
            // It is made again; meanwhile it would only wait.
            PeerInput::Propose { .. } if self.is_stuck() || self.is_flooded() => Ok(()),
            PeerInput::Propose { partition, command } => self.propose(partition, *command),
            PeerInput::GroupChange(wish) => self.wish(wish),
            PeerInput::Status { from, status } => {
                let cut = status.cut;
                self.cluster.told(from, *status);
                self.hear_of_cut(cut)
            }
            PeerInput::Disconnected(node) => self.disconnected(node),
            PeerInput::BeginRestore { partition, replica, ready } => {
                // If the receiver is gone, the restore is cleaned up like any interrupted one.
                let _ = ready.send(self.begin_restore(partition, replica)?);
                Ok(())
            }
            PeerInput::Cut { number } => self.hear_of_cut(number),
        }
    }

    fn letter(&mut self, partition: PartitionId, message: Box<Message>) -> Result<(), Fatal> {
        if self.host_replica(partition, ReplicaId::from_u64(message.to))? {
            self.hear(partition, &message);
            if !message.entries.is_empty() && !self.takes_entries(partition) {
                // Heartbeats still pass, so no election starts, and the leader sends the entries again.
                self.metrics.message_dropped(Dropped::Full);
                return Ok(());
            }
            self.handle(partition, Input::Receive(message))?;
        }
        Ok(())
    }

    /// Returns whether this node has room for more entries of a partition that it follows. Meta is small and always has room.
    fn takes_entries(&self, partition: PartitionId) -> bool {
        // A replica that the quorum needs goes on, so that purges commit. New invocations are refused meanwhile.
        let saves_space = self.cluster.space().is_critical()
            && self.cluster.full_voter(&self.slots[&partition].partition.members()).is_none();
        partition == PartitionId::META || !(saves_space || self.is_flooded())
    }

    /// Carries out a wish about a group that this node leads.
    pub(super) fn wish(&mut self, wish: GroupChange) -> Result<(), Fatal> {
        let partition = PartitionId(wish.partition);
        if !self.leads(partition) {
            return Ok(());
        }
        let GroupChange { voters, learners, transfer_to, .. } = wish;
        if transfer_to > 0 {
            self.handle(partition, Input::Transfer { replica: transfer_to })
        } else {
            self.handle(partition, Input::ChangeMembers { voters, learners })
        }
    }

    /// Messages to a node are lost: its replicas are probed from now on.
    fn disconnected(&mut self, node: NodeId) -> Result<(), Fatal> {
        for id in self.hosted() {
            let members = self.slots[&id].partition.members();
            for replica in members.all().into_iter().filter(|replica| node_of(*replica) == node) {
                self.handle(id, Input::Unreachable { replica })?;
                self.handle(id, Input::LeaderGone { replica })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use abide_model::command::{Deliver, Invoke, OutboxBody, OutboxMessage};
    use abide_partition::WireEntry;

    use super::*;

    #[derive(Default)]
    struct Sent(Mutex<Vec<Bytes>>);

    impl FrameSender for Sent {
        fn send(&self, _: NodeId, frame: Bytes) {
            self.0.lock().unwrap().push(frame);
        }
    }

    fn message(bytes: usize) -> Message {
        let entry = WireEntry { data: vec![0; bytes].into(), ..WireEntry::default() };
        Message { to: ReplicaId::first(NodeId(2)).to_u64(), entries: vec![entry], ..Message::default() }
    }

    fn delivery(bytes: usize) -> Body {
        let invoke = Invoke { input: vec![0; bytes].into(), ..Invoke::default() };
        let messages = vec![OutboxMessage::new(OutboxBody::Invoke(Box::new(invoke)))];
        Body::Deliver(Deliver { from: 0, first: 1, messages, cut: 0 })
    }

    /// Messages between partitions were not counted: once 32 MiB of them waited for a node, none ever arrived.
    #[test]
    fn no_frame_is_too_large_whatever_waits() {
        let sent = Arc::new(Sent::default());
        let mut outgoing = Outgoing::new(Some(Arc::clone(&sent) as Arc<dyn FrameSender>), Bounds::REAL.window);
        let cluster = Cluster::new(NodeId(1));
        cluster.leads(PartitionId(0), 1, Some(NodeId(2)));
        let largest = COMMAND_BYTES_MAX + ENTRY_BYTES_SOFT_MAX;
        for bytes in [600 << 10, largest, 10, 600 << 10, 600 << 10] {
            outgoing.letter(PartitionId(0), message(bytes));
            outgoing.propose(&cluster, PartitionId(0), delivery(bytes.min(COMMAND_BYTES_MAX)));
        }
        outgoing.status(NodeId(2), NodeStatus::default());
        outgoing.flush();
        let frames = std::mem::take(&mut *sent.0.lock().unwrap());
        assert!(frames.iter().all(|frame| frame.len() <= abide_peer::FRAME_BYTES_MAX));
        let inputs: Vec<_> = frames.iter().map(decode).collect();
        assert_eq!(inputs.iter().map(|frame| frame.letters.len()).sum::<usize>(), 5);
        assert_eq!(inputs.iter().map(|frame| frame.proposals.len()).sum::<usize>(), 5);
        assert!(inputs.last().unwrap().status.is_some() && frames.len() < 10, "small ones share a frame");
        outgoing.flush();
        assert!(sent.0.lock().unwrap().is_empty());
    }

    fn decode(frame: &Bytes) -> Frame {
        codec::decode("a frame", frame).unwrap()
    }
}
