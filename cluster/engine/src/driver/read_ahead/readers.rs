//! The threads that read rows into the caches.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use abide_model::command::{Body, Invoke, OutboxBody};
use abide_model::id::{InvocationId, ObjectId, PartitionKey};
use abide_model::table::{self, Completions, Invocations, Objects, Table as _};
use abide_model::view::{RawView as _, ReadError, View as _};
use abide_storage::Overlay;
use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender};
use parking_lot::Mutex;

/// The threads of each driver, and so its reads in flight.
const READERS: usize = 8;
/// Queued jobs from which entries are skipped, because they would be applied before their read.
const ENTRY_BACKLOG_MAX: usize = 64;
/// Bytes above which an entry is skipped, because its job keeps it in memory.
const QUEUED_ENTRY_BYTES_MAX: usize = 256 << 10;
/// Objects that the readers of one driver remember.
const RECENT_OBJECTS_MAX: usize = 1024;
/// Time for which the fields of an object are expected to stay in the caches.
const RECENT_PERIOD: Duration = Duration::from_secs(5);

/// The large objects that entries have named lately.
///
/// Without it, every replica would decompress a busy object for each call.
#[derive(Default)]
struct RecentObjects {
    objects: BTreeSet<ObjectId>,
    since: Option<Instant>,
}

impl RecentObjects {
    /// Returns whether `object` is new.
    fn insert(&mut self, object: &ObjectId) -> bool {
        if self.objects.len() >= RECENT_OBJECTS_MAX || self.since.is_none_or(|since| since.elapsed() > RECENT_PERIOD) {
            self.objects.clear();
            self.since = Some(Instant::now());
        }
        self.objects.insert(object.clone())
    }
}

pub(super) struct WantedRows {
    pub(super) object: ObjectId,
    pub(super) invocation: Option<InvocationId>,
}

impl WantedRows {
    pub(super) fn of(invoke: &Invoke) -> Option<Self> {
        Some(Self { object: invoke.target.as_ref()?.object()?, invocation: invoke.id() })
    }

    fn read(&self, tables: &Overlay, needs_large_fields: impl FnOnce() -> bool) -> Result<(), ReadError> {
        if let Some(row) = tables.get::<Objects>(&self.object)?
            && row.fields_here()?.is_none()
            && !row.is_stateless()
            && needs_large_fields()
        {
            table::fields(tables, &self.object, &row)?;
        }
        if let Some(id) = &self.invocation {
            // A checkpoint may remove the result between these two reads, so a missing one is no error.
            let key = Completions::encode_key(id);
            if let Some(ordered) = tables.get_raw(&key)?.and_then(|value| table::result::pointee(&key, &value)) {
                tables.get_raw(&ordered)?;
            }
            tables.get_raw(&Invocations::encode_key(id))?;
        }
        Ok(())
    }
}

pub(super) enum ReadJob {
    Request { key: PartitionKey, rows: WantedRows },
    Entry(Bytes),
}

impl ReadJob {
    fn run(&self, tables: &Overlay, recent: &Mutex<RecentObjects>) -> Result<(), ReadError> {
        let entry = match self {
            Self::Request { rows, .. } => return rows.read(tables, || true),
            Self::Entry(data) => abide_partition::decode_entry(data)?,
        };
        let mut wanted = Vec::new();
        for command in entry.commands {
            match command.body {
                Some(Body::Invoke(invoke)) => wanted.extend(WantedRows::of(&invoke)),
                Some(Body::Turn(turn)) => wanted.extend(turn.accept.as_deref().and_then(WantedRows::of)),
                Some(Body::Deliver(delivery)) => {
                    wanted.extend(delivery.messages.iter().filter_map(|message| match &message.body {
                        Some(OutboxBody::Invoke(invoke)) => WantedRows::of(invoke),
                        _ => None,
                    }));
                }
                _ => {}
            }
        }
        wanted.iter().try_for_each(|rows| rows.read(tables, || recent.lock().insert(&rows.object)))
    }
}

enum ReaderInput {
    Read { tables: Box<Overlay>, job: ReadJob },
    Stop,
}

/// The parts that all readers share.
#[derive(Clone)]
struct RowReader {
    inputs: Receiver<ReaderInput>,
    finished: Sender<PartitionKey>,
    wake: Arc<dyn Fn() + Send + Sync>,
    recent: Arc<Mutex<RecentObjects>>,
}

impl RowReader {
    fn run(&self) {
        while let Ok(ReaderInput::Read { tables, job }) = self.inputs.recv() {
            // The driver repeats the read, and reports its error or panic.
            let _ = catch_unwind(AssertUnwindSafe(|| job.run(&tables, &self.recent)));
            if let ReadJob::Request { key, .. } = job
                && self.finished.send(key).is_ok()
            {
                (self.wake)();
            }
        }
    }
}

pub(super) struct ReaderPool {
    inputs: Sender<ReaderInput>,
    finished: Receiver<PartitionKey>,
    reader: RowReader,
    threads: Vec<JoinHandle<()>>,
}

impl ReaderPool {
    pub(super) fn new(wake: Arc<dyn Fn() + Send + Sync>) -> Self {
        // The limits on waiting events and on entries bound both queues.
        let (inputs, queue) = crossbeam_channel::unbounded();
        let (report, finished) = crossbeam_channel::unbounded();
        let reader = RowReader { inputs: queue, finished: report, wake, recent: Arc::default() };
        Self { inputs, finished, reader, threads: Vec::new() }
    }

    /// Queues a read of the rows below `view`. Returns whether a reader will run it.
    pub(super) fn submit(&mut self, view: &Overlay, job: ReadJob) -> bool {
        if let ReadJob::Entry(data) = &job
            && (self.inputs.len() >= ENTRY_BACKLOG_MAX || data.len() > QUEUED_ENTRY_BYTES_MAX)
        {
            return false;
        }
        if self.threads.len() < READERS {
            let reader = self.reader.clone();
            self.threads.extend(std::thread::Builder::new().name("abide-read".into()).spawn(move || reader.run()));
        }
        !self.threads.is_empty() && self.inputs.send(ReaderInput::Read { tables: Box::new(view.stored()), job }).is_ok()
    }

    pub(super) fn take_finished(&self) -> Option<PartitionKey> {
        self.finished.try_recv().ok()
    }
}

impl Drop for ReaderPool {
    /// Waits for the reads in flight, because the store must be closed before the data folder is unlocked.
    fn drop(&mut self) {
        self.reader.inputs.try_iter().for_each(drop);
        for _ in &self.threads {
            let _ = self.inputs.send(ReaderInput::Stop);
        }
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
