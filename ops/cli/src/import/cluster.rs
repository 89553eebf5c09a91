//! Sends the items of an import to the cluster in batches, and lists its unfinished work.

use std::time::{Duration, Instant};

use abide_api::SettingBody;
use abide_model::import::{ITEMS_PER_ORDER_MAX, ImportAction, ImportCommand, ImportItem, ImportPage};
use abide_model::setting::{IMPORTED_IDS, ON};
use bytes::Bytes;
use prost::Message as _;
use serde::de::IgnoredAny;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;

/// A larger item travels alone.
const BATCH_BYTES_SOFT_MAX: usize = 2 << 20;
/// Time for which a request is repeated. It covers a failover.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(250);

pub(super) struct Destination<'a> {
    context: &'a CliContext,
    batch: ImportCommand,
    batch_bytes: usize,
    has_enabled_aliases: bool,
}

impl<'a> Destination<'a> {
    pub(super) fn new(context: &'a CliContext) -> Self {
        Self { context, batch: ImportCommand::default(), batch_bytes: 0, has_enabled_aliases: false }
    }

    /// Items for one key take effect in the order of these calls.
    pub(super) fn push(&mut self, action: ImportAction) -> Result<(), CliError> {
        let item = ImportItem { action: Some(action) };
        let bytes = item.encoded_len();
        if self.batch.items.len() == ITEMS_PER_ORDER_MAX || self.batch_bytes + bytes > BATCH_BYTES_SOFT_MAX {
            self.flush()?;
        }
        self.batch.items.push(item);
        self.batch_bytes += bytes;
        Ok(())
    }

    /// Returns once all earlier items are committed. After an error, they are dropped.
    pub(super) fn flush(&mut self) -> Result<(), CliError> {
        let is_alias = |item: &ImportItem| matches!(item.action, Some(ImportAction::Alias(_)));
        let (aliases, others): (Vec<_>, Vec<_>) = self.take().items.into_iter().partition(is_alias);
        if !aliases.is_empty() && !self.has_enabled_aliases {
            let path = Path::of(["cluster", "settings", IMPORTED_IDS.name]);
            self.context.admin.request_with::<IgnoredAny>(&Method::PUT, &path, &SettingBody { value: ON.into() })?;
            self.has_enabled_aliases = true;
        }
        // An alias lies in another partition than its call, and a later run does not copy that call again.
        for items in [aliases, others].into_iter().filter(|items| !items.is_empty()) {
            self.exchange(&Method::POST, &Path::of(["imports"]), &ImportCommand { items }.encode_to_vec())?;
        }
        Ok(())
    }

    /// Removes the items that are not sent yet.
    pub(super) fn take(&mut self) -> ImportCommand {
        self.batch_bytes = 0;
        std::mem::take(&mut self.batch)
    }

    /// Returns all pages as one.
    pub(super) fn list(&self) -> Result<ImportPage, CliError> {
        let mut all = ImportPage::default();
        loop {
            let body = self.exchange(&Method::GET, &Path::of(["imports"]).with("after", all.next.take()), &[])?;
            all.merge(Bytes::from(body))
                .map_err(|error| CliError::Local(format!("invalid list of imports: {error}")))?;
            if all.next.is_none() {
                return Ok(all);
            }
        }
    }

    fn exchange(&self, method: &Method, path: &Path, body: &[u8]) -> Result<Vec<u8>, CliError> {
        let deadline = Instant::now() + RETRY_TIME;
        loop {
            match self.context.admin.exchange_protobuf(method, path, body) {
                Err(error) if is_passing(&error) && Instant::now() < deadline => std::thread::sleep(RETRY_DELAY),
                answer => return answer,
            }
        }
    }
}

/// Returns whether the same request may succeed later.
pub(super) fn is_passing(error: &CliError) -> bool {
    matches!(error, CliError::Unreachable { .. } | CliError::Answered { status: 429 | 500.., .. })
}
