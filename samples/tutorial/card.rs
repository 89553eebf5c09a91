use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;

use abide::prelude::*;

/// An external card terminal. Each charge is a line in a file, which no crash undoes.
pub struct CardReader {
    pub file: PathBuf,
}

impl CardReader {
    /// Records a charge, unless its receipt number is already known.
    fn take(&self, receipt: &str, cents: u64) -> io::Result<()> {
        if fs::read_to_string(&self.file).unwrap_or_default().contains(receipt) {
            return Ok(());
        }
        let mut file = OpenOptions::new().create(true).append(true).open(&self.file)?;
        writeln!(file, "{receipt} {cents}")
    }
}

#[service]
pub struct Card {
    reader: abide::Provided<CardReader>,
}

#[handlers]
impl Card {
    /// Charges the card and returns the receipt number.
    #[handler(private, journal_retention = "1d")]
    async fn charge(&self, cx: &mut Flow, cents: u64) -> Result<String, Terminal> {
        let receipt = format!("receipt-{}", cx.id());
        cx.run("charge", || async { Ok(self.reader.take(&receipt, cents)?) }).await?;
        Ok(receipt)
    }
}
