//! Loading, refusing and sweeping snapshots from other nodes.

use abide_partition::{Kind, Message, SnapshotPoint};
use abide_storage::{GENERATIONS, generations, load_rows};
use bytes::Bytes;

use super::*;
use crate::driver::replicas::GatedState;

const P0: PartitionId = PartitionId(0);

fn driver(state: impl StateStore, writers: Writers) -> (Driver, Host) {
    let settings = DriverSettings { meta: true, writers, ..settings(1, 1 << 20) };
    let (driver, host, _) = open_driver(state, settings, Cluster::new(FOUNDER), None);
    (driver, host)
}

fn begin(driver: &mut Driver) -> Option<Load> {
    driver.begin_restore(P0, ReplicaId::first(FOUNDER)).unwrap()
}

fn fill(load: &Load) {
    load_rows(&*load.store, P0.0, load.generation, [(Bytes::from_static(b"a"), Bytes::new())]).unwrap();
}

/// A replica loads one snapshot at a time. If it missed the end of a load, it would refuse snapshots until the next
/// restart.
#[test]
fn interrupted_load_makes_room_for_the_next() {
    let state = MemState::new();
    let (mut driver, host) = driver(state.clone(), Writers::InPlace);
    let load = begin(&mut driver).unwrap();
    fill(&load);
    driver.replicas.poll_snapshots().unwrap();
    assert!(begin(&mut driver).is_none(), "one at a time");
    assert!(generations(&state).unwrap().contains(&(0, load.generation)), "its rows stay while it is held");
    std::thread::spawn(move || {
        let _held = load;
        std::panic::resume_unwind(Box::new("the task fails"));
    })
    .join()
    .unwrap_err();
    driver.replicas.poll_snapshots().unwrap();
    assert!(!generations(&state).unwrap().iter().any(|(partition, generation)| (*partition, *generation) == (0, 1)));
    assert!(begin(&mut driver).is_some());
    host.stop();
}

#[test]
fn failed_write_during_load_stops_the_driver() {
    let state = MemState::new();
    let (mut driver, host) = driver(state.clone(), Writers::InPlace);
    let load = begin(&mut driver).unwrap();
    state.fail_next_commit(abide_storage::CommitOutcome::Absent);
    load.store.write(Vec::new()).unwrap_err();
    drop(load);
    assert!(matches!(driver.replicas.poll_snapshots(), Err(Fatal::Storage(_))));
    host.stop();
}

/// Refusing a snapshot notifies the loading task and removes the rows.
#[test]
fn outdated_snapshot_is_removed() {
    let state = MemState::new();
    let (mut driver, host) = driver(state.clone(), Writers::InPlace);
    let load = begin(&mut driver).unwrap();
    fill(&load);
    let replica = ReplicaId::first(FOUNDER).to_u64();
    let snapshot = Some(SnapshotPoint { index: 1, term: 1, members: None });
    let message =
        Message { kind: Kind::Snapshot as i32, to: replica, from: 9, term: 1, snapshot, ..Message::default() };
    let (installed, mut outcome) = oneshot::channel();
    assert!(load.loaded.send(Loaded { message: Box::new(message), installed }).is_ok());
    driver.replicas.poll_snapshots().unwrap();
    assert!(begin(&mut driver).is_none(), "the replica has not answered");
    driver.pump().unwrap();
    assert!(outcome.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
    assert_eq!(driver.replicas.partition(P0).generation(), 0);
    assert!(!generations(&state).unwrap().contains(&(0, 1)));
    assert!(begin(&mut driver).is_some());
    host.stop();
}

/// Sweeping an interrupted snapshot would silently delete the rows of a new one in the same generation.
#[test]
fn generation_being_swept_refuses_loads() {
    let (release, go) = crossbeam_channel::unbounded();
    let rows = MemState::new();
    let (mut driver, host) = driver(GatedState { rows: rows.clone(), go }, Writers::Threads);
    let load = begin(&mut driver).unwrap();
    release.send(()).unwrap();
    fill(&load);
    drop(load);
    driver.replicas.poll_snapshots().unwrap();
    assert!(begin(&mut driver).is_none(), "the rows of the last one are still there");
    release.send(()).unwrap();
    let load = loop {
        match begin(&mut driver) {
            Some(load) => break load,
            None => std::thread::yield_now(),
        }
    };
    assert_eq!(generations(&rows).unwrap(), []);
    assert_eq!(load.generation, 1);
    drop(release);
    host.stop();
}

/// Startup removes the snapshot rows that a killed process left in any generation.
#[test]
fn startup_removes_unused_generations() {
    let state = MemState::new();
    for generation in [0, 1, 5, GENERATIONS - 1] {
        load_rows(&state, 0, generation, [(Bytes::from_static(b"\xF0"), Bytes::new())]).unwrap();
    }
    let (_driver, host) = driver(state.clone(), Writers::InPlace);
    assert_eq!(generations(&state).unwrap(), [(0, 0)]);
    host.stop();
}

#[test]
fn restored_level_cluster_not_founded_is_adopted_and_kept() {
    let (mut driver, host) = driver(MemState::new(), Writers::InPlace);
    let newest = abide_model::codec::features();
    for level in [newest, newest - 1] {
        Driver::adopt_restored_level(std::slice::from_mut(&mut driver), &Cluster::new(FOUNDER), level).unwrap();
    }
    driver.lead().unwrap();
    assert_eq!(driver.replicas.features(), newest);
    host.stop();
}

#[test]
fn snapshot_low_space_on_needed_voter_is_loaded() {
    let cluster = Cluster::new(FOUNDER);
    let settings = DriverSettings { meta: true, ..settings(1, 1 << 20) };
    let (mut driver, host, _) = open_driver(MemState::new(), settings, cluster.clone(), None);
    cluster.set_space(crate::cluster::DiskSpace { free: 1, reserve: 100, total: 400 });
    assert!(begin(&mut driver).is_some());
    host.stop();
}
