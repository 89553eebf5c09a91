//! The time that requests are signed with.
//!
//! A store rejects signatures whose time is too far from its own. Requests use the local clock until the store rejects
//! it, then the store's clock until that is rejected. The client's own skew correction is disabled. It trusts the
//! `Date` of every response, even from a proxy with a wrong clock, and needs a retry that the client does not make.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use aws_sdk_s3::{
    error::{ProvideErrorMetadata, SdkError},
    primitives::{DateTime, DateTimeFormat},
};
use aws_smithy_async::time::TimeSource;

/// A refusal without a body is attributed to clock skew from this offset on. S3 tolerates 15 minutes.
const SKEW_MIN: Duration = Duration::from_secs(5 * 60);

/// The clock for signatures. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct SigningClock {
    /// How far it is ahead of this machine's clock, in ms.
    ahead_ms: Arc<AtomicI64>,
}

impl TimeSource for SigningClock {
    fn now(&self) -> SystemTime {
        let ms = now_ms().saturating_add(self.ahead_ms());
        UNIX_EPOCH + Duration::from_millis(ms.try_into().unwrap_or(0))
    }
}

impl SigningClock {
    /// Sends a request, and retries once with the other clock if it is refused for skew.
    #[expect(clippy::result_large_err, reason = "passes on the result of the SDK")]
    pub(super) async fn send<T, E, F>(&self, request: impl Fn() -> F) -> Result<T, SdkError<E>>
    where
        E: ProvideErrorMetadata,
        F: Future<Output = Result<T, SdkError<E>>>,
    {
        let signed = self.ahead_ms();
        let answer = request().await;
        let Some(other) = answer.as_ref().err().and_then(|refusal| other_clock(refusal, signed)) else {
            return answer;
        };
        tracing::warn!(
            ahead_ms = other,
            "the store refused a request for clock skew; correct its clock or this machine's"
        );
        self.change(signed, other);
        let answer = request().await;
        if answer.as_ref().is_err_and(may_be_skew) {
            // Neither is right, or the time was not the reason.
            self.change(other, signed);
        }
        answer
    }

    fn ahead_ms(&self) -> i64 {
        self.ahead_ms.load(Ordering::Relaxed)
    }

    /// Changes over, unless another request has done so already.
    fn change(&self, from: i64, to: i64) {
        let _ = self.ahead_ms.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Returns the clock offset for a retry, or `None` if skew did not cause the refusal.
fn other_clock<E: ProvideErrorMetadata>(refusal: &SdkError<E>, signed: i64) -> Option<i64> {
    let date = refusal.raw_response()?.headers().get("date")?;
    let date = DateTime::from_str(date, DateTimeFormat::HttpDate).ok()?;
    let store = date.to_millis().ok()?.saturating_sub(now_ms());
    let is_off = Duration::from_millis(store.abs_diff(signed)) >= SKEW_MIN;
    let is_skew = may_be_skew(refusal) && (is_off || refusal.code().is_some());
    is_skew.then_some(if signed == 0 { store } else { 0 })
}

/// Returns whether skew may have caused the refusal. Responses to HEAD give no reason.
fn may_be_skew<E: ProvideErrorMetadata>(refusal: &SdkError<E>) -> bool {
    match refusal.code() {
        Some(code) => code == "RequestTimeTooSkewed",
        None => refusal.raw_response().is_some_and(|answer| answer.status().as_u16() == 403),
    }
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
