//! Converts operations into requests of the SDK's transports, and their responses into replies.

use abide::client::{OutgoingRequest, Start, Transport, TransportError};
use abide::{CallError, Client, Terminal};
use serde_json::{Value, json};

use crate::app::{self, BinderInput};
use crate::history::{BinderAction, BinderUser, ClientOperation, ClientReply, KeyedAction, RequestMode};

pub const SERVICE: &str = "Binder";

/// A cluster that lends its clients. `node` is a random number, which selects the receiving node.
pub trait ClientHost {
    /// Runs `request` with a client. Returns `None` if that client's process is down, or ends meanwhile.
    fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        node: usize,
        request: impl FnOnce(Client) -> F,
    ) -> impl Future<Output = Option<T>>;
}

/// A cluster whose nodes bind [`crate::Binder`], and [`crate::Lobby`] for the feature `presence`.
pub trait TestedCluster: ClientHost {
    /// Passes a transport of `user` to [`WireRequests::submit`].
    fn submit(&self, node: usize, user: BinderUser, requests: WireRequests) -> impl Future<Output = Vec<ClientReply>>;

    /// Erases keys as an operator. [`ClientReply::Done`] means that the erasure has finished.
    fn erase(&self, node: usize, keys: BinderSelection) -> impl Future<Output = ClientReply>;
}

#[derive(Clone, Debug)]
pub enum BinderSelection {
    Key(String),
    Prefix(String),
}

/// A single request, or a batch.
#[derive(Clone, Debug)]
pub struct WireRequests {
    pub(crate) mode: RequestMode,
    pub(crate) items: Vec<OutgoingRequest>,
}

impl WireRequests {
    #[must_use]
    pub fn count(&self) -> usize {
        self.items.len()
    }

    /// Returns one reply for each item.
    pub async fn submit(self, transport: &dyn Transport) -> Vec<ClientReply> {
        let Self { mode, mut items } = self;
        let is_batch = items.len() > 1;
        if mode == RequestMode::Call {
            let results =
                if is_batch { transport.call_batch(items).await } else { vec![transport.call(items.remove(0)).await] };
            results.into_iter().map(|result| result.map_or_else(classify, |body| decode(&body))).collect()
        } else {
            let results =
                if is_batch { transport.send_batch(items).await } else { vec![transport.send(items.remove(0)).await] };
            results.into_iter().map(|result| result.map_or_else(classify, |_| ClientReply::Accepted)).collect()
        }
    }
}

pub(crate) fn encode(round: u64, id: usize, operation: &ClientOperation) -> OutgoingRequest {
    let KeyedAction { key, action } = operation.parts[0];
    // All fetches of one export share its idempotency key, so they need one argument. They leave no mark with their id.
    let id = if matches!(action, BinderAction::Fetch(_)) { 0 } else { id };
    let mut request = plain_request(app::key_name(round, key), handler(action), BinderInput { round, id, action });
    if operation.is_transaction() {
        let encode_part = |&KeyedAction { key, action }: &KeyedAction| {
            let input = BinderInput { round, id, action };
            json!({ "service": SERVICE, "key": app::key_name(round, key), "handler": handler(action), "input": input })
        };
        request.service = "abide.transaction".into();
        request.key = None;
        request.handler = "run".into();
        request.input = operation.parts.iter().map(encode_part).collect::<Value>().to_string().into();
    }
    if let RequestMode::SendAfter(delay) = operation.mode {
        request.start = Start::After(delay);
    }
    request.idempotency_key = match action {
        BinderAction::Fetch(number) => Some(app::export_key(number)),
        _ => operation.idempotency_key.map(|key| key.to_string()),
    };
    request
}

fn plain_request(key: String, handler: &str, input: BinderInput) -> OutgoingRequest {
    OutgoingRequest {
        service: SERVICE.into(),
        key: Some(key),
        handler: handler.into(),
        input: json!(input).to_string().into(),
        idempotency_key: None,
        headers: Vec::new(),
        start: Start::Now,
    }
}

fn handler(action: BinderAction) -> &'static str {
    match action {
        BinderAction::Read => "read",
        BinderAction::Hold(_) => "hold",
        BinderAction::AwaitTurn(_) => "await_turn",
        BinderAction::Poll => "poll",
        BinderAction::TimeOut(_) => "time_out",
        _ if action.removes() => "remove",
        _ => "write",
    }
}

fn decode(body: &[u8]) -> ClientReply {
    let views = match body {
        b"" | b"null" => Ok(Vec::new()),
        [b'[', ..] => serde_json::from_slice(body),
        _ => serde_json::from_slice(body).map(|view| vec![view]),
    };
    ClientReply::Done(views.expect("the handlers return views"))
}

fn classify(error: TransportError) -> ClientReply {
    let refused = |code, message| if code == 410 { ClientReply::Gone } else { ClientReply::Refused { code, message } };
    match error {
        TransportError::Overloaded { .. } | TransportError::Rejected { code: 429 | 503, .. } => ClientReply::Busy,
        TransportError::OutcomeUnknown { .. } => ClientReply::Unknown,
        TransportError::Failure(failure) if CallError::<Terminal>::from_failure(&failure).is_withheld() => {
            ClientReply::Withheld
        }
        // The handlers write only in their last commit, so a failed invocation has no effect.
        TransportError::Failure(failure) => refused(failure.code, failure.message),
        TransportError::Rejected { code, message } => refused(code.into(), message),
        TransportError::NotFound { message } => refused(404, message),
        TransportError::Unsupported { .. } => refused(501, error.to_string()),
    }
}
