//! The thread that reads this node's share of one subscription.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_engine::engine::{BrokerError, Engine};
use abide_engine::request::EngineError;
use abide_engine::shutdown::Stop;
use abide_model::hold::is_copy_id;
use abide_model::subscription::{ClientProperties, SourceId, SourceStart, SubscriptionRow};
use abide_remote::reach::Reach;
use tokio::runtime::Handle;

use crate::session::ReadSession;

/// Delay before a new session after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest time between two checks of the plan.
pub(crate) const PLAN_INTERVAL: Duration = Duration::from_millis(100);

/// All that a session depends on. A new plan needs a new session.
#[derive(PartialEq)]
pub(crate) struct Plan {
    pub(crate) subscription: SubscriptionRow,
    pub(crate) properties: ClientProperties,
    /// The sources whose home partitions this node leads.
    pub(crate) sources: BTreeMap<SourceId, SourceStart>,
    /// Whether this cluster is a copy for tests, which must leave no trace in Kafka.
    pub(crate) is_copy: bool,
}

impl Plan {
    /// Returns `None` if this node has nothing to do for the subscription.
    pub(crate) fn of(engine: &Engine, id: &str) -> Option<Self> {
        let wanted = engine.cluster().wanted();
        let subscription = wanted.subscriptions.subscriptions.get(id)?;
        let sources = engine.sources().led(&wanted.subscriptions, id);
        let is_copy = is_copy_id(&wanted.cluster.cluster_id);
        // Other paused subscriptions still measure their lag.
        if sources.is_empty() || (is_copy && subscription.paused) {
            return None;
        }
        let properties = wanted.subscriptions.properties_of(subscription);
        Some(Self { subscription: subscription.clone(), properties, sources, is_copy })
    }
}

/// The cause of a session's early end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadInterruption {
    #[error("the node is stopping")]
    Stopping,
    #[error("the plan has changed")]
    Replanned,
    /// An earlier reader has committed a batch, or one of this reader's batches was lost.
    #[error("the stored offset has changed")]
    Overtaken,
    #[error(transparent)]
    Broker(#[from] BrokerError),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

pub(crate) struct Reader {
    pub(crate) engine: Engine,
    /// The id of the subscription.
    pub(crate) id: String,
    pub(crate) reach: Reach,
    pub(crate) runtime: Handle,
    pub(crate) stop: Stop,
}

impl Reader {
    /// Returns once this node has nothing to do for the subscription.
    pub(crate) fn run(&self) {
        while let Some(plan) = Plan::of(&self.engine, &self.id).filter(|_| !self.stop.is_requested()) {
            match ReadSession::run(self, &plan) {
                Ok(()) | Err(ReadInterruption::Stopping | ReadInterruption::Replanned) => {}
                Err(ReadInterruption::Overtaken) => std::thread::sleep(PLAN_INTERVAL),
                Err(_) if !self.follows(&plan) => {}
                Err(error) => {
                    let _ = self.wait(async {
                        self.engine.sources().report_failure(&plan.sources, &error.to_string()).await;
                        tokio::time::sleep(RETRY_DELAY).await;
                    });
                }
            }
        }
    }

    /// Returns whether `plan` is still in force.
    pub(crate) fn follows(&self, plan: &Plan) -> bool {
        !self.stop.is_requested() && Plan::of(&self.engine, &self.id).as_ref() == Some(plan)
    }

    /// Blocks until `future` ends. It is not polled after the stop, because the runtime's timers may be gone.
    pub(crate) fn wait<T>(&self, future: impl Future<Output = T>) -> Result<T, ReadInterruption> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.stop.requested() => Err(ReadInterruption::Stopping),
                output = future => Ok(output),
            }
        })
    }
}
