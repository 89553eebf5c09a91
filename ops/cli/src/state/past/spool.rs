//! A list in a temporary file, for records whose number has no limit.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek as _, Write as _};
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::CliError;

pub(crate) struct RecordSpool<T> {
    file: BufWriter<File>,
    len: u64,
    records: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> RecordSpool<T> {
    pub(crate) fn new() -> Result<Self, CliError> {
        Ok(Self { file: BufWriter::new(tempfile::tempfile().map_err(unusable)?), len: 0, records: PhantomData })
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn push(&mut self, record: &T) -> Result<(), CliError> {
        self.len += 1;
        serde_json::to_writer(&mut self.file, record).map_err(unusable)?;
        self.file.write_all(b"\n").map_err(unusable)
    }

    pub(crate) fn read(self) -> Result<impl Iterator<Item = Result<T, CliError>>, CliError> {
        let mut file = self.file.into_inner().map_err(|error| unusable(error.into_error()))?;
        file.rewind().map_err(unusable)?;
        let records = serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter();
        Ok(records.map(|record| record.map_err(unusable)))
    }
}

fn unusable(error: impl Into<io::Error>) -> CliError {
    CliError::Local(format!("cannot use a temporary file; `TMPDIR` selects the folder: {}", error.into()))
}
