//! The clients and options that all commands share.

use std::time::Duration;

use crate::api::{HttpClient, ListenerKind};
use crate::credentials::Credentials;
use crate::error::CliError;
use crate::output::Console;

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
}
