use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::spec::tests::any_spec;

const SECOND: u64 = 1_000;
const DAY: u64 = 86_400 * SECOND;
const YEAR: u64 = 365 * DAY;

fn millis(times: &[u64]) -> Vec<Millis> {
    times.iter().copied().map(Millis).collect()
}

#[test]
fn due_time_runs_and_sets_the_next() {
    let spec = Spec::every("1m", Millis(0)).unwrap();
    for catch_up in [CatchUp::Skip, CatchUp::One, CatchUp::All] {
        for late in [0, 1, SCHEDULE_LATE_MS] {
            let plan = plan(&spec, Millis(60_000), Millis(60_000 + late), catch_up);
            let expected = Plan { runs: millis(&[60_000]), skipped: 0, next: Some(Millis(120_000)) };
            assert_eq!(plan, expected, "{catch_up:?} {late}");
        }
    }
}

#[test]
fn clock_before_due_time_still_runs() {
    let spec = Spec::every("1m", Millis(0)).unwrap();
    let plan = plan(&spec, Millis(60_000), Millis(5), CatchUp::Skip);
    assert_eq!(plan, Plan { runs: millis(&[60_000]), skipped: 0, next: Some(Millis(120_000)) });
}

#[test]
fn missed_times_follow_the_policy() {
    let spec = Spec::every("1m", Millis(0)).unwrap();
    // Five were missed, and 360 s is on time.
    let made = |catch_up| plan(&spec, Millis(60_000), Millis(365_000), catch_up);
    let next = Some(Millis(420_000));
    assert_eq!(made(CatchUp::Skip), Plan { runs: millis(&[360_000]), skipped: 5, next });
    assert_eq!(made(CatchUp::One), Plan { runs: millis(&[300_000, 360_000]), skipped: 4, next });
    let all = millis(&[60_000, 120_000, 180_000, 240_000, 300_000, 360_000]);
    assert_eq!(made(CatchUp::All), Plan { runs: all, skipped: 0, next });
}

#[test]
fn missed_single_time_follows_the_policy() {
    let spec = Spec::At(Millis(60_000));
    let made = |catch_up| plan(&spec, Millis(60_000), Millis(DAY), catch_up);
    assert_eq!(made(CatchUp::Skip), Plan { runs: vec![], skipped: 1, next: None });
    assert_eq!(made(CatchUp::One), Plan { runs: millis(&[60_000]), skipped: 0, next: None });
    assert_eq!(made(CatchUp::All), Plan { runs: millis(&[60_000]), skipped: 0, next: None });
}

#[test]
fn due_time_outside_the_rule_runs() {
    let spec = Spec::every("1m", Millis(0)).unwrap();
    let plan = plan(&spec, Millis(61_000), Millis(200_000), CatchUp::All);
    assert_eq!(plan, Plan { runs: millis(&[61_000, 120_000, 180_000]), skipped: 0, next: Some(Millis(240_000)) });
}

#[test]
fn daily_time_from_other_zone_rules_runs_once() {
    let spec = Spec::cron("0 9 * * *", "UTC").unwrap();
    let hour = |hour: u64| Millis(DAY + hour * 3_600 * SECOND);
    for (due, now, run) in [(8, 8, 8), (8, 12, 9), (9, 9, 9), (10, 10, 10), (6, 6, 6), (0, 12, 9), (20, 20, 20)] {
        let expected = Plan { runs: vec![hour(run)], skipped: 0, next: Some(hour(33)) };
        assert_eq!(plan(&spec, hour(due), hour(now), CatchUp::All), expected, "{due} {now}");
    }
}

#[test]
fn year_of_missed_seconds_yields_bounded_plan() {
    let now = 56 * YEAR;
    for (spec, exact) in [
        (Spec::every("1s", Millis(0)).unwrap(), true),
        (Spec::cron("* * * * * *", "Europe/Berlin").unwrap(), false),
        // All matches lie at the start of the year.
        (Spec::cron("* * * 1 1 *", "Europe/Berlin").unwrap(), false),
    ] {
        let due = spec.next_after(Millis(now - YEAR)).unwrap();
        let made = plan(&spec, due, Millis(now), CatchUp::One);
        assert!(made.skipped >= COUNTED_MAX as u64 - 100);
        if exact {
            assert_eq!(made.skipped + made.runs.len() as u64, (now - due.0) / SECOND + 1);
        }
        let upcoming = spec.next_after(*made.runs.last().unwrap());
        assert_eq!(upcoming, made.next, "the runs are the latest ones");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn plan_matches_full_enumeration(
        spec in any_spec(),
        start in 0..4_000_000_000_000u64,
        later in prop_oneof![0..20 * SECOND, 0..3 * DAY, 0..2 * YEAR],
        catch_up in prop::sample::select(vec![CatchUp::Skip, CatchUp::One, CatchUp::All]),
    ) {
        let Some(due) = spec.next_after(Millis(start)) else { return Ok(()) };
        let now = due.plus(later);
        let made = plan(&spec, due, now, catch_up);
        prop_assert!(made.runs.is_sorted_by(|a, b| a < b), "not ascending: {:?}", made.runs);
        prop_assert!(made.runs.iter().all(|time| (due..=now).contains(time)));
        if catch_up == CatchUp::All {
            let expected: Vec<_> = std::iter::once(due).chain(spec.upcoming(due)).take(made.runs.len() + 1).collect();
            prop_assert!(made.runs.len() == SCHEDULE_CATCH_UP_MAX || made.next == spec.next_after(now));
            prop_assert_eq!((made.skipped, Vec::from_iter(made.runs.into_iter().chain(made.next))), (0, expected));
            return Ok(());
        }
        prop_assert_eq!(made.next, spec.next_after(now));
        prop_assert!(made.runs.len() <= SCHEDULE_CATCH_UP_MAX);

        // Compare with a full enumeration if that is short enough.
        let all: Vec<Millis> =
            std::iter::once(due).chain(spec.upcoming(due)).take_while(|time| *time <= now).take(5_000).collect();
        if all.len() < 5_000 {
            prop_assert_eq!(made.runs.len() as u64 + made.skipped, all.len() as u64);
            let (missed, on_time): (Vec<Millis>, Vec<Millis>) =
                all.into_iter().partition(|time| now.0 - time.0 > SCHEDULE_LATE_MS);
            let caught_up = usize::from(catch_up == CatchUp::One);
            let expected: BTreeSet<Millis> =
                missed.iter().rev().take(caught_up).chain(&on_time).copied().collect();
            prop_assert_eq!(made.runs, Vec::from_iter(expected));
        }
    }
}

#[test]
fn stored_offset_runs_each_local_time_once() {
    let spec = Spec::cron("0 9,10,11 * * *", "UTC").unwrap();
    let hour = |hour: u64| Millis(DAY + hour * 3_600 * SECOND);
    // The old rules have put the run of 10:00 at `due`.
    for (due, offset, runs, next) in [(10, 0, vec![10], 11), (9, 1, vec![9], 11), (11, -1, vec![10, 11], 33)] {
        let expected = Plan { runs: runs.into_iter().map(hour).collect(), skipped: 0, next: Some(hour(next)) };
        assert_eq!(plan_with_offset(&spec, hour(due), Some(offset * 3_600), hour(due), CatchUp::Skip), expected);
    }
}
