//! An HTTP server that counts its concurrent callers, and the call that a step makes to it.
//!
//! The test polls the server and chooses when each call ends, so the counts do not depend on the machine's speed.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use abide::StepError;
use serde::{Deserialize, Serialize};

use crate::wait::PATIENCE;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
const STATUS_PREFIX: &str = "HTTP/1.1 ";

/// The argument of a flow that calls the provider under a limit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    pub provider: SocketAddr,
    pub name: String,
    pub tenant: String,
    pub max: u32,
    /// The period of a rate limit; `None` for a concurrency limit.
    pub per: Option<Duration>,
}

impl Job {
    /// Calls the provider. Status 400 ends the step, and other failures are retried.
    ///
    /// The future owns its socket, so dropping it closes the connection at once. A pooled client would close it later.
    pub async fn call(&self) -> Result<(), StepError> {
        let started_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
        let mut socket = TcpStream::connect(self.provider)?;
        let path = format!("/{}/{}/{}/{started_ms}", self.tenant, self.name, std::process::id());
        socket.write_all(format!("GET {path} HTTP/1.1\r\nhost: provider\r\n\r\n").as_bytes())?;
        socket.set_nonblocking(true)?;
        let (socket, mut response) = (tokio::net::TcpStream::from_std(socket)?, Vec::new());
        loop {
            socket.readable().await?;
            let mut chunk = [0; 64];
            match socket.try_read(&mut chunk) {
                Ok(0) => break,
                Ok(bytes) => response.extend_from_slice(&chunk[..bytes]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
        }
        match String::from_utf8(response)?.strip_prefix(STATUS_PREFIX).and_then(|rest| rest.get(..3)) {
            Some("200") => Ok(()),
            Some("400") => Err(StepError::terminal(400, "the provider refuses the job")),
            status => Err(StepError::retryable(format!("the provider returned {status:?}"))),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Call {
    pub tenant: String,
    pub job: String,
    /// The process id of the calling node.
    pub process: u32,
    /// The Unix time at which the step began, in ms.
    pub started_ms: u64,
    pub arrived: Instant,
}

pub struct Provider {
    listener: TcpListener,
    /// Connections whose request is incomplete.
    arriving: Vec<(TcpStream, Vec<u8>)>,
    open: Vec<(TcpStream, Call)>,
    /// The final status of each job. A job that calls again after a failover gets it at once.
    settled: BTreeMap<String, u16>,
    /// All calls, in the order of their arrival.
    pub calls: Vec<Call>,
    /// The highest number of concurrent calls of each tenant.
    pub peaks: BTreeMap<String, usize>,
}

impl Provider {
    #[must_use]
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (settled, peaks) = (BTreeMap::new(), BTreeMap::new());
        Self { listener, arriving: Vec::new(), open: Vec::new(), settled, calls: Vec::new(), peaks }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    /// Returns the calls that wait for a response, oldest first.
    pub fn open(&self) -> impl Iterator<Item = &Call> {
        self.open.iter().map(|(_, call)| call)
    }

    #[must_use]
    pub fn is_settled(&self, job: &str) -> bool {
        self.settled.contains_key(job)
    }

    /// Ends the open calls of a job. A status below 500 is final.
    pub fn respond(&mut self, job: &str, status: u16) {
        for (mut socket, _) in self.open.extract_if(.., |(_, call)| call.job == job) {
            // The caller may have been killed.
            let _ = socket.write_all(format!("{STATUS_PREFIX}{status} \r\nconnection: close\r\n\r\n").as_bytes());
        }
        if status < 500 {
            self.settled.insert(job.to_owned(), status);
        }
    }

    /// Serves until `condition` holds. Panics with `what` after [`PATIENCE`].
    pub async fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        loop {
            self.poll();
            if condition(self) {
                return;
            }
            let open: Vec<_> = self.open().collect();
            assert!(begun.elapsed() < PATIENCE, "waited too long until {what}; open: {open:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Serves while `work` runs.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            result = work => result,
            () = self.until("the work is done", |_| false) => unreachable!(),
        }
    }

    fn poll(&mut self) {
        while let Ok((socket, _)) = self.listener.accept() {
            socket.set_nonblocking(true).unwrap();
            self.arriving.push((socket, Vec::new()));
        }
        for (mut socket, mut request) in std::mem::take(&mut self.arriving) {
            let is_connected = receive(&mut socket, &mut request);
            if request.ends_with(b"\r\n\r\n") {
                let call = parse(&String::from_utf8(request).unwrap());
                self.calls.push(call.clone());
                self.open.push((socket, call));
            } else if is_connected {
                self.arriving.push((socket, request));
            }
        }
        // Closed connections are removed after the arrivals, so all remaining calls were open at the same time.
        self.open.retain_mut(|(socket, _)| receive(socket, &mut Vec::new()));
        for (_, call) in &self.open {
            let count = self.open.iter().filter(|(_, other)| other.tenant == call.tenant).count();
            let peak = self.peaks.entry(call.tenant.clone()).or_default();
            *peak = count.max(*peak);
        }
        let repeated = self.open().filter_map(|call| Some((call.job.clone(), *self.settled.get(&call.job)?)));
        for (job, status) in repeated.collect::<Vec<_>>() {
            self.respond(&job, status);
        }
    }
}

/// Appends the available bytes, and returns whether the caller is still connected.
fn receive(socket: &mut TcpStream, bytes: &mut Vec<u8>) -> bool {
    socket.read_to_end(bytes).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn parse(request: &str) -> Call {
    let parts: Vec<_> = request.split(' ').nth(1).unwrap().split('/').collect();
    let ["", tenant, job, process, started_ms] = parts[..] else { panic!("unexpected request: {request}") };
    let (process, started_ms) = (process.parse().unwrap(), started_ms.parse().unwrap());
    Call { tenant: tenant.to_owned(), job: job.to_owned(), process, started_ms, arrived: Instant::now() }
}
