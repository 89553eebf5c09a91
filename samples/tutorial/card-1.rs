use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::SystemTime;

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
        cx.run("charge", || async {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
            let receipt = format!("receipt-{}", now.as_nanos());
            self.reader.take(&receipt, cents)?;
            Ok(receipt)
        })
        .await
    }
}
