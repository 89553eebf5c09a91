//! Chooses the build that runs the code of a partition (decision 0044).
//!
//! | the voters that the leader hears from | active build |
//! |---|---|
//! | are no majority | undecided |
//! | include the pinned node | its build |
//! | have one build on most of all voters | that build, unless it is the previous one and no voter has gone back to it |
//! | include one with the active build | unchanged |
//! | otherwise | the leader's |
//!
//! A build counts only if one of its voters stays.

use abide_model::active_build::ActiveBuildRow;

/// A voter whose node has reported recently.
#[derive(Clone, Copy, Debug)]
pub(super) struct LiveVoter {
    pub(super) replica: u64,
    /// 0 on a node without handlers.
    pub(super) build: u64,
    /// Whether its node stops, or its replica moves elsewhere.
    pub(super) is_leaving: bool,
    pub(super) is_pinned: bool,
}

/// Returns the row that should replace `active`, or `None` while too few of the group's `voters` are `live`.
pub(super) fn choose(active: &ActiveBuildRow, live: &[LiveVoter], voters: usize, own: u64) -> Option<ActiveBuildRow> {
    if live.len() * 2 <= voters {
        return None;
    }
    let with = |build: u64| live.iter().filter(move |voter| voter.build == build);
    let stays = |build: u64| build != 0 && with(build).any(|voter| !voter.is_leaving);
    let pinned = live.iter().find(|voter| voter.is_pinned && !voter.is_leaving);
    let majority =
        live.iter().map(|voter| voter.build).find(|build| stays(*build) && with(*build).count() * 2 > voters);
    // New voters can restore an old majority in the middle of a deploy.
    let is_no_rollback =
        |build| build == active.previous && !with(build).any(|voter| active.voters.contains(&voter.replica));
    let build = match (pinned, majority) {
        (Some(pinned), _) => pinned.build,
        (None, Some(build)) if !(stays(active.build) && is_no_rollback(build)) => build,
        _ if stays(active.build) || active.build == 0 => active.build,
        _ => own,
    };
    if build == active.build {
        return Some(active.clone());
    }
    if build == 0 {
        return Some(ActiveBuildRow::default());
    }
    // After a canary, the majority takes over again although none of its nodes has changed.
    let voters = live.iter().filter(|voter| pinned.is_some() || voter.build == build).map(|voter| voter.replica);
    Some(ActiveBuildRow { build, previous: active.build, voters: voters.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: u64 = 1;
    const NEW: u64 = 2;

    /// Numbers the voters from 1. A build of `None` is a node that is down.
    fn live(builds: &[Option<u64>]) -> Vec<LiveVoter> {
        let voter = |(replica, build): (u64, &Option<u64>)| {
            Some(LiveVoter { replica, build: (*build)?, is_leaving: false, is_pinned: false })
        };
        (1..).zip(builds).filter_map(voter).collect()
    }

    /// Returns the active build after each change. The first live voter decides.
    fn follow(changes: &[[Option<u64>; 3]]) -> Vec<u64> {
        let mut active = ActiveBuildRow::default();
        let step = |builds: &[Option<u64>; 3]| {
            let live = live(builds);
            active = choose(&active, &live, 3, live[0].build).unwrap_or(active.clone());
            active.build
        };
        changes.iter().map(step).collect()
    }

    #[test]
    fn rollout_with_a_crash_switches_once() {
        let (old, new) = (Some(OLD), Some(NEW));
        let rollout = [[old; 3], [old, old, new], [old, None, new], [old, new, new], [old, new, None], [new; 3]];
        assert_eq!(follow(&rollout), [OLD, OLD, OLD, NEW, NEW, NEW]);
    }

    #[test]
    fn voter_that_goes_back_restores_the_old_build() {
        let (old, new) = (Some(OLD), Some(NEW));
        assert_eq!(follow(&[[old; 3], [old, new, new], [old, old, new]]), [OLD, NEW, OLD]);
    }

    #[test]
    fn old_voter_that_joins_is_no_rollback() {
        let active = ActiveBuildRow { build: NEW, previous: OLD, voters: vec![2, 4] };
        let live = live(&[Some(OLD), Some(NEW), Some(OLD)]);
        assert_eq!(choose(&active, &live, 3, OLD), Some(active));
    }

    #[test]
    fn lost_build_without_a_majority_gives_way_to_the_leader() {
        assert_eq!(follow(&[[Some(OLD); 3], [None, Some(NEW), Some(3)]]), [OLD, NEW]);
    }

    #[test]
    fn leader_without_a_majority_of_reports_decides_nothing() {
        assert_eq!(follow(&[[Some(NEW); 3], [Some(OLD), None, None]]), [NEW, NEW]);
    }

    #[test]
    fn canary_runs_only_while_it_is_pinned() {
        let mut live = live(&[Some(OLD), Some(OLD), Some(NEW)]);
        let before = choose(&ActiveBuildRow::default(), &live, 3, OLD).unwrap();
        live[2].is_pinned = true;
        let canary = choose(&before, &live, 3, OLD).unwrap();
        live[2].is_pinned = false;
        assert_eq!((canary.build, choose(&canary, &live, 3, NEW).unwrap().build), (NEW, OLD));
    }

    #[test]
    fn majority_that_leaves_keeps_no_leader() {
        let mut live = live(&[Some(OLD), Some(OLD), Some(NEW)]);
        let active = choose(&ActiveBuildRow::default(), &live, 3, OLD).unwrap();
        live[..2].iter_mut().for_each(|voter| voter.is_leaving = true);
        assert_eq!(choose(&active, &live, 3, NEW).unwrap().build, NEW);
    }

    #[test]
    fn nodes_without_handlers_are_never_active() {
        assert_eq!(follow(&[[Some(0), Some(0), Some(NEW)]]), [0]);
    }
}
