//! The bank sample with SQL. It is the only test program that links DataFusion.
//!
//! Under other names it serves the applications of the tests of erasures, indexes and odd inputs instead.

mod customers;
mod parcels;
mod shelves;

use std::process::ExitCode;

use abide::prelude::*;
use abide::{Log, Map};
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
    readings: Log<u64>,
    rooms: Map<String, u64>,
}

#[handlers]
impl Meter {
    fn fill(&mut self, _: &mut Turn, note: String) {
        *self = Self { level: Some(0.5), total: u64::MAX, note, tags: vec![1], on: true, ..Self::default() };
    }

    fn record(&mut self, _: &mut Turn, room: String) {
        self.readings.extend(0..2_000);
        self.rooms = Map::new();
        self.rooms.insert(room, self.readings.end());
    }

    /// Fails, so that its journal keeps the request's credentials.
    #[handler(journal_retention = "1h", credentials = ["cookie"])]
    async fn reject(&mut self, cx: &mut Flow, note: String) -> Result<(), Terminal> {
        cx.object::<Self>("rejected").fill(note).send().invocation_id().await?;
        Err(Terminal::new(400, "rejected"))
    }

    fn trim(&mut self, _: &mut Turn) {
        self.readings.trim(self.readings.end() - 2);
    }
}

fn main() -> ExitCode {
    abide_tables::install();
    match std::env::args().next().unwrap_or_default().rsplit('/').next() {
        Some("customers") => customers::serve(),
        Some("shelves") => shelves::serve(),
        Some("untyped-parcels") => abide::Server::builder().bind::<parcels::untyped::Parcel>().serve(),
        Some("migrated-parcels") => abide::Server::builder().bind::<parcels::migrated::Parcel>().serve(),
        Some("parcels") => abide::Server::builder().bind::<parcels::indexed::Parcel>().serve(),
        _ => abide::Server::builder().bind::<Account>().bind::<Meter>().serve(),
    }
}
