//! The operator's keys: a text file with one key of 64 hexadecimal digits per line.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::PathBuf,
};

use abide_model::text;

use super::cipher::{SECRET_BYTES, SealingKey};
use crate::BackupKeyError;

const KEY_DIGITS: usize = 2 * SECRET_BYTES;
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The path of a key file. Each use reads the file again, so a rotation needs no restart.
#[derive(Clone)]
pub struct BackupKeyFile(PathBuf);

impl BackupKeyFile {
    /// The value of `snapshot.key` with which an operator accepts an unencrypted continuous log.
    pub const PLAIN: &str = "plain";

    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Returns the file that `ABIDE_SNAPSHOT__KEY` names, for programs that do not read a node's settings.
    #[must_use]
    pub fn from_environment() -> Option<Self> {
        text::variable(&std::env::var_os("ABIDE_SNAPSHOT__KEY")?.to_string_lossy()).and_then(Self::from_setting)
    }

    /// Returns the file that a value of `snapshot.key` names, or `None` if it turns encryption off.
    #[must_use]
    pub fn from_setting(value: impl Into<PathBuf>) -> Option<Self> {
        let path = value.into();
        let is_off = path.as_os_str().is_empty() || path.as_os_str().eq_ignore_ascii_case(Self::PLAIN);
        (!is_off).then_some(Self(path))
    }

    /// Creates the file with a new key that only its owner can read, and returns the key's id.
    ///
    /// # Errors
    /// Fails if the file exists, because its key may be the only way to read some backups.
    pub fn create(&self) -> Result<String, BackupKeyError> {
        let key = SealingKey::generate()?;
        let digits = hex::encode(key.0);
        let write = || -> io::Result<()> {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.0)?;
            writeln!(file, "# Abide backup key {}\n{digits}", key.id())?;
            file.sync_all()
        };
        write().map_err(|error| self.fault(format!("cannot be created: {error}")))?;
        Ok(key.id())
    }

    /// Returns the ids of the keys in the file.
    pub fn ids(&self) -> Result<Vec<String>, BackupKeyError> {
        Ok(self.read()?.iter().map(SealingKey::id).collect())
    }

    /// Rejects a key that stands in place of its path, so that no message repeats it.
    fn check_path(&self) -> Result<(), BackupKeyError> {
        let path = self.0.to_string_lossy();
        let has_key = path.split(|letter: char| !letter.is_ascii_hexdigit()).any(|run| run.len() > KEY_DIGITS / 2);
        // Azure's keys are Base64, and users confuse them with this one.
        let is_base64 = path.len() > KEY_DIGITS / 2 && path.ends_with('=');
        if (has_key || is_base64) && !self.0.exists() { Err(BackupKeyError::KeyAsPath) } else { Ok(()) }
    }

    /// Returns at least one key. Errors never quote the file.
    pub(super) fn read(&self) -> Result<Vec<SealingKey>, BackupKeyError> {
        self.check_path()?;
        let content = self.content().map_err(|error| self.fault(format!("cannot be read: {error}")))?;
        let mut keys = Vec::new();
        for (line, number) in content.replace("\r\n", "\n").split(['\r', '\n']).zip(1_usize..) {
            let line = text::unquote(line.split_once('#').map_or(line, |(before, _)| before));
            if !line.is_empty() {
                keys.push(parse(line).map_err(|found| {
                    self.fault(format!("has {found} in line {number}, but a key is {KEY_DIGITS} hexadecimal digits"))
                })?);
            }
        }
        if keys.is_empty() {
            return Err(self.fault("has no key; `abide snapshot new-key` creates one".into()));
        }
        Ok(keys)
    }

    pub(super) fn fault(&self, reason: String) -> BackupKeyError {
        BackupKeyError::File { path: self.0.clone(), reason }
    }

    fn content(&self) -> io::Result<String> {
        let metadata = self.0.metadata()?;
        // A pipe would be empty or block at the second read.
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return Err(io::Error::other(format!("it is not a regular file of up to {FILE_BYTES_MAX} bytes")));
        }
        let mut bytes = Vec::new();
        File::open(&self.0)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        // Like PEM files, joined key files can have several byte-order marks.
        Ok(text::decode_pem(&bytes)?)
    }
}

/// Returns the key, or describes the line without quoting it.
fn parse(line: &str) -> Result<SealingKey, String> {
    if !line.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("characters other than 0-9 and a-f".to_owned());
    }
    let secret = hex::FromHex::from_hex(line).map_err(|_| format!("{} digits", line.len()))?;
    Ok(SealingKey(secret))
}
