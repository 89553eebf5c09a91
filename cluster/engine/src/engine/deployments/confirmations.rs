//! Lets concurrent requests share one confirmation, so that requests for unknown services cannot flood the meta group.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::timeout;

/// Maximum time of one confirmation. A request may also have to wait for the rest of the previous one.
pub(super) const CONFIRM_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Confirmations {
    /// The number of the last confirmation that has begun.
    begun: AtomicU64,
    /// The running confirmation holds this lock.
    finished: Mutex<FinishedConfirmation>,
}

#[derive(Default)]
struct FinishedConfirmation {
    number: u64,
    has_succeeded: bool,
}

impl Confirmations {
    /// Returns the result of a confirmation that began after this call, or `false` after its timeout. Polls `confirm`
    /// only if no other caller runs such a confirmation.
    pub(super) async fn share(&self, confirm: impl Future<Output = bool>) -> bool {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut finished = self.finished.lock().await;
        if finished.number <= begun_before {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            let has_succeeded = timeout(CONFIRM_TIME, confirm).await.unwrap_or(false);
            *finished = FinishedConfirmation { number, has_succeeded };
        }
        finished.has_succeeded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_during_a_stalled_confirmation_share_the_next_one() {
        let confirmations = Confirmations::default();
        let runs = AtomicU64::new(0);
        let confirm = || async {
            runs.fetch_add(1, Ordering::SeqCst);
            true
        };
        let results = tokio::join!(
            confirmations.share(std::future::pending()),
            confirmations.share(confirm()),
            confirmations.share(confirm()),
        );
        assert_eq!(results, (false, true, true));
        assert_eq!(runs.load(Ordering::SeqCst), 1);
    }
}
