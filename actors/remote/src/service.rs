//! Services of a deployment as executables.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_model::command::Access;
use abide_model::id::InvocationId;
use abide_model::protocol::scope::{self, Scope};
use abide_model::protocol::{Code, Input};
use abide_model::restart::RestartOrigin;
use abide_model::scope_rule;
use abide_model::table::JournalRow;
use abide_model::trace::TraceParent;
use abide_sdk::host::{AttemptStart, Executable, Execution, Instance, Remote, StoredJournal, TurnResponse};
use abide_sdk::service::{Fields, Kind, ServiceDescriptor, StateError};
use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::attempt::{FUTURES, HandlerRights, RemoteAttempt};
use crate::endpoint::{Endpoint, LaunchedAttempt};
use crate::exchange::{Exchange, HandlerRoute};
use crate::function::COLD_START_TIME;
use crate::gate::PermitGate;
use crate::manifest::{AttemptSettings, Defaults, EagerState, Manifest, PROTOCOL_MAX, ProtocolMode};
use crate::message::{START, StartMessage, StateEntry, for_protocol};
use crate::outbox::RequestQueue;
use crate::pin::{ProtocolPin, SEEDED};
use crate::running::RunningExchange;
use crate::{PROTOCOL_MIN, frame, trace, turn};

const INVOCATION_ID: HeaderName = HeaderName::from_static("x-restate-invocation-id");
const SERVICE_KEY: HeaderName = HeaderName::from_static("x-restate-service-key");
/// A longer key is sent only in the start message, because the Rust SDK limits headers to 16 KiB.
const KEY_HEADER_MAX: usize = 4 << 10;
/// The characters to percent-encode in a path segment or header.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Returns the services of deployment `id`. The id is their code
/// version, so invocations finish on the deployment where they started. `credentials` selects all
/// credential headers, none, or the default ones.
pub fn services(
    id: &str,
    manifest: &Manifest,
    credentials: Option<bool>,
    defaults: Defaults,
    endpoint: &Arc<Endpoint>,
) -> Vec<Arc<dyn Executable>> {
    let protocol = manifest.protocol().unwrap_or(PROTOCOL_MAX);
    let protocol = protocol.min(defaults.protocol_max.max(manifest.min_protocol_version));
    let settings = manifest.services.iter().flat_map(|service| service.attempt_settings(defaults));
    endpoint.inactivity_max.get_or_init(|| settings.map(|it| it.inactivity).max().unwrap_or_default());
    let speaking = |service: &crate::manifest::ManifestService, protocol: u32| {
        let descriptor = service.descriptor(id, credentials, defaults);
        RemoteService {
            routes: descriptor.handlers.iter().map(|handler| route(&descriptor.name, &handler.name)).collect(),
            descriptor,
            attempt_settings: service.attempt_settings(defaults),
            protocol,
            hold_time: defaults.hold_time,
            content_type: header_value(format!("application/vnd.restate.invocation.v{protocol}")),
            is_open: manifest.protocol_mode == ProtocolMode::BidiStream && !endpoint.is_function(),
            endpoint: Arc::clone(endpoint),
            edition: manifest.edition,
            is_supported: (manifest.min_protocol_version..=manifest.max_protocol_version).contains(&protocol),
            others: Vec::new(),
        }
    };
    let executable = |service| -> Arc<dyn Executable> {
        let others = (PROTOCOL_MIN..=PROTOCOL_MAX).filter(|other| (*other < SEEDED) != (protocol < SEEDED));
        let others = others.map(|other| speaking(service, other)).collect();
        Arc::new(RemoteService { others, ..speaking(service, protocol) })
    };
    manifest.services.iter().map(executable).collect()
}

struct RemoteService {
    descriptor: ServiceDescriptor,
    /// By handler.
    attempt_settings: Vec<AttemptSettings>,
    /// By handler.
    routes: Vec<Arc<HandlerRoute>>,
    protocol: u32,
    /// Whether the manifest offers `protocol`.
    is_supported: bool,
    /// See [`Manifest::edition`].
    edition: u64,
    /// The same service in the versions with another random seed.
    others: Vec<Self>,
    hold_time: Duration,
    content_type: HeaderValue,
    /// Whether requests stay open while the code runs.
    is_open: bool,
    endpoint: Arc<Endpoint>,
}

impl Executable for RemoteService {
    fn descriptor(&self) -> &ServiceDescriptor {
        &self.descriptor
    }

    fn instantiate(&self, _: &Fields) -> Result<Box<dyn Instance>, StateError> {
        let reason = "its code runs in a deployment".to_owned();
        Err(StateError { object: self.descriptor.name.clone(), field: None, found: None, reason })
    }

    fn remote(&self) -> Option<&dyn Remote> {
        Some(self)
    }
}

impl Remote for RemoteService {
    fn edition(&self) -> Option<u64> {
        Some(self.edition)
    }

    fn cold_start_time(&self) -> Duration {
        if self.endpoint.is_function() { COLD_START_TIME } else { Duration::ZERO }
    }

    fn begin(
        &self,
        start: AttemptStart,
        stored: Option<&StoredJournal>,
        handler: usize,
        span: Option<TraceParent>,
    ) -> Result<Box<dyn Execution>, String> {
        let Some(stored) = stored else { return Ok(self.begin_loaded(start, handler, span)) };
        let entries = stored.entries();
        let mut later = (1..entries).map(|index| stored.read(index));
        let first =
            later.find(|entry| !entry.as_ref().is_ok_and(|entry| entry.code().is_notification())).transpose()?;
        if let Some(pinned) = first.and_then(|first| self.pinned_by(&first)) {
            return pinned.begin(start, Some(stored), handler, span);
        }
        let loaded = start.journal.len();
        let weight = start.weight.clone();
        let protocol = self.protocol;
        let end = JournalEnd { entries, appended_at: stored.read(entries.saturating_sub(1))?.appended_at };
        let mut attempt = self.prepare(start, end, handler, span);
        let encode = move |entry: JournalRow| weight.hold(frame::encode(&for_protocol(entry.message(), protocol)));
        for index in (0..entries).skip(loaded) {
            let entry = stored.read(index)?;
            attempt.replayed(index, &entry.message());
            if entry.payload.len() <= StoredJournal::KEPT_BYTES_MAX {
                attempt.outbox.push(encode(entry), index + 1);
            } else {
                let stored = stored.clone();
                let encode = encode.clone();
                attempt.outbox.push_stored(
                    entry.payload.len(),
                    move || stored.read(index).ok().map(&encode),
                    index + 1,
                );
            }
        }
        Ok(self.launch(attempt, handler))
    }

    fn turn(&self, mut start: AttemptStart, handler: usize, span: Option<TraceParent>) -> TurnResponse {
        // Each lazy read would cost a turn another request.
        let settings = AttemptSettings { state: EagerState::All, ..self.attempt_settings[handler] };
        let end = JournalEnd::of(&start.journal);
        Box::pin(turn::run(self.exchange(&mut start, end, handler, span, settings)))
    }
}

/// The length of a journal and the log time of its last entry.
#[derive(Clone, Copy)]
struct JournalEnd {
    entries: u32,
    appended_at: u64,
}

impl JournalEnd {
    fn of(journal: &[JournalRow]) -> Self {
        let entries = u32::try_from(journal.len()).unwrap_or(u32::MAX);
        Self { entries, appended_at: journal.last().map_or(0, |entry| entry.appended_at) }
    }
}

impl RemoteService {
    /// Returns this service in the version of a flow's `first` command, if the flow needs that and the code supports it.
    fn pinned_by(&self, first: &JournalRow) -> Option<&Self> {
        let pin = ProtocolPin::of(&first.message())?;
        // The flow may have begun on a node that already knew a later registration.
        let is_outdated = self.edition < pin.edition;
        self.others.iter().find(|other| other.protocol == pin.protocol && (other.is_supported || is_outdated))
    }

    fn begin_loaded(&self, start: AttemptStart, handler: usize, span: Option<TraceParent>) -> Box<dyn Execution> {
        let first = start.journal.iter().skip(1).find(|entry| !entry.code().is_notification());
        if let Some(pinned) = first.and_then(|first| self.pinned_by(first)) {
            return pinned.begin_loaded(start, handler, span);
        }
        let end = JournalEnd::of(&start.journal);
        self.launch(self.prepare(start, end, handler, span), handler)
    }

    /// Takes an attempt whose outbox has the whole journal. Its first poll with all permits sends the request.
    fn launch(&self, mut attempt: RemoteAttempt<RunningExchange>, handler: usize) -> Box<dyn Execution> {
        if !self.is_open || self.attempt_settings[handler].inactivity.is_zero() {
            attempt.outbox.close();
        }
        if attempt.gate.is_none() {
            attempt.launched = Some(LaunchedAttempt::new(&self.endpoint));
        }
        Box::new(attempt)
    }

    /// Creates an attempt, with the loaded entries in its outbox.
    fn prepare(
        &self,
        mut start: AttemptStart,
        end: JournalEnd,
        handler: usize,
        span: Option<TraceParent>,
    ) -> RemoteAttempt<RunningExchange> {
        let mut exchange = self.exchange(&mut start, end, handler, span, self.attempt_settings[handler].clone());
        let gate = exchange.permits.take().map(|needs| Box::new(PermitGate::new(*needs, Arc::clone(&self.endpoint))));
        let kind = self.descriptor.kind;
        let access = self.descriptor.handlers[handler].access;
        let rights = HandlerRights {
            state: kind.is_keyed(),
            change: kind.is_keyed() && access != Access::Shared,
            promises: kind == Kind::Workflow,
        };

        let outbox = exchange.outbox.clone();
        let exchange = RunningExchange::new(exchange);
        let mut attempt = RemoteAttempt::new(outbox, exchange, self.protocol, rights, self.hold_time, &start.journal);
        attempt.pin = Some(ProtocolPin { protocol: self.protocol, edition: self.edition });
        attempt.gate = gate;
        attempt
    }

    fn exchange(
        &self,
        start: &mut AttemptStart,
        end: JournalEnd,
        handler: usize,
        span: Option<TraceParent>,
        settings: AttemptSettings,
    ) -> Exchange {
        let input = start.journal.first().map(JournalRow::message).filter(|first| first.code == Code::INPUT);
        let input: Input = input.and_then(|input| input.decode().ok()).unwrap_or_default();
        let scope = take_scope(start, &input);
        let permits = scope.as_ref().and_then(|scope| self.endpoint.rules().needs(scope, limit_key(&input)));

        let id_text = Bytes::from(start.id.to_string());
        let mut headers = headers(id_text.clone(), start.key.as_deref());
        trace::forward(&input.headers, span, &mut headers);

        let outbox = RequestQueue::default();
        let message = start_message(start, id_text, end, &input, scope, self.protocol, &settings.state);
        outbox.push(start.weight.hold(frame::encode_message(START, &message)), 0);
        for (index, entry) in (1..).zip(&start.journal) {
            outbox.push(start.weight.hold(frame::encode(&for_protocol(entry.message(), self.protocol))), index);
        }

        let endpoint = Arc::clone(&self.endpoint);
        Exchange {
            endpoint,
            route: Arc::clone(&self.routes[handler]),
            id: start.id,
            key: start.key.take(),
            content_type: self.content_type.clone(),
            headers,
            outbox,
            settings,
            permits,
        }
    }
}

/// Returns the scope of the invocation and removes it from the qualified key, because the protocol has separate fields.
fn take_scope(start: &mut AttemptStart, input: &Input) -> Option<String> {
    let qualified = start.key.as_mut().or(start.idempotency_key.as_mut());
    let from_key = qualified.and_then(|qualified| {
        let (scope, key) = Scope::split(qualified)?;
        let name = scope.name().to_owned();
        *qualified = key.to_owned();
        Some(name)
    });
    from_key.or_else(|| Some(input.headers.iter().find(|header| header.key == scope::HEADER)?.value.clone()))
}

fn limit_key(input: &Input) -> Option<&str> {
    input.headers.iter().find(|header| header.key == scope_rule::KEY_HEADER).map(|header| header.value.as_str())
}

fn route(service: &str, handler: &str) -> Arc<HandlerRoute> {
    let path = format!("/invoke/{}/{}", utf8_percent_encode(service, SEGMENT), utf8_percent_encode(handler, SEGMENT));
    Arc::new(HandlerRoute { service: service.to_owned(), handler: handler.to_owned(), path, uri: OnceLock::new() })
}

fn header_value(text: impl Into<Bytes>) -> HeaderValue {
    HeaderValue::from_maybe_shared(text.into()).expect("content types, ids and encoded keys are visible ASCII")
}

fn headers(id_text: Bytes, key: Option<&str>) -> Vec<(HeaderName, HeaderValue)> {
    let mut headers = vec![(INVOCATION_ID, header_value(id_text))];
    if let Some(key) = key.filter(|key| key.len() <= KEY_HEADER_MAX) {
        headers.push((SERVICE_KEY, header_value(utf8_percent_encode(key, SEGMENT).to_string())));
    }
    headers
}

/// `id_text` is the text of `start.id`.
fn start_message(
    start: &AttemptStart,
    id_text: Bytes,
    end: JournalEnd,
    input: &Input,
    scope: Option<String>,
    protocol: u32,
    eager: &EagerState,
) -> StartMessage {
    let id = abide_model::import::handler_id(start.id, &input.headers);
    let bytes = id.to_bytes();
    let state = |(key, value): (&String, &Bytes)| StateEntry { key: key.clone().into(), value: value.clone() };
    StartMessage {
        id: [&bytes[..], &input.awakeable_token[..]].concat().into(),
        debug_id: if id == start.id { id_text } else { id.to_string().into() },
        known_entries: end.entries,
        state_map: match eager {
            EagerState::All => start.fields.iter().map(state).collect(),
            EagerState::Some(keys) => start.fields.iter().filter(|(key, _)| keys.contains(key)).map(state).collect(),
        },
        // An un-keyed service has no state. Marking it partial makes SDKs send their reads to the node, which refuses
        // them.
        partial_state: *eager != EagerState::All || start.key.is_none(),
        key: start.key.clone().unwrap_or_default(),
        retry_count_since_last_stored_entry: start.failures,
        duration_since_last_stored_entry: start.clock.now().0.saturating_sub(end.appended_at),
        random_seed: flow_seed(start.id, start.journal.first()) ^ input.random_secret,
        limit_key: scope.as_ref().filter(|_| protocol >= FUTURES).and_then(|_| limit_key(input)).map(str::to_owned),
        scope: scope.filter(|_| protocol >= FUTURES),
        idempotency_key: start.idempotency_key.clone().filter(|_| protocol >= FUTURES),
    }
}

/// Returns the part of the random seed that derives from the flow `id`, whose journal begins with `input`.
fn flow_seed(id: InvocationId, input: Option<&JournalRow>) -> u64 {
    let origin = input.map(|input| RestartOrigin::of_input(&input.payload)).unwrap_or_default();
    seed(&origin.random_source(id).to_bytes())
}

/// Derives the random seed from the invocation id. Without a seed, some SDKs give all invocations
/// the same numbers.
fn seed(id: &[u8]) -> u64 {
    id.chunks(8).fold(0, |seed: u64, part| {
        let part = part.iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
        seed.rotate_left(23) ^ part
    })
}

#[cfg(test)]
mod tests {
    use abide_model::protocol::RawMessage;

    use super::*;

    #[test]
    fn restart_from_an_entry_has_the_seed_of_the_original() {
        let [original, restart] = ["a", "b"].map(|key| InvocationId::workflow("Cart", key));
        let begun_by = Bytes::copy_from_slice(&original.to_bytes());
        let origin = RawMessage::new(Code::INPUT, &RestartOrigin { begun_by, ..RestartOrigin::default() });
        let input = JournalRow::new(origin, abide_model::id::Millis(0));
        assert_eq!(flow_seed(restart, Some(&input)), flow_seed(original, None));
        assert_ne!(flow_seed(restart, None), flow_seed(original, None));
    }

    #[test]
    fn seeds_differ_where_ids_do() {
        let id = |key: u8, unique: u8| {
            let mut id = [0; 24];
            (id[7], id[23]) = (key, unique);
            id
        };
        let seeds = [id(0, 0), id(1, 0), id(0, 1), id(1, 1)].map(|id| seed(&id));
        assert!(seeds.iter().enumerate().all(|(place, seed)| !seeds[..place].contains(seed)), "{seeds:?}");
    }
}
