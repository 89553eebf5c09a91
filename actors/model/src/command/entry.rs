//! The encoding of a raft entry whose commands were already measured.

use prost::Message;

use super::{Body, Command, Entry};

/// The protobuf key of [`Entry::commands`]: field 2, with a length.
const COMMAND_KEY: u8 = 2 << 3 | 2;
const TURN_KEY: u8 = 4 << 3 | 2;
const APPEND_KEY: u8 = 5 << 3 | 2;
/// Bytes of a command's key and length, at most.
const COMMAND_PREFIX_BYTES_MAX: usize = 6;

impl Entry {
    /// Returns the same bytes as [`crate::codec::encode_as`], given the encoded length of each command.
    ///
    /// The derived encoder would measure every command twice more, which is a twentieth of a turn's work.
    ///
    /// # Panics
    /// If the numbers of commands and lengths differ.
    #[must_use]
    pub fn encode_measured(&self, version: u8, lengths: &[usize]) -> Vec<u8> {
        let Self { proposed_at, ref commands, cut, quotas, date } = *self;
        assert_eq!(commands.len(), lengths.len(), "each command has one length");
        // Protobuf messages concatenate, and default values take no bytes.
        let head = Self { proposed_at, ..Self::default() };
        let tail = Self { cut, quotas, date, ..Self::default() };
        let command_bytes: usize = lengths.iter().map(|length| COMMAND_PREFIX_BYTES_MAX + length).sum();
        let mut bytes = Vec::with_capacity(1 + head.encoded_len() + command_bytes + tail.encoded_len());
        bytes.push(version);
        head.encode_raw(&mut bytes);
        for (command, &length) in commands.iter().zip(lengths) {
            bytes.push(COMMAND_KEY);
            prost::encode_length_delimiter(length, &mut bytes).expect("a vector grows");
            let start = bytes.len();
            match &command.body {
                Some(Body::Turn(turn)) => command.encode_with_body(TURN_KEY, turn, length, &mut bytes),
                Some(Body::Append(append)) => command.encode_with_body(APPEND_KEY, append, length, &mut bytes),
                _ => command.encode_raw(&mut bytes),
            }
            assert_eq!(bytes.len() - start, length, "a wrong length would make the entry unreadable");
        }
        tail.encode_raw(&mut bytes);
        bytes
    }
}

impl Command {
    /// Encodes a command of `length` bytes without measuring its body again.
    fn encode_with_body(&self, key: u8, body: &impl Message, length: usize, bytes: &mut Vec<u8>) {
        let end = bytes.len() + length;
        Self { request: self.request, body: None }.encode_raw(bytes);
        bytes.push(key);
        // The rest holds the body and its length, whose own size depends on the body's.
        let rest = end - bytes.len();
        let body_length = (0..rest).rev().find(|&body| body + prost::length_delimiter_len(body) == rest);
        prost::encode_length_delimiter(body_length.expect("the command was measured"), bytes).expect("a vector grows");
        body.encode_raw(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::command::{Append, Turn};
    use crate::quota::Quotas;

    #[test]
    fn measured_entry_has_the_bytes_of_the_derived_encoder() {
        let turn = |bytes| Command::new(Body::Turn(Turn { id: vec![7; bytes].into(), ..Turn::default() }));
        let append = Command::new(Body::Append(Append { id: vec![7; 20].into(), ..Append::default() }));
        let mut commands = vec![Command::default(), append, Command { request: 300, ..turn(70_000) }];
        // A length takes another byte from 128 and from 16,384.
        commands.extend((0..140).chain(16_370..16_390).map(turn));
        let full = Entry { proposed_at: 1 << 40, commands, cut: 3, quotas: Some(Quotas::IMPLIED), date: 1 << 39 };
        for entry in [Entry::default(), full] {
            let lengths: Vec<_> = entry.commands.iter().map(Command::encoded_len).collect();
            assert_eq!(entry.encode_measured(codec::newest(), &lengths), codec::encode_as(codec::newest(), &entry));
        }
    }
}
