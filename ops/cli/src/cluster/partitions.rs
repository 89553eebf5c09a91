//! `abide cluster partitions`: leaders, placement and replication lag.

use std::time::Duration;

use abide_api::{Partition, Replica, span};
use serde::{Deserialize, Serialize};

use super::names;
use crate::api::{ParsedResponse, Path};
use crate::context::CliContext;
use crate::error::CliError;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, size};

/// The number of committed entries that a replica may lack before it is shown as lagging.
const LAG_SHOWN: u64 = 1_000;

/// The selected partitions, with all fields that the node reported.
#[derive(Serialize, Deserialize)]
pub(super) struct SelectedPartitions {
    partitions: Vec<ParsedResponse<Partition>>,
}

/// Fetches the partitions in `ids`, in that order.
///
/// # Errors
/// Returns the server's error, or 404 for an unknown partition.
pub(super) fn chosen(context: &CliContext, ids: &[String]) -> Result<SelectedPartitions, CliError> {
    let all = context.admin.get::<SelectedPartitions>(&Path::of(["cluster", "partitions"]))?;
    let find = |id: &String| {
        let found = all.partitions.iter().find(|partition| partition.id == *id);
        let message = format!("there is no partition `{id}`; they are named p0, p1 and so on, and meta");
        found.cloned().ok_or(CliError::Answered { status: 404, message, code: None })
    };
    Ok(SelectedPartitions { partitions: ids.iter().map(find).collect::<Result<_, _>>()? })
}

impl SelectedPartitions {
    /// Renders each partition with a table of its replicas.
    pub(super) fn describe(&self, style: &Style) -> String {
        self.partitions.iter().map(|partition| describe(partition, style)).collect::<Vec<_>>().join("\n")
    }
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("PARTITION"),
    TableColumn::new("LEADER"),
    TableColumn::new("VOTERS"),
    TableColumn::new("OTHERS"),
    TableColumn::new("PINNED").optional(1),
    TableColumn::new("LAG").right(),
    TableColumn::new("COMMITTED").optional(2).right(),
    TableColumn::new("APPLIED").optional(4).right(),
    TableColumn::new("DURABLE").optional(5).right(),
    TableColumn::new("FIRST").optional(6).right(),
    TableColumn::new("TERM").optional(3).right(),
    TableColumn::new("LOG").optional(8).right(),
    TableColumn::new("SAVED").optional(8).right(),
    TableColumn::new("LEADS FOR").optional(7),
    TableColumn::new("SNAPSHOT").optional(8),
];

pub(super) fn list(partitions: &[Partition], style: &Style) -> String {
    let rows = partitions.iter().map(|partition| row(partition, style));
    table::render_or("No partitions are known.", COLUMNS, rows, style)
}

fn row(partition: &Partition, style: &Style) -> Vec<TableCell> {
    let leader = partition.leader.as_ref();
    let leading = leader.and_then(|leader| partition.replicas.iter().find(|replica| replica.node == *leader));
    let of_leader = |number: fn(&Replica) -> Option<u64>| TableCell::number(leading.and_then(number));
    vec![
        clean(&partition.id).into(),
        leader.map_or_else(|| TableCell::toned("none", Tone::Bad), |leader| clean(leader).into()),
        names(&partition.members.voters).into(),
        others(partition).into(),
        partition.pinned.as_deref().map(clean).into(),
        worst(&partition.replicas),
        of_leader(|replica| replica.committed),
        of_leader(|replica| replica.applied),
        of_leader(|replica| replica.durable),
        of_leader(|replica| replica.first),
        TableCell::number(partition.term),
        TableCell::number(partition.size.log_entries),
        partition.size.snapshot_bytes.map(size).into(),
        leads_for(partition).into(),
        partition.last_snapshot.map(|at| style.time(at)).into(),
    ]
}

fn leads_for(partition: &Partition) -> Option<String> {
    partition.leads_for_ms.map(|ms| span(Duration::from_millis(ms)))
}

/// Formats the learners and the replicas that are joining or leaving.
fn others(partition: &Partition) -> String {
    let members = &partition.members;
    let mut out: Vec<String> = members.learners.iter().map(|learner| format!("{learner} learner")).collect();
    let going = members.outgoing.iter().filter(|replica| !members.voters.contains(replica));
    out.extend(going.map(|replica| format!("{replica} leaving")));
    let coming = partition.wanted.iter().flatten();
    let coming = coming.filter(|replica| !members.voters.contains(replica) && !members.learners.contains(replica));
    out.extend(coming.map(|replica| format!("{replica} joining")));
    clean(&out.join(", "))
}

/// Returns the largest lag among the live replicas.
fn worst(replicas: &[Replica]) -> TableCell {
    let lags = replicas.iter().filter(|replica| replica.alive);
    let lags = lags.filter_map(|replica| Some((replica.lag?, &replica.replica)));
    let Some((lag, replica)) = lags.max() else { return TableCell::default() };
    if lag > LAG_SHOWN {
        TableCell::toned(clean(&format!("{lag} ({replica})")), Tone::Warning)
    } else {
        lag.to_string().into()
    }
}

const REPLICAS: &[TableColumn] = &[
    TableColumn::new("REPLICA"),
    TableColumn::new("ROLE"),
    TableColumn::new("ALIVE"),
    TableColumn::new("LAG").right(),
    TableColumn::new("APPLIED").right(),
    TableColumn::new("COMMITTED").right(),
    TableColumn::new("LAST").optional(1).right(),
    TableColumn::new("DURABLE").optional(2).right(),
    TableColumn::new("FIRST").optional(3).right(),
    TableColumn::new("TERM").optional(4).right(),
    TableColumn::new("NOW").optional(5),
];

fn describe(partition: &Partition, style: &Style) -> String {
    let mut out = format!("partition {}\n", style.paint(Tone::Strong, &clean(&partition.id)));
    let leader = partition.leader.as_deref().map(clean);
    let leader = leader.map(|leader| match leads_for(partition) {
        Some(time) => format!("{leader}, for {time}"),
        None => leader,
    });
    let facts = [
        ("leader", Some(leader.unwrap_or_else(|| style.paint(Tone::Bad, "none")))),
        ("pinned to", partition.pinned.as_deref().map(clean)),
        ("term", partition.term.map(|term| term.to_string())),
        ("wanted", partition.wanted.as_deref().map(names)),
        ("changing", Some(others(partition))),
        ("log", partition.size.log_entries.map(|entries| format!("{entries} entries"))),
        ("saved", partition.size.snapshot_bytes.map(size)),
        ("last snapshot", partition.last_snapshot.map(|at| style.time(at))),
    ];
    out += &table::facts(14, facts);
    let rows = partition.replicas.iter().map(|replica| replica_row(partition, replica));
    out.push_str(&table::render(REPLICAS, rows, style));
    out
}

fn replica_row(partition: &Partition, replica: &Replica) -> Vec<TableCell> {
    let members = &partition.members;
    let role = match &replica.replica {
        name if members.voters.contains(name) && replica.leads => "leader",
        name if members.voters.contains(name) => "voter",
        name if members.learners.contains(name) => "learner",
        name if members.outgoing.contains(name) => "leaving",
        _ => "nonmember",
    };
    let alive = if replica.alive { TableCell::toned("yes", Tone::Good) } else { TableCell::toned("no", Tone::Bad) };
    let now = if replica.snapshot_in_progress { "receiving a snapshot" } else { "" };
    vec![
        clean(&replica.replica).into(),
        role.into(),
        alive,
        TableCell::number(replica.lag),
        TableCell::number(replica.applied),
        TableCell::number(replica.committed),
        TableCell::number(replica.last),
        TableCell::number(replica.durable),
        TableCell::number(replica.first),
        TableCell::number(replica.term),
        now.into(),
    ]
}
