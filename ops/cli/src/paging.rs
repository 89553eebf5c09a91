//! The options that page and refresh lists.

use std::time::Duration;

use clap::Args;

use crate::{api, text};

/// The paging options of a list.
#[derive(Args, Clone)]
pub(crate) struct PageArgs {
    /// Show at most this many rows.
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Continue after the page that ended with this token.
    // The cursor of an index is base64url, which can start with a hyphen.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    after: Option<String>,
    #[command(flatten)]
    pub(crate) watch: WatchArgs,
}

impl PageArgs {
    pub(crate) fn is_first(&self) -> bool {
        self.after.is_none()
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit as usize
    }

    pub(crate) fn after(&self) -> Option<&str> {
        self.after.as_deref()
    }

    pub(crate) fn of(&self, path: api::Path) -> api::Path {
        path.with("limit", Some(self.limit)).with("after", self.after.as_deref())
    }
}

#[derive(Args, Clone)]
pub(crate) struct WatchArgs {
    /// Refresh at this interval. A bare number means seconds.
    #[arg(
        long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "2s",
        value_parser = interval
    )]
    pub(crate) watch: Option<Duration>,
}

/// Parses a duration. A bare number means seconds.
fn interval(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds.map_or_else(|| abide_api::input::duration(text).map_err(|error| error.to_string()), Ok)
}

/// Returns a hint on how to fetch the next page, if there is one.
pub(crate) fn rest(next: Option<&str>, style: &text::Style) -> String {
    next.map_or_else(String::new, |next| {
        let how = format!("Next page: --after {}", text::clean(next));
        format!("{}\n", style.paint(text::Tone::Faint, &how))
    })
}
