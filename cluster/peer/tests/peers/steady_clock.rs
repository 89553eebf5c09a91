//! A clock for tests of short timeouts over real sockets.

use std::time::Duration;

const STEP: Duration = Duration::from_millis(2);

/// Makes the clock of the test's single-threaded runtime stand still whenever that runtime does not run.
pub(crate) fn ignore_pauses() {
    tokio::time::pause();
    let (sender, mut steps) = tokio::sync::mpsc::channel(1);
    // While a blocking task runs, Tokio does not skip ahead to the next timer.
    tokio::task::spawn_blocking(move || {
        while sender.blocking_send(()).is_ok() {
            std::thread::sleep(STEP);
        }
    });
    tokio::spawn(async move {
        while steps.recv().await.is_some() {
            tokio::time::advance(STEP).await;
        }
    });
}
