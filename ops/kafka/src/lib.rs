//! Reads Kafka topics into handlers.
//!
//! The leader of a source's home partition reads it, without joining a consumer group. The offset commits with the
//! invocations (`abide_model::subscription`), so a reader can be dropped at any point and a new one can start.
//!
//! | module | duty |
//! |---|---|
//! | `settings` | the allowed properties, and the options of Abide |
//! | `client` | connections, their errors, and the id of the topic |
//! | `topic` | the partitions and offsets of a topic; the questions of the admin API |
//! | `record` | turns a record into an invocation or a dead letter |
//! | `progress` | the commands that are in flight |
//! | `capacity` | slows the reading down to the pace of the handler |
//! | `session` | reads until the plan changes or a step fails |
//! | `reader` | the thread of one subscription |

mod capacity;
mod client;
mod progress;
mod reader;
mod record;
mod session;
mod settings;
mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use abide_engine::engine::Engine;
use abide_engine::shutdown::Stop;
use abide_remote::reach::Reach;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use crate::reader::{Plan, Reader};
use crate::topic::KafkaBrokers;

/// Time between two searches for subscriptions that need a reader.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
/// Time that a stopping node waits for its readers. One may be blocked by a silent broker.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Installs the Kafka client in `engine` at once. The future reads this node's share of all subscriptions until `stop`.
pub fn run(engine: Engine, reach: Reach, stop: Stop) -> impl Future<Output = ()> + Send {
    engine.sources().set_brokers(Arc::new(KafkaBrokers { reach }));
    async move {
        let mut threads: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
        while timeout(SEARCH_INTERVAL, stop.requested()).await.is_err() {
            threads.retain(|_, thread| !thread.is_finished());
            for id in engine.cluster().wanted().subscriptions.subscriptions.keys() {
                if threads.contains_key(id) || Plan::of(&engine, id).is_none() {
                    continue;
                }
                let runtime = Handle::current();
                let reader = Reader { engine: engine.clone(), id: id.clone(), reach, runtime, stop: stop.clone() };
                match Builder::new().name("abide-kafka".to_owned()).spawn(move || reader.run()) {
                    Ok(thread) => drop(threads.insert(id.clone(), thread)),
                    Err(error) => {
                        tracing::error!(%error, subscription = id, "cannot start the thread of a subscription")
                    }
                }
            }
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline && !threads.values().all(JoinHandle::is_finished) {
            sleep(STOP_POLL_INTERVAL).await;
        }
    }
}
