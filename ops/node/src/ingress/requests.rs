//! The ingress's interface to the engine, which tests replace with a fake.

use abide_engine::engine::Engine;
use abide_engine::request::{Accepted, EngineError, InvokeRequest, Pending};
use abide_host::port::Completion;
use abide_model::command::Target;
use abide_model::effect::Answer;
use abide_model::id::{AwakeableId, InvocationId, Millis};
use abide_model::protocol::SignalResult;

type Asked<T> = Result<T, EngineError>;

/// The methods of [`Engine`] that the ingress calls.
pub(crate) trait Requests: Send + Sync + 'static {
    fn call(&self, request: InvokeRequest) -> Asked<(InvocationId, Pending)>;
    fn send(&self, request: InvokeRequest) -> impl Future<Output = Asked<Accepted>> + Send;
    fn attach(&self, id: InvocationId) -> impl Future<Output = Asked<Completion>> + Send;
    fn output(&self, id: InvocationId) -> impl Future<Output = Asked<Option<Completion>>> + Send;
    fn signal(
        &self,
        target: InvocationId,
        name: String,
        result: SignalResult,
    ) -> impl Future<Output = Asked<Answer>> + Send;
    fn complete_awakeable(&self, id: AwakeableId, result: SignalResult) -> impl Future<Output = Asked<Answer>> + Send;
    /// Returns the invocation's target, or `None` if the invocation does not exist.
    fn target(&self, id: InvocationId) -> impl Future<Output = Asked<Option<Target>>> + Send;
    fn clock(&self) -> Millis;
}

impl Requests for Engine {
    fn call(&self, request: InvokeRequest) -> Asked<(InvocationId, Pending)> {
        self.call(request)
    }

    fn send(&self, request: InvokeRequest) -> impl Future<Output = Asked<Accepted>> + Send {
        self.send(request)
    }

    fn attach(&self, id: InvocationId) -> impl Future<Output = Asked<Completion>> + Send {
        self.attach(id)
    }

    fn output(&self, id: InvocationId) -> impl Future<Output = Asked<Option<Completion>>> + Send {
        self.output(id)
    }

    fn signal(
        &self,
        target: InvocationId,
        name: String,
        result: SignalResult,
    ) -> impl Future<Output = Asked<Answer>> + Send {
        self.signal(target, name, result)
    }

    fn complete_awakeable(&self, id: AwakeableId, result: SignalResult) -> impl Future<Output = Asked<Answer>> + Send {
        self.complete_awakeable(id, result)
    }

    fn target(&self, id: InvocationId) -> impl Future<Output = Asked<Option<Target>>> + Send {
        self.target(id)
    }

    fn clock(&self) -> Millis {
        self.clock()
    }
}
