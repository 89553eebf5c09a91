//! Logs each refused origin and host name once. A browser hides the response to a refused WebSocket or `fetch`, so only
//! the log can name the remedy.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::origin::OriginError;

/// Maximum refusals that are remembered, because any client can invent names.
const REFUSALS_MAX: usize = 64;
/// Time after which a full log starts again, so that a scanner cannot hide a later refusal for good.
const FULL_PAUSE: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(super) struct RefusalLog(Mutex<LoggedRefusals>);

impl RefusalLog {
    #[cold]
    pub(super) fn report(&self, error: &OriginError) {
        // A handshake has no `Sec-Fetch-Site`, so the node's own page looks foreign if a proxy replaces `Host`.
        let other_remedy = match error {
            OriginError::Origin { .. } => ", or let your proxy keep the header `Host`",
            OriginError::Host { .. } => "",
        };
        let is_new = self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(error.to_string(), Instant::now());
        if is_new {
            tracing::warn!(target: "abide_node::ingress::refusal_log", "refused a request: {error}{other_remedy}");
        }
    }
}

#[derive(Default)]
struct LoggedRefusals {
    messages: HashSet<String>,
    full_since: Option<Instant>,
}

impl LoggedRefusals {
    /// Returns whether `message` should be logged.
    fn insert(&mut self, message: String, now: Instant) -> bool {
        if let Some(full_since) = self.full_since {
            if now.duration_since(full_since) < FULL_PAUSE {
                return false;
            }
            *self = Self::default();
        }

        let is_new = self.messages.insert(message);
        if self.messages.len() == REFUSALS_MAX {
            self.full_since = Some(now);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_names_silences_the_log_until_the_pause_ends() {
        let mut logged = LoggedRefusals::default();
        let start = Instant::now();
        let accepted = (0..10 * REFUSALS_MAX).filter(|name| logged.insert(name.to_string(), start)).count();
        assert_eq!(accepted, REFUSALS_MAX);

        assert!(logged.insert("own page".to_owned(), start + FULL_PAUSE));
        assert!(!logged.insert("own page".to_owned(), start + 2 * FULL_PAUSE));
    }
}
