//! The file in which `abide login` stores tokens.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{read_private, unusable};
use crate::error::CliError;

const FILE_NAME: &str = "credentials.json";

/// Logins by normalized address. The scheme is part of the key, so a token for `https://` is never sent unencrypted.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct LoginStore(pub(super) BTreeMap<String, StoredLogin>);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredLogin {
    pub(super) token: String,
    /// Authorities in PEM format.
    pub(super) ca: Option<String>,
}

impl LoginStore {
    pub(super) fn load() -> Result<Self, CliError> {
        let path = folder().map(|folder| folder.join(FILE_NAME));
        let Some(path) = path.filter(|path| path.exists()) else { return Ok(Self::default()) };
        // The parser's message could quote a token.
        serde_json::from_str(&read_private(&path, super::LOGIN_FILE_FORBIDDEN)?)
            .map_err(|error| unusable(&path, format!("line {} is damaged; delete the file and log in", error.line())))
    }

    /// Replaces the file atomically and returns its path.
    pub(super) fn save(&self) -> Result<PathBuf, CliError> {
        let folder = folder().ok_or_else(|| CliError::Local("cannot store the login: HOME is not set".to_owned()))?;
        let path = folder.join(FILE_NAME);
        let write = || -> io::Result<()> {
            DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            // Temporary files have mode 0600.
            let mut file = tempfile::NamedTempFile::new_in(&folder)?;
            serde_json::to_writer_pretty(&mut file, self)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(|error| CliError::Local(format!("cannot write `{}`: {error}", path.display())))?;
        Ok(path)
    }
}

fn folder() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?.join("abide"))
}
