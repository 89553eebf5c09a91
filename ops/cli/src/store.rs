//! Direct access to the snapshot store, without a node.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::SystemTime;

use abide_model::id::Millis;
use abide_restore::RestoreError;
use abide_snapshot::{
    BackupKeyFile, Location, LocationError, ObjectStore, S3Credentials, SealedStore, SnapshotError, StoreError,
    StoreRetryPolicy,
};
use clap::builder::{StringValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command};

use crate::error::CliError;

/// The variable with the access key for S3, which nodes also read. If it is unset, the provider chain applies.
const KEY: &str = "ABIDE_SNAPSHOT__ACCESS_KEY_ID";
const SECRET: &str = "ABIDE_SNAPSHOT__SECRET_ACCESS_KEY";
const TOKEN: &str = "ABIDE_SNAPSHOT__SESSION_TOKEN";

/// Parses the location of a snapshot store. Clap's own error would quote the whole value, with any signature in it.
#[derive(Clone)]
pub(crate) struct LocationParser;

impl TypedValueParser for LocationParser {
    type Value = Location;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, value: &OsStr) -> Result<Location, clap::Error> {
        let text = StringValueParser::new().parse_ref(command, argument, value)?;
        text.parse().map_err(|error: LocationError| {
            let flag = argument.map(ToString::to_string).unwrap_or_default();
            let message = format!("invalid value for '{flag}': {error}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

/// Opens the store with the key file that the environment names.
pub(crate) async fn open(location: &Location) -> Result<Arc<dyn ObjectStore>, CliError> {
    Ok(SealedStore::open(connect(location).await?, BackupKeyFile::from_environment()).await?)
}

/// Opens the store without decryption.
pub(crate) async fn connect(location: &Location) -> Result<Arc<dyn ObjectStore>, CliError> {
    let variable = abide_api::input::environment;
    let credentials = match (variable(KEY), variable(SECRET)) {
        (Some(access_key_id), Some(secret_access_key)) => {
            S3Credentials::Static { access_key_id, secret_access_key, session_token: variable(TOKEN) }
        }
        _ => S3Credentials::Chain,
    };
    Ok(abide_snapshot::open(location, credentials, StoreRetryPolicy::default()).await?)
}

/// Runs `work` to completion on a new runtime.
///
/// # Errors
/// Fails if `work` fails or the runtime cannot start.
pub(crate) fn wait_for<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| CliError::Local(format!("cannot start the async runtime: {error}")))?.block_on(work)
}

pub(crate) fn now() -> Millis {
    SystemTime::now().into()
}

impl From<StoreError> for CliError {
    fn from(error: StoreError) -> Self {
        SnapshotError::from(error).into()
    }
}

impl From<SnapshotError> for CliError {
    fn from(error: SnapshotError) -> Self {
        let code = error.code();
        Self::Offline { message: error.to_string(), code }
    }
}

impl From<RestoreError> for CliError {
    fn from(error: RestoreError) -> Self {
        let code = error.code();
        Self::Offline { message: error.to_string(), code }
    }
}
