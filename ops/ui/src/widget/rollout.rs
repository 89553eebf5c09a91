//! A rolling deploy or restart that is in progress.

use abide_api::{Rollout, RolloutProgram};
use maud::{Html, html};

const COLUMNS: [(&str, &str); 3] = [("Program", ""), ("Nodes", ""), ("Leads", "")];

/// Renders the progress as one line.
pub(crate) fn notice(rollout: &Rollout) -> Html {
    let title = if rollout.is_deploy() { "Deploy in progress" } else { "Restart in progress" };
    super::notice("", html! { strong { (title) ": " } (rollout.sentence()) "." })
}

/// Renders the nodes and partitions of each program. A plain restart has no card.
pub(crate) fn card(rollout: &Rollout) -> Html {
    let nodes = rollout.programs.iter().map(|program| program.nodes.len()).sum();
    let rows = rollout.programs.iter().map(|program| row(program, nodes, rollout.partitions));
    html! { @if rollout.is_deploy() { (super::card("Deploy in progress", "", super::table(&COLUMNS, rows))) } }
}

fn row(program: &RolloutProgram, nodes: usize, partitions: usize) -> Html {
    html! {
        tr {
            td class="title" { (program.name) }
            td class="wide" {
                progress aria-label="Nodes that run it" max=(nodes) value=(program.nodes.len()) {}
                small { (program.nodes.len()) " of " (nodes) " nodes: " (program.nodes.join(", ")) }
            }
            td class="wide" {
                progress aria-label="Partitions that it leads" max=(partitions) value=(program.leads.len()) {}
                small { (program.leads.len()) " of " (partitions) " partitions" }
            }
        }
    }
}
