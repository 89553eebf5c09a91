//! Messages of the service protocol (version 6), which are also the entries of every journal.
//!
//! The protocol fixes the field numbers and type codes. The bytes of an entry are stored and replayed exactly as
//! received.

pub mod caller;
pub mod credentials;
mod entry;
pub mod scope;
pub mod sharing;
pub mod step_mark;

use bytes::Bytes;
use prost::Message;

use crate::codec::CodecError;
use crate::error::ErrorCode;
pub use entry::DecodedEntry;

/// The type of a message: the first field of its frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Code(pub u16);

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $value:literal, $text:literal;)*) => {
        impl Code {
            $($(#[$doc])* pub const $name: Self = Self($value);)*

            /// Returns the message's name in the protocol.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* _ => "Custom" }
            }
        }
    };
}

codes! {
    /// Suspends an attempt and lists the notifications that it awaits.
    SUSPENSION = 0x0001, "Suspension";
    /// Ends an attempt that failed and may be tried again.
    ERROR = 0x0002, "Error";
    /// Ends an invocation; its result is the last Output.
    END = 0x0003, "End";
    /// The result of a step, to become its notification.
    PROPOSE_RUN_COMPLETION = 0x0005, "ProposeRunCompletion";
    /// Appends the output of a running step to a log. Like the next three, it is native and not journaled.
    STEP_OUTPUT = 0x00F0, "StepOutput";
    /// Requests a permit for a step.
    STEP_PERMIT = 0x00F1, "StepPermit";
    /// Returns the permits of a step.
    STEP_RELEASE = 0x00F2, "StepRelease";
    /// Stores the [`crate::retries::StepRetry`] of a step whose attempt continues.
    STEP_FAILED = 0x00F3, "StepFailed";
    /// Like KeyRelease, for a flow that has done nothing since its last one. It is not journaled.
    KEY_RETURN = 0x00F4, "KeyReturn";
    /// Names the other flows of the object whose conditions are false. It is not journaled.
    STILL_WAITING = 0x00F5, "StillWaiting";
    /// The request: always entry 0.
    INPUT = 0x0400, "Input";
    OUTPUT = 0x0401, "Output";
    /// A state read answered by a notification.
    GET_LAZY_STATE = 0x0402, "GetLazyState";
    /// A state write.
    SET_STATE = 0x0403, "SetState";
    /// Removal of one state field.
    CLEAR_STATE = 0x0404, "ClearState";
    /// Removal of all state.
    CLEAR_ALL_STATE = 0x0405, "ClearAllState";
    /// A listing of state fields answered by a notification.
    GET_LAZY_STATE_KEYS = 0x0406, "GetLazyStateKeys";
    /// A state read with its answer.
    GET_EAGER_STATE = 0x0407, "GetEagerState";
    /// A listing of state fields with its answer.
    GET_EAGER_STATE_KEYS = 0x0408, "GetEagerStateKeys";
    /// Waits for a promise of the workflow.
    GET_PROMISE = 0x0409, "GetPromise";
    /// Reads a promise without waiting.
    PEEK_PROMISE = 0x040A, "PeekPromise";
    /// Completes a promise of the workflow.
    COMPLETE_PROMISE = 0x040B, "CompletePromise";
    /// Waits until a durable point in time.
    SLEEP = 0x040C, "Sleep";
    /// Invokes another handler and waits for its result.
    CALL = 0x040D, "Call";
    /// Invokes another handler without waiting.
    ONE_WAY_CALL = 0x040E, "OneWayCall";
    /// Signals another invocation.
    SEND_SIGNAL = 0x0410, "SendSignal";
    /// A step of user code.
    RUN = 0x0411, "Run";
    /// Waits for the result of another invocation.
    ATTACH_INVOCATION = 0x0412, "AttachInvocation";
    /// Reads another invocation's result without waiting.
    GET_INVOCATION_OUTPUT = 0x0413, "GetInvocationOutput";
    /// Completes an awakeable.
    COMPLETE_AWAKEABLE = 0x0414, "CompleteAwakeable";
    /// A native flow's read of a collection, with its answer.
    READ_ENTRIES = 0x7F00, "ReadEntries";
    /// A native flow's changes of collections.
    WRITE_ENTRIES = 0x7F01, "WriteEntries";
    /// Waits for a permit that a native flow holds until it ends.
    ACQUIRE = 0x7F02, "Acquire";
    /// A native flow took the new path of a named change. Every feature level stores it like a custom entry.
    GATE = 0x7F03, "Gate";
    /// A native flow frees its key with the Suspension that follows, until a condition holds.
    KEY_RELEASE = 0x7F04, "KeyRelease";
    /// Answer to GetLazyState.
    GET_LAZY_STATE_DONE = 0x8002, "GetLazyStateCompletion";
    /// Answer to GetLazyStateKeys.
    GET_LAZY_STATE_KEYS_DONE = 0x8006, "GetLazyStateKeysCompletion";
    /// Answer to GetPromise.
    GET_PROMISE_DONE = 0x8009, "GetPromiseCompletion";
    /// Answer to PeekPromise.
    PEEK_PROMISE_DONE = 0x800A, "PeekPromiseCompletion";
    /// Answer to CompletePromise.
    COMPLETE_PROMISE_DONE = 0x800B, "CompletePromiseCompletion";
    /// The sleep is over.
    SLEEP_DONE = 0x800C, "SleepCompletion";
    /// Result of a Call.
    CALL_DONE = 0x800D, "CallCompletion";
    /// Id of the invocation that a Call or OneWayCall created.
    CALL_INVOCATION_ID = 0x800E, "CallInvocationId";
    /// Result of a step.
    RUN_DONE = 0x8011, "RunCompletion";
    /// Result of AttachInvocation.
    ATTACH_DONE = 0x8012, "AttachInvocationCompletion";
    /// Answer to GetInvocationOutput.
    OUTPUT_DONE = 0x8013, "GetInvocationOutputCompletion";
    /// Answer to Acquire.
    ACQUIRED = 0xFB00, "AcquireCompletion";
    /// Answer to StepPermit. Never stored in a journal.
    STEP_PERMITTED = 0xFB01, "StepPermitted";
    /// Refuses a KeyRelease.
    KEY_RELEASE_DONE = 0xFB02, "KeyReleaseCompletion";
    /// A signal arrived.
    SIGNAL = 0xFBFF, "Signal";
    /// Answers a prepared turn for its successor or its reservation. Never stored in a journal.
    PREPARED_DONE = 0xFFFE, "PreparedDone";
    /// Notifies a schedule that one of its runs ended. Never stored in a journal.
    SCHEDULED_RUN_DONE = 0xFFFF, "ScheduledRunDone";
}

impl Code {
    /// Converts the protobuf field of a command or a row. A code that exceeds 16 bits becomes 0.
    #[must_use]
    pub fn from_stored(code: u32) -> Self {
        Self(u16::try_from(code).unwrap_or(0))
    }

    /// Returns whether this is a command. Handlers send commands and receive notifications.
    #[must_use]
    pub fn is_command(self) -> bool {
        (0x0400..0x8000).contains(&self.0)
    }

    /// Returns whether this is a message for collections, permits or the output of a running step, which only native
    /// flows send.
    #[must_use]
    pub fn concerns_collections_or_permits(self) -> bool {
        matches!(self.0, 0x00F0..=0x00F2 | 0x7F00..=0x7F02)
    }

    /// Returns whether this is a completion or a signal.
    #[must_use]
    pub fn is_notification(self) -> bool {
        (0x8000..=0xFBFF).contains(&self.0)
    }
}

impl std::fmt::Display for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({:04x})", self.name(), self.0)
    }
}

/// The built-in cancellation signal.
pub const SIGNAL_CANCEL: u32 = 1;

/// A message with its code: payload bytes exactly as sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawMessage {
    pub code: Code,
    pub payload: Bytes,
}

impl RawMessage {
    #[must_use]
    pub fn new<M: Message>(code: Code, message: &M) -> Self {
        Self { code, payload: message.encode_to_vec().into() }
    }

    /// Converts the protobuf fields of a command or a row.
    pub(crate) fn from_stored(code: u32, payload: &Bytes) -> Self {
        Self { code: Code::from_stored(code), payload: payload.clone() }
    }

    /// Returns the ids of the completions that answer this command. Other messages have none.
    ///
    /// # Errors
    /// [`CodecError::Malformed`] if the command does not decode.
    pub fn completion_ids(&self) -> Result<Vec<u32>, CodecError> {
        Ok(match self.code {
            Code::GET_LAZY_STATE => vec![self.decode::<StateKeyCommand>()?.result_completion_id],
            Code::GET_LAZY_STATE_KEYS | Code::RUN => vec![self.decode::<PlainCommand>()?.result_completion_id],
            Code::GET_PROMISE | Code::PEEK_PROMISE => vec![self.decode::<PromiseCommand>()?.result_completion_id],
            Code::COMPLETE_PROMISE => vec![self.decode::<CompletePromise>()?.result_completion_id],
            Code::ATTACH_INVOCATION | Code::GET_INVOCATION_OUTPUT => {
                vec![self.decode::<InvocationTarget>()?.result_completion_id]
            }
            Code::SLEEP => vec![self.decode::<Sleep>()?.result_completion_id],
            Code::CALL => {
                let call: Call = self.decode()?;
                vec![call.invocation_id_notification_idx, call.result_completion_id]
            }
            Code::ONE_WAY_CALL => vec![self.decode::<OneWayCall>()?.invocation_id_notification_idx],
            Code::ACQUIRE => vec![self.decode::<crate::permit::PermitRequest>()?.completion],
            Code::KEY_RELEASE => vec![self.decode::<crate::key_wait::KeyRelease>()?.completion],
            _ => Vec::new(),
        })
    }

    /// Decodes the payload as `M`.
    ///
    /// # Errors
    /// [`CodecError::Malformed`] when the payload is not an `M`.
    pub fn decode<M: Message + Default>(&self) -> Result<M, CodecError> {
        M::decode(self.payload.clone())
            .map_err(|error| CodecError::Malformed { what: self.code.name(), reason: error.to_string() })
    }
}

/// Wraps bytes so that an empty value differs from an absent one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Value {
    #[prost(bytes = "bytes", tag = "1")]
    pub content: Bytes,
}

/// Name of the metadata under which a failure of the platform carries its stable code ([`crate::error`]).
pub const CODE_METADATA: &str = "abide-code";
/// Metadata key for the journal command at which a deployment's attempt failed. Set only on failed attempts.
pub const PLACE_METADATA: &str = "at";
/// Metadata key for the values that the message of a platform's failure omits, because the role `view` reads messages.
pub const VALUES_METADATA: &str = "abide.values";
/// Metadata key for the stack trace of a deployment's attempt. Set only on failed attempts.
pub const STACK_METADATA: &str = "stacktrace";
/// Metadata key that marks the failure of a step that has asked for its wait. Set only on failed attempts.
pub const REQUESTED_WAIT_METADATA: &str = "abide.requested_wait";
/// The key in the metadata of a deployment's handler or service that declares turns. Its value is `true` or `false`.
pub const TURN_METADATA: &str = "abide.turn";
/// The metadata of a native service or handler that holds the option `eager_steps`.
pub const EAGER_STEPS_METADATA: &str = "abide.eager_steps";

/// The failure of an invocation, attempt or step.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Failure {
    /// HTTP-like code.
    #[prost(uint32, tag = "1")]
    pub code: u32,
    #[prost(string, tag = "2")]
    pub message: String,
    #[prost(message, repeated, tag = "3")]
    pub metadata: Vec<Metadata>,
}

impl Failure {
    #[must_use]
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), metadata: Vec::new() }
    }

    /// Creates a platform failure with an HTTP `status` and a stable `code` for programs.
    #[must_use]
    pub fn coded(status: u32, code: ErrorCode, message: impl Into<String>) -> Self {
        let metadata = vec![Metadata { key: CODE_METADATA.to_owned(), value: code.to_string() }];
        Self { code: status, message: message.into(), metadata }
    }

    /// Returns the first value of the metadata `key`.
    #[must_use]
    pub fn fact(&self, key: &str) -> Option<&str> {
        self.metadata.iter().find(|fact| fact.key == key).map(|fact| fact.value.as_str())
    }

    /// Returns the code of [`Failure::coded`].
    #[must_use]
    pub fn stable_code(&self) -> Option<ErrorCode> {
        self.fact(CODE_METADATA)?.strip_prefix("AB")?.parse().ok().map(ErrorCode)
    }

    #[must_use]
    pub fn has_code(&self, code: ErrorCode) -> bool {
        self.stable_code() == Some(code)
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Metadata {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// An explicitly empty result.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Void {}

/// A request header.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct Header {
    /// Lower-case name.
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// Names of state fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StateKeys {
    /// The names, sorted.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub keys: Vec<Bytes>,
}

/// Code 0001.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Suspension {
    /// Completion ids, any of which ends the wait.
    #[prost(uint32, repeated, tag = "1")]
    pub waiting_completions: Vec<u32>,
    /// Signal indexes, any of which ends the wait.
    #[prost(uint32, repeated, tag = "2")]
    pub waiting_signals: Vec<u32>,
    /// Signal names, any of which ends the wait.
    #[prost(string, repeated, tag = "3")]
    pub waiting_named_signals: Vec<String>,
}

/// Code 0003.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct End {}

/// Code 0005.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ProposeRunCompletion {
    #[prost(uint32, tag = "1")]
    pub result_completion_id: u32,
    #[prost(oneof = "RunResult", tags = "14, 15")]
    pub result: Option<RunResult>,
    /// The step's duration, in ms. An extension of the protocol for native flows.
    #[prost(uint32, tag = "1000")]
    pub took_ms: u32,
    /// Whether to notify the attempt once the result is in the journal. The reference protocol lacks this field. The
    /// node sets it for deployments, whose handlers wait for that notification.
    #[prost(bool, tag = "1001")]
    pub notify: bool,
}

/// Result of a step.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum RunResult {
    /// Raw bytes, not a [`Value`].
    #[prost(bytes = "bytes", tag = "14")]
    Value(Bytes),
    /// The step failed permanently.
    #[prost(message, tag = "15")]
    Failure(Failure),
}

/// Code 0400.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Input {
    #[prost(message, repeated, tag = "1")]
    pub headers: Vec<Header>,
    #[prost(string, tag = "12")]
    pub name: String,
    #[prost(message, optional, tag = "14")]
    pub value: Option<Value>,
    /// The token in the invocation's awakeable ids ([`crate::id::AwakeableId::token`]); empty if they have none. The
    /// reference protocol lacks this field, so its SDKs skip it. They receive the token as part of the invocation id.
    #[prost(bytes = "bytes", tag = "1000")]
    pub awakeable_token: Bytes,
    /// Random bits in the seed of the invocation's random numbers, so that its id does not reveal them. With 0, the id
    /// alone decides. Deployments skip this field, and receive the seed.
    #[prost(fixed64, tag = "1040")]
    pub random_secret: u64,
}

impl Input {
    /// Replaces [`Input::random_secret`] for readers below the role `operate`. It is not 0, because a replay also
    /// learns from the secret's presence that the flow sorts its hash tables.
    pub const WITHHELD_SECRET: u64 = u64::MAX;

    /// Encodes this input with `headers` before its own, so that the caller need not clone them.
    #[must_use]
    pub fn encode_with_headers(&self, headers: &[Header]) -> Bytes {
        let header_bytes = prost::encoding::message::encoded_len_repeated(credentials::HEADERS_TAG, headers);
        let mut bytes = Vec::with_capacity(header_bytes + self.encoded_len());
        prost::encoding::message::encode_repeated(credentials::HEADERS_TAG, headers, &mut bytes);
        self.encode_raw(&mut bytes);
        bytes.into()
    }

    /// Returns an encoded `Input` with [`Input::WITHHELD_SECRET`] in place of its secret, or `None` if it has none.
    ///
    /// It overwrites the bytes, because a restart appends fields that decoding and encoding would drop.
    #[must_use]
    pub fn withhold_secret(payload: &[u8]) -> Option<Vec<u8>> {
        let encoded = |random_secret| Self { random_secret, ..Self::default() }.encode_to_vec();
        let secret = Self::decode(payload).ok().map(|input| input.random_secret).filter(|secret| *secret != 0)?;
        let field = encoded(secret);
        let start = payload.windows(field.len()).rposition(|bytes| bytes == field)?;
        Some([&payload[..start], &encoded(Self::WITHHELD_SECRET), &payload[start + field.len()..]].concat())
    }
}

/// Code 0401.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Output {
    #[prost(string, tag = "12")]
    pub name: String,
    #[prost(oneof = "OutputResult", tags = "14, 15")]
    pub result: Option<OutputResult>,
}

/// Result of an invocation.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum OutputResult {
    #[prost(message, tag = "14")]
    Value(Value),
    #[prost(message, tag = "15")]
    Failure(Failure),
}

/// Codes 0402, 0404: a field name and, for 0402, a completion id.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StateKeyCommand {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(uint32, tag = "11")]
    pub result_completion_id: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Code 0403.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetState {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(message, optional, tag = "3")]
    pub value: Option<Value>,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Codes 0405, 0406, 0411: a command without arguments of its own.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PlainCommand {
    /// Unused for 0405.
    #[prost(uint32, tag = "11")]
    pub result_completion_id: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Code 0407: the value that the handler read.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GetEagerState {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(string, tag = "12")]
    pub name: String,
    #[prost(oneof = "EagerStateResult", tags = "13, 14")]
    pub result: Option<EagerStateResult>,
}

/// Answer inside [`GetEagerState`].
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum EagerStateResult {
    /// The field did not exist.
    #[prost(message, tag = "13")]
    Void(Void),
    #[prost(message, tag = "14")]
    Value(Value),
}

/// Code 0408.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GetEagerStateKeys {
    #[prost(string, tag = "12")]
    pub name: String,
    /// The fields that exist.
    #[prost(message, optional, tag = "14")]
    pub value: Option<StateKeys>,
}

/// Code 040C.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Sleep {
    /// Milliseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub wake_up_time: u64,
    /// The completion id for the end of the sleep.
    #[prost(uint32, tag = "11")]
    pub result_completion_id: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Code 040D.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Call {
    #[prost(string, tag = "1")]
    pub service_name: String,
    #[prost(string, tag = "2")]
    pub handler_name: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub parameter: Bytes,
    /// Headers of the callee's Input.
    #[prost(message, repeated, tag = "4")]
    pub headers: Vec<Header>,
    /// Key; empty for un-keyed callees.
    #[prost(string, tag = "5")]
    pub key: String,
    /// Deduplicates repeated calls.
    #[prost(string, optional, tag = "6")]
    pub idempotency_key: Option<String>,
    /// The completion id for the callee's invocation id.
    #[prost(uint32, tag = "10")]
    pub invocation_id_notification_idx: u32,
    /// The completion id for the callee's result.
    #[prost(uint32, tag = "11")]
    pub result_completion_id: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Code 040E.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OneWayCall {
    #[prost(string, tag = "1")]
    pub service_name: String,
    #[prost(string, tag = "2")]
    pub handler_name: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub parameter: Bytes,
    /// Earliest start in milliseconds since the Unix epoch; 0 means now.
    #[prost(uint64, tag = "4")]
    pub invoke_time: u64,
    /// Headers of the callee's Input.
    #[prost(message, repeated, tag = "5")]
    pub headers: Vec<Header>,
    /// Key; empty for un-keyed callees.
    #[prost(string, tag = "6")]
    pub key: String,
    /// Deduplicates repeated calls.
    #[prost(string, optional, tag = "7")]
    pub idempotency_key: Option<String>,
    /// The completion id for the callee's invocation id.
    #[prost(uint32, tag = "10")]
    pub invocation_id_notification_idx: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Code 0410.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SendSignal {
    /// Text form of the target's id.
    #[prost(string, tag = "1")]
    pub target_invocation_id: String,
    #[prost(oneof = "SignalId", tags = "2, 3")]
    pub signal_id: Option<SignalId>,
    #[prost(oneof = "SignalResult", tags = "4, 5, 6")]
    pub result: Option<SignalResult>,
    #[prost(string, tag = "12")]
    pub entry_name: String,
    /// An extension for native flows: the sender passes its own cancellation on to a callee.
    #[prost(bool, tag = "1000")]
    pub is_propagated: bool,
}

/// A signal by number or by name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Oneof)]
pub enum SignalId {
    #[prost(uint32, tag = "2")]
    Index(u32),
    #[prost(string, tag = "3")]
    Name(String),
}

/// The payload of a signal.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum SignalResult {
    #[prost(message, tag = "4")]
    Void(Void),
    #[prost(message, tag = "5")]
    Value(Value),
    #[prost(message, tag = "6")]
    Failure(Failure),
}

/// Codes 0412, 0413 with a target given by invocation id.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InvocationTarget {
    /// Text form of the target's id.
    #[prost(string, tag = "1")]
    pub invocation_id: String,
    #[prost(uint32, tag = "11")]
    pub result_completion_id: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Code 0414.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CompleteAwakeable {
    /// Text form of the awakeable's id.
    #[prost(string, tag = "1")]
    pub awakeable_id: String,
    #[prost(oneof = "AwakeableResult", tags = "2, 3")]
    pub result: Option<AwakeableResult>,
    #[prost(string, tag = "12")]
    pub name: String,
    /// The awakeable's token, if the id omits it. Native flows use this extension of the protocol, because older builds
    /// can parse the shorter id and operators do not see the token.
    #[prost(bytes = "bytes", tag = "1000")]
    pub awakeable_token: Bytes,
}

/// Codes 0409, 040A: a promise of the workflow, by name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PromiseCommand {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(uint32, tag = "11")]
    pub result_completion_id: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// Code 040B.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CompletePromise {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(oneof = "PromiseResult", tags = "2, 3")]
    pub result: Option<PromiseResult>,
    #[prost(uint32, tag = "11")]
    pub result_completion_id: u32,
    #[prost(string, tag = "12")]
    pub name: String,
}

/// The value or failure that completes a promise.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum PromiseResult {
    #[prost(message, tag = "2")]
    Value(Value),
    #[prost(message, tag = "3")]
    Failure(Failure),
}

/// The value or failure that completes an awakeable.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum AwakeableResult {
    #[prost(message, tag = "2")]
    Value(Value),
    #[prost(message, tag = "3")]
    Failure(Failure),
}

/// The common layout of all notifications.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Notification {
    #[prost(oneof = "NotificationId", tags = "1, 2, 3")]
    pub id: Option<NotificationId>,
    #[prost(oneof = "NotificationResult", tags = "4, 5, 6, 16, 17")]
    pub result: Option<NotificationResult>,
}

/// Identifies the completion or signal that a notification delivers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Oneof)]
pub enum NotificationId {
    /// A command's completion id.
    #[prost(uint32, tag = "1")]
    Completion(u32),
    #[prost(uint32, tag = "2")]
    SignalIndex(u32),
    #[prost(string, tag = "3")]
    SignalName(String),
}

/// The payload of a notification.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum NotificationResult {
    #[prost(message, tag = "4")]
    Void(Void),
    #[prost(message, tag = "5")]
    Value(Value),
    #[prost(message, tag = "6")]
    Failure(Failure),
    /// Text form of an invocation id.
    #[prost(string, tag = "16")]
    InvocationId(String),
    #[prost(message, tag = "17")]
    StateKeys(StateKeys),
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes worked out in the protocol description; they must never change.
    #[test]
    fn golden_bytes() {
        let output = Output {
            name: String::new(),
            result: Some(OutputResult::Value(Value { content: Bytes::from_static(b"\"hi\"") })),
        };
        assert_eq!(output.encode_to_vec(), [0x72, 6, 0x0a, 4, 0x22, 0x68, 0x69, 0x22]);
        let slept =
            Notification { id: Some(NotificationId::Completion(1)), result: Some(NotificationResult::Void(Void {})) };
        assert_eq!(slept.encode_to_vec(), [0x08, 1, 0x22, 0]);
        let run = PlainCommand { result_completion_id: 1, name: "count".into() };
        assert_eq!(run.encode_to_vec(), [0x58, 1, 0x62, 5, b'c', b'o', b'u', b'n', b't']);
        let suspension = Suspension {
            waiting_completions: vec![1],
            waiting_signals: vec![1, 17],
            waiting_named_signals: vec!["sn".into()],
        };
        assert_eq!(suspension.encode_to_vec(), [0x0a, 1, 1, 0x12, 2, 1, 17, 0x1a, 2, b's', b'n']);
    }

    #[test]
    fn input_with_borrowed_headers_has_the_bytes_of_prost() {
        let headers = vec![Header { key: "a".into(), value: "b".repeat(200) }, Header::default()];
        let input = Input { value: Some(Value { content: "1".into() }), random_secret: 7, ..Input::default() };
        let encoded = input.encode_with_headers(&headers);
        assert_eq!(encoded, Input { headers, ..input }.encode_to_vec());
    }

    #[test]
    fn empty_variants_survive() {
        let void = SendSignal { result: Some(SignalResult::Void(Void {})), ..SendSignal::default() };
        assert_eq!(SendSignal::decode(void.encode_to_vec().as_slice()), Ok(void));
        let empty =
            ProposeRunCompletion { result: Some(RunResult::Value(Bytes::new())), ..ProposeRunCompletion::default() };
        assert_eq!(ProposeRunCompletion::decode(empty.encode_to_vec().as_slice()), Ok(empty));
    }
}
