//! Recovery from wrong clocks.

use std::path::Path;
use std::sync::Arc;

use abide_model::id::PartitionId;
use abide_model::table::{Applied, Table};
use abide_model::view::View;
use abide_storage::{DataDir, FjallState, FjallStateSettings, Overlay, StateStore, load_rows};
use e2e::look::lines;
use e2e::{Cli, Process, Program, ledger};
use serde_json::Value;

use crate::app;

const HOUR: u64 = 3_600_000;

/// Advances a stopped node's log time, as if it had run with its clock ahead.
fn put_logs_ahead(data: &Path, ms: u64) {
    let partitions = DataDir::peek_identity(data).unwrap().unwrap().partitions;
    let state = Arc::new(FjallState::open(&data.join("state"), FjallStateSettings::default()).unwrap());
    for partition in (0..partitions).map(PartitionId).chain([PartitionId::META]) {
        let mut row = Overlay::new(partition.0, state.clone()).get::<Applied>(&()).unwrap().unwrap();
        row.log_time += ms;
        let row = (Applied::encode_key(&()).to_vec().into(), Applied::encode_value(&row));
        load_rows(&*state, partition.0, 0, [row]).unwrap();
    }
    state.sync().unwrap();
}

async fn logs_ahead(process: &Process) -> u64 {
    let health: Value = process.admin.get("/health").ok().await;
    assert_eq!(health["clock_off_ms"], 0, "nobody contradicts it");
    health["logs_ahead_ms"].as_u64().unwrap()
}

#[tokio::test]
async fn node_recovers_from_clock_that_was_ahead() {
    let program = Program::new(app("life"));
    let process = program.start();
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    assert_eq!(logs_ahead(&process).await, 0);
    cli.ok("schedules create before Clock/tick --every 1h");
    process.stop();
    put_logs_ahead(&program.data(), 2 * HOUR);

    let process = program.start();
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    let first = logs_ahead(&process).await;
    assert!((HOUR..=2 * HOUR).contains(&first), "{first}");
    let status = cli.ok("cluster status");
    assert!(status["problems"].to_string().contains("ahead of the time of day"), "{status}");
    cli.ok("schedules create after Clock/tick --every 1h");
    cli.ok("schedules create often Clock/tick --every 1s");
    lines(&program, "often", 3).await;
    for hourly in ["before", "after"] {
        assert_eq!(ledger::read(&program.ledger(), hourly), [""; 0], "it is due in an hour");
    }
    process.stop();

    let process = program.start();
    let second = logs_ahead(&process).await;
    assert!(second + 1_000 < first, "it shrinks: {first}, {second}");
    process.stop();
}
