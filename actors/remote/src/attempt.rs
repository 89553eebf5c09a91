//! One attempt, as the host polls it.
//!
//! Its memory is bounded by 4 MiB of uncommitted messages, a batch of 1 MiB and an HTTP/2 window of 2 MiB. A larger
//! message is always read whole.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use abide_model::command::Next;
use abide_model::concealment::REPORTED_PREFIX;
use abide_model::handover::{DrainMode, OpenSteps};
use abide_model::protocol::{
    Code, Failure, Metadata, Notification, NotificationId, NotificationResult, PLACE_METADATA, PlainCommand,
    ProposeRunCompletion, RawMessage, STACK_METADATA, Suspension,
};
use abide_model::table::{Awaiting, JournalRow};
use abide_sdk::host::monitor::{MonitoredStep, StepMonitor};
use abide_sdk::host::{Execution, Progress, RemoteFailure};

use crate::buffered::{BufferedMessages, counted_bytes};
use crate::completions::OpenCompletions;
use crate::endpoint::LaunchedAttempt;
use crate::frame::{self, ProtocolFrame};
use crate::gate::{self, PermitGate};
use crate::message::{
    AWAITING_ON, Ack, COMMAND_ACK, ErrorMessage, RUN_ACK, SuspensionOnFuture, for_protocol, with_target_id,
};
use crate::outbox::RequestQueue;
use crate::pin::ProtocolPin;
use crate::running::MessageSource;

/// The first protocol version in which deployments report awaited results as a tree and keep their step results.
pub(crate) const FUTURES: u32 = 7;
/// The error code of a protocol violation.
const VIOLATION: u32 = 571;
/// The attempt stops reading while this many bytes of its messages wait for their commit.
const UNCOMMITTED_BYTES_SOFT_MAX: usize = 4 << 20;
/// Longer stack traces are truncated.
const STACK_BYTES_MAX: usize = 8 << 10;

/// An attempt that runs in a deployment. Dropping it ends the request.
pub(crate) struct RemoteAttempt<S> {
    pub(crate) outbox: RequestQueue,
    source: S,
    open: OpenCompletions,
    acks: PendingAcks,
    buffered: BufferedMessages,
    /// Oldest first.
    uncommitted: VecDeque<UncommittedBatch>,
    /// The sum of their bytes.
    uncommitted_bytes: usize,
    protocol: u32,
    /// Goes into the first command after the input.
    pub(crate) pin: Option<ProtocolPin>,
    /// Present until the attempt has its permits.
    pub(crate) gate: Option<Box<PermitGate>>,
    pub(crate) launched: Option<LaunchedAttempt>,
    is_cancelled: bool,
    /// Journal entries below this index are in the outbox.
    delivered: u32,
    rights: HandlerRights,
    /// The steps without a result, by completion id.
    steps: BTreeMap<u32, RemoteStep>,
    monitor: Option<Rc<dyn StepMonitor>>,
    /// Set once the attempt must end, while its request stays open until the next step starts or ends.
    is_draining: bool,
    /// The journal index and success of each completion, by id. Used by protocol version 7.
    completions: BTreeMap<u32, (u32, bool)>,
}

struct UncommittedBatch {
    /// See [`counted_bytes`].
    bytes: usize,
    /// The command indexes to acknowledge after the commit.
    acks: Vec<u32>,
}

struct RemoteStep {
    name: String,
    monitored: Option<MonitoredStep>,
}

/// The operations that a handler's kind permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandlerRights {
    pub(crate) state: bool,
    pub(crate) change: bool,
    pub(crate) promises: bool,
}

impl HandlerRights {
    /// Returns the reason if the handler may not send `code`.
    fn refusal(self, code: Code) -> Option<String> {
        let needs = match code {
            Code::SET_STATE | Code::CLEAR_STATE | Code::CLEAR_ALL_STATE if !self.change => "may not change state",
            Code::GET_LAZY_STATE | Code::GET_LAZY_STATE_KEYS if !self.state => "has no state",
            Code::GET_PROMISE | Code::PEEK_PROMISE | Code::COMPLETE_PROMISE if !self.promises => {
                "only workflows have promises"
            }
            _ => return None,
        };
        Some(format!("the handler sent {code}, but {needs}"))
    }
}

/// Acknowledgements that the deployment requested, to be sent once the entries are in the journal.
#[derive(Debug, Default)]
struct PendingAcks {
    /// The number of commands so far, which is the index of the next.
    commands: u32,
    /// The command indexes to acknowledge in the next batch.
    requested: Vec<u32>,
    /// Completion ids of steps whose results the deployment kept. These results are not sent back.
    steps: BTreeSet<u32>,
}

impl<S: MessageSource> RemoteAttempt<S> {
    pub(crate) fn new(
        outbox: RequestQueue,
        source: S,
        protocol: u32,
        rights: HandlerRights,
        hold_time: Duration,
        journal: &[JournalRow],
    ) -> Self {
        let mut attempt = Self {
            outbox,
            source,
            open: OpenCompletions::default(),
            acks: PendingAcks::default(),
            buffered: BufferedMessages::new(hold_time),
            uncommitted: VecDeque::new(),
            uncommitted_bytes: 0,
            protocol,
            pin: None,
            gate: None,
            launched: None,
            is_cancelled: false,
            delivered: 0,
            rights,
            steps: BTreeMap::new(),
            monitor: None,
            is_draining: false,
            completions: BTreeMap::new(),
        };
        for (index, entry) in (0..).zip(journal) {
            attempt.replayed(index, &entry.message());
        }
        attempt
    }

    /// Records that the outbox has entry `index` of the journal with which the attempt starts.
    pub(crate) fn replayed(&mut self, index: u32, entry: &RawMessage) {
        if entry.code.is_command() {
            self.note_command(entry);
        } else {
            self.note_notification(index, entry);
        }
        self.delivered = index + 1;
    }

    fn note_command(&mut self, command: &RawMessage) {
        self.acks.commands += 1;

        // All commands with a result store its completion id in the same field.
        let Ok(PlainCommand { result_completion_id: id, name }) = command.decode() else { return };
        if id != 0 {
            self.open.insert(id, command.code);
        }
        if command.code == Code::RUN {
            let monitored = self.monitor.as_ref().map(|monitor| MonitoredStep::start(monitor, &name));
            self.steps.insert(id, RemoteStep { name, monitored });
        }
    }

    /// Returns the id of the completion that the entry delivers, if any.
    fn note_notification(&mut self, index: u32, entry: &RawMessage) -> Option<u32> {
        if !entry.code.is_notification() {
            return None;
        }
        self.is_cancelled |= gate::is_cancellation(entry);

        let Ok(Notification { id: Some(NotificationId::Completion(id)), result }) = entry.decode() else { return None };
        self.open.remove(id);
        self.steps.remove(&id);
        if self.protocol >= FUTURES {
            self.completions.insert(id, (index, !matches!(result, Some(NotificationResult::Failure(_)))));
        }
        Some(id)
    }

    /// Converts a suspension to the journal's form, in which any listed result ends the wait.
    fn suspension(&self, message: RawMessage) -> Result<RawMessage, RemoteFailure> {
        let named = if self.protocol < FUTURES {
            let Suspension { waiting_completions: completions, waiting_signals: signals, waiting_named_signals: names } =
                message.decode().map_err(violation)?;
            Awaiting { completions, signals, names }
        } else {
            // The decoder stops at 100 levels of nesting. Pause, because a retry would send the same message.
            let on: SuspensionOnFuture = message
                .decode()
                .map_err(|error| RemoteFailure { next: Some(Next::Pause(true)), ..violation(error) })?;
            let seen = self.outbox.seen();
            let delivered =
                |id| self.completions.get(&id).filter(|(index, _)| *index < seen).map(|(_, success)| *success);
            on.awaiting_on.map(|on| on.left(delivered)).unwrap_or_default()
        };
        let Awaiting { completions, signals, names } = named;
        if completions.is_empty() && signals.is_empty() && names.is_empty() {
            return Err(violation("the handler suspended without awaiting anything"));
        }
        let suspension =
            Suspension { waiting_completions: completions, waiting_signals: signals, waiting_named_signals: names };
        Ok(RawMessage::new(Code::SUSPENSION, &suspension))
    }

    /// Records the acknowledgements that a batch requests, and returns the batch.
    fn batch(&mut self, messages: Vec<RawMessage>) -> Vec<RawMessage> {
        if !messages.is_empty() {
            let bytes = messages.iter().map(counted_bytes).sum();
            self.uncommitted.push_back(UncommittedBatch { bytes, acks: std::mem::take(&mut self.acks.requested) });
            self.uncommitted_bytes += bytes;
        }
        messages
    }

    /// Checks a message of the deployment, and adds it to the next batch in the journal's form.
    fn receive(&mut self, frame: ProtocolFrame) -> Result<(), RemoteFailure> {
        let ProtocolFrame { message, wants_ack } = frame;
        let message = match message.code {
            // Only a native flow may put a removal into its End.
            Code::END => RawMessage { code: Code::END, payload: bytes::Bytes::new() },
            Code::SUSPENSION => self.suspension(message)?,
            Code::ERROR => return Err(error(&message)),
            Code::PROPOSE_RUN_COMPLETION => {
                let proposal: ProposeRunCompletion = message.decode().map_err(violation)?;
                let id = proposal.result_completion_id;
                if self.steps.remove(&id).is_none() {
                    return Err(violation(format!("the handler sent the result of step {id}, which is not running")));
                }
                if wants_ack {
                    self.acks.steps.insert(id);
                }
                RawMessage::new(message.code, &ProposeRunCompletion { notify: true, took_ms: 0, ..proposal })
            }
            AWAITING_ON => {
                self.open.set_report(message);
                if self.steps.is_empty() {
                    self.buffered.mark_awaited();
                }
                return Ok(());
            }
            code if code.is_command() && code != Code::INPUT => {
                if let Some(refusal) = self.rights.refusal(code) {
                    return Err(violation(refusal));
                }
                if wants_ack {
                    self.acks.requested.push(self.acks.commands);
                }
                let mut message = with_target_id(message);
                if let Some(pin) = self.pin.filter(|_| self.acks.commands == 1 && code != Code::OUTPUT) {
                    pin.add(&mut message);
                }
                self.note_command(&message);
                message
            }
            code => return Err(violation(format!("a handler may not send {code}"))),
        };
        self.buffered.push(message);
        if wants_ack {
            self.buffered.mark_awaited();
        }
        Ok(())
    }

    /// Returns whether the journal has a command after the input.
    fn has_commands(&self) -> bool {
        self.acks.commands > 1
    }

    #[cold]
    fn poll_gate(&mut self) -> Progress {
        if self.is_cancelled && !self.has_commands() {
            return Progress::Done { messages: gate::cancelled() };
        }
        if self.gate.as_ref().is_some_and(|gate| gate.is_outdated) {
            return Progress::Done { messages: vec![gate::suspension(self.has_commands())] };
        }
        let request = self.gate.as_mut().and_then(|gate| gate.take_request());
        Progress::Pending { messages: self.batch(request.into_iter().collect()), waiting: self.waiting() }
    }

    fn acknowledge(&self, code: Code, of: u32) {
        self.outbox.push(frame::encode_message(code, &Ack { of }), self.delivered);
    }
}

impl<S: MessageSource> Execution for RemoteAttempt<S> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.gate.is_some() {
            return self.poll_gate();
        }
        // The host polls again after each batch and each commit, so neither limit needs a waker.
        let has_room = self.uncommitted_bytes < UNCOMMITTED_BYTES_SOFT_MAX;
        while has_room && !self.buffered.is_full() {
            let received = match self.source.poll_message(cx) {
                Poll::Pending => break,
                Poll::Ready(Ok(frame)) => {
                    let code = frame.message.code;
                    if self.is_draining && matches!(code, Code::RUN | Code::PROPOSE_RUN_COMPLETION) {
                        self.outbox.close();
                    }
                    self.receive(frame).map(|()| code)
                }
                // Only an oversized entry ends the invocation here, which would leave the object half changed.
                Poll::Ready(Err(RemoteFailure { failure, next: Some(Next::Fail(_)) })) if self.rights.change => {
                    Err(RemoteFailure { failure, next: Some(Next::Pause(true)) })
                }
                Poll::Ready(Err(failed)) => Err(failed),
            };
            match received {
                Ok(Code::END | Code::SUSPENSION) => return Progress::Done { messages: self.buffered.take() },
                Ok(_) => {}
                Err(RemoteFailure { failure, next }) => {
                    return Progress::Failed { messages: self.buffered.take(), failure, next };
                }
            }
        }

        // The host proposes a batch with `seen`, so a flush now would count entries that its messages precede.
        // The poll after the batch flushes instead.
        let messages = self.buffered.take_if_due(cx);
        if messages.is_empty() {
            self.source.flush(cx);
        }
        Progress::Pending { messages: self.batch(messages), waiting: None }
    }

    fn salvage(&mut self) -> Vec<RawMessage> {
        self.buffered.take()
    }

    fn notify(&mut self, index: u32, entry: JournalRow) {
        let message = entry.message();
        if message.code == Code::STEP_PERMITTED {
            if let Some(gate) = self.gate.take_if(|gate| gate.on_grant(&message)) {
                self.launched = Some(LaunchedAttempt::new(&gate.endpoint));
            }
            return;
        }
        let completion = self.note_notification(index, &message);
        self.delivered = index.saturating_add(1);
        if message.code == Code::RUN_DONE
            && let Some(id) = completion
            && self.acks.steps.remove(&id)
        {
            return self.acknowledge(RUN_ACK, id);
        }
        self.outbox.push(frame::encode(&for_protocol(message, self.protocol)), self.delivered);
    }

    fn committed(&mut self) {
        let Some(batch) = self.uncommitted.pop_front() else { return };
        self.uncommitted_bytes -= batch.bytes;
        for command in batch.acks {
            self.acknowledge(COMMAND_ACK, command);
        }
    }

    fn waiting(&self) -> Option<Awaiting> {
        if self.gate.is_some() { Some(gate::awaited(self.has_commands())) } else { self.open.waiting() }
    }

    fn runs_step(&self) -> bool {
        self.gate.is_none()
    }

    fn open_steps(&self) -> Option<OpenSteps> {
        OpenSteps::of(self.steps.values().map(|step| step.name.as_str()))
    }

    fn is_idle(&self) -> bool {
        self.gate.is_none() && self.steps.is_empty() && self.open.is_waiting()
    }

    /// The end of the request makes the deployment suspend after its running steps. It then receives no results, not even
    /// the timeout of a step. A node that stays therefore waits until a step starts or ends.
    fn wind_down(&mut self, drain_mode: DrainMode) {
        if self.gate.is_some() {
            return;
        }
        self.is_draining = true;
        let is_stopping = self.monitor.as_ref().is_none_or(|monitor| monitor.is_stopping());
        if is_stopping || drain_mode == DrainMode::Now || self.steps.is_empty() {
            self.outbox.close();
        }
    }

    fn set_monitor(&mut self, monitor: Rc<dyn StepMonitor>) {
        // The deployment runs these steps of the journal again.
        for step in self.steps.values_mut() {
            step.monitored = Some(MonitoredStep::start(&monitor, &step.name));
        }
        self.monitor = Some(monitor);
    }

    fn has_begun(&self) -> bool {
        self.outbox.is_answered()
    }

    /// Entries still queued when the request ended never reached the deployment.
    fn seen(&self) -> Option<u32> {
        Some(self.outbox.seen())
    }
}

fn violation(reason: impl ToString) -> RemoteFailure {
    Failure::new(VIOLATION, reason.to_string()).into()
}

/// Decodes a deployment's error and the retry decision that it requests.
pub(crate) fn error(message: &RawMessage) -> RemoteFailure {
    let error: ErrorMessage = match message.decode() {
        Ok(error) => error,
        Err(error) => return violation(error),
    };
    let mut failure = Failure::new(error.code, format!("{REPORTED_PREFIX}{}", error.message));
    let mut add = |key: &str, value| failure.metadata.push(Metadata { key: key.to_owned(), value });
    if let Some(index) = error.related_command_index {
        let code = error.related_command_type.and_then(|code| u16::try_from(code).ok()).map(Code);
        let kind = code.map_or("command", Code::name);
        let name = error.related_command_name.filter(|name| !name.is_empty()).map(|name| format!(" `{name}`"));
        add(PLACE_METADATA, format!("command {index}, {kind}{}", name.unwrap_or_default()));
    }
    if !error.stacktrace.is_empty() {
        let mut value = error.stacktrace;
        value.truncate(value.floor_char_boundary(STACK_BYTES_MAX));
        add(STACK_METADATA, value);
    }
    let next = match error.behavior {
        1 => Some(Next::Pause(true)),
        2 => Some(Next::Fail(true)),
        _ => error.next_retry_delay.map(Next::RetryAfter),
    };
    RemoteFailure { failure, next }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use abide_model::id::Millis;
    use abide_model::protocol::RunResult;
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message as _;
    use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

    use super::*;
    use crate::buffered::HOLD_TIME;

    type ExchangeEvent = Result<ProtocolFrame, RemoteFailure>;
    type MockAttempt = RemoteAttempt<UnboundedReceiver<ExchangeEvent>>;

    impl MessageSource for UnboundedReceiver<ExchangeEvent> {
        fn poll_message(&mut self, _: &mut Context<'_>) -> Poll<ExchangeEvent> {
            self.try_recv().map_or(Poll::Pending, Poll::Ready)
        }

        fn flush(&mut self, _: &mut Context<'_>) {}
    }

    const ALL: HandlerRights = HandlerRights { state: true, change: true, promises: true };

    /// Creates an attempt with an empty journal and these events, and a sender for further ones.
    fn attempt(protocol: u32, events: Vec<ExchangeEvent>) -> (MockAttempt, UnboundedSender<ExchangeEvent>) {
        let (sender, receiver) = unbounded_channel();
        for event in events {
            sender.send(event).unwrap();
        }
        (RemoteAttempt::new(RequestQueue::default(), receiver, protocol, ALL, HOLD_TIME, &[]), sender)
    }

    fn poll(attempt: &mut MockAttempt) -> Progress {
        attempt.poll(&mut Context::from_waker(Waker::noop()))
    }

    fn polled(events: Vec<ExchangeEvent>) -> Progress {
        poll(&mut attempt(6, events).0)
    }

    fn message(code: Code, payload: &[u8]) -> ExchangeEvent {
        let message = RawMessage { code, payload: Bytes::copy_from_slice(payload) };
        Ok(ProtocolFrame { message, wants_ack: false })
    }

    fn flagged(code: Code, payload: &[u8]) -> ExchangeEvent {
        let Ok(frame) = message(code, payload) else { unreachable!() };
        Ok(ProtocolFrame { wants_ack: true, ..frame })
    }

    /// Returns the bytes sent to the deployment.
    fn sent(attempt: &MockAttempt) -> Vec<u8> {
        use http_body::Body as _;
        let mut body = attempt.outbox.body();
        let mut all = Vec::new();
        while let Poll::Ready(Some(Ok(frame))) =
            std::pin::Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()))
        {
            all.extend(frame.into_data().unwrap());
        }
        all
    }

    fn entry(code: Code, payload: &[u8]) -> JournalRow {
        JournalRow::new(RawMessage { code, payload: Bytes::copy_from_slice(payload) }, Millis(1))
    }

    /// Delivers each event on its own, and returns the number of messages in each batch.
    fn batch_sizes(events: Vec<ExchangeEvent>) -> Vec<usize> {
        let (mut attempt, sender) = attempt(7, Vec::new());
        let sizes = events.into_iter().map(|event| {
            sender.send(event).unwrap();
            let (Progress::Pending { messages, .. } | Progress::Done { messages } | Progress::Failed { messages, .. }) =
                poll(&mut attempt);
            messages.len()
        });
        sizes.filter(|size| *size > 0).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn messages_that_arrive_apart_share_a_batch_until_the_deployment_waits() {
        let empty = |code| message(code, &[]);
        let step = vec![message(Code::RUN, &[0x58, 1]), empty(AWAITING_ON), message(Code(5), &[8, 1, 0x72, 0])];
        assert_eq!(batch_sizes(step), [2]);
        let write = [Code::GET_EAGER_STATE, Code::SET_STATE, Code::OUTPUT, Code::END];
        assert_eq!(batch_sizes(write.map(empty).into()), [4]);
        for (next, size) in [
            (empty(Code::CALL), 2),
            (empty(Code::GET_LAZY_STATE), 2),
            (flagged(Code::SET_STATE, &[]), 2),
            (empty(AWAITING_ON), 1),
            (empty(Code::ERROR), 1),
            (Err(Failure::new(500, "the response broke off").into()), 1),
        ] {
            assert_eq!(batch_sizes(vec![empty(Code::SET_STATE), next]), [size]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_step_enters_the_journal_after_the_hold_time() {
        let (mut attempt, _more) = attempt(7, vec![message(Code::RUN, &[0x58, 1])]);
        assert!(matches!(poll(&mut attempt), Progress::Pending { messages, .. } if messages.is_empty()));
        tokio::time::sleep(HOLD_TIME).await;
        assert!(matches!(poll(&mut attempt), Progress::Pending { messages, .. } if messages.len() == 1));
    }

    #[test]
    fn uncommitted_bytes_stop_reading_until_a_commit() {
        let (mut attempt, sender) = attempt(6, vec![message(Code::SET_STATE, &vec![0; UNCOMMITTED_BYTES_SOFT_MAX])]);
        assert!(matches!(poll(&mut attempt), Progress::Pending { messages, .. } if messages.len() == 1));
        sender.send(message(Code::END, &[])).unwrap();
        assert!(matches!(poll(&mut attempt), Progress::Pending { messages, .. } if messages.is_empty()));
        attempt.committed();
        assert!(matches!(poll(&mut attempt), Progress::Done { .. }));
    }

    #[test]
    fn joined_calls_fill_few_batches_of_bounded_length() {
        let call = |id| PlainCommand { result_completion_id: id, name: String::new() }.encode_to_vec();
        let (mut attempt, _more) = attempt(7, (1..=10_000).map(|id| message(Code::CALL, &call(id))).collect());

        let mut sizes = Vec::new();
        while let Progress::Pending { messages, .. } = poll(&mut attempt)
            && !messages.is_empty()
        {
            assert!(attempt.is_idle());
            sizes.push(messages.len());
            attempt.committed();
        }

        assert_eq!(sizes, [&[1_024; 9][..], &[784]].concat());
    }

    #[test]
    fn attempt_is_idle_exactly_when_it_awaits_results() {
        let sleep = |id| message(Code::SLEEP, &[0x58, id]);
        let step = || [message(Code::RUN, &[0x58, 1]), message(Code(5), &[8, 1, 0x72, 0])];
        let awaits_completion = |id| message(AWAITING_ON, &[0x0a, 3, 0x0a, 1, id]);
        let awaits_signal = || message(AWAITING_ON, &[0x0a, 3, 0x12, 1, 17]);
        let runs_side_effects = message(AWAITING_ON, &[0x0a, 3, 0x12, 1, 17, 0x10, 1]);
        for (events, completions) in [
            (vec![sleep(1), sleep(2)], Some(vec![1, 2])),
            (vec![sleep(1), sleep(2), awaits_completion(2)], Some(vec![2])),
            (vec![sleep(1), awaits_completion(1), sleep(2)], Some(vec![1, 2])),
            (vec![awaits_signal()], Some(vec![])),
            (vec![awaits_completion(1)], None),
            (vec![runs_side_effects], None),
            (step().into(), None),
            (step().into_iter().chain([awaits_completion(1)]).collect(), Some(vec![1])),
        ] {
            let (mut attempt, _more) = attempt(7, events);
            poll(&mut attempt);
            assert_eq!(attempt.is_idle(), completions.is_some());
            assert_eq!(attempt.waiting().map(|awaited| awaited.completions), completions);
        }
    }

    /// The golden traces of version 7 in the specification.
    #[test]
    fn version_7_acknowledges_step_results() {
        let events = vec![flagged(Code::RUN, &[0x58, 1]), flagged(Code(5), &[8, 1, 0x72, 1, b'1'])];
        let (mut attempt, _more) = attempt(7, events);
        let Progress::Pending { messages, .. } = poll(&mut attempt) else { panic!("it has not ended") };
        assert_eq!(messages.len(), 2);
        assert!(sent(&attempt).is_empty(), "nothing is durable yet");
        attempt.committed();
        attempt.notify(2, entry(Code::RUN_DONE, &[8, 1, 0x2a, 3, 0x0a, 1, b'1']));
        // A result of an earlier attempt, which the code does not have.
        attempt.notify(3, entry(Code::RUN_DONE, &[8, 2, 0x22, 0]));
        let acks = [[0, 4, 0, 0, 0, 0, 0, 0], [0, 7, 0, 0, 0, 0, 0, 2]];
        let whole = [0x80, 0x11, 0, 0, 0, 0, 0, 4, 8, 2, 0x22, 0];
        assert_eq!(sent(&attempt), [&acks[0][..], &acks[1], &[8, 1], &whole].concat());
        assert_eq!(attempt.seen(), Some(4));
    }

    #[test]
    fn version_7_future_tree_yields_its_leaves() {
        // Signal 1, or all of: completions 1 and 2, or the signal `s`.
        let tree = [0x12, 1, 1, 0x22, 11, 0x22, 4, 0x0a, 2, 1, 2, 0x22, 3, 0x1a, 1, b's', 0x28, 1];
        let waits = Awaiting { completions: vec![1, 2], signals: vec![1], names: vec!["s".into()] };
        let on = |tag: u8| [&[tag, 18][..], &tree].concat();
        let sleeps = || [message(Code::SLEEP, &[0x58, 1]), message(Code::SLEEP, &[0x58, 2])];
        let (mut waiting, _more) = attempt(7, sleeps().into_iter().chain([message(AWAITING_ON, &on(0x0a))]).collect());
        let Progress::Pending { waiting: None, .. } = poll(&mut waiting) else { panic!("it has not ended") };
        assert_eq!(waiting.waiting(), Some(waits));
        let Progress::Done { messages } = poll(&mut attempt(7, vec![message(Code::SUSPENSION, &on(0x22))]).0) else {
            panic!("it has ended")
        };
        let suspension: Suspension = messages[0].decode().unwrap();
        assert_eq!((suspension.waiting_completions, suspension.waiting_signals), (vec![1, 2], vec![1]));
        assert_eq!(suspension.waiting_named_signals, ["s"]);
    }

    #[test]
    fn commands_are_unchanged_and_step_results_requested() {
        // Unknown field 99 of a later SDK.
        let run = [0x58, 1, 0x98, 6, 1];
        let Progress::Pending { messages, waiting: None } =
            polled(vec![message(Code::RUN, &run), message(AWAITING_ON, &[]), message(Code(5), &[8, 1, 0x72, 1, b'7'])])
        else {
            panic!("it has not ended")
        };
        assert_eq!(messages[0].payload, run[..]);
        let proposal: ProposeRunCompletion = messages[1].decode().unwrap();
        let result = Some(RunResult::Value(Bytes::from_static(b"7")));
        assert_eq!(proposal, ProposeRunCompletion { result_completion_id: 1, result, took_ms: 0, notify: true });
    }

    /// A protocol violation fails only the attempt, because the service may be fixed before the next one.
    #[test]
    fn forbidden_command_fails_the_attempt() {
        let shared = HandlerRights { change: false, promises: false, ..ALL };
        let service = HandlerRights { state: false, ..shared };
        let set = || message(Code::SET_STATE, &[0x0a, 1, b'k']);
        for (rights, sent) in [
            (shared, set()),
            (service, message(Code::GET_LAZY_STATE, &[0x0a, 1, b'k', 0x58, 1])),
            (shared, message(Code::GET_PROMISE, &[0x0a, 1, b'p', 0x58, 1])),
            (ALL, message(Code::SUSPENSION, &[])),
            (ALL, message(Code(5), &[8, 1, 0x72, 1, b'7'])),
        ] {
            let (sender, receiver) = unbounded_channel();
            sender.send(message(Code::SLEEP, &[0x58, 9])).unwrap();
            sender.send(sent).unwrap();
            let mut attempt = RemoteAttempt::new(RequestQueue::default(), receiver, 6, rights, HOLD_TIME, &[]);
            let Progress::Failed { messages, failure, next: None } = poll(&mut attempt) else { panic!("{rights:?}") };
            assert_eq!((messages.len(), failure.code), (1, VIOLATION), "{}", failure.message);
        }
        let Progress::Pending { messages, .. } = polled(vec![set(), message(Code::SLEEP, &[0x58, 9])]) else {
            panic!("expected no failure")
        };
        assert_eq!(messages.len(), 2);
    }

    proptest! {
        /// Every message is accepted or fails the attempt, for any protocol version and journal.
        #[test]
        fn arbitrary_messages_never_panic(
            protocol in 5_u32..8,
            reported in vec((code(), vec(0_u8..40, 0..12), any::<bool>()), 0..12),
            journal in vec((code(), vec(0_u8..40, 0..12)), 0..6),
        ) {
            let (sender, receiver) = unbounded_channel();
            let count = reported.len();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            let _timers = runtime.enter();
            for (code, payload, wants_ack) in reported {
                let message = RawMessage { code: Code(code), payload: payload.into() };
                sender.send(Ok(ProtocolFrame { message, wants_ack })).unwrap();
            }
            let journal: Vec<_> = journal.iter().map(|(code, payload)| entry(Code(*code), payload)).collect();
            let mut attempt = RemoteAttempt::new(RequestQueue::default(), receiver, protocol, ALL, HOLD_TIME, &journal);
            let (Progress::Pending { messages, .. } | Progress::Done { messages } | Progress::Failed { messages, .. }) =
                poll(&mut attempt);
            prop_assert!(messages.len() <= count);
            attempt.committed();
            attempt.waiting();
        }
    }

    /// Generates mostly valid type codes.
    fn code() -> impl Strategy<Value = u16> {
        prop_oneof![4 => 0x0400_u16..0x0415, 2 => 0_u16..8, 2 => 0x8000_u16..0x8014, 1 => any::<u16>()]
    }

    #[test]
    fn awaited_completions_are_inferred() {
        let (mut attempt, _more) = attempt(6, Vec::new());
        let entry = |code, payload: &[u8]| RawMessage { code, payload: Bytes::copy_from_slice(payload) };
        attempt.replayed(0, &entry(Code::SET_STATE, &[0x0a, 1, b'k']));
        assert_eq!(attempt.waiting(), None);
        // A call whose id is completion 1 and whose result is 2, and a sleep.
        attempt.replayed(0, &entry(Code::CALL, &[0x50, 1, 0x58, 2]));
        attempt.replayed(0, &entry(Code::SLEEP, &[0x08, 9, 0x58, 3]));
        attempt.replayed(0, &entry(Code::CALL_INVOCATION_ID, &[0x08, 1, 0x82, 1, 0]));
        assert_eq!(attempt.waiting(), Some(Awaiting { completions: vec![2, 3], ..Awaiting::default() }));
        attempt.replayed(0, &entry(Code::RUN, &[0x58, 4]));
        assert_eq!(attempt.waiting(), None, "a step runs");
        for id in [2, 3, 4] {
            attempt.replayed(0, &entry(Code::RUN_DONE, &[0x08, id, 0x22, 0]));
        }
        assert_eq!(attempt.waiting(), None);
    }

    #[test]
    fn final_message_ends_the_attempt() {
        let suspension = Suspension { waiting_completions: vec![1], ..Suspension::default() }.encode_to_vec();
        for (code, payload) in [(Code::END, vec![]), (Code::SUSPENSION, suspension)] {
            let Progress::Done { messages } = polled(vec![message(Code::OUTPUT, &[]), message(code, &payload)]) else {
                panic!("{code} ends it")
            };
            assert_eq!(messages.iter().map(|message| message.code).collect::<Vec<_>>(), [Code::OUTPUT, code]);
        }
        let Progress::Failed { failure, .. } = polled(vec![message(Code::INPUT, &[])]) else {
            panic!("expected a violation")
        };
        assert_eq!(failure.code, VIOLATION);
    }

    #[test]
    fn error_carries_location_and_retry_decision() {
        let error = ErrorMessage {
            code: 500,
            message: "no money".into(),
            stacktrace: "at pay".into(),
            related_command_index: Some(2),
            related_command_name: Some("charge".into()),
            related_command_type: Some(0x0411),
            next_retry_delay: Some(10),
            behavior: 0,
        };
        for (behavior, expected) in [(0, Next::RetryAfter(10)), (1, Next::Pause(true)), (2, Next::Fail(true))] {
            let error = ErrorMessage { behavior, ..error.clone() }.encode_to_vec();
            let Progress::Failed { failure, next, .. } = polled(vec![message(Code::ERROR, &error)]) else {
                panic!("it failed")
            };
            assert_eq!((failure.message.as_str(), next), ("the deployment reported: no money", Some(expected)));
            let metadata: Vec<_> = failure.metadata.iter().map(|it| (it.key.as_str(), it.value.as_str())).collect();
            assert_eq!(metadata, [(PLACE_METADATA, "command 2, Run `charge`"), (STACK_METADATA, "at pay")]);
        }
    }
}
