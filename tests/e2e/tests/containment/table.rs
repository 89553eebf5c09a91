//! Crosses bugs with places and deliveries. `ops/develop/end-to-end.md` describes the checks and the variables.

use std::time::Duration;

use e2e::program::copy_with_new_fingerprint;
use e2e::{report, told, wait};
use futures_util::{StreamExt as _, stream};

use super::cell::Cell;
use super::{faulty, trial};

const CLUSTERS: usize = 4;
/// Timeout of each wait in the whole table. Each failed cell takes that long.
const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn fatal_bugs_in_sample_are_contained() {
    run(select("overflow/turn/call,exit/step/send,doublepanic/state/watch"), wait::PATIENCE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_bugs_in_sample_are_contained() {
    run(select("deadlock/flow/message,deadlock/migrate/schedule,slow/turn/batch"), wait::PATIENCE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes many minutes"]
async fn bugs_in_all_cells_are_contained() {
    let cells = told::<String>("E2E_CELLS").map_or_else(Cell::all, |patterns| select(&patterns));
    run(cells.into_iter().step_by(told("E2E_STRIDE").unwrap_or(1)).collect(), PATIENCE).await;
}

fn select(patterns: &str) -> Vec<Cell> {
    let mut cells = Cell::all();
    cells.retain(|cell| patterns.split(',').any(|pattern| cell.matches(pattern)));
    for pattern in patterns.split(',') {
        assert!(cells.iter().any(|cell| cell.matches(pattern)), "no cell matches `{pattern}`");
    }
    cells
}

async fn run(cells: Vec<Cell>, patience: Duration) {
    let folder = tempfile::tempdir().unwrap();
    let release = copy_with_new_fingerprint(&faulty(), folder.path());
    let groups = group(&cells);
    report(&format!("{} cells on {} clusters", cells.len(), groups.len()));
    let trials = stream::iter(groups).map(|cells| tokio::spawn(trial::run(cells, release.clone(), patience)));
    let results: Vec<_> = trials.buffer_unordered(told("E2E_CLUSTERS").unwrap_or(CLUSTERS)).collect().await;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Divides the cells among clusters. Fatal and blocking bugs stay apart, because a death frees blocked threads.
fn group(cells: &[Cell]) -> Vec<Vec<Cell>> {
    let mut groups: Vec<Vec<Cell>> = Vec::new();
    for cell in cells {
        let is_compatible = |other: &Cell| other.place != cell.place && other.is_fatal() == cell.is_fatal();
        match groups.iter_mut().find(|group| group.iter().all(is_compatible)) {
            Some(group) => group.push(*cell),
            None => groups.push(vec![*cell]),
        }
    }
    groups
}
