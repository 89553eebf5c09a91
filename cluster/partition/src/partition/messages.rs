//! Messages between the replicas of a group.

use super::Partition;
use crate::guard::{self, Dropped, Receiver};
use crate::raft_log::RaftLog;
use crate::wire::{self, Message};
use crate::{Input, Output};

/// Maximum inputs queued during a write. Further messages are dropped, and raft resends them.
const WAITING_MAX: usize = 4096;

impl Partition {
    pub(super) fn receive(&mut self, message: Box<Message>) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(Input::Receive(message));
        } else {
            self.outputs.push_back(Output::Dropped(Dropped::Full));
        }
    }

    /// Passes a valid message to raft-rs. Its errors, such as an unknown peer, need no response.
    pub(super) fn step(&mut self, message: Message) {
        let log = &self.raft.raft.raft_log;
        let receiver = Receiver {
            replica: self.settings.replica,
            term: self.raft.raft.term,
            last: log.last_index(),
            committed: log.committed,
        };
        let checked = guard::check(&message, receiver, |index| term_at(log, index));
        let message = checked.and_then(|()| message.into_raft().ok_or(Dropped::Kind));
        match message {
            Ok(message) => drop(self.raft.step(message)),
            Err(dropped) => self.outputs.push_back(Output::Dropped(dropped)),
        }
    }

    pub(super) fn send(&mut self, messages: Vec<raft::eraftpb::Message>) {
        let append_bytes = self.settings.bounds.append;
        for mut message in messages {
            let log = &self.raft.raft.raft_log;
            wire::align_append(&mut message, |index| if index == 0 { Some(0) } else { term_at(log, index) });
            let Some(message) = Message::from_raft(message) else { continue };
            if message.snapshot.is_some() {
                self.outputs.push_back(Output::SendSnapshot(Box::new(message)));
            } else {
                message.split(append_bytes, |piece| self.outputs.push_back(Output::Send(Box::new(piece))));
            }
        }
    }
}

/// Returns `None` for trimmed entries, for which raft-rs reports term 0.
fn term_at(log: &raft::RaftLog<RaftLog>, index: u64) -> Option<u64> {
    log.term(index).ok().filter(|term| *term > 0)
}
