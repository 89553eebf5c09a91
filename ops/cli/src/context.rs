//! The clients and options that all commands share.

use std::time::Duration;

use crate::api::{Client, Door};
use crate::error::CliError;
use crate::output::Output;

pub(crate) struct Context {
    pub(crate) admin: Client,
    pub(crate) ingress: Vec<String>,
    pub(crate) patience: Duration,
    pub(crate) output: Output,
}

impl Context {
    pub(crate) fn ingress(&self, patience: Option<Duration>) -> Result<Client, CliError> {
        Client::new(Door::Ingress, &self.ingress, patience)
    }
}
