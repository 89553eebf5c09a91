//! Steps that are added behind `cx.changed`.

use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};

use super::{go, outcome};

/// Defines a build whose flow runs the step `check` in each of two rounds if `$gate` holds. It returns the number of
/// checks.
macro_rules! build {
    ($module:ident, $gate:expr) => {
        mod $module {
            use super::*;

            #[service(retry(max_attempts = 1, exhausted = "fail"))]
            pub(crate) struct Payment;

            #[handlers]
            impl Payment {
                async fn pay(&self, cx: &mut Flow) -> Result<u32, Terminal> {
                    let gate: fn(&Flow, u32) -> bool = $gate;
                    let mut checks = 0;
                    for round in 0..2 {
                        cx.signal::<()>("go").await?;
                        let is_checked = gate(cx, round);
                        cx.signal::<()>("go").await?;
                        if is_checked {
                            checks += cx.run("check", || async { Ok(1) }).await?;
                        }
                        cx.run("charge", || async { Ok(()) }).await?;
                    }
                    cx.signal::<()>("go").await?;
                    Ok(checks)
                }
            }

            pub(crate) fn build() -> WorldBuilder {
                World::builder().bind::<Payment>()
            }
        }
    };
}

build!(before, |_, _| false);
build!(gated, |cx, _| cx.changed("fraud check"));
build!(gated_per_round, |cx, round| cx.changed(&format!("fraud check {round}")));
build!(gate_removed, |_, _| true);

type Build = fn() -> WorldBuilder;

async fn start(world: &World) -> InvocationId {
    let id = world.client().call_raw("Payment", None, "pay", &()).send().await.unwrap().id;
    world.settle().await;
    id
}

/// Runs the flow on each build for a number of signals, five in all.
fn checks(phases: &[(Build, u32)]) -> Result<u32, String> {
    phases[0].0().run(async |world| {
        let id = start(&world).await;
        for (build, signals) in phases {
            world.deploy(build()).await;
            for _ in 0..*signals {
                go(&world, id).await;
            }
        }
        outcome(&world, id).await
    })
}

#[test]
fn gate_is_open_unless_an_older_journal_has_passed_it() {
    assert_eq!(checks(&[(before::build, 0), (gated::build, 5)]), Ok(2));
    assert_eq!(checks(&[(before::build, 1), (gated::build, 0), (gated::build, 2), (gated::build, 2)]), Ok(2));
    assert_eq!(checks(&[(before::build, 2), (gated::build, 2), (gated::build, 1)]), Ok(0));
    assert_eq!(checks(&[(before::build, 2), (gated_per_round::build, 2), (gated_per_round::build, 1)]), Ok(1));
}

#[test]
fn gate_without_a_later_command_survives_a_rollback() {
    assert_eq!(checks(&[(gated::build, 1), (before::build, 1), (gated::build, 3)]), Ok(0));
}

#[test]
fn removed_gate_replays_journals_that_recorded_it() {
    assert_eq!(checks(&[(gated::build, 2), (gate_removed::build, 2), (gated::build, 1)]), Ok(2));
}

#[test]
fn open_gate_is_journaled_once_despite_crashes() {
    crash_at_every_commit(gated::build, async |world| {
        let id = start(&world).await;
        // A signal that is repeated after a crash may arrive twice, so the flow may be ahead.
        for _ in 0..2 {
            go(&world, id).await;
        }
        let journal = world.invocation(id).unwrap().journal;
        let gates = journal.iter().filter(|entry| entry.kind == "Gate").map(|entry| entry.name.as_deref());
        assert_eq!(Vec::from_iter(gates), [Some("fraud check")]);
    });
}
