//! Watches of a deployment's shared turns.
//!
//! Unlike native code, a deployment can be absent or replaced while a watch is open. An evaluation without a result
//! becomes a failure for the subscribers, and is repeated. A change of the registration ends the watch, so that its
//! client passes the access checks of the new one.

use std::collections::HashMap;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_host::{Refusal, watched};
use abide_model::backoff::Backoff;
use abide_model::command::{Access, Form, Invoke};
use abide_model::id::PartitionId;
use abide_remote::WATCH_METADATA;
use abide_sdk::Registry;
use abide_sdk::host::Executable;
use abide_sdk::service::{HandlerDescriptor, Payload, ServiceDescriptor};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use super::{Subscription, Watches};
use crate::cluster::ObjectSignal;
use crate::engine::authorize::ResolvedHandler;
use crate::request::EngineError;

/// Maximum concurrent evaluations of one service on a node. It leaves most of the service's requests to its calls.
const EVALUATIONS_MAX: usize = 64;
/// Time after which an evaluation that has not started counts as unanswered.
const QUEUE_TIME: Duration = Duration::from_secs(5);
/// Delay after the first unanswered evaluation. It doubles with each further one.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Returns whether `handler` is a deployment's shared turn that allows watches, and whose results fit into events.
///
/// The handler must opt in, because the ingress treats its requests like those of a native read. Other handlers rely on
/// JSON responses, on an uninterpreted query, and on the refusal of a GET from another site.
#[must_use]
pub fn is_watchable_turn(service: &ServiceDescriptor, handler: &HandlerDescriptor) -> bool {
    let is_deployed = matches!(handler.input, Payload::Media(_));
    let is_read = service.kind.is_keyed() && handler.access == Access::Shared && handler.form == Form::Turn;
    let returns_json = match &handler.output {
        Payload::Media(output) => output.content_type.as_deref().is_none_or(|name| name.contains("json")),
        Payload::Nothing | Payload::Json | Payload::Described(_) => true,
    };
    let declared =
        handler.options.metadata.get(WATCH_METADATA).or_else(|| service.options.metadata.get(WATCH_METADATA));
    is_deployed && is_read && returns_json && declared.is_some_and(|value| value == "true")
}

/// Bounds the evaluations of each service. Clones share the bounds.
#[derive(Clone, Default)]
pub(super) struct EvaluationSlots(Arc<Mutex<HashMap<String, Weak<Semaphore>>>>);

impl EvaluationSlots {
    pub(super) async fn acquire(&self, service: &str) -> Result<OwnedSemaphorePermit, Refusal> {
        let slot = timeout(QUEUE_TIME, self.of(service).acquire_owned()).await;
        slot.ok().and_then(Result::ok).ok_or_else(watched::unanswered)
    }

    fn of(&self, service: &str) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        all.get(service).and_then(Weak::upgrade).unwrap_or_else(|| {
            let slots = Arc::new(Semaphore::new(EVALUATIONS_MAX));
            all.retain(|_, slots| slots.strong_count() > 0);
            all.insert(service.to_owned(), Arc::downgrade(&slots));
            slots
        })
    }
}

/// The state that a subscription to a deployment needs in addition.
pub(super) struct DeployedWatch {
    registry: Registry,
    /// The code that admitted the subscription.
    code: Arc<dyn Executable>,
    /// Present while the last evaluation is unanswered.
    retry_at: Option<Instant>,
    backoff: Backoff,
}

impl Watches {
    /// Like [`Self::subscribe`], for a handler of a deployment.
    pub(in crate::engine) fn subscribe_to_deployment(
        &self,
        partition: PartitionId,
        mut invoke: Invoke,
        (code, handler): ResolvedHandler,
    ) -> Result<Subscription, EngineError> {
        let service = code.descriptor();
        if !is_watchable_turn(service, &service.handlers[handler]) {
            let reason = "a handler of a deployment can be watched only if it is shared, returns JSON, is declared as a \
                          turn and has the metadata `abide.watch` set to `true`";
            return Err(EngineError::invalid(reason));
        }
        watched::mark(&mut invoke, &*code);
        let registry = self.registry.clone();
        let backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        self.open(partition, invoke, Some(Box::new(DeployedWatch { registry, code, retry_at: None, backoff })))
    }

    /// Returns the time that a deployment has for `invoke`, or zero for a native handler.
    pub(super) fn time_of_deployment(&self, invoke: &Invoke) -> Duration {
        let target = invoke.target.as_ref().filter(|_| watched::deployment(invoke).is_some());
        let code = target.and_then(|target| self.registry.get(&target.service));
        code.map_or(Duration::ZERO, |code| watched::direct_time_of(&*code))
    }
}

impl DeployedWatch {
    /// Fails once the service has been registered again, configured or removed.
    pub(super) fn check_code(&self) -> Result<(), Refusal> {
        let service = &self.code.descriptor().name;
        match self.registry.get(service) {
            Some(current) if Arc::ptr_eq(&current, &self.code) => Ok(()),
            _ => Err(watched::replaced(service)),
        }
    }

    pub(super) fn note_evaluation(&mut self, is_unanswered: bool) {
        if !is_unanswered {
            self.backoff.reset();
        }
        self.retry_at = is_unanswered.then(|| Instant::now() + self.backoff.next_pause());
    }

    /// Waits until an evaluation is due, and returns the time after which it must start.
    pub(super) async fn next_due(&self, watches: &Watches, object: &ObjectSignal, after: u64) -> Result<u64, Refusal> {
        let watched = watches.router.cluster().watched();
        loop {
            let checked_at = watched.tick();
            self.check_code()?;
            tokio::select! {
                biased;
                time = object.changed_after(after) => return Ok(time),
                ended = self.wait_for_retry(watches) => return ended.map(|()| after),
                _ = watched.deployments().changed_after(checked_at) => {}
            }
        }
    }

    async fn wait_for_retry(&self, watches: &Watches) -> Result<(), Refusal> {
        let Some(due_at) = self.retry_at else { return pending().await };
        let pause = async move {
            sleep_until(due_at).await;
            Ok(())
        };
        watches.router.on_runtime(pause).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn evaluation_without_a_slot_is_unanswered_and_spares_other_services() {
        let slots = EvaluationSlots::default();
        let mut running = Vec::new();
        for _ in 0..EVALUATIONS_MAX {
            running.push(slots.acquire("Slow").await.unwrap());
        }
        assert_eq!(slots.acquire("Slow").await.unwrap_err(), watched::unanswered());
        assert!(slots.acquire("Other").await.is_ok());
        running.pop();
        assert!(slots.acquire("Slow").await.is_ok());
    }
}
