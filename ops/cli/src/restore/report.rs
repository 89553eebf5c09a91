//! The report of a restore, as text and as JSON.

use std::time::Duration;

use abide_api::{Time, span};
use abide_model::erasure::{ErasureId, KeySelection};
use abide_model::hold::is_copy_id;
use abide_model::id::Millis;
use abide_restore::{
    AccessRestriction, Gap, PassedOver, RepeatedErasures, Replayed, Report, Restored, SavedDeployment, UndoneErasures,
};
use serde_json::{Value, json};

use super::Args;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, date};
use crate::transaction::{risk_warnings, risks_document};

/// Snapshots further apart than this are reported as from different times.
const APART: Duration = Duration::from_secs(5);
/// A smaller distance between meta and the partitions is normal, because nodes upload independently.
const META_DISTANCE_MIN: Duration = Duration::from_secs(10);
const ERASURES_NAMED_MAX: usize = 10;
/// The default time for which `abide_steps.results` keeps the rows of an ended flow.
const POSTGRES_STEPS_KEPT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

const COPY_NOTICE: &str = "\
This is a copy for tests. New calls run, and it saves no backups.
  Restored work and all schedules wait for `abide resume SERVICE` or `abide resume '*'`.
  Projections wait for `abide projections reset SERVICE`. Give the copy its own database first.
  Deployments and tokens are left out. If tokens were required, the node writes a new `admin-token`.";

pub(super) fn render(report: &Report, now: Millis) -> Value {
    let passed = |passed: &[PassedOver]| -> Vec<Value> {
        let one =
            |passed: &PassedOver| json!({ "id": passed.id.to_string(), "code": passed.code, "reason": passed.reason });
        passed.iter().map(one).collect()
    };
    let partition = |restored: &Restored| {
        json!({
            "partition": restored.id.partition.to_string(),
            "id": restored.id.to_string(),
            "index": restored.id.index,
            "log_time": date(Time(restored.log_time)),
            "created_at": date(Time(restored.created_at)),
            "age_ms": now.0.saturating_sub(restored.created_at.0),
            "rows": restored.rows,
            "state_bytes": restored.bytes,
            "passed_over": passed(&restored.passed),
        })
    };
    let gap = |gap: &Gap| json!({ "from": gap.from.to_string(), "to": gap.to.to_string(), "lost": gap.lost, "unknown": gap.unknown });
    let deployment = |deployment: &SavedDeployment| {
        json!({
            "id": deployment.id,
            "uri": deployment.uri,
            "services": services(deployment),
            "restored": deployment.is_restored,
        })
    };
    let keys = |keys: &KeySelection| json!({ "service": keys.service, "key": keys.key, "prefix": keys.is_prefix });
    let restriction = |restriction: &AccessRestriction| {
        json!({
            "cluster_id": restriction.cluster,
            "revoked_tokens": restriction.revoked_tokens,
            "closed": restriction.is_closed,
        })
    };
    let (first, last) = report.span();
    json!({
        "from_cluster_id": report.from,
        "cluster_id": report.cluster_id,
        "copy": is_copy_id(&report.cluster_id),
        "partitions": report.partitions.iter().map(partition).collect::<Vec<_>>(),
        "partition_count": report.partition_count,
        "left_out": report.left_out.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "oldest": date(Time(first)),
        "newest": date(Time(last)),
        "span_ms": last.0 - first.0,
        "cut": report.cut,
        "doubtful_date": report.has_doubtful_date,
        "loss_window_ms": now.0.saturating_sub(first.0),
        "messages": {
            "lost": report.lost(),
            "unknown": report.unknown(),
            "between": report.gaps.iter().map(gap).collect::<Vec<_>>(),
        },
        "transactions": report.transactions.as_ref().map(risks_document),
        "settings": report.settings,
        "deployments": report.deployments.iter().map(deployment).collect::<Vec<_>>(),
        "tokens": report.tokens,
        "restrictions": report.restrictions.iter().map(restriction).collect::<Vec<_>>(),
        "meta_damage": report.meta_damage,
        "meta_created_at": report.meta_created_at.map(|at| date(Time(at))),
        "meta_passed_over": passed(&report.passed),
        "newer_outside_cut": partitions_with(report, |restored| restored.has_newer),
        "behind_log": partitions_with(report, |restored| restored.is_behind_log),
        "log": report.replayed.as_ref().map(|replayed| json!({
            "until": date(Time(replayed.until)),
            "entries": replayed.entries,
            "hole": replayed.hole.as_ref().map(ToString::to_string),
            "unused_until": replayed.unused_until.map(|at| date(Time(at))),
        })),
        "erasures": {
            "repeated": names(&report.erasures.repeated),
            "unsupported": names(&report.erasures.unsupported),
            "damage": report.erasures.damage,
            "paused_subscriptions": report.erasures.paused_subscriptions,
            "keys": report.erasures.keys.iter().map(keys).collect::<Vec<_>>(),
        },
    })
}

fn names(erasures: &[ErasureId]) -> Vec<String> {
    erasures.iter().map(ToString::to_string).collect()
}

fn describe_replay(replayed: &Replayed, as_of: Option<Millis>, style: &Style) -> Vec<String> {
    let mut lines = vec![format!("The log added {} entries to these snapshots.", replayed.entries)];
    if let Some(hole) = &replayed.hole {
        lines.push(style.paint(Tone::Bad, &clean(&format!("The restore ends early, because {hole}."))));
    } else if let Some(as_of) = as_of.filter(|as_of| *as_of > replayed.until) {
        let as_of = date(Time(as_of));
        let text = format!("The log ends before {as_of}: the cluster was idle or down since, or could not upload.");
        lines.push(style.paint(Tone::Warning, &text));
    }
    if let Some(unused) = replayed.unused_until {
        let text = format!(
            "Some partitions have later changes, and their log reaches {} or further. To use them, empty the folder \
             and add --everything.",
            date(Time(unused))
        );
        lines.push(style.paint(Tone::Warning, &text));
    }
    lines
}

fn describe_erasures(erasures: &RepeatedErasures, undone: &UndoneErasures, style: &Style) -> Vec<String> {
    let list = |ids: &[ErasureId]| {
        let more = if ids.len() > ERASURES_NAMED_MAX { ", and more in `--json`" } else { "" };
        format!("{}{more}", names(&ids[..ids.len().min(ERASURES_NAMED_MAX)]).join(", "))
    };
    let mut lines = Vec::new();
    if !erasures.repeated.is_empty() {
        let repeated = list(&erasures.repeated);
        lines.push(format!("These later erasures are repeated, unless you pass `--undo-erasure`: {repeated}."));
        lines.push("Their bytes stay in the folder until you run `abide cluster compact`.".to_owned());
    }
    if !erasures.paused_subscriptions.is_empty() {
        let text = format!(
            "These subscriptions are paused, because their records may create erased keys again: {}. Run \
             `abide subscriptions resume ID`.",
            Vec::from_iter(erasures.paused_subscriptions.iter().cloned()).join(", ")
        );
        lines.push(style.paint(Tone::Bad, &clean(&text)));
    }
    if !erasures.keys.is_empty() {
        let text = "Kafka's records may create these keys again when you resume or create a subscription. If so, \
                    erase them again once it has caught up, which also removes any new use of them:";
        lines.push(text.to_owned());
        for KeySelection { service, key, is_prefix } in &erasures.keys {
            let kind = if *is_prefix { "prefix" } else { "key" };
            lines.push(clean(&format!("  {service}, {kind} `{key}`")));
        }
    }
    if let Some(damage) = &erasures.damage {
        let text = format!("A part of the store is unreadable, so the restore may have missed an erasure: {damage}.");
        lines.push(style.paint(Tone::Warning, &clean(&text)));
    }
    if undone.all || !undone.ids.is_empty() {
        let which =
            if undone.all { "all".to_owned() } else { names(&Vec::from_iter(undone.ids.iter().copied())).join(", ") };
        let text = format!("These erasures are undone, if they began after the restored moment: {which}.");
        lines.push(style.paint(Tone::Warning, &text));
    }
    if !erasures.unsupported.is_empty() {
        let text = format!(
            "The data of these erasures has returned, because the snapshots are from an earlier release. Erase it again: {}.",
            list(&erasures.unsupported)
        );
        lines.push(style.paint(Tone::Bad, &text));
    }
    lines
}

/// Returns the names of the services in a deployment's manifest.
fn services(deployment: &SavedDeployment) -> Vec<String> {
    let manifest: Value = serde_json::from_slice(&deployment.manifest).unwrap_or_default();
    let services = manifest["services"].as_array().into_iter().flatten();
    services.filter_map(|service| service["name"].as_str().map(str::to_owned)).collect()
}

fn partitions_with(report: &Report, condition: impl Fn(&Restored) -> bool) -> Vec<String> {
    let found = report.partitions.iter().filter(|restored| condition(restored));
    found.map(|restored| restored.id.partition.to_string()).collect()
}

fn describe_deployment(deployment: &SavedDeployment) -> String {
    let SavedDeployment { id, uri, is_restored, .. } = deployment;
    let outcome = if *is_restored { "is restored, and the new cluster will call it" } else { "is left out" };
    clean(&format!("The deployment {id} at {uri} ({}) {outcome}.", services(deployment).join(", ")))
}

fn describe_meta(report: &Report, style: &Style) -> Vec<String> {
    let mut lines = Vec::new();
    let mut warnings = Vec::new();
    if let Some(saved) = report.meta_created_at {
        lines.push(format!("{} cluster settings were restored.", report.settings));
        let (first, last) = report.span();
        if saved + META_DISTANCE_MIN < first || last + META_DISTANCE_MIN < saved {
            warnings.push(format!("The settings, deployments and tokens are as of {}.", date(Time(saved))));
        }
    } else {
        let text = "meta has no usable snapshot: the settings, deployments, tokens and audit log are lost. Start the \
                    node with `auth.required` if the cluster required tokens.";
        lines.push(style.paint(Tone::Bad, text));
    }
    if let Some(damage) = &report.meta_damage {
        let text = format!(
            "Changes of settings, deployments and access may be lost, because {damage}. Repeat later revocations, and \
             start the node with `auth.required` if the cluster required tokens."
        );
        lines.push(style.paint(Tone::Bad, &clean(&text)));
    }
    for AccessRestriction { cluster, revoked_tokens, is_closed } in &report.restrictions {
        if *is_closed {
            warnings
                .push(format!("Tokens are required, as they later were in {cluster}. The node writes `admin-token`."));
        }
        if !revoked_tokens.is_empty() {
            warnings.push(format!(
                "These tokens are left out, because {cluster} revoked them: {}.",
                revoked_tokens.join(", ")
            ));
        }
        if *cluster != report.from {
            warnings.push(format!("If that was a drill, empty the folder and add --ignore-erasures-of {cluster}."));
        }
    }
    if !report.tokens.is_empty() {
        let names = report.tokens.join(", ");
        warnings.push(format!(
            "These tokens are restored: {names}. Repeat any revocation that followed the newest backup of meta."
        ));
    }
    lines.extend(warnings.iter().map(|warning| style.paint(Tone::Warning, &clean(warning))));
    lines
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("PARTITION"),
    TableColumn::new("INDEX").right(),
    TableColumn::new("LOG TIME"),
    TableColumn::new("SNAPSHOT TAKEN").right(),
    TableColumn::new("ROWS").optional(1).right(),
    TableColumn::new("SNAPSHOT").optional(2),
];

pub(super) fn describe(report: &Report, args: &Args, now: Millis, style: &Style) -> String {
    let age = |at: Millis| span(Duration::from_millis(now.0.saturating_sub(at.0)));
    let row = |restored: &Restored| -> Vec<TableCell> {
        vec![
            restored.id.partition.to_string().into(),
            restored.id.index.to_string().into(),
            date(Time(restored.log_time)).into(),
            format!("{} ago", age(restored.created_at)).into(),
            restored.rows.to_string().into(),
            restored.id.to_string().into(),
        ]
    };
    let mut out = table::render(COLUMNS, report.partitions.iter().map(row), style);
    let mut line = |text: String| out.push_str(&format!("{text}\n"));
    line(String::new());
    report.replayed.iter().flat_map(|replayed| describe_replay(replayed, args.as_of, style)).for_each(&mut line);
    let (first, last) = report.span();
    // An idle partition has an old log time too, and has lost nothing.
    let may_lag = report.partitions.iter().any(|restored| restored.may_lag);
    let loss = if args.everything || may_lag { "may be lost" } else { "are lost" };
    line(format!("Changes after {} ({} ago) {loss}.", date(Time(first)), age(first)));
    if first.plus(Millis::of(POSTGRES_STEPS_KEPT)) < now {
        let text = "Restored flows may repeat steps of `cx.transact`, because Postgres keeps their results for 7 days \
                    by default.";
        line(style.paint(Tone::Warning, text));
    }
    let log_time = report.partitions.iter().map(|restored| restored.log_time).max().unwrap_or_default();
    if args.as_of.is_some_and(|as_of| as_of + APART < log_time) {
        let text =
            format!("A clock of the cluster was wrong, so this state may have changes up to {}.", date(Time(log_time)));
        line(style.paint(Tone::Bad, &text));
    }
    if report.has_doubtful_date {
        let text =
            "A clock of the cluster was wrong: a later cut has an earlier date. This state may be older than stated.";
        line(style.paint(Tone::Bad, text));
    }
    for partition in &report.left_out {
        let text = format!("{partition} starts empty: its objects, invocations and schedules are lost.");
        line(style.paint(Tone::Bad, &text));
    }
    let apart = Duration::from_millis(last.0 - first.0);
    if report.cut.is_some() && !args.everything {
        line("All partitions are restored to the same point in time.".into());
    } else if apart > APART {
        let text = format!(
            "The restored states are from different times: the newest is from {} ({} later).",
            date(Time(last)),
            span(apart)
        );
        line(style.paint(Tone::Warning, &text));
    }
    let behind = partitions_with(report, |restored| restored.is_behind_log);
    if !behind.is_empty() {
        let advice = if args.newest_of_each {
            " To use them, empty the folder and replace --newest-of-each with --everything."
        } else {
            ""
        };
        let text = format!(
            "The continuous backup has later changes of {}, which this restore lacks.{advice}",
            behind.join(", ")
        );
        line(style.paint(Tone::Bad, &text));
    }
    let outdated = partitions_with(report, |restored| restored.has_newer);
    if !outdated.is_empty() {
        let text = format!(
            "The store has later states of {}, which belong to no whole cut. To use them, empty the folder and add \
             --newest-of-each.",
            outdated.join(", ")
        );
        line(style.paint(Tone::Warning, &text));
    }
    if report.gaps.is_empty() {
        line("No messages between partitions are lost or duplicated.".into());
    }
    for gap in &report.gaps {
        let Gap { from, to, .. } = gap;
        if gap.lost > 0 {
            let text = format!(
                "{} messages from {from} to {to} are lost: the snapshot of {to} was taken before they arrived.",
                gap.lost
            );
            line(style.paint(Tone::Warning, &text));
        }
        if gap.unknown > 0 {
            let text = format!(
                "{} messages from {from} to {to} took effect and may be sent again: the snapshot of {from} was taken \
                 before it sent them.",
                gap.unknown
            );
            line(style.paint(Tone::Warning, &text));
        }
    }
    for warning in report.transactions.iter().flat_map(risk_warnings) {
        line(style.paint(Tone::Warning, &warning));
    }
    describe_erasures(&report.erasures, &args.undone.erasures(), style).into_iter().for_each(&mut line);
    for passed in report.partitions.iter().flat_map(|restored| &restored.passed).chain(&report.passed) {
        let text = format!("Skipped {}: {} [{}]", passed.id, passed.reason, passed.code);
        line(style.paint(Tone::Warning, &text));
    }
    describe_meta(report, style).into_iter().for_each(&mut line);
    for deployment in &report.deployments {
        line(describe_deployment(deployment));
    }
    if is_copy_id(&report.cluster_id) {
        line(COPY_NOTICE.to_owned());
    } else {
        line("Projections, if the program has any, wait for `abide projections reset SERVICE`.".to_owned());
    }
    let old = &report.from;
    let new = &report.cluster_id;
    line(format!("The cluster {old} is restored as {new} in {}.", args.data.display()));
    line(format!(
        "Start a node with --data {} --partitions {}; others join it with --join.",
        args.data.display(),
        report.partition_count
    ));
    out
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::restore::{ErasureChoice, UndoArgs};
    use abide_model::id::{InvocationId, PartitionId, PartitionKey};
    use abide_restore::{RestoredTurn, TransactionRisks};
    use abide_snapshot::SnapshotId;

    fn restored(partition: u32, created_at: u64) -> Restored {
        let partition = PartitionId(partition);
        Restored {
            id: SnapshotId { partition, index: 7, tag: 1 },
            log_time: Millis(created_at - 10),
            created_at: Millis(created_at),
            rows: 3,
            bytes: 100,
            passed: Vec::new(),
            has_newer: partition.0 == 1,
            is_behind_log: false,
            may_lag: false,
        }
    }

    fn report(gaps: Vec<Gap>) -> Report {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        Report {
            from: "c1".into(),
            cluster_id: "c2".into(),
            cut: None,
            has_doubtful_date: true,
            partitions: vec![restored(0, 1_700_000_000_000), restored(1, 1_700_000_060_000)],
            partition_count: 3,
            left_out: vec![PartitionId(2)],
            gaps,
            transactions: Some(TransactionRisks {
                prepared: vec![RestoredTurn { id, target: "Account/a\n/withdraw".into() }],
                unique_fields: ["User.email".to_owned()].into(),
            }),
            settings: 2,
            deployments: vec![SavedDeployment {
                id: "dp_1".into(),
                uri: "http://a/".into(),
                manifest: r#"{"services":[{"name":"Cart"},{"name":"Mail"}]}"#.into(),
                is_restored: true,
            }],
            tokens: vec!["ci".into(), "web".into()],
            meta_created_at: Some(Millis(1_700_000_000_000)),
            restrictions: vec![AccessRestriction {
                cluster: "c3".into(),
                revoked_tokens: vec!["old".into()],
                is_closed: true,
            }],
            meta_damage: Some("a hole".into()),
            replayed: None,
            erasures: RepeatedErasures {
                paused_subscriptions: ["sub_1".into()].into(),
                keys: vec![KeySelection::prefix("User", "eu-")],
                ..RepeatedErasures::default()
            },
            passed: Vec::new(),
        }
    }

    #[test]
    fn report_describes_the_data_loss() {
        let style = Style { width: None, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH };
        let args = Args {
            from: "x".parse().unwrap(),
            data: "d".into(),
            cluster: None,
            as_of: Some(Millis(1_700_000_000_000)),
            newest_of_each: false,
            everything: false,
            without_log: false,
            undone: UndoArgs { undo_erasure: vec![ErasureChoice::All] },
            repeat_erasures_of: Vec::new(),
            ignore_erasures_of: Vec::new(),
            without_partition: Vec::new(),
            copy: false,
            without_deployments: false,
            partitions: None,
            keep_cluster_id: false,
        };
        let gap = Gap { from: PartitionId(0), to: PartitionId(1), lost: 2, unknown: 0 };
        let report = report(vec![gap]);
        let now = Millis(1_700_000_120_000);
        let text = describe(&report, &args, now, &style);
        for part in [
            "Changes after 2023-11-14T22:13:20.000Z (2m ago) are lost.",
            "different times: the newest is from 2023-11-14T22:14:20.000Z (1m later).",
            "SNAPSHOT TAKEN",
            "2 messages from p0 to p1 are lost",
            "2 cluster settings were restored.",
            "These tokens are restored: ci, web. Repeat any revocation",
            "because c3 revoked them: old.",
            "Tokens are required, as they later were in c3.",
            "--ignore-erasures-of c3",
            "may be lost, because a hole.",
            "erased keys again: sub_1.",
            "User, prefix `eu-`",
            "may have changes up to 2023-11-14T22:14:19.990Z",
            "may be older than stated",
            "p2 starts empty",
            "These erasures are undone",
            "`abide projections reset SERVICE`",
            "may be half applied",
            " Account/a\\n/withdraw",
            "The unique field User.email",
            "The deployment dp_1 at http://a/ (Cart, Mail) is restored",
            "The store has later states of p1,",
            "--data d --partitions 3; others join",
        ] {
            assert!(text.contains(part), "{part}\nis missing in\n{text}");
        }
        let later = now.plus(Millis::of(POSTGRES_STEPS_KEPT));
        assert!(describe(&report, &args, later, &style).contains("cx.transact") && !text.contains("cx.transact"));
        let without_meta = Report { meta_created_at: None, ..report.clone() };
        assert!(describe(&without_meta, &args, now, &style).contains("tokens and audit log are lost"));
        let behind = Report { partitions: vec![Restored { is_behind_log: true, ..restored(1, 99) }], ..report.clone() };
        assert!(describe(&behind, &args, now, &style).contains("The continuous backup has later changes of p1,"));
        let cut = Report { cut: Some(1), ..behind };
        assert_eq!(cut.span().0, cut.partitions[0].created_at);
        let survivor = Report { partitions: vec![Restored { may_lag: true, ..restored(1, 99) }], ..report.clone() };
        assert!(describe(&survivor, &args, now, &style).contains("00:00:00.089Z (19675d ago) may be lost."));
        let document = render(&report, now);
        assert_eq!((&document["loss_window_ms"], &document["messages"]["lost"]), (&json!(120_000), &json!(2)));
        assert!(
            describe(&self::report(vec![]), &args, now, &style).contains("No messages between partitions are lost")
        );
    }
}
