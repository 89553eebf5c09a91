//! `abide cluster nodes`: lists, drains, removes and replaces nodes.

use std::time::{Duration, Instant};

use abide_api::{Node, NodeDetails, NodeState, span};
use clap::{Args, Subcommand};
use ureq::http::Method;

use super::names;
use crate::api::{Path, Told};
use crate::context::Context;
use crate::error::CliError;
use crate::table::{self, Column, Field};
use crate::text::{Style, Tone, clean, count};

/// The polling interval while a node drains.
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Move a node's leaders and replicas to other nodes. The node keeps serving requests.
    Drain {
        /// The node, such as n2.
        node: String,
        #[command(flatten)]
        until: Until,
    },
    /// Stop draining a node and use it again.
    Activate {
        /// The node, such as n2.
        node: String,
    },
    /// Remove an empty node permanently.
    Remove {
        /// The node, such as n2.
        node: String,
        /// Also remove a dead node that has replicas. Those replicas are abandoned.
        #[arg(long)]
        force: bool,
    },
    /// Rebuild a dead node's replicas on other nodes now, then remove it.
    Replace {
        /// The node, such as n2.
        node: String,
        #[command(flatten)]
        until: Until,
    },
}

/// The options for waiting until an operation completes.
#[derive(Args)]
pub(crate) struct Until {
    /// Wait until the operation completes.
    #[arg(long)]
    wait: bool,
    /// Wait at most this long, then exit with 4.
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = abide_api::input::duration)]
    timeout: Option<Duration>,
}

/// Runs a subcommand.
///
/// # Errors
/// Returns the server's error, or [`CliError::NotYet`] if the wait times out.
pub(super) fn run(context: &Context, command: Command) -> Result<(), CliError> {
    match command {
        Command::Drain { node, until } => {
            let mut answer = order(context, &path(&node, "drain"))?;
            if until.wait {
                let look = || context.admin.get(&Path::of(["cluster", "nodes", &node]));
                answer = wait(context, &until, answer, is_empty, look)?;
            }
            context.output.result(&answer, |style| drained(&answer, style))
        }
        Command::Activate { node } => {
            let answer = order(context, &path(&node, "activate"))?;
            context.output.result(&answer, |_| format!("{node} is active\n"))
        }
        Command::Remove { node, force } => {
            let what = if force { " and abandon its replicas" } else { "" };
            context
                .output
                .confirm(&format!("Remove {node} permanently{what}? Its data folder cannot be used again."))?;
            let answer = order(context, &path(&node, "remove").with("force", force.then_some("true")))?;
            context.output.result(&answer, |_| format!("{node} is removed\n"))
        }
        Command::Replace { node, until } => {
            let question = format!("Rebuild the replicas of {node} on other nodes and remove it permanently?");
            context.output.confirm(&format!("{question} Its data folder cannot be used again."))?;
            let replace = || order(context, &path(&node, "replace"));
            let mut answer = replace()?;
            if until.wait {
                answer = wait(context, &until, answer, is_removed, replace)?;
            }
            context.output.result(&answer, |style| replaced(&answer, style))
        }
    }
}

fn path(node: &str, verb: &str) -> Path {
    Path::of(["cluster", "nodes", node, verb])
}

fn order(context: &Context, path: &Path) -> Result<Told<NodeDetails>, CliError> {
    context.admin.ask(&Method::POST, path)
}

fn is_removed(node: &Node) -> bool {
    node.state == Some(NodeState::Removed)
}

fn is_empty(node: &Node) -> bool {
    is_removed(node) || (node.empty && node.leaders == 0)
}

/// Polls until an order completes, and prints the progress.
fn wait(
    context: &Context,
    until: &Until,
    mut told: Told<NodeDetails>,
    done: fn(&Node) -> bool,
    look: impl Fn() -> Result<Told<NodeDetails>, CliError>,
) -> Result<Told<NodeDetails>, CliError> {
    let begun = Instant::now();
    let mut last = String::new();
    loop {
        if done(&told.node) {
            return Ok(told);
        }
        if told.node.state == Some(NodeState::Active) {
            let text = format!("{} is active again: the drain was cancelled", clean(&told.node.id));
            return Err(CliError::NotYet(text));
        }
        let progress = left(&told);
        if progress != last {
            context.output.note(&progress);
            last = progress;
        }
        if until.timeout.is_some_and(|timeout| begun.elapsed() >= timeout) {
            return Err(CliError::NotYet(format!("timed out, but the operation continues: {last}")));
        }
        std::thread::sleep(LOOK_EVERY);
        told = match look() {
            Ok(told) => told,
            // Nodes may be briefly unavailable during the handover.
            Err(CliError::Unreachable { .. } | CliError::Answered { status: 503 | 504, .. })
                if until.timeout.is_none_or(|timeout| begun.elapsed() < timeout) =>
            {
                continue;
            }
            Err(error) => return Err(error),
        };
    }
}

/// Formats the number of partitions and leaders that remain on a node.
fn left(NodeDetails { node, left, note }: &NodeDetails) -> String {
    let partitions = count(left.as_ref().map_or(0, Vec::len) as u64, "partition");
    let leaders = count(node.leaders as u64, "leader");
    let note = note.as_ref().map_or_else(String::new, |note| format!(". {note}"));
    clean(&format!("{}: {partitions} and {leaders} left{note}", node.id))
}

fn drained(details: &NodeDetails, style: &Style) -> String {
    let id = clean(&details.node.id);
    if details.node.state == Some(NodeState::Draining) && is_empty(&details.node) {
        let how = format!("Stop it, and remove it with `abide cluster nodes remove {id}`.");
        return format!("{id} is empty\n{}\n", style.paint(Tone::Faint, &how));
    }
    format!("{id} is draining\n{}\n", style.paint(Tone::Faint, &left(details)))
}

fn replaced(details: &NodeDetails, style: &Style) -> String {
    let id = clean(&details.node.id);
    if is_removed(&details.node) {
        return format!("{id} is removed\n");
    }
    let how = format!("{}\nTo remove the node once it is empty, repeat this command or add --wait.", left(details));
    format!("{id} is being replaced\n{}\n", style.paint(Tone::Faint, &how))
}

const COLUMNS: &[Column] = &[
    Column::new("NODE"),
    Column::new("STATE"),
    Column::new("ALIVE"),
    Column::new("LEADERS").right(),
    Column::new("REPLICAS").right(),
    Column::new("ZONE").optional(3).shrinks(8),
    Column::new("PEER").optional(2),
    Column::new("ADMIN").optional(4),
    Column::new("INGRESS").optional(6),
    Column::new("BUILD").optional(5),
    Column::new("JOINED").optional(7),
    Column::new("LEADS").optional(1).shrinks(12),
];

pub(super) fn list(nodes: &[Node], style: &Style) -> String {
    if nodes.is_empty() {
        return "No nodes are known.\n".to_owned();
    }
    let rows: Vec<_> = nodes.iter().map(|node| row(node, style)).collect();
    table::render(COLUMNS, &rows, style)
}

fn row(node: &Node, style: &Style) -> Vec<Field> {
    let state = node.state.unwrap_or(NodeState::Unknown);
    let tone = match state {
        NodeState::Active => Tone::Good,
        NodeState::Removed => Tone::Faint,
        NodeState::Draining | NodeState::Unknown => Tone::Warning,
    };
    let number = |number: usize| Field::number(Some(number).filter(|_| !is_removed(node)));
    let text = |text: &Option<String>| Field::from(text.as_deref().map(clean));
    vec![
        clean(&node.id).into(),
        Field::toned(state.word(), tone),
        alive(node),
        number(node.leaders),
        number(node.replicas),
        text(&node.zone),
        text(&node.address),
        text(&node.admin),
        text(&node.ingress),
        text(&node.build),
        node.joined_at.map(|at| style.time(at)).into(),
        names(&node.leads).into(),
    ]
}

fn alive(node: &Node) -> Field {
    match node.silent_ms {
        // A removed node's liveness is irrelevant.
        _ if is_removed(node) => Field::default(),
        _ if node.alive && node.stopping => Field::toned("stopping", Tone::Warning),
        _ if node.alive && node.slow_disk_ms.is_some() => Field::toned("slow disk", Tone::Warning),
        _ if node.alive => Field::toned("yes", Tone::Good),
        Some(ms) => Field::toned(format!("no, for {}", span(Duration::from_millis(ms))), Tone::Bad),
        None => Field::toned("no", Tone::Bad),
    }
}
