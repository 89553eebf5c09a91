//! Runs the uploads without a cluster, on states whose parts recur far more often than those of a simulated run.

use abide_model::id::PartitionId;
use abide_snapshot::SnapshotKind;
use bytes::Bytes;

use super::*;

const SEEDS: u64 = 100;
const CUTS: u64 = 30;

/// Returns one of three states.
fn capture(cut: u64, rng: &mut Rng) -> Capture {
    let value = Bytes::from(rng.below(3).to_string());
    let meta = SnapshotMeta {
        kind: SnapshotKind::Partition,
        partition: PartitionId(0),
        index: cut,
        term: 1,
        log_time: Millis(cut),
        state_hash: cut,
        node_id: 1,
        features: 1,
        created_at: Millis(0),
        cut,
        founded_at: 0,
    };
    Capture { meta, rows: (1..=2_u8).map(|key| (Bytes::from(vec![key]), value.clone())).collect() }
}

#[test]
fn recurring_parts_under_faults_are_never_deleted_while_referenced() {
    let mut counts = EventCounts::default();
    for seed in 0..SEEDS {
        let mut scenario = Scenario::draw(seed);
        scenario.partition_count = 1;
        scenario.upload_gaps_ms = &[0, 100, 300, 8_000];
        let mut rng = Rng::stream(seed, "recurring parts");
        let captures: Vec<_> = (1..=CUTS).map(|cut| capture(cut, &mut rng)).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let verdict = runtime.unwrap().block_on(async {
            let store = FaultyStore::new(scenario, CheckedBucket::new(&captures)?);
            let sizes = PartSizes { min: 1, spread: 1, max: 1 };
            Uploader { scenario, store: store.clone(), sizes, keep: 1 }.upload_with_faults(&captures, &mut rng).await;
            store.stop_faults().await
        });
        counts.merge(&verdict.unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}")).counts);
    }
    assert!(counts.get("collected parts") > SEEDS, "{counts}");
}
