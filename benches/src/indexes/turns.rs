//! Compares the CPU time per turn of two nodes.
//!
//! The nodes take turns under the load, so a change of the machine's speed affects both alike. The time of checkpoints
//! and compactions is summed over the whole comparison, because they run long after their writes.

use std::collections::BTreeSet;
use std::path::Path;

use super::subject::{KeyedCall, SubjectNode};
use super::{Args, print_row};
use crate::cost::median;
use crate::load::keys::Keys;
use crate::process::Reading;
use crate::role::Role;

/// Few enough objects to stay in memory.
pub(super) const FEW_OBJECTS: u64 = 10_000;

pub(super) async fn measure_few(args: &Args) -> anyhow::Result<()> {
    let objects = args.objects.min(FEW_OBJECTS);
    if let Some(program) = &args.against {
        compare_builds("CPU of a turn without indexes, µs", program, args).await?;
    }
    let indexed = SubjectNode::with_orders(Role::IndexedOrders, objects, args).await?;
    let plain = SubjectNode::with_orders(Role::PlainOrders, objects, args).await?;
    args.wait_for_checkpoint().await;
    compare_orders([&indexed, &plain], "keeps its indexed fields", KeyedCall::VISIT, objects, args).await?;
    compare_orders([&indexed, &plain], "changes an index", KeyedCall::TOGGLE, objects, args).await
}

pub(super) async fn compare_builds(measure: &str, program: &Path, args: &Args) -> anyhow::Result<()> {
    let own = SubjectNode::start(Role::Node.command()?, args)?;
    let other = SubjectNode::start(Role::Node.command_of(program), args)?;
    let [own, other] = compare([&own, &other], KeyedCall::ADD, args.objects.min(FEW_OBJECTS), args).await?;
    print_row(measure, own, "the other build", other)
}

/// The first of `nodes` has the index.
pub(super) async fn compare_orders(
    nodes: [&SubjectNode; 2],
    effect: &str,
    call: KeyedCall,
    objects: u64,
    args: &Args,
) -> anyhow::Result<()> {
    let [indexed, plain] = compare(nodes, call, objects, args).await?;
    print_row(&format!("CPU of a turn that {effect}, among {objects} objects, µs"), indexed, "no index", plain)
}

/// Returns the CPU time per call of each node, in µs.
pub(super) async fn compare(
    nodes: [&SubjectNode; 2],
    call: KeyedCall,
    objects: u64,
    args: &Args,
) -> anyhow::Result<[f64; 2]> {
    let read = |side: usize| Reading::of(nodes[side].process.pid());
    let storage_before = [0, 1].map(|side| read(side).storage_ns());
    let mut round_ns = [Vec::new(), Vec::new()];
    for round in 0..=args.rounds {
        let sides = if round.is_multiple_of(2) { [0, 1] } else { [1, 0] };
        for side in sides {
            let before = read(side).foreground_ns();
            nodes[side].call_each(call, keys_of_round(round, objects, args.calls)).await?;
            let spent = read(side).foreground_ns().saturating_sub(before);
            round_ns[side].extend((round > 0).then_some(spent as f64));
        }
    }
    args.wait_for_checkpoint().await;
    Ok([0, 1].map(|side| {
        // The round of warm-up writes too.
        let storage_ns = read(side).storage_ns().saturating_sub(storage_before[side]) / (args.rounds + 1);
        (median(round_ns[side].iter().copied()) + storage_ns as f64) / 1e3 / args.calls as f64
    }))
}

/// Returns the orders that a comparison of [`KeyedCall::TOGGLE`] among all objects leaves closed.
pub(super) fn closed_by_toggles(args: &Args) -> BTreeSet<u64> {
    let mut closed = BTreeSet::new();
    for key in (0..=args.rounds).flat_map(|round| keys_of_round(round, args.objects, args.calls)) {
        if !closed.remove(&key) {
            closed.insert(key);
        }
    }
    closed
}

fn keys_of_round(round: u64, objects: u64, calls: u64) -> impl Iterator<Item = u64> {
    // Consecutive seeds would draw the same keys, shifted by one.
    let mut keys = Keys::new(objects, 1, round);
    (0..calls).map(move |_| keys.next())
}
