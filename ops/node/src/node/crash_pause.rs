//! Pauses all handlers of this node for a while, after repeated crashes without a culprit.
//!
//! A thread that stored work has spawned can end each process at once. The pause keeps the node up, so that an operator
//! can stop that work. It ends by itself, because the handlers may be innocent.

use std::time::Duration;

use abide_engine::shutdown::Stop;
use abide_host::containment::Containment;
use abide_model::hold::{CRASH_PAUSE_ENDING, Hold, HoldAction, HoldCause};
use abide_model::id::NodeId;

/// Recent crashes outside of any handler from which a node starts paused.
const UNEXPLAINED_MAX: usize = 5;
/// Counts from the end of the start, because an operator needs the admin API.
const PAUSE_TIME: Duration = Duration::from_secs(30);

pub(super) fn begin_if_due(containment: &Containment, node: NodeId) {
    let records = unexplained(containment);
    let Some(latest) = records.last() else { return };
    let crashes = records.len();
    tracing::warn!(
        crashes,
        "this node has recently crashed outside of any handler; check the program's own routes and threads, and \
         replace `spawn_blocking` in steps with `cx.run_blocking`, which names the invocation"
    );
    if crashes < UNEXPLAINED_MAX {
        return;
    }
    tracing::warn!(time = ?PAUSE_TIME, "all handlers are paused on this node, and `/ready` fails meanwhile");
    containment.holds().add_local(Hold {
        cause: HoldCause::Startup.into(),
        reason: format!("node {node} started after {crashes} crashes outside of any handler; {CRASH_PAUSE_ENDING}"),
        // A lift selects by scope and time, and the holds of `handlers.paused` have the time of the start.
        since: latest.since,
        node: node.0,
        ..Hold::default()
    });
}

/// Ends the pause after [`PAUSE_TIME`]. One more crash then causes another pause, but a regular restart does not.
pub(super) async fn expire(containment: Containment, stop: Stop) {
    tokio::select! {
        () = stop.requested() => {}
        () = tokio::time::sleep(PAUSE_TIME) => end(&containment),
    }
}

fn end(containment: &Containment) {
    let Some(pause) = containment.holds().own().into_iter().find(Hold::is_crash_pause) else { return };
    for record in unexplained(containment).into_iter().rev().skip(UNEXPLAINED_MAX - 1) {
        containment.remove_local(&HoldAction::Lift(record));
    }
    tracing::info!("the pause after crashes has ended");
    containment.holds().remove_local(&HoldAction::Lift(pause));
}

/// Returns the records of crashes without a culprit, oldest first.
fn unexplained(containment: &Containment) -> Vec<Hold> {
    containment.crashes().records().into_iter().filter(|record| record.scope.service.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use abide_fatal::{Death, DeathKind};
    use abide_host::containment::NodeFacts;

    use super::*;

    fn start(file: &Path) -> Containment {
        let containment = Containment::default();
        containment.crashes().open(file, NodeFacts { node: NodeId(1), build: 1 }, |_| true).unwrap();
        begin_if_due(&containment, NodeId(1));
        containment
    }

    fn crash(containment: &Containment) {
        // The millisecond identifies a death.
        std::thread::sleep(Duration::from_millis(2));
        containment.record_death(Death { thread: 0, kind: DeathKind::Abort });
    }

    fn is_paused(containment: &Containment) -> bool {
        containment.holds().own().iter().any(Hold::is_crash_pause)
    }

    #[tokio::test(start_paused = true)]
    async fn pause_after_five_crashes_ends_and_returns_only_with_another_crash() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("crashes");
        for _ in 0..UNEXPLAINED_MAX {
            let node = start(&file);
            assert!(!is_paused(&node));
            crash(&node);
        }
        let node = start(&file);
        assert!(is_paused(&node));
        let from_setting = Hold { cause: HoldCause::Startup.into(), ..Hold::default() };
        node.holds().add_local(from_setting.clone());
        expire(node.clone(), Stop::default()).await;
        assert_eq!(node.holds().own(), [from_setting]);

        let restarted = start(&file);
        assert!(!is_paused(&restarted));
        crash(&restarted);
        assert!(is_paused(&start(&file)));
    }
}
