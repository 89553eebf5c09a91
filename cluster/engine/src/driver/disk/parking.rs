//! A bounded channel whose receiver sleeps at once.
//!
//! The `recv` of crossbeam spins and yields several times before it sleeps. The answer to a sync never arrives that
//! soon, so these system calls only delay a lone call. The channel of the standard library does not spin, but it has
//! no length and cannot join a `select!`. Here the first carries the messages, and the second wakes the receiver.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvError, RecvTimeoutError, SendError, Sender, TryRecvError};

pub(super) struct ParkingSender<T> {
    /// Dropped first, so that a receiver that wakes from the disconnect finds this channel closed too.
    messages: Sender<T>,
    wake: mpsc::SyncSender<()>,
}

pub(super) struct ParkingReceiver<T> {
    messages: Receiver<T>,
    wake: mpsc::Receiver<()>,
}

pub(super) fn bounded<T>(capacity: usize) -> (ParkingSender<T>, ParkingReceiver<T>) {
    let (sender, receiver) = crossbeam_channel::bounded(capacity);
    let (wake, woken) = mpsc::sync_channel(1);
    (ParkingSender { messages: sender, wake }, ParkingReceiver { messages: receiver, wake: woken })
}

impl<T> ParkingSender<T> {
    pub(super) fn send(&self, message: T) -> Result<(), SendError<T>> {
        self.messages.send(message)?;
        // One pending wakeup is enough.
        let _ = self.wake.try_send(());
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }
}

impl<T> Clone for ParkingSender<T> {
    fn clone(&self) -> Self {
        Self { messages: self.messages.clone(), wake: self.wake.clone() }
    }
}

impl<T> ParkingReceiver<T> {
    pub(super) fn recv(&self) -> Result<T, RecvError> {
        loop {
            match self.messages.try_recv() {
                Err(TryRecvError::Empty) => _ = self.wake.recv(),
                received => return received.map_err(|_| RecvError),
            }
        }
    }

    pub(super) fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        let began = Instant::now();
        loop {
            let left = timeout.saturating_sub(began.elapsed());
            match self.messages.try_recv() {
                Err(TryRecvError::Empty) if left.is_zero() => return Err(RecvTimeoutError::Timeout),
                Err(TryRecvError::Empty) => _ = self.wake.recv_timeout(left),
                received => return received.map_err(|_| RecvTimeoutError::Disconnected),
            }
        }
    }

    /// Returns the messages for a `select!` or for reading without a wait.
    pub(super) fn messages(&self) -> &Receiver<T> {
        &self.messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exchange_between_threads_loses_no_wakeup_and_ends_with_the_sender() {
        let (jobs, queue) = bounded(1);
        let (reports, done) = bounded(1);
        std::thread::spawn(move || {
            while let Ok(job) = queue.recv() {
                reports.send(job).unwrap();
            }
        });
        for job in 0..500 {
            jobs.send(job).unwrap();
            assert_eq!(done.recv(), Ok(job));
        }
        drop(jobs);
        assert_eq!(done.recv_timeout(Duration::from_secs(60)), Err(RecvTimeoutError::Disconnected));
    }

    #[test]
    fn wakeup_of_a_message_that_was_read_elsewhere_is_ignored() {
        let (sender, receiver) = bounded(1);
        sender.send(1).unwrap();
        assert_eq!(receiver.messages().try_recv(), Ok(1));
        assert_eq!(receiver.recv_timeout(Duration::from_millis(1)), Err(RecvTimeoutError::Timeout));
    }
}
