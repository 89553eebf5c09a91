//! The typed form of a journal entry, for readers that handle every kind.
//!
//! Logs, journals and replays keep a [`RawMessage`] instead. They must preserve fields that this build does not know,
//! and most of them need only the code.

use super::{
    Call, Code, CompleteAwakeable, CompletePromise, GetEagerState, GetEagerStateKeys, Input, InvocationTarget,
    Notification, OneWayCall, Output, PlainCommand, PromiseCommand, RawMessage, SendSignal, SetState, Sleep,
    StateKeyCommand,
};
use crate::codec::CodecError;
use crate::collection::{ReadEntries, WriteEntries};
use crate::key_wait::KeyRelease;
use crate::permit::PermitRequest;

/// A journal entry with its decoded payload. Each command is named after its [`Code`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecodedEntry {
    Input(Input),
    Output(Output),
    GetLazyState(StateKeyCommand),
    SetState(SetState),
    ClearState(StateKeyCommand),
    ClearAllState(PlainCommand),
    GetLazyStateKeys(PlainCommand),
    GetEagerState(GetEagerState),
    GetEagerStateKeys(GetEagerStateKeys),
    GetPromise(PromiseCommand),
    PeekPromise(PromiseCommand),
    CompletePromise(CompletePromise),
    Sleep(Sleep),
    Call(Call),
    OneWayCall(OneWayCall),
    SendSignal(SendSignal),
    Run(PlainCommand),
    AttachInvocation(InvocationTarget),
    GetInvocationOutput(InvocationTarget),
    CompleteAwakeable(CompleteAwakeable),
    ReadEntries(ReadEntries),
    WriteEntries(WriteEntries),
    Acquire(PermitRequest),
    Gate(PlainCommand),
    KeyRelease(KeyRelease),
    /// A completion or a signal. All of them have the same payload.
    Notification(Notification),
    /// A custom command, or a message that no journal stores.
    Other,
}

impl DecodedEntry {
    /// Decodes the payload as the type that its code selects.
    ///
    /// # Errors
    /// [`CodecError::Malformed`] if the payload has another type.
    pub fn decode(message: &RawMessage) -> Result<Self, CodecError> {
        Ok(match message.code {
            Code::INPUT => Self::Input(message.decode()?),
            Code::OUTPUT => Self::Output(message.decode()?),
            Code::GET_LAZY_STATE => Self::GetLazyState(message.decode()?),
            Code::SET_STATE => Self::SetState(message.decode()?),
            Code::CLEAR_STATE => Self::ClearState(message.decode()?),
            Code::CLEAR_ALL_STATE => Self::ClearAllState(message.decode()?),
            Code::GET_LAZY_STATE_KEYS => Self::GetLazyStateKeys(message.decode()?),
            Code::GET_EAGER_STATE => Self::GetEagerState(message.decode()?),
            Code::GET_EAGER_STATE_KEYS => Self::GetEagerStateKeys(message.decode()?),
            Code::GET_PROMISE => Self::GetPromise(message.decode()?),
            Code::PEEK_PROMISE => Self::PeekPromise(message.decode()?),
            Code::COMPLETE_PROMISE => Self::CompletePromise(message.decode()?),
            Code::SLEEP => Self::Sleep(message.decode()?),
            Code::CALL => Self::Call(message.decode()?),
            Code::ONE_WAY_CALL => Self::OneWayCall(message.decode()?),
            Code::SEND_SIGNAL => Self::SendSignal(message.decode()?),
            Code::RUN => Self::Run(message.decode()?),
            Code::ATTACH_INVOCATION => Self::AttachInvocation(message.decode()?),
            Code::GET_INVOCATION_OUTPUT => Self::GetInvocationOutput(message.decode()?),
            Code::COMPLETE_AWAKEABLE => Self::CompleteAwakeable(message.decode()?),
            Code::READ_ENTRIES => Self::ReadEntries(message.decode()?),
            Code::WRITE_ENTRIES => Self::WriteEntries(message.decode()?),
            Code::ACQUIRE => Self::Acquire(message.decode()?),
            Code::GATE => Self::Gate(message.decode()?),
            Code::KEY_RELEASE => Self::KeyRelease(message.decode()?),
            code if code.is_notification() => Self::Notification(message.decode()?),
            _ => Self::Other,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn every_named_command_has_its_variant() {
        for code in (0..=u16::MAX).map(Code).filter(|code| code.is_command() && code.name() != "Custom") {
            let entry = DecodedEntry::decode(&RawMessage { code, payload: Bytes::new() }).unwrap();
            assert!(format!("{entry:?}").starts_with(&format!("{}(", code.name())), "{code} became {entry:?}");
        }
    }

    #[test]
    fn malformed_payload_fails_unless_the_code_is_custom() {
        let decode = |code| DecodedEntry::decode(&RawMessage { code, payload: Bytes::from_static(&[0xFF]) });
        assert!(decode(Code::SLEEP).is_err());
        assert!(decode(Code::SLEEP_DONE).is_err());
        assert_eq!(decode(Code(0x7000)), Ok(DecodedEntry::Other));
    }
}
