//! The bank sample with SQL. It is the only test program that links DataFusion.

use std::process::ExitCode;

use abide::prelude::*;
use samples::bank::Account;

/// Has a field for each way in which a column gets its type.
#[object]
struct Meter {
    level: Option<f64>,
    total: u64,
    note: String,
    tags: Vec<u8>,
    #[serde(rename = "isOn")]
    on: bool,
}

#[handlers]
impl Meter {
    fn fill(&mut self, _: &mut Turn, note: String) {
        *self = Self { level: Some(0.5), total: u64::MAX, note, tags: vec![1], on: true };
    }
}

fn main() -> ExitCode {
    abide_tables::install();
    abide::Server::builder().bind::<Account>().bind::<Meter>().serve()
}
