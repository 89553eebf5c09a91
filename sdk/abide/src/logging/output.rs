//! Writes to standard error without depending on its reader.
//!
//! A pipe, a socket or a terminal blocks its writers while its reader pauses, so their lines go through a queue and a
//! thread. A file has no reader. It is written directly, and therefore has every line even after SIGKILL.

use std::fs::File;
use std::io::{self, Write, stderr};
use std::os::fd::AsFd as _;
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

/// The queue is full at this size. Its last line may exceed it.
const QUEUED_BYTES_MAX: usize = 1 << 20;
const QUEUED_LINES_MAX: usize = 8_192;
/// Longest time for which a running node waits for the reader. It is well below the timeout of an election.
pub(super) const READER_WAIT: Duration = Duration::from_millis(100);

static QUEUE: OnceLock<NonBlocking> = OnceLock::new();
static BACKLOG: Mutex<LogBacklog> = Mutex::new(LogBacklog { accepted: 0, written: 0, bytes: 0, dropped: 0 });
static LINE_WRITTEN: Condvar = Condvar::new();

/// The library neither limits bytes nor reports its progress, so both ends of its queue count here.
struct LogBacklog {
    /// Lines since the start of the process.
    accepted: usize,
    written: usize,
    /// The size of the lines that are accepted and not written.
    bytes: usize,
    /// Lines dropped since the queue was last empty.
    dropped: u64,
}

impl LogBacklog {
    fn is_full(&self) -> bool {
        self.bytes >= QUEUED_BYTES_MAX || self.accepted - self.written >= QUEUED_LINES_MAX
    }
}

fn backlog() -> MutexGuard<'static, LogBacklog> {
    BACKLOG.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts the queue, unless standard error is a file.
pub(super) fn start_queue() {
    let metadata = stderr().as_fd().try_clone_to_owned().and_then(|copy| File::from(copy).metadata());
    if metadata.is_ok_and(|metadata| metadata.is_file()) {
        return;
    }
    QUEUE.get_or_init(|| {
        let builder = NonBlockingBuilder::default().buffered_lines_limit(QUEUED_LINES_MAX).thread_name("abide-stderr");
        let (queue, guard) = builder.finish(QueueEnd);
        // The guard would end the thread, but the program can log until it exits.
        std::mem::forget(guard);
        queue
    });
}

/// Writes or queues one line. If the queue stays full, the line is dropped and counted.
pub(super) fn write_line(line: &[u8]) {
    let Some(queue) = QUEUE.get() else {
        let _ = stderr().write_all(line);
        return;
    };
    // The wait preserves a burst. After one failed wait, no line waits until the reader has emptied the queue.
    let must_wait = |backlog: &mut LogBacklog| backlog.is_full() && backlog.dropped == 0;
    let waited = LINE_WRITTEN.wait_timeout_while(backlog(), READER_WAIT, must_wait);
    let (mut backlog, _) = waited.unwrap_or_else(PoisonError::into_inner);
    if backlog.is_full() {
        backlog.dropped += 1;
        drop(backlog);
        return abide_node::count_dropped_log_line();
    }
    backlog.accepted += 1;
    backlog.bytes += line.len();
    // The queue allocates, and a failed allocation must not end the process with the lock held.
    drop(backlog);
    let _ = queue.clone().write_all(line);
}

/// Waits up to `limit` for the lines that are queued now, and returns whether they were written. It does not allocate.
pub(crate) fn flush(limit: Duration) -> bool {
    let backlog = backlog();
    let accepted = backlog.accepted;
    let waited = LINE_WRITTEN.wait_timeout_while(backlog, limit, |backlog| backlog.written < accepted);
    !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
}

/// The writer of the formatter, which passes each line in one call.
pub(super) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write_line(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The writer of the queue's thread. It ignores a closed pipe.
struct QueueEnd;

impl Write for QueueEnd {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = stderr().write_all(line);
        let mut backlog = backlog();
        backlog.written += 1;
        backlog.bytes -= line.len();
        let dropped = if backlog.bytes == 0 { std::mem::take(&mut backlog.dropped) } else { 0 };
        drop(backlog);
        if dropped > 0 {
            tracing::warn!(dropped, "dropped log lines, because standard error was not read");
        }
        LINE_WRITTEN.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
