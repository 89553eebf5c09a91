//! The columns of an invocation. The filter language, the CLI and the UI share this table.

use crate::{Finish, Invocation, InvokedBy, Time};

/// The value of a column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fact<'a> {
    Text(&'a str),
    /// The id of another invocation.
    Invocation(&'a str),
    Number(u32),
    Time(Time),
}

impl Fact<'_> {
    /// Returns whether this value matches the filter value `wanted`.
    #[must_use]
    pub fn is(&self, wanted: &str) -> bool {
        match self {
            Self::Text(text) | Self::Invocation(text) => *text == wanted,
            Self::Number(number) => wanted.parse() == Ok(*number),
            Self::Time(_) => false,
        }
    }
}

/// A named property of invocations.
///
/// ```
/// use abide_api::{Column, Fact, Invocation};
///
/// let invocation = Invocation { schedule: Some("nightly".into()), ..Invocation::default() };
/// let column = Column::find("schedule").expect("the column exists");
/// assert_eq!(column.of(&invocation), Some(Fact::Text("nightly")));
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// Its name, in filters and as a column of lists.
    pub name: &'static str,
    /// The human-readable title.
    pub title: &'static str,
    /// Whether filters accept this column. Times are filtered with `older` and `newer` instead.
    pub filters: bool,
    /// The allowed values. An empty list allows any value.
    pub words: &'static [&'static str],
    get: fn(&Invocation) -> Option<Fact<'_>>,
}

/// Compares by name, which is unique.
impl PartialEq for Column {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Column {}

const fn column(name: &'static str, title: &'static str, get: fn(&Invocation) -> Option<Fact<'_>>) -> Column {
    Column { name, title, filters: true, words: &[], get }
}

const fn time(name: &'static str, title: &'static str, get: fn(&Invocation) -> Option<Fact<'_>>) -> Column {
    Column { filters: false, ..column(name, title, get) }
}

impl Column {
    /// All columns, most used first.
    pub const ALL: &[Self] = &[
        column("target", "Target", |it| Some(Fact::Text(&it.target))),
        column("service", "Service", |it| Some(Fact::Text(&it.target_service_name))),
        column("handler", "Handler", |it| Some(Fact::Text(&it.target_handler_name))),
        column("key", "Key", |it| text(&it.target_service_key)),
        time("accepted", "Accepted", |it| Some(Fact::Time(it.created_at))),
        time("started", "Started", |it| it.started_at.map(Fact::Time)),
        time("changed", "Last change", |it| Some(Fact::Time(it.modified_at))),
        time("ended", "Ended", |it| it.completed_at.map(Fact::Time)),
        time("due", "Due", |it| it.scheduled_start_at.or(it.next_retry_at).map(Fact::Time)),
        Self { words: &["success", "failure"], ..column("result", "Result", |it| it.completion_result.map(finish)) },
        column("attempts", "Attempts", |it| number(it.attempt)),
        Self {
            words: &["ingress", "service", "schedule", "restart_as_new"],
            ..column("invoked-by", "Source", |it| {
                Some(it.invoked_by).filter(|by| *by != InvokedBy::Unknown).map(|by| Fact::Text(by.word()))
            })
        },
        column("caller", "Called by", |it| it.invoked_by_id.as_deref().map(Fact::Invocation)),
        column("caller-name", "Caller name", |it| text(&it.caller)),
        column("schedule", "Schedule", |it| text(&it.schedule)),
        column("repeats", "Restarted from", |it| it.restarted_from.as_deref().map(Fact::Invocation)),
        column("repeated-as", "Repeated as", |it| it.repeated_as.as_deref().map(Fact::Invocation)),
        column("version", "Code version", |it| text(&it.version)),
        column("deployment", "Deployment", |it| Some(Fact::Text(&it.deployment_id))),
        column("idempotency-key", "Idempotency key", |it| text(&it.idempotency_key)),
        column("trace", "Trace", |it| text(&it.trace_id)),
        Self { words: &["high", "low"], ..column("priority", "Priority", |it| text(&it.priority)) },
        column("journal", "Journal entries", |it| number(it.journal_size)),
        time("expires", "Result expires", |it| it.expires_at.map(Fact::Time)),
        time("journal-expires", "Journal expires", |it| it.journal_expires_at.map(Fact::Time)),
    ];

    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        Self::ALL.iter().find(|column| column.name == name)
    }

    /// Returns this column's value for `invocation`, if it has one.
    #[must_use]
    pub fn of<'a>(&self, invocation: &'a Invocation) -> Option<Fact<'a>> {
        (self.get)(invocation)
    }
}

fn text(text: &Option<String>) -> Option<Fact<'_>> {
    text.as_deref().map(Fact::Text)
}

fn number(number: u32) -> Option<Fact<'static>> {
    Some(number).filter(|number| *number > 0).map(Fact::Number)
}

fn finish(finish: Finish) -> Fact<'static> {
    Fact::Text(match finish {
        Finish::Success => "success",
        Finish::Failure => "failure",
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn columns_have_unique_names_and_times_do_not_filter() {
        let names: BTreeSet<_> = Column::ALL.iter().map(|column| column.name).collect();
        assert_eq!(names.len(), Column::ALL.len());
        let now = Some(Time::default());
        let full = Invocation {
            started_at: now,
            completed_at: now,
            next_retry_at: now,
            expires_at: now,
            journal_expires_at: now,
            ..Invocation::default()
        };
        for column in Column::ALL {
            assert_eq!(matches!(column.of(&full), Some(Fact::Time(_))), !column.filters, "{}", column.name);
        }
    }

    #[test]
    fn number_column_matches_its_decimal_text() {
        assert!(Fact::Number(3).is("3") && !Fact::Number(3).is("4") && !Fact::Time(Time::default()).is(""));
    }
}
