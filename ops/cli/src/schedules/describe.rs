//! Renders the details of one schedule.

use abide_api::{ScheduleDetails, Time};
use serde_json::value::RawValue;

use super::list::{target, tone, when};
use crate::output::lay_out;
use crate::table;
use crate::text::{Style, Tone, clean, count};

pub(super) fn render(details: &ScheduleDetails, style: &Style) -> String {
    let schedule = &details.schedule;
    let mut out = format!("{}\n", style.paint(Tone::Strong, &clean(&schedule.name)));
    let mut line = |label: &str, value| out += &table::facts(18, [(label, value)]);
    let time = |at: Option<Time>| at.map(|at| style.time(at));
    let bad = |fault: &Option<String>| fault.as_ref().map(|fault| style.paint(Tone::Bad, &clean(fault)));
    let headers: Vec<_> = details.headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
    line("status", Some(style.paint(tone(schedule.status), schedule.status.word())));
    line("declared", schedule.declared.then(|| "in the program's code".to_owned()));
    line("when", Some(when(schedule, style)));
    line("from", time(schedule.from));
    line("target", Some(target(schedule)));
    line("input", Some(input(&details.input)));
    line("headers", Some(clean(&headers.join(", "))));
    line("missed times", schedule.catch_up.map(|word| word.word().to_owned()));
    line("overlapping runs", schedule.overlap.map(|word| word.word().to_owned()));
    line("next", schedule.next_at.map(|at| style.due(at)));
    let date = |at: &Time| humantime::format_rfc3339_seconds((*at).into()).to_string();
    line("then", Some(details.upcoming.iter().skip(1).map(date).collect::<Vec<_>>().join(", ")));
    let last = [time(schedule.last_run_at), schedule.last_run.as_deref().map(clean)];
    line("last run", last.into_iter().flatten().reduce(|at, id| format!("{at} as {id}")));
    line("last fault", bad(&schedule.last_fault));
    line("invalid rule", bad(&schedule.spec_fault));
    line("active runs", Some(clean(&details.active_runs.join(", "))));
    line("queued runs", schedule.queued.map(|queued| queued.to_string()));
    let runs = count(schedule.runs, "run");
    line("so far", Some(format!("{runs}, {} failed, {} skipped", schedule.failed, schedule.skipped)));
    line("created", Some(style.time(schedule.created_at)));
    line("changed", Some(style.time(schedule.modified_at)));
    line("version", Some(clean(&details.version)));
    out
}

/// Formats the argument: a string without quotes, and any other value as JSON.
fn input(input: &RawValue) -> String {
    match serde_json::from_str::<Option<String>>(input.get()) {
        Ok(text) => clean(&text.unwrap_or_default()),
        Err(_) => clean(&lay_out(input.get(), false)),
    }
}

#[cfg(test)]
mod tests {
    use abide_api::{CatchUp, Overlap, Schedule, ScheduleStatus, Schedules};
    use serde_json::json;

    use super::*;
    use crate::schedules::list;

    fn at(text: &str) -> Time {
        text.parse().unwrap()
    }

    fn nightly() -> ScheduleDetails {
        let next = at("2026-05-02T01:00:00Z");
        let schedule = Schedule {
            name: "nightly".into(),
            cron: Some("0 3 * * *".into()),
            zone: Some("Europe/Berlin".into()),
            service: "Report".into(),
            key: Some("all".into()),
            handler: "make".into(),
            catch_up: Some(CatchUp::One),
            overlap: Some(Overlap::Skip),
            next_at: Some(next),
            last_run_at: Some(at("2026-05-01T01:00:00Z")),
            last_run: Some("inv_1run".into()),
            runs: 7,
            failed: 1,
            queued: Some(2),
            last_fault: Some("no\npaper".into()),
            created_at: at("2026-04-01T12:00:00Z"),
            modified_at: at("2026-04-02T12:00:00Z"),
            ..Schedule::default()
        };
        let upcoming = vec![next, at("2026-05-03T01:00:00Z")];
        ScheduleDetails {
            schedule,
            input: serde_json::from_value(json!({"short": true})).unwrap(),
            upcoming,
            version: "7".into(),
            ..ScheduleDetails::default()
        }
    }

    fn style() -> Style {
        Style {
            width: None,
            colors: false,
            absolute: false,
            now: humantime::parse_rfc3339("2026-05-01T12:00:00Z").unwrap(),
        }
    }

    #[test]
    fn description_shows_all_set_fields() {
        assert_eq!(
            render(&nightly(), &style()),
            "nightly\n  \
               status            waiting\n  \
               when              0 3 * * * Europe/Berlin\n  \
               target            Report/all/make\n  \
               input             {\"short\":true}\n  \
               missed times      one\n  \
               overlapping runs  skip\n  \
               next              in 13h\n  \
               then              2026-05-03T01:00:00Z\n  \
               last run          11h ago as inv_1run\n  \
               last fault        no\\npaper\n  \
               queued runs       2\n  \
               so far            7 runs, 1 failed, 0 skipped\n  \
               created           30d ago\n  \
               changed           29d ago\n  \
               version           7\n"
        );
    }

    #[test]
    fn list_has_one_line_per_schedule() {
        let over = Schedule {
            name: "once".into(),
            status: ScheduleStatus::Over,
            at: Some(at("2026-05-01T11:00:00Z")),
            ..Schedule::default()
        };
        let text = list::render(&Schedules { schedules: vec![nightly().schedule, over], next: None }, &style());
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(
            lines[0].split_whitespace().collect::<Vec<_>>().join(" "),
            "NAME STATUS WHEN TARGET NEXT LAST RUNS FAILED SKIPPED FAULT"
        );
        assert!(
            lines[1].starts_with("nightly  waiting  0 3 * * * Europe/Berlin  Report/all/make  in 13h  11h ago"),
            "{text}"
        );
        assert!(lines[2].starts_with("once     over     once 1h ago"), "{text}");
    }
}
