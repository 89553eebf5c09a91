//! Notifies tasks of changes.
//!
//! Tasks wake in the order in which they began to wait. `tokio::sync::watch` wakes them in random order, so simulations with the
//! same seed would differ.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// The sending half. Dropping it notifies watchers that no more changes follow.
pub(crate) struct Changes(Arc<Shared>);

#[derive(Default)]
struct Shared {
    count: AtomicU64,
    is_over: AtomicBool,
    told: Notify,
}

/// The receiving half.
pub struct Watcher {
    shared: Arc<Shared>,
    /// Changes that it knows of.
    seen: u64,
}

/// Nothing will change any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Over;

impl Changes {
    pub(crate) fn new() -> Self {
        Self(Arc::default())
    }

    /// Something has changed.
    pub(crate) fn tell(&self) {
        self.0.count.fetch_add(1, Ordering::SeqCst);
        self.0.told.notify_waiters();
    }

    /// Hears of every change from now on.
    pub(crate) fn watch(&self) -> Watcher {
        Watcher { seen: self.0.count.load(Ordering::SeqCst), shared: Arc::clone(&self.0) }
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::SeqCst);
        self.0.told.notify_waiters();
    }
}

impl Watcher {
    /// Returns as soon as something has changed since it last returned.
    ///
    /// # Errors
    /// [`Over`] when nothing will.
    pub async fn changed(&mut self) -> Result<(), Over> {
        loop {
            let mut told = pin!(self.shared.told.notified());
            // Register before reading the count, so that no notification is missed.
            told.as_mut().enable();
            let count = self.shared.count.load(Ordering::SeqCst);
            if count != self.seen {
                self.seen = count;
                return Ok(());
            }
            if self.shared.is_over.load(Ordering::SeqCst) {
                return Err(Over);
            }
            told.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn who_waits_first_is_told_first() {
        let (changes, order) = (Changes::new(), Arc::new(Mutex::new(Vec::new())));
        let tasks: Vec<_> = (0..50)
            .map(|number| {
                let (mut watcher, order) = (changes.watch(), Arc::clone(&order));
                tokio::spawn(async move {
                    watcher.changed().await.unwrap();
                    order.lock().unwrap().push(number);
                })
            })
            .collect();
        tokio::task::yield_now().await;
        changes.tell();
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(*order.lock().unwrap(), (0..50).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_change_is_heard_once_by_who_was_busy() {
        let changes = Changes::new();
        let mut watcher = changes.watch();
        changes.tell();
        changes.tell();
        assert_eq!(watcher.changed().await, Ok(()));
        drop(changes);
        assert_eq!(watcher.changed().await, Err(Over));
    }
}
