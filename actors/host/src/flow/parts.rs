//! Splits the messages that a flow produces between two awaits into commands that fit the log.

use abide_model::command::FlowMessage;
use abide_model::error::TOO_LARGE;
use abide_model::limits::{APPEND_HEAD_BYTES_MAX, COMMAND_BYTES_MAX, TURN_BYTES_MAX};
use abide_model::protocol::{Code, Failure};
use prost::Message as _;

/// Splits the messages into parts if they exceed [`TURN_BYTES_MAX`]. Messages that must apply atomically stay
/// together: a state change and the following command, or a step and its result.
///
/// # Errors
/// Returns the flow's failure if such a group is too large. A retry would produce the same group.
pub(super) fn parts(messages: Vec<FlowMessage>) -> Result<Vec<Vec<FlowMessage>>, Failure> {
    let total: usize = messages.iter().map(FlowMessage::encoded_len).sum();
    if total <= TURN_BYTES_MAX {
        return Ok(if messages.is_empty() { Vec::new() } else { vec![messages] });
    }
    let mut parts = Vec::<Vec<FlowMessage>>::new();
    let mut last_bytes = usize::MAX;
    for group in groups(messages) {
        let bytes: usize = group.iter().map(FlowMessage::encoded_len).sum();
        if bytes > COMMAND_BYTES_MAX - APPEND_HEAD_BYTES_MAX {
            return Err(too_large(bytes));
        }
        match parts.last_mut().filter(|_| last_bytes.saturating_add(bytes) <= TURN_BYTES_MAX) {
            Some(part) => {
                last_bytes += bytes;
                part.extend(group);
            }
            None => {
                last_bytes = bytes;
                parts.push(group);
            }
        }
    }
    Ok(parts)
}

/// Groups the messages that must apply atomically.
fn groups(messages: Vec<FlowMessage>) -> Vec<Vec<FlowMessage>> {
    let mut groups = vec![Vec::new()];
    for message in messages {
        let ends = !belongs_to_next(message.code());
        if let Some(group) = groups.last_mut() {
            group.push(message);
        }
        if ends {
            groups.push(Vec::new());
        }
    }
    groups.retain(|group| !group.is_empty());
    groups
}

fn belongs_to_next(code: Code) -> bool {
    matches!(
        code,
        Code::GET_EAGER_STATE
            | Code::GET_EAGER_STATE_KEYS
            | Code::WRITE_ENTRIES
            | Code::SET_STATE
            | Code::CLEAR_STATE
            | Code::CLEAR_ALL_STATE
            | Code::RUN
            | Code::OUTPUT
            | Code::STILL_WAITING
    )
}

fn too_large(bytes: usize) -> Failure {
    let text = format!(
        "a flow may record less than {COMMAND_BYTES_MAX} bytes of state and results between two awaits, not {bytes}"
    );
    Failure::coded(413, TOO_LARGE, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn cut(messages: &[(Code, usize)]) -> Result<Vec<Vec<(Code, usize)>>, u32> {
        let message = |(code, mib): &(Code, usize)| FlowMessage {
            code: u32::from(code.0),
            payload: vec![0; mib * MIB].into(),
            callee: None,
        };
        let parts = parts(messages.iter().map(message).collect()).map_err(|failure| failure.code)?;
        let read = |message: &FlowMessage| (message.code(), message.payload.len() / MIB);
        Ok(parts.iter().map(|part| part.iter().map(read).collect()).collect())
    }

    #[test]
    fn small_batch_is_one_part() {
        let messages = [(Code::SET_STATE, 4), (Code::ONE_WAY_CALL, 8), (Code::OUTPUT, 3), (Code::END, 0)];
        assert_eq!(cut(&messages), Ok(vec![messages.to_vec()]));
        assert_eq!(cut(&[]), Ok(vec![]));
    }

    #[test]
    fn atomic_group_is_not_split() {
        let messages = [(Code::ONE_WAY_CALL, 25), (Code::SET_STATE, 4), (Code::SET_STATE, 3), (Code::SLEEP, 2)];
        assert_eq!(cut(&messages), Ok(vec![messages[..1].to_vec(), messages[1..].to_vec()]));
        let steps =
            [(Code::RUN, 0), (Code::PROPOSE_RUN_COMPLETION, 30), (Code::RUN, 0), (Code::PROPOSE_RUN_COMPLETION, 9)];
        assert_eq!(cut(&steps), Ok(vec![steps[..2].to_vec(), steps[2..].to_vec()]));
        let open = [(Code::ONE_WAY_CALL, 8), (Code::SET_STATE, 4)];
        assert_eq!(cut(&open), Ok(vec![open.to_vec()]), "nothing is left out");
    }

    #[test]
    fn oversized_group_fails_the_flow() {
        assert_eq!(cut(&[(Code::SET_STATE, 4); 9]), Err(413));
    }
}
