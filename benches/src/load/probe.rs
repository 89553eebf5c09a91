//! Samples counters at the start and end of a measurement.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::Context as _;

use super::access::NodeAccess;
use crate::process::{Device, Reading};
use crate::scrape::Page;

#[derive(Clone)]
pub(super) struct Sources {
    /// Completed calls.
    pub(super) done: Arc<AtomicU64>,
    pub(super) admin: SocketAddr,
    pub(super) access: NodeAccess,
    /// The node's process id, if it is local.
    pub(super) node: Option<u32>,
    /// The process ids of the cluster's other nodes.
    pub(super) others: Vec<u32>,
    pub(super) device: Option<Device>,
}

#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) at: Instant,
    pub(super) done: u64,
    pub(super) node: Option<Reading>,
    pub(super) generator: Reading,
    pub(super) device_bytes: Option<u64>,
    pub(super) page: Page,
}

impl Sources {
    fn look(&self) -> anyhow::Result<Snapshot> {
        // Fetch the slow metrics page first, so that the other samples are close together.
        let page = Page::fetch_with(self.admin, &self.access)?;
        Ok(Snapshot {
            at: Instant::now(),
            done: self.done.load(Ordering::Relaxed),
            node: self
                .node
                .map(|pid| self.others.iter().map(|other| Reading::of(*other)).fold(Reading::of(pid), Reading::plus)),
            generator: Reading::of(std::process::id()),
            device_bytes: self.device.as_ref().and_then(Device::written),
            page,
        })
    }

    /// Samples at `from` and `to` on a separate thread, because sampling blocks.
    pub(super) fn watch(self, from: Instant, to: Instant) -> Watch {
        let watch = move || {
            let sleep_until = |at: Instant| std::thread::sleep(at.saturating_duration_since(Instant::now()));
            sleep_until(from);
            let before = self.look()?;
            sleep_until(to);
            Ok((before, self.look()?))
        };
        let thread = std::thread::Builder::new().name("bench-probe".into()).spawn(watch);
        Watch(thread.expect("the system can start a thread"))
    }
}

pub(super) struct Watch(std::thread::JoinHandle<anyhow::Result<(Snapshot, Snapshot)>>);

impl Watch {
    pub(super) fn result(self) -> anyhow::Result<(Snapshot, Snapshot)> {
        self.0.join().ok().context("the probe panicked")?
    }
}
