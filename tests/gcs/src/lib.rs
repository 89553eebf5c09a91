//! A server for the XML API of Google Cloud Storage, inside the test process.
//!
//! It serves one in-memory bucket on a loopback socket. Like Google, it compares generations in conditional writes,
//! ignores `If-Match` there, and fails the deletion of a missing object. No emulator of Google has these conditions.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{Arc, Mutex, MutexGuard},
    thread::JoinHandle,
};

use bytes::Bytes;
use tokio::sync::oneshot;

mod bucket;
mod server;

pub const BUCKET: &str = "test_bucket";

/// The only bearer token that the server accepts.
pub const TOKEN: &str = "test-bearer-token";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Connections are closed without a response.
    Refused,
    /// Every request fails with this status.
    Status(u16),
    /// The connection closes halfway through a read.
    BrokenGets,
    /// Writes take place, and the connection ends without a response.
    LostPuts,
    /// Writes take place whatever their generation, unless they require a missing object.
    IgnoredGenerations,
}

#[derive(Debug, Default)]
struct State {
    bucket: bucket::Bucket,
    fault: Option<Fault>,
    /// Requests that the fault still applies to.
    faults_left: usize,
    requests: usize,
}

#[derive(Clone, Debug, Default)]
struct SharedState(Arc<Mutex<State>>);

impl SharedState {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no request panics")
    }
}

/// A running server. Ends when it is dropped.
#[derive(Debug)]
pub struct TestGcs {
    address: SocketAddr,
    state: SharedState,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl TestGcs {
    /// Starts a server with an empty bucket on a free port, with its own thread and runtime.
    ///
    /// # Panics
    /// If it cannot start.
    #[must_use]
    pub fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("the loopback interface has a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        listener.set_nonblocking(true).expect("a socket can be made not to block");

        let state = SharedState::default();
        let served = state.clone();
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).expect("it does not block");
                tokio::select! {
                    () = server::serve(&listener, served) => {}
                    _ = stopped => {}
                }
            });
        });
        Self { address, state, stop: Some(stop), thread: Some(thread) }
    }

    /// Its address, `http://127.0.0.1:…`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the value of `snapshot.to` for a prefix in the bucket. Also set `GOOGLE_BEARER_TOKEN` to [`TOKEN`],
    /// because a client without credentials asks the machine's metadata service.
    #[must_use]
    pub fn location(&self, prefix: &str) -> String {
        format!("gs://{BUCKET}/{prefix}?endpoint={}&allow_http=true", self.endpoint())
    }

    /// Switches a fault on for the next `requests`, and all others off.
    pub fn set_fault(&self, fault: Fault, requests: usize) {
        let mut state = self.state.lock();
        state.fault = Some(fault);
        state.faults_left = requests;
    }

    /// Number of requests since the start, including those with faults.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.state.lock().requests
    }

    /// Keys of all objects, in order.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.state.lock().bucket.keys()
    }

    /// Writes an object directly, without a request.
    pub fn put_object(&self, key: &str, bytes: impl Into<Bytes>) {
        self.state.lock().bucket.insert(key, bytes.into());
    }
}

impl Drop for TestGcs {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // The thread's panic is already printed, and a second one would hide the test's failure.
            let _ = thread.join();
        }
    }
}
