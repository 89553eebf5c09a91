//! Restarts the nodes of a cluster when they die, and kills those that exceed a memory limit.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::Cluster;

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The anonymous resident memory above which a node gets SIGKILL, as in a container.
const MEMORY_KIB_MAX: u64 = 192 << 10;

pub struct Supervisor {
    state: Arc<Mutex<Supervised>>,
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

struct Supervised {
    cluster: Cluster,
    restarts_max: usize,
    dead: Vec<u32>,
    /// The logs of the dead processes.
    logs: String,
}

impl Supervisor {
    /// After `restarts_max` restarts in total, dead nodes stay down.
    #[must_use]
    pub fn start(cluster: Cluster, restarts_max: usize) -> Self {
        let state = Arc::new(Mutex::new(Supervised { cluster, restarts_max, dead: Vec::new(), logs: String::new() }));
        let shared = Arc::clone(&state);
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                shared.lock().unwrap().check();
            }
        });
        Self { state, stop, thread: Some(thread) }
    }

    /// Returns the ids of the processes that ended by themselves or at the memory limit.
    #[must_use]
    pub fn dead(&self) -> Vec<u32> {
        self.state.lock().unwrap().dead.clone()
    }

    /// Returns the logs of the dead and the running processes.
    #[must_use]
    pub fn logs(&self) -> String {
        let state = self.state.lock().unwrap();
        let running: String = state.cluster.running().iter().map(|place| state.cluster.node(*place).log()).collect();
        state.logs.clone() + &running
    }

    /// Kills all nodes, applies `change` to each, and starts them without waiting.
    pub fn redeploy(&self, change: impl Fn(&mut Cluster, usize)) {
        let cluster = &mut self.state.lock().unwrap().cluster;
        for place in 0..cluster.len() {
            cluster.discard(place);
        }
        for place in 0..cluster.len() {
            change(cluster, place);
            cluster.begin(place);
        }
    }
}

impl Drop for Supervisor {
    /// Joins the thread, because the cluster keeps its folder only if the failing test drops it.
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Supervised {
    fn check(&mut self) {
        for place in self.cluster.running() {
            let id = self.cluster.node(place).process().unwrap();
            if !self.cluster.has_ended(place) && memory_kib(id).is_none_or(|used| used <= MEMORY_KIB_MAX) {
                continue;
            }
            self.cluster.discard(place);
            self.dead.push(id);
            self.logs += &self.cluster.node(place).log();
            if self.dead.len() <= self.restarts_max {
                self.cluster.begin(place);
            }
        }
    }
}

fn memory_kib(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()
}
