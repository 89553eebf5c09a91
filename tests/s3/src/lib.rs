//! An S3 server inside the test process.
//!
//! It serves one in-memory bucket on a loopback socket, using `s3s`. Like S3, it verifies signatures and their time,
//! and applies conditional writes atomically. Tests can inject [`Fault`]s and access objects directly.
//!
//! ```
//! # use test_s3::{Fault, TestS3};
//! let s3 = TestS3::start();
//! let location = s3.location("some/prefix"); // for `abide_snapshot::Location`
//! assert!(location.starts_with("s3://bucket/some/prefix?endpoint=http://127.0.0.1:"));
//! s3.set_fault(Some(Fault::Unavailable));
//! s3.put_object("some/prefix/key", "content");
//! ```

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::Arc,
    thread::JoinHandle,
    time::Duration,
};

use bytes::Bytes;
use s3s::{
    auth::SimpleAuth,
    config::{S3Config, StaticConfigProvider},
    service::S3ServiceBuilder,
};
use tokio::sync::oneshot;

mod bucket;
mod server;

use bucket::{Bucket, Clocks, Memory};

pub const BUCKET: &str = "bucket";

pub const ACCESS_KEY_ID: &str = "test-access-key";

pub const SECRET_ACCESS_KEY: &str = "test-secret-key";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Connections are closed without an answer.
    Refused,
    /// 503 `SlowDown`.
    Unavailable,
    /// 403 `AccessDenied`.
    Denied,
    /// Every answer takes this long.
    Slow(Duration),
    /// Reads have one flipped bit.
    CorruptGets,
    /// Reads return half of the object, with a matching length.
    TruncatedGets,
    /// The connection closes halfway through a read.
    BrokenGets,
    /// Writes take place, and the connection ends without an answer.
    LostPuts,
    /// Conditional writes are answered with 501 `NotImplemented`.
    NoConditions,
    /// Conditional writes take place whatever their condition.
    IgnoredConditions,
    /// Writes without `Content-MD5` get 400 `InvalidRequest`, as in a bucket with Object Lock.
    ChecksumRequired,
}

/// A running server. Ends when it is dropped.
#[derive(Debug)]
pub struct TestS3 {
    address: SocketAddr,
    bucket: Arc<Bucket>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl TestS3 {
    /// Starts a server with an empty bucket on a free port of the loopback interface, on a thread and a runtime of its
    /// own.
    ///
    /// # Panics
    /// If it cannot start.
    #[must_use]
    pub fn start() -> Self {
        let bucket = Arc::new(Bucket::default());
        let service = {
            let mut builder = S3ServiceBuilder::new(Memory(Arc::clone(&bucket)));
            builder.set_auth(SimpleAuth::from_single(ACCESS_KEY_ID, SECRET_ACCESS_KEY));
            // Times are compared with the server's own clock, in `server`, not with this machine's.
            let mut config = S3Config::default();
            config.presigned_url_max_skew_time_secs = u32::MAX;
            builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
            builder.build()
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("the loopback interface has a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        listener.set_nonblocking(true).expect("a socket can be made not to block");
        let (stop, stopped) = oneshot::channel();
        let faults = Arc::clone(&bucket);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).expect("it does not block");
                tokio::select! {
                    () = server::serve(&listener, service, faults) => {}
                    _ = stopped => {}
                }
            });
        });
        Self { address, bucket, stop: Some(stop), thread: Some(thread) }
    }

    /// Its address, `http://127.0.0.1:…`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the value of `snapshot.to` for a prefix in the bucket.
    #[must_use]
    pub fn location(&self, prefix: &str) -> String {
        format!("s3://{BUCKET}/{prefix}?endpoint={}&path_style=true&allow_http=true", self.endpoint())
    }

    /// Switches a fault on, or all off.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.bucket.set_fault(fault, usize::MAX);
    }

    /// Switches a fault on for the next `requests` only.
    pub fn set_fault_once(&self, fault: Fault, requests: usize) {
        self.bucket.set_fault(Some(fault), requests);
    }

    /// Offsets the server's clock by `ahead` seconds.
    pub fn set_clock(&self, ahead: i64) {
        self.bucket.set_clocks(Clocks { store: ahead, answers: ahead });
    }

    /// Offsets only the `Date` of responses by `ahead` seconds, like a proxy with a wrong clock.
    pub fn set_date_of_answers(&self, ahead: i64) {
        let clocks = self.bucket.clocks();
        self.bucket.set_clocks(Clocks { answers: ahead, ..clocks });
    }

    /// Number of requests since the start, those with faults included.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.bucket.requests()
    }

    /// Returns a header of the latest request.
    #[must_use]
    pub fn last_header(&self, name: &str) -> Option<String> {
        self.bucket.last_header(name)
    }

    /// Keys of all objects, in order.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.bucket.keys()
    }

    #[must_use]
    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.bucket.object(key)
    }

    /// Writes an object directly, without a request.
    pub fn put_object(&self, key: &str, bytes: impl Into<Bytes>) {
        self.bucket.put_object(key, bytes.into());
    }

    /// Removes an object and returns whether it existed.
    pub fn remove_object(&self, key: &str) -> bool {
        self.bucket.remove_object(key)
    }
}

impl Drop for TestS3 {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // The thread's panic is already printed, and a second one would hide the test's failure.
            let _ = thread.join();
        }
    }
}
