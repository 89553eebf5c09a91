//! Polling with a timeout.

use std::fmt::Debug;
use std::future::Future;
use std::time::{Duration, Instant};

pub const PATIENCE: Duration = Duration::from_secs(120);

/// Polls `probe` until it succeeds. After [`PATIENCE`], panics with `what` and the last error.
pub async fn until<T, E: Debug, F: Future<Output = Result<T, E>>>(what: &str, probe: impl FnMut() -> F) -> T {
    within(PATIENCE, Duration::from_millis(2), what, probe).await
}

/// Like [`until`], with a custom timeout and interval.
pub async fn within<T, E: Debug, F: Future<Output = Result<T, E>>>(
    patience: Duration,
    rhythm: Duration,
    what: &str,
    mut probe: impl FnMut() -> F,
) -> T {
    let begun = Instant::now();
    loop {
        match probe().await {
            Ok(value) => return value,
            Err(last) => assert!(begun.elapsed() < patience, "waited too long until {what}; last: {last:?}"),
        }
        tokio::time::sleep(rhythm).await;
    }
}
