//! The progress of a rolling deploy, and the end of a held upgrade.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A rolling deploy or restart that is in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rollout {
    /// The programs of the nodes, the most recently started first. A plain restart has only one.
    pub programs: Vec<RolloutProgram>,
    /// The nodes that are stopping, or have just stopped gracefully.
    pub restarting: Vec<String>,
    /// The number of partitions, excluding meta.
    pub partitions: usize,
}

/// One program of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RolloutProgram {
    /// The name of its release. If that is missing or ambiguous, the start of its fingerprint identifies it.
    pub name: String,
    /// The nodes that run it. A stopped node counts for the program that it last ran.
    pub nodes: Vec<String>,
    /// The partitions that those nodes lead, excluding meta.
    pub leads: Vec<String>,
}

impl Rollout {
    /// Returns whether the nodes run different programs.
    #[must_use]
    pub fn is_deploy(&self) -> bool {
        self.programs.len() > 1
    }

    /// Describes the progress for operators. The names are not escaped.
    #[must_use]
    pub fn sentence(&self) -> String {
        let mut parts = Vec::new();

        if let Some(latest) = self.programs.first().filter(|_| self.is_deploy()) {
            let RolloutProgram { name, nodes, leads } = latest;
            let all_nodes: usize = self.programs.iter().map(|program| program.nodes.len()).sum();
            parts.push(format!(
                "{name} runs on {} of {all_nodes} nodes and leads {} of {} partitions",
                nodes.len(),
                leads.len(),
                self.partitions
            ));
        }

        match self.restarting.as_slice() {
            [] => {}
            [node] => parts.push(format!("{node} is restarting")),
            nodes => parts.push(format!("{} are restarting", nodes.join(", "))),
        }
        parts.join("; ")
    }
}

/// The feature level after an order to raise it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RaisedLevel {
    /// The feature level in force.
    pub features: u32,
    /// The feature level of the nodes' builds. The order is complete once `features` has reached it.
    pub wanted: u32,
}
