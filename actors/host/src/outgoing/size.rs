//! Size checks of a flow's messages. The host checks first, because the machine would pause any flow without naming
//! the limit.

use abide_model::error::TOO_LARGE;
use abide_model::limits::{NAME_BYTES_MAX, RESULT_BYTES_MAX, STATE_NAME_BYTES_MAX, STATE_VALUE_BYTES_MAX};
use abide_model::protocol::{
    Code, CompletePromise, Failure, Output, OutputResult, PromiseCommand, PromiseResult, ProposeRunCompletion,
    RawMessage, RunResult, SetState, StateKeyCommand,
};

/// Checks the names and values in `message`. The machine reports messages that do not decode.
///
/// # Errors
/// A failure with code 413 that names the limit.
pub(super) fn check(message: &RawMessage) -> Result<(), Failure> {
    if message.payload.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let field_name = |name: &[u8]| at_most("the name of a state field", name.len(), STATE_NAME_BYTES_MAX);
    let promise_name = |name: &str| at_most("the name of a promise", name.len(), STATE_NAME_BYTES_MAX);
    match message.code {
        Code::SET_STATE => {
            let Ok(SetState { key, value, .. }) = message.decode() else { return Ok(()) };
            field_name(&key)?;
            let bytes = value.map_or(0, |value| value.content.len());
            at_most(format_args!("state field `{}`", String::from_utf8_lossy(&key)), bytes, STATE_VALUE_BYTES_MAX)
        }
        Code::GET_LAZY_STATE | Code::CLEAR_STATE => {
            message.decode().map_or(Ok(()), |command: StateKeyCommand| field_name(&command.key))
        }
        Code::GET_PROMISE | Code::PEEK_PROMISE => {
            message.decode().map_or(Ok(()), |command: PromiseCommand| promise_name(&command.key))
        }
        Code::COMPLETE_PROMISE => {
            let Ok(CompletePromise { key, result, .. }) = message.decode() else { return Ok(()) };
            promise_name(&key)?;
            let Some(PromiseResult::Value(value)) = result else { return Ok(()) };
            at_most(format_args!("promise `{key}`"), value.content.len(), STATE_VALUE_BYTES_MAX)
        }
        Code::PROPOSE_RUN_COMPLETION => match message.decode() {
            Ok(ProposeRunCompletion { result: Some(RunResult::Value(value)), .. }) => {
                at_most("the result of a step", value.len(), RESULT_BYTES_MAX)
            }
            _ => Ok(()),
        },
        Code::OUTPUT => match message.decode() {
            Ok(Output { result: Some(OutputResult::Value(value)), .. }) => {
                at_most("the result", value.content.len(), RESULT_BYTES_MAX)
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

fn at_most(subject: impl std::fmt::Display, bytes: usize, max: usize) -> Result<(), Failure> {
    if bytes <= max {
        return Ok(());
    }
    Err(Failure::coded(413, TOO_LARGE, format!("{subject} has {bytes} bytes, more than the limit of {max}")))
}
