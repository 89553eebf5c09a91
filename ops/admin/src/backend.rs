//! The admin API's interface to the engine, which tests replace with a fake.

use abide_api::{Invocation, InvocationDetails, Journal, Now, Recording, Why};
use abide_engine::engine::{DeploymentError, Engine, Order};
use abide_engine::request::{Accepted, EngineError, InvokeRequest, Pending};
use abide_inspect::{Cursor, Filter, Letter, LetterAddress, ObjectState, Page};
use abide_model::command::StateEdit;
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::protocol::{SignalId, SignalResult};
use abide_model::table::ServiceWish;

type Asked<T> = Result<T, EngineError>;

/// The engine operations that the admin API uses. [`Engine`] documents each method.
pub(crate) trait Backend: Send + Sync + 'static {
    fn control(&self, target: InvocationId, order: Order) -> impl Future<Output = Asked<Answer>> + Send;
    fn send(&self, request: InvokeRequest) -> impl Future<Output = Asked<Accepted>> + Send;
    fn answer(
        &self,
        target: InvocationId,
        signal: SignalId,
        result: SignalResult,
    ) -> impl Future<Output = Asked<Answer>> + Send;
    fn describe(&self, id: InvocationId) -> impl Future<Output = Asked<Option<InvocationDetails>>> + Send;
    fn why(&self, id: InvocationId) -> impl Future<Output = Option<Why>> + Send;
    fn now(&self) -> impl Future<Output = Now> + Send;
    fn journal(&self, id: InvocationId, from: u32, limit: usize)
    -> impl Future<Output = Asked<Option<Journal>>> + Send;
    fn recording(&self, id: InvocationId) -> impl Future<Output = Asked<Option<Recording>>> + Send;
    fn list(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> impl Future<Output = Asked<Page<Invocation, Cursor>>> + Send;
    fn ids(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> impl Future<Output = Asked<Page<InvocationId, Cursor>>> + Send;
    fn state(&self, object: ObjectId) -> impl Future<Output = Asked<ObjectState>> + Send;
    fn keys(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        after: Option<&str>,
    ) -> impl Future<Output = Asked<Page<String, String>>> + Send;
    fn check_edit(&self, object: &ObjectId, edit: &StateEdit) -> impl Future<Output = Asked<()>> + Send;
    fn edit(&self, object: ObjectId, edit: &StateEdit) -> Asked<(InvocationId, Pending)>;
    fn letters(
        &self,
        service: Option<&str>,
        limit: usize,
        after: Option<&str>,
    ) -> impl Future<Output = Asked<Page<Letter, String>>> + Send;
    fn letter(&self, at: &LetterAddress) -> impl Future<Output = Asked<Option<Letter>>> + Send;
    fn redrive(&self, at: &LetterAddress) -> impl Future<Output = Asked<Answer>> + Send;
    fn drop_letter(&self, at: &LetterAddress) -> impl Future<Output = Asked<Answer>> + Send;
    fn clock(&self) -> Millis;
    /// Returns the sequence number of a deployment's registration in the cluster.
    fn revision(&self, deployment: &str) -> Option<u64>;
    fn configure(&self, wish: ServiceWish) -> impl Future<Output = Result<(), DeploymentError>> + Send;
}

impl Backend for Engine {
    fn send(&self, request: InvokeRequest) -> impl Future<Output = Asked<Accepted>> + Send {
        self.send(request)
    }

    fn answer(
        &self,
        target: InvocationId,
        signal: SignalId,
        result: SignalResult,
    ) -> impl Future<Output = Asked<Answer>> + Send {
        self.answer(target, signal, result)
    }

    fn control(&self, target: InvocationId, order: Order) -> impl Future<Output = Asked<Answer>> + Send {
        self.control(target, order)
    }

    fn describe(&self, id: InvocationId) -> impl Future<Output = Asked<Option<InvocationDetails>>> + Send {
        self.describe(id)
    }

    fn why(&self, id: InvocationId) -> impl Future<Output = Option<Why>> + Send {
        self.why(id)
    }

    fn now(&self) -> impl Future<Output = Now> + Send {
        self.now()
    }

    fn journal(
        &self,
        id: InvocationId,
        from: u32,
        limit: usize,
    ) -> impl Future<Output = Asked<Option<Journal>>> + Send {
        self.journal(id, from, limit)
    }

    fn recording(&self, id: InvocationId) -> impl Future<Output = Asked<Option<Recording>>> + Send {
        self.recording(id)
    }

    fn list(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> impl Future<Output = Asked<Page<Invocation, Cursor>>> + Send {
        self.list(filter, limit, after)
    }

    fn ids(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> impl Future<Output = Asked<Page<InvocationId, Cursor>>> + Send {
        self.ids(filter, limit, after)
    }

    fn state(&self, object: ObjectId) -> impl Future<Output = Asked<ObjectState>> + Send {
        self.state(object)
    }

    fn keys(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        after: Option<&str>,
    ) -> impl Future<Output = Asked<Page<String, String>>> + Send {
        self.keys(service, prefix, limit, after)
    }

    fn check_edit(&self, object: &ObjectId, edit: &StateEdit) -> impl Future<Output = Asked<()>> + Send {
        self.check_edit(object, edit)
    }

    fn edit(&self, object: ObjectId, edit: &StateEdit) -> Asked<(InvocationId, Pending)> {
        self.edit(object, edit)
    }

    fn letters(
        &self,
        service: Option<&str>,
        limit: usize,
        after: Option<&str>,
    ) -> impl Future<Output = Asked<Page<Letter, String>>> + Send {
        self.letters(service, limit, after)
    }

    fn letter(&self, at: &LetterAddress) -> impl Future<Output = Asked<Option<Letter>>> + Send {
        self.letter(at)
    }

    fn redrive(&self, at: &LetterAddress) -> impl Future<Output = Asked<Answer>> + Send {
        self.redrive(at)
    }

    fn drop_letter(&self, at: &LetterAddress) -> impl Future<Output = Asked<Answer>> + Send {
        self.drop_letter(at)
    }

    fn clock(&self) -> Millis {
        self.clock()
    }

    fn revision(&self, deployment: &str) -> Option<u64> {
        self.revision_of(deployment)
    }

    fn configure(&self, wish: ServiceWish) -> impl Future<Output = Result<(), DeploymentError>> + Send {
        self.configure(wish)
    }
}
