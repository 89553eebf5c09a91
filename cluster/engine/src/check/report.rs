//! The result of a check. `--json` prints these types.

use serde::Serialize;

/// The result of checking a new build against stored data and unfinished work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CheckReport {
    /// The data and work that the new build would harm, ordered by type. On a cluster, it also has the known
    /// [risks](Rollback::risks) of the time in which both builds run.
    pub findings: Vec<Finding>,
    /// Deliberate changes, accepted findings, and old code that is needed or can be deleted.
    pub notes: Vec<Finding>,
    /// Whether the running build can take over again.
    pub rollback: Rollback,
    /// The amount that was checked.
    pub read: ReadCounts,
}

impl CheckReport {
    /// Returns whether the new build can read all stored data and continue all work, and on a cluster run beside the
    /// running build.
    #[must_use]
    pub fn is_safe(&self) -> bool {
        self.findings.is_empty()
    }

    /// Moves the findings and risks with this [id](Finding::id) to the notes.
    pub fn accept(&mut self, id: &str) {
        self.rollback.risks.retain(|risk| risk.id != id || !self.findings.contains(risk));
        self.notes.extend(self.findings.extract_if(.., |finding| finding.id == id));
        self.notes.extend(self.rollback.risks.extract_if(.., |risk| risk.id == id));
        self.rollback = Rollback::new(std::mem::take(&mut self.rollback.risks));
    }
}

/// One kind of problem or remark about one part of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The kind, type and subject in one word, such as `hidden:Cart.coupon`.
    pub id: String,
    /// The consequence.
    pub kind: FindingKind,
    /// The stored name of the object type, workflow or service. Empty for the whole build.
    pub service: String,
    /// A field, the path of a member, or a handler. Empty for the whole type.
    pub subject: String,
    /// The number of affected items. It is 0 for a finding about the code alone.
    pub count: u64,
    /// The counted items: `object`, `entry`, `message`, `flow`, `schedule` or `dead letter`. Empty if nothing is
    /// counted.
    pub unit: &'static str,
    /// The first keys, invocation ids or names.
    pub examples: Vec<String>,
    /// The problem, as found in the first example.
    pub message: String,
    /// The way to solve it.
    pub remedy: String,
}

/// The consequence of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FindingKind {
    /// Stored data does not decode.
    Unreadable,
    /// Stored data is kept, but the new code does not see it.
    Hidden,
    /// Stored data is dropped or changed when the new code writes the value around it.
    Lost,
    /// A message, flow, schedule or dead letter cannot run.
    Stuck,
    /// The check could not decide.
    Unchecked,
    /// A note: the new code deletes a field on purpose.
    Removed,
    /// A note: `migrate` rewrites a field.
    Migrated,
    /// A note: a gate or a kept version must stay.
    Needed,
    /// A note: a gate, a kept version, a schedule or an index can be deleted.
    Unneeded,
    /// A risk: the two builds cannot share their data or work.
    Rollback,
    /// A risk or a note: the check cannot compare this part of the two builds. It never fails a deploy.
    Unknown,
    /// An index lists objects under other values than their handlers see.
    Misindexed,
    /// A note: an index will be built, rebuilt or made public.
    Indexed,
    /// Several objects share a value of a field that becomes unique.
    Duplicated,
    /// A public index, an anonymous read or a Postgres column changes, so the queries of other programs may fail.
    Changed,
    /// Stored data lacks a member whose default differs at each load.
    Random,
}

impl FindingKind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Unreadable => "unreadable",
            Self::Hidden => "hidden",
            Self::Lost => "lost",
            Self::Stuck => "stuck",
            Self::Unchecked => "unchecked",
            Self::Removed => "removed",
            Self::Migrated => "migrated",
            Self::Needed => "needed",
            Self::Unneeded => "unneeded",
            Self::Rollback => "rollback",
            Self::Unknown => "unknown",
            Self::Misindexed => "misindexed",
            Self::Indexed => "indexed",
            Self::Duplicated => "duplicated",
            Self::Changed => "changed",
            Self::Random => "random",
        }
    }
}

/// The risks of a rollback, and of the time in which both builds run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Rollback {
    /// The worst of the risks.
    pub verdict: Verdict,
    /// The reasons why it is not safe.
    pub risks: Vec<Finding>,
}

impl Rollback {
    pub(super) fn new(risks: Vec<Finding>) -> Self {
        let verdict = match risks.iter().any(|risk| risk.kind == FindingKind::Rollback) {
            true => Verdict::Unsafe,
            false if risks.is_empty() => Verdict::Safe,
            false => Verdict::Unknown,
        };
        Self { verdict, risks }
    }
}

/// Whether the running build can use the data and the work of the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Verdict {
    /// All types were compared, and they fit.
    Safe,
    /// No risk was found, but some parts cannot be compared.
    Unknown,
    /// At least one change is a risk.
    Unsafe,
}

/// The number of checked items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ReadCounts {
    /// Objects and workflows with state.
    pub objects: u64,
    /// Entries of maps and logs.
    pub entries: u64,
    /// Queued and delayed invocations.
    pub messages: u64,
    /// Flows that have begun.
    pub flows: u64,
    /// Schedules.
    pub schedules: u64,
    /// Dead letters.
    pub dead_letters: u64,
}

impl ReadCounts {
    pub(super) fn total(&self) -> u64 {
        self.objects + self.entries + self.messages + self.flows + self.schedules + self.dead_letters
    }

    pub(super) fn add(&mut self, other: Self) {
        self.objects += other.objects;
        self.entries += other.entries;
        self.messages += other.messages;
        self.flows += other.flows;
        self.schedules += other.schedules;
        self.dead_letters += other.dead_letters;
    }
}
