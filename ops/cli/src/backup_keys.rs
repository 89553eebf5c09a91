//! The commands that create and rotate the keys of backups. They print only the ids of keys.

use std::path::PathBuf;

use abide_snapshot::{BackupKeyFile, Location, SealedStore, StoreError};
use clap::Subcommand;
use serde_json::json;

use crate::context::CliContext;
use crate::error::CliError;
use crate::store::{LocationParser, connect, wait_for};

#[derive(Subcommand)]
pub(crate) enum BackupKeyCommand {
    /// Create a key file for encrypted backups.
    NewKey {
        /// The file to create. It must not exist.
        file: PathBuf,
    },
    /// Change the key that opens encrypted backups. `ABIDE_SNAPSHOT__KEY` names the current key file.
    RotateKey {
        /// The snapshot store: a folder, or an s3://, gs:// or az:// URL.
        #[arg(long, value_name = "URL", value_parser = LocationParser)]
        store: Location,
        /// The file with the new key. Add that key to the key file of every node first.
        #[arg(long, value_name = "FILE")]
        new_key: PathBuf,
    },
}

/// Runs a subcommand.
///
/// # Errors
/// Returns the error of a key file or the store.
pub(crate) fn run(context: &CliContext, command: BackupKeyCommand) -> Result<(), CliError> {
    match command {
        BackupKeyCommand::NewKey { file } => {
            let id = BackupKeyFile::new(file).create().map_err(StoreError::from)?;
            context.output.result(&json!({ "key_id": id }), |_| {
                format!("Created key {id}. Keep a copy away from the nodes and the backups: a restore needs it.\n")
            })
        }
        BackupKeyCommand::RotateKey { store, new_key } => {
            let current = BackupKeyFile::from_environment();
            let new = BackupKeyFile::new(new_key);
            let id =
                wait_for(async { Ok(SealedStore::rotate(&*connect(&store).await?, current.as_ref(), &new).await?) })?;
            context.output.result(&json!({ "key_id": id }), |_| {
                format!("All backups in this location now need key {id}. Nodes without it cannot save snapshots.\n")
            })
        }
    }
}
