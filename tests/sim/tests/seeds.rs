//! A fixed range of random scenarios. `.ci/run --all` continues the range.

use std::process::Command;

const SEEDS: u64 = 30;

/// The events that the seeds must reach, or they would prove little.
const EVENTS: &str = "turns, sends, flows, sends by objects, sends by services, naps, attaches, workflows, reused calls, \
    reused sends, brief sends, reused runs, refusals, unknown outcomes, reads, steps, suspensions, failed attempts, promises, \
    deadlocks, orders, restarts, edits, dead letters, redrives, scheduled runs, expiries, crashes, \
    pauses, failed writes, lost writes, lost disks, cut links, disturbed frames, member changes, installed snapshots, comparisons, \
    uploads, failed uploads, reused parts, collected snapshots, collected parts, store failures, damaged objects, restored cuts, \
    mixed restores, watched values, broken watches, permits, waits for permits, withdrawn claims, cooled permits, \
    dropped requests, returned permits, repeated requests, unpolled steps, \
    permits for suspended steps, passes with shared limits, collection writes, deploys, rollbacks, \
    restarts from entries, outdated restarts, early signals, streamed entries, retry marks, trims, \
    marks of restarts and redrives, cleared collections, dropped collections, expired collections, \
    stamped purchases, deliveries, flows across builds, eager steps, \
    calls before migrations, refusals after migrations, refusals after removals, \
    turns of deployments, failed turns of deployments, \
    projected batches, fenced batches, late batches, lost sink responses, \
    transfers, sent transfers, transfers of flows, turns of wallets, reads of wallets, sums, failed transactions, \
    unknown operations, aborted turns, forwarded orders, granted values, \
    refused values, erasures, erased invocations, erased tenants, restored prepared turns, divided cuts, \
    paused services, paused handlers, paused keys, pauses of everything, paused deployments, resumed holds, \
    held calls, held calls of wallets, starts beside pauses, \
    queries, second pages, live answers, unfinished indexes";

const LASTING_SEEDS: u64 = 8;

const CLOCK_STEP_SEEDS: u64 = 8;

const ROOM_SEEDS: u64 = 6;

const KEY_WAIT_SEEDS: u64 = 6;

const PLANNED_SEEDS: u64 = 12;

const PLANNED_EVENTS: &str = "handovers, draining attempts, relayed commands, duplicate relays, yields, expired leases, \
    steps cut off by stops, repeated steps, graceful stops, kills during handovers, pins, deploys, rollbacks, \
    fenced leaders, switches of builds, wakes for code";

#[test]
fn random_scenarios_keep_invariants_and_reach_all_events() {
    assert_reached(sim::run, SEEDS, EVENTS);
}

#[test]
fn planned_scenarios_keep_invariants_and_reach_all_events() {
    assert_reached(sim::run_planned, PLANNED_SEEDS, PLANNED_EVENTS);
}

#[test]
fn work_through_ready_nodes_ends_while_a_fault_lasts() {
    assert_reached(sim::run_lasting, LASTING_SEEDS, "slow disks, cut links, requests during faults");
}

#[test]
fn failed_step_beside_an_unpolled_one_ends_its_draining_attempt() {
    let report = sim::run_with_rooms(23077);
    assert!(report.violation.is_none(), "{report:?}");
}

#[test]
fn rooms_under_faults_report_their_members() {
    assert_reached(sim::run_with_rooms, ROOM_SEEDS, "occupied rooms, emptied rooms, crashes");
}

#[test]
fn flows_that_free_their_key_agree_with_the_model() {
    let events = "freed keys, returned keys, woken waiters, orders for waiters, crashes";
    assert_reached(sim::run_with_key_waits, KEY_WAIT_SEEDS, events);
}

#[test]
fn claimed_moments_of_a_backup_restore_under_clock_steps() {
    let events = "steps back, steps forward, restarts with another clock, claimed moments, restored ends";
    assert_reached(sim::run_clock_steps, CLOCK_STEP_SEEDS, events);
}

#[test]
fn clock_step_with_a_lag_an_idle_partition_or_a_restart_claims_no_wrong_moment() {
    for seed in [102, 115, 119, 136, 4138, 4291, 5612, 8232, 8665, 8689, 9765, 10156, 10214, 10434, 14637] {
        let report = sim::run_clock_steps(seed);
        assert!(report.violation.is_none(), "{report:?}");
    }
}

fn assert_reached(run_seed: fn(u64) -> sim::SeedReport, seeds: u64, events: &str) {
    let run = move |first: u64| (first..seeds).step_by(2).map(run_seed).collect::<Vec<_>>();
    let odd = std::thread::spawn(move || run(1));
    let mut total = sim::EventCounts::default();
    for report in run(0).into_iter().chain(odd.join().expect("a run catches its panics")) {
        assert!(report.violation.is_none(), "{report:?}");
        total.merge(&report.counts);
    }
    let missing: Vec<_> = events.split(", ").filter(|event| total.get(event) == 0).collect();
    assert!(missing.is_empty(), "no seed reached {missing:?}: {total}");
}

#[test]
fn equal_seeds_in_two_processes_give_equal_runs() {
    let hashes = [1, 3, 5].map(|seed| {
        let report = sim::run(seed);
        let output =
            Command::new(env!("CARGO_BIN_EXE_sim")).args(["--real", "--seed", &seed.to_string()]).output().unwrap();
        let expected = format!("trace {:016x}\n{}\n", report.trace_hash, report.counts);
        assert!(String::from_utf8_lossy(&output.stdout).contains(&expected), "expected {expected}, got {output:?}");
        report.trace_hash
    });
    assert_ne!(hashes[0], hashes[1]);
}
