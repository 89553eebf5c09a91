//! `abide cluster nodes`: what nodes there are, and the orders about them.

use std::time::{Duration, Instant};

use abide_api::{Node, NodeDetails, NodeState, span};
use clap::{Args, Subcommand};
use ureq::http::Method;

use super::names;
use crate::Context;
use crate::api::{Path, Told};
use crate::error::CliError;
use crate::table::{self, Column, Field};
use crate::text::{Style, Tone, clean, count};

/// How often it is looked whether a node is empty.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The orders.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Empty one: its leaders and replicas go to others; it serves all the while.
    Drain {
        /// Its name, such as n2.
        node: String,
        #[command(flatten)]
        until: Until,
    },
    /// Use one again that was to be emptied.
    Activate {
        /// Its name.
        node: String,
    },
    /// Remove one that is empty, for ever.
    Remove {
        /// Its name.
        node: String,
        /// Also when it is dead and had replicas: they are given up.
        #[arg(long)]
        force: bool,
    },
    /// Have others take over from a dead one at once, and remove it when they have.
    Replace {
        /// Its name.
        node: String,
        #[command(flatten)]
        until: Until,
    },
}

/// Whether the end is waited for.
#[derive(Args)]
pub(crate) struct Until {
    /// Wait until it is done.
    #[arg(long)]
    wait: bool,
    /// Wait at most so long; then the exit code is 4.
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = abide_api::input::duration)]
    timeout: Option<Duration>,
}

/// Runs one of them.
///
/// # Errors
/// As the server answers; [`CliError::NotYet`] when waiting takes too long.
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
            let what = if force { ", and give up the replicas it had" } else { "" };
            context.output.confirm(&format!("Remove {node} for ever{what}? Its data folder cannot be used again."))?;
            let answer = order(context, &path(&node, "remove").with("force", force.then_some("true")))?;
            context.output.result(&answer, |_| format!("{node} is removed\n"))
        }
        Command::Replace { node, until } => {
            let question = format!("Have others take over from {node} and remove it for ever?");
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

/// Looks until an order is carried out, and tells what is left.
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
            let text = format!("{} is active again: somebody has taken the order back", clean(&told.node.id));
            return Err(CliError::NotYet(text));
        }
        let progress = left(&told);
        if progress != last {
            context.output.note(&progress);
            last = progress;
        }
        if until.timeout.is_some_and(|timeout| begun.elapsed() >= timeout) {
            return Err(CliError::NotYet(format!("not done in time, and goes on: {last}")));
        }
        std::thread::sleep(LOOK_EVERY);
        told = match look() {
            Ok(told) => told,
            // Nodes may be away for a moment while others take over.
            Err(CliError::Unreachable { .. } | CliError::Answered { status: 503 | 504, .. })
                if until.timeout.is_none_or(|timeout| begun.elapsed() < timeout) =>
            {
                continue;
            }
            Err(error) => return Err(error),
        };
    }
}

/// What is left on a node, on one line.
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
    format!("{id} is being emptied\n{}\n", style.paint(Tone::Faint, &left(details)))
}

fn replaced(details: &NodeDetails, style: &Style) -> String {
    let id = clean(&details.node.id);
    if is_removed(&details.node) {
        return format!("{id} is removed\n");
    }
    let how = format!("{}\nIt is removed once that is done: repeat this command, or give it --wait.", left(details));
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

/// The table of nodes.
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
        // A removed node may still run, which is of no interest.
        _ if is_removed(node) => Field::default(),
        _ if node.alive && node.stopping => Field::toned("stopping", Tone::Warning),
        _ if node.alive && node.slow_disk_ms.is_some() => Field::toned("slow disk", Tone::Warning),
        _ if node.alive => Field::toned("yes", Tone::Good),
        Some(ms) => Field::toned(format!("no, for {}", span(Duration::from_millis(ms))), Tone::Bad),
        None => Field::toned("no", Tone::Bad),
    }
}
