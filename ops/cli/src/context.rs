//! The clients and options that all commands share.

use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::api::{HttpClient, ListenerKind, Path};
use crate::credentials::Credentials;
use crate::error::CliError;
use crate::output::Console;
use crate::text::Style;

pub(crate) struct CliContext {
    pub(crate) admin: HttpClient,
    pub(crate) ingress: Vec<String>,
    pub(crate) credentials: Credentials,
    pub(crate) timeout: Duration,
    pub(crate) output: Console,
}

impl CliContext {
    pub(crate) fn ingress(&self, timeout: Option<Duration>) -> Result<HttpClient, CliError> {
        HttpClient::new(ListenerKind::Ingress, &self.ingress, timeout, &self.credentials)
    }

    /// Prints the document at `path` of the admin API: once, or at the interval `watch`.
    pub(crate) fn show<T: DeserializeOwned>(
        &self,
        path: &Path,
        watch: Option<Duration>,
        render: impl Fn(&T, &Style) -> String,
    ) -> Result<(), CliError> {
        self.output.watch(watch, || self.admin.get::<T>(path), |document, style| render(document, style))
    }
}
