//! `abide cluster restore`: restores a cluster from snapshots and reports the data loss.

use std::path::PathBuf;
use std::time::Duration;

use abide_api::{Time, span};
use abide_model::codec;
use abide_model::erasure::ErasureId;
use abide_model::hold::{COPY_ID_PREFIX, is_copy_id};
use abide_model::id::{Millis, PartitionId};
use abide_restore::{
    ErasureDecision, Gap, LogUse, PassedOver, RepeatedErasures, ReplayOptions, Replayed, Report, RestoreOrder,
    Restored, SavedDeployment, UndoneErasures, open_cluster, restore,
};
use abide_snapshot::Location;
use serde_json::{Value, json};

use crate::context::CliContext;
use crate::error::CliError;
use crate::store::{location, now, open, wait_for};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, date};
use crate::transaction::{risk_warnings, risks_document};

/// Snapshots further apart than this are reported as taken at different times.
const APART: Duration = Duration::from_secs(5);
/// A smaller lead of some partitions' logs is the normal distance between the uploads of two nodes.
const UNUSED_LOG_MIN: Duration = Duration::from_secs(10);
/// `--as-of` may be this far ahead, because the clock of this machine may lag behind the cluster's.
const CLOCK_LAG_MAX: Duration = Duration::from_secs(60);
const ERASURES_NAMED_MAX: usize = 10;
/// The default time for which `abide_steps.results` keeps the rows of an ended flow.
const POSTGRES_STEPS_KEPT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

const COPY_NOTICE: &str = "\
This is a copy for tests. New calls run, and it saves no backups.
  Restored work and all schedules wait for `abide resume SERVICE` or `abide resume '*'`.
  Projections wait for `abide projections reset SERVICE`. Give the copy its own database first.
  Deployments and tokens are left out. If tokens were required, the node writes a new `admin-token`.";

/// The options of `restore`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The snapshot store: a folder, or s3://bucket/prefix?region=…
    #[arg(long, value_name = "URL", value_parser = location)]
    from: Location,
    /// The data folder of the new node. It must be empty or missing.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The cluster id, if the store holds several clusters.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// The moment to restore: a date, or an age such as `2h`. Without a continuous backup, the last snapshots before it
    /// are used.
    #[arg(long, value_name = "TIME", value_parser = time)]
    as_of: Option<Millis>,
    /// Use the newest snapshot of each partition, even if they were taken at different times. This restores newer data,
    /// but may lose messages between partitions.
    #[arg(long)]
    newest_of_each: bool,
    /// Also apply the log of the partitions that reach further than others. They agree on all messages, but differ in age.
    #[arg(long, conflicts_with_all = ["newest_of_each", "without_log"])]
    everything: bool,
    /// Restore only snapshots, without the continuous backup.
    #[arg(long)]
    without_log: bool,
    #[command(flatten)]
    undone: UndoArgs,
    /// Also repeat the erasures of this other cluster in the store, because it served your users. May be repeated.
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    repeat_erasures_of: Vec<String>,
    /// Leave out the erasures of this other cluster in the store, because it was a drill. May be repeated.
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    ignore_erasures_of: Vec<String>,
    /// Start this partition empty, for example `p3`, because none of its snapshots can be read. Its objects,
    /// invocations and schedules are lost. May be repeated.
    #[arg(long, value_name = "P", value_delimiter = ',')]
    without_partition: Vec<PartitionId>,
    /// Make a copy for tests. Its restored work, schedules and projections wait for an operator. It has no deployments
    /// or tokens, and saves no backups.
    #[arg(long, conflicts_with = "keep_cluster_id")]
    copy: bool,
    /// Leave out the registered deployments. The restored work of the program's own handlers still runs; see `--copy`.
    #[arg(long)]
    without_deployments: bool,
    /// The number of partitions of the new cluster: a multiple of the saved number, which is the default.
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// Keep the cluster id. Use this only if no old node will ever start again, because it would be accepted as a node
    /// of the new cluster.
    #[arg(long)]
    keep_cluster_id: bool,
}

/// The erasures that a command should not respect.
#[derive(clap::Args, Default)]
pub(crate) struct UndoArgs {
    /// Let the data of this later erasure return, or that of `all` of them. May be repeated.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = erasure)]
    undo_erasure: Vec<ErasureChoice>,
}

#[derive(Clone, Copy)]
enum ErasureChoice {
    One(ErasureId),
    All,
}

impl UndoArgs {
    pub(crate) fn erasures(&self) -> UndoneErasures {
        let mut undone = UndoneErasures::default();
        for choice in &self.undo_erasure {
            match choice {
                ErasureChoice::One(id) => undone.ids.extend([*id]),
                ErasureChoice::All => undone.all = true,
            }
        }
        undone
    }
}

fn erasure(text: &str) -> Result<ErasureChoice, &'static str> {
    if text.trim().eq_ignore_ascii_case("all") {
        return Ok(ErasureChoice::All);
    }
    text.trim().parse().map(ErasureChoice::One).map_err(|_| "expected an id that begins with `era_1`, or `all`")
}

impl Args {
    fn replay(&self) -> ReplayOptions {
        let log = if self.everything { LogUse::Everything } else { LogUse::Horizon };
        let repeated = self.repeat_erasures_of.iter().map(|id| (id.clone(), ErasureDecision::Repeat));
        let ignored = self.ignore_erasures_of.iter().map(|id| (id.clone(), ErasureDecision::Ignore));
        ReplayOptions {
            log: if self.without_log { LogUse::Ignore } else { log },
            undone_erasures: self.undone.erasures(),
            other_clusters: repeated.chain(ignored).collect(),
            redactor: Some(abide_admin::without_erased_key),
            began_at: now(),
        }
    }
}

/// Returns whether [`time`] reads `text` as a date, and not as an age.
pub(crate) fn is_date(text: &str) -> bool {
    text.contains([':', '-', '/']) || text.parse::<u64>().is_ok_and(|number| number > 0)
}

/// Parses a date, or an age before now.
pub(crate) fn time(text: &str) -> Result<Millis, String> {
    if is_date(text) {
        return abide_api::input::time_or_utc(text).map_err(|error| format!("{error}, or a duration such as `2h`"));
    }
    let ago = abide_api::input::duration(text)
        .map_err(|error| format!("{error}, or a date such as `2026-05-01T12:00:00Z`"))?;
    Ok(Millis(now().0.saturating_sub(Millis::of(ago))))
}

/// Restores a cluster into a data folder.
///
/// # Errors
/// Fails if the store returns an error or the folder is not empty.
pub(crate) fn run(context: &CliContext, args: &Args) -> Result<(), CliError> {
    refuse_future(args.as_of, now())?;
    if let Some(id) = args.repeat_erasures_of.iter().find(|id| args.ignore_erasures_of.contains(id)) {
        return Err(CliError::Usage(format!(
            "pass {id} to only one of `--repeat-erasures-of` and `--ignore-erasures-of`"
        )));
    }
    if args.keep_cluster_id {
        context.output.confirm("Keep the cluster id? No node of the old cluster may ever start again.")?;
    }
    let report = wait_for(async {
        let repository = open_cluster(open(&args.from).await?, args.cluster.as_deref()).await?;
        let old = repository.cluster().cluster_id.clone();
        let prefix = if args.copy || is_copy_id(&old) { COPY_ID_PREFIX } else { "cl_" };
        let order = RestoreOrder {
            data: args.data.clone(),
            as_of: args.as_of,
            newest_of_each: args.newest_of_each,
            cluster_id: if args.keep_cluster_id { old } else { format!("{prefix}{:032x}", random()?) },
            store_uuid: format!("{:032x}", random()?),
            features: codec::features(),
            without: args.without_partition.iter().copied().collect(),
            without_deployments: args.without_deployments,
            partition_count: args.partitions,
            replay: args.replay(),
        };
        Ok(restore(&repository, &order).await?)
    })?;
    let document = render(&report, now());
    context.output.result(&document, |style| describe(&report, args, now(), style))
}

/// A local time east of UTC would otherwise restore the newest state, including the mistake that it should precede.
fn refuse_future(as_of: Option<Millis>, now: Millis) -> Result<(), CliError> {
    let Some(as_of) = as_of.filter(|as_of| *as_of > now + CLOCK_LAG_MAX) else { return Ok(()) };
    let (as_of, now) = (date(Time(as_of)), date(Time(now)));
    Err(CliError::Usage(format!("`--as-of` is {as_of}, but it is only {now}; a date without an offset is in UTC")))
}

fn random() -> Result<u128, CliError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| CliError::Local(format!("cannot generate a random id: {error}")))?;
    Ok(u128::from_le_bytes(bytes))
}

fn render(report: &Report, now: Millis) -> Value {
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
    if let Some(unused) = replayed.unused_until.filter(|unused| replayed.until + UNUSED_LOG_MIN < *unused) {
        let text = format!(
            "The log of some partitions reaches {}. To use it, empty the folder and add --everything.",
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

fn describe_tokens(names: &[String]) -> String {
    let names = clean(&names.join(", "));
    format!("These tokens are restored: {names}. Repeat any revocation that followed the newest backup of meta.")
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("PARTITION"),
    TableColumn::new("INDEX").right(),
    TableColumn::new("LOG TIME"),
    TableColumn::new("SNAPSHOT TAKEN").right(),
    TableColumn::new("ROWS").optional(1).right(),
    TableColumn::new("SNAPSHOT").optional(2),
];

fn describe(report: &Report, args: &Args, now: Millis, style: &Style) -> String {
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
    let rows: Vec<_> = report.partitions.iter().map(row).collect();
    let mut out = table::render(COLUMNS, &rows, style);
    let mut line = |text: String| out.push_str(&format!("{text}\n"));
    line(String::new());
    report.replayed.iter().flat_map(|replayed| describe_replay(replayed, args.as_of, style)).for_each(&mut line);
    let (first, last) = report.span();
    line(format!("Changes after {} ({} ago) are lost.", date(Time(first)), age(first)));
    if first.plus(Millis::of(POSTGRES_STEPS_KEPT)) < now {
        let text = "Restored flows may repeat steps of `cx.transact`, because Postgres keeps their results for 7 days \
                    by default.";
        line(style.paint(Tone::Warning, text));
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
            "The snapshots were taken at different times: the newest is from {} ({} later).",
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
    if report.meta_created_at.is_some() {
        line(format!("{} cluster settings were restored.", report.settings));
    } else {
        let text = "meta has no usable snapshot: the settings, deployments, tokens and audit log are lost.";
        line(style.paint(Tone::Bad, text));
    }
    if let Some(saved) = report.meta_created_at.filter(|at| report.replayed.is_some() && *at + UNUSED_LOG_MIN < first) {
        let text =
            format!("The log of meta ends early: settings, deployments and tokens are as of {}.", date(Time(saved)));
        line(style.paint(Tone::Warning, &text));
    }
    if !report.tokens.is_empty() {
        line(style.paint(Tone::Warning, &describe_tokens(&report.tokens)));
    }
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
    use abide_model::id::{InvocationId, PartitionKey};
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
        }
    }

    fn report(gaps: Vec<Gap>) -> Report {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        Report {
            from: "c1".into(),
            cluster_id: "c2".into(),
            cut: None,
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
            replayed: None,
            erasures: RepeatedErasures::default(),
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
            as_of: None,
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
        let document = render(&report, now);
        assert_eq!((&document["loss_window_ms"], &document["messages"]["lost"]), (&json!(120_000), &json!(2)));
        assert!(
            describe(&self::report(vec![]), &args, now, &style).contains("No messages between partitions are lost")
        );
    }

    #[test]
    fn as_of_in_the_future_is_refused_as_it_was_read() {
        let now = Millis(1_700_000_000_000);
        assert!(refuse_future(Some(now + CLOCK_LAG_MAX), now).is_ok());
        let refusal = refuse_future(time("2023-11-14 23:00:00").ok(), now).unwrap_err().to_string();
        assert!(refusal.contains("is 2023-11-14T23:00:00.000Z"), "{refusal}");
    }

    #[test]
    fn as_of_accepts_dates_and_ages() {
        assert_eq!(time("2023-11-14T22:13:20Z"), Ok(Millis(1_700_000_000_000)));
        let ago = time("2h").unwrap();
        assert!(now().0 - ago.0 >= 7_200_000);
        assert!(time("yesterday").is_err());
    }
}
