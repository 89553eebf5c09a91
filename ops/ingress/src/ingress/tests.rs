//! Tests of the ingress over a real socket, with an in-memory engine.

mod access;
mod batches;
mod browser;
mod causes;
mod client;
mod limits;
mod live;
mod manual;
mod ownership;
mod private;
mod protocol;
mod router;
mod secrets;
mod services;
mod spellings;
#[path = "../../../../cluster/peer/tests/peers/steady_clock.rs"]
mod steady_clock;
mod transactions;
mod verified;

use std::sync::Mutex;

use abide_engine::headless::Headless;
use abide_engine::health::Phase;
use abide_model::id::{AwakeableId, InvocationId, Millis, PartitionKey};
use abide_model::protocol::{SignalResult, Value};
use abide_sdk::Header;
use serde_json::json;
use tokio::task::JoinHandle;

use self::client::RawClient;
use self::services::CallLog;
use super::*;

const UNKNOWN_ID: InvocationId = InvocationId { partition_key: PartitionKey(7), unique: 7 };
/// 2090-01-01T00:00:00Z.
const FUTURE: Millis = Millis(3_786_912_000_000);

fn settings() -> IngressSettings {
    let config = config::Ingress::default();
    IngressSettings::new(&config, config.addr, limit(100))
}

fn limit(open: usize) -> ConnectionLimit {
    ConnectionLimit { open, refusals: 64 }
}

/// An ingress that serves until it is dropped.
struct TestIngress {
    addr: SocketAddr,
    node: Headless,
    service: Ingress,
    log: Arc<Mutex<CallLog>>,
    health: Health,
    stop: Stop,
    served: JoinHandle<Drained>,
}

impl TestIngress {
    fn open(settings: IngressSettings) -> Self {
        Self::open_with(settings, Duration::from_secs(60))
    }

    fn open_with(settings: IngressSettings, drain: Duration) -> Self {
        let log = Arc::default();
        let node = Headless::with(services::registry(Arc::clone(&log)));
        Self::serve(node, log, &config::Config::default(), settings, drain)
    }

    fn serve(
        node: Headless,
        log: Arc<Mutex<CallLog>>,
        config: &config::Config,
        settings: IngressSettings,
        drain: Duration,
    ) -> Self {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "ingress").unwrap();
        let addr = listener.addr();
        let health = Health::default();
        let stop = Stop::default();
        let authenticator = Authenticator::new(&node.engine, config).unwrap();
        health.enter(Phase::Ready);
        let ingress = Ingress::new(node.engine.clone(), authenticator, &settings, health.clone());
        tokio::spawn(node.engine.presence().clone().run(stop.clone()));
        let served = tokio::spawn(ingress.serve(listener, settings, stop.clone(), drain));
        Self { addr, node, service: ingress, log, health, stop, served }
    }

    /// Returns the number of calls to `Greeter/echo` and `Greeter/prioritized`.
    fn calls(&self) -> usize {
        self.log.lock().unwrap().headers.len()
    }

    fn last_headers(&self) -> Vec<Header> {
        self.log.lock().unwrap().headers.last().unwrap().clone()
    }

    /// Calls `Greeter/wait` on a new connection, and returns once the handler waits for its awakeable.
    async fn wait(&self) -> (RawClient, AwakeableId) {
        self.wait_with("").await
    }

    /// Like [`Self::wait`], with further lines of headers.
    async fn wait_with(&self, headers: &str) -> (RawClient, AwakeableId) {
        let mut client = RawClient::connect(self.addr).await;
        client.write(format!("POST /Greeter/wait HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n")).await;
        loop {
            if let Some(id) = self.log.lock().unwrap().waiting.pop() {
                return (client, id);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Resolves an awakeable with `1`, bypassing the ingress.
    async fn release(&self, id: AwakeableId) {
        self.node.engine.complete_awakeable(id, SignalResult::Value(Value { content: "1".into() })).await.unwrap();
    }

    /// Sends a message with `query` and returns the start time that the engine accepted.
    async fn start_time(&self, query: &str) -> Option<Millis> {
        let reply = client::post(self.addr, &format!("/restate/send/Counter/k/add?{query}"), "1").await;
        assert_eq!(reply.status, 202, "{query}: {reply:?}");
        reply.json()["executionTime"].as_str().map(|time| abide_api::input::time(time).unwrap())
    }
}

impl Drop for TestIngress {
    fn drop(&mut self) {
        self.stop.request();
        self.node.engine.driver().stop();
    }
}
