//! The program's dependency: a way to reach the technicians of a site.

use std::io;

use futures_util::future::BoxFuture;

// ANCHOR: pager
pub(crate) trait Pager: Send + Sync {
    fn send<'a>(&'a self, site: &'a str, text: &'a str) -> BoxFuture<'a, io::Result<()>>;
}
// ANCHOR_END: pager

/// Writes to the node's log, so that the sample needs no account with a provider.
pub(crate) struct LogPager;

impl Pager for LogPager {
    fn send<'a>(&'a self, site: &'a str, text: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            tracing::info!(site, text, "paging the technicians");
            Ok(())
        })
    }
}
