//! The error of a build that would misread or destroy stored data.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use abide_model::error::STATE_MISMATCH;
use abide_sdk::service::{Kind, ServiceDescriptor};

use super::arguments::RenamedMember;
use super::history::{Conflict, field_of, member_of};
use super::sample::Misread;
use crate::check::rollback::shapes::{Effect, REQUIRED_MEMBER};

/// A build would misread or destroy the data that earlier builds have stored. Its text has a remedy for each place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct IncompatibleTypes {
    /// By path.
    faults: BTreeMap<String, TypeFault>,
    folder: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TypeFault {
    path: String,
    problem: String,
    remedy: String,
}

impl IncompatibleTypes {
    /// Keeps the first fault of each path.
    pub(super) fn new(faults: Vec<TypeFault>) -> Self {
        Self { faults: faults.into_iter().rev().map(|fault| (fault.path.clone(), fault)).collect(), folder: None }
    }

    /// Returns the affected places, in the form that `accept_loss` takes.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.faults.keys().map(String::as_str)
    }

    /// Adds the advice to delete `folder`, which must hold the only replica.
    #[doc(hidden)]
    #[must_use]
    pub fn with_folder(self, folder: &Path) -> Self {
        Self { folder: Some(folder.to_owned()), ..self }
    }
}

impl fmt::Display for IncompatibleTypes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "this build would misread or destroy stored data, so it does not start ({STATE_MISMATCH})\n")?;
        for TypeFault { path, problem, remedy } in self.faults.values() {
            writeln!(f, "  {path}: {problem}")?;
            writeln!(f, "    {remedy}")?;
            writeln!(f, "    If you intend this, add `.accept_loss({path:?})` to the builder.\n")?;
        }
        write!(f, "The data is unchanged, and the previous build still starts.")?;
        if let Some(folder) = &self.folder {
            write!(f, " If it is only test data, delete the folder `{}`.", folder.display())?;
        }
        Ok(())
    }
}

impl TypeFault {
    pub(super) fn of_conflict(service: &str, conflict: &Conflict) -> Self {
        let consequence = match conflict.effect {
            Effect::Superseded | Effect::Hidden => "does not see",
            Effect::Dropped => "would drop",
            Effect::Unreadable => "cannot read",
            Effect::Unknown => "cannot read or keep",
        };
        let problem = format!("this build {consequence} the stored values: {}", conflict.reason);
        let mut remedy = remedy(conflict);
        if conflict.age > 0 && !conflict.is_in_entries {
            remedy +=
                &format!(" Keep an earlier alias or `migrate` until `abide state migrate {service}` has finished.");
        }
        Self { path: full_path(service, &conflict.path), problem, remedy }
    }

    pub(super) fn of_misread(service: &str, path: &str, misread: Misread) -> Self {
        let (problem, remedy) = match misread {
            Misread::Unused | Misread::Unread => {
                ("this build does not see the stored values: it lacks this member", alias_remedy(path))
            }
            Misread::Random => (
                "stored values lack this member, and its default differs at each load",
                format!(
                    "Use an `Option` or a constant default. Or accept this, and store the defaults with `abide state \
                     migrate {service}` or the collection's `migrate`."
                ),
            ),
            Misread::Unreadable(_) => (
                "this build cannot read the stored values",
                "Give a renamed variant or member `#[serde(alias = \"…\")]`, and a new member `#[serde(default)]`. \
                 `--check` shows the error."
                    .to_owned(),
            ),
        };
        Self { path: full_path(service, path), problem: problem.to_owned(), remedy }
    }

    pub(super) fn of_argument(service: &str, member: &RenamedMember) -> Self {
        let RenamedMember { path, new_name, .. } = member;
        Self {
            path: full_path(service, path),
            problem: format!(
                "this build does not see the values in stored messages, flows, schedules or dead letters: it lacks \
                 this name and adds `{new_name}`"
            ),
            remedy: alias_remedy(path),
        }
    }

    pub(super) fn of_dropped_migrate(service: &str, path: &str) -> Self {
        Self {
            path: full_path(service, path),
            problem: "this build does not read the stored values: it lacks the earlier `migrate`".to_owned(),
            remedy: format!("Keep `migrate` until `abide state migrate {service}` has finished."),
        }
    }

    pub(super) fn of_rename(service: &str, successor: &ServiceDescriptor) -> Self {
        let new_name = successor.names().last().unwrap_or(&successor.name);
        let attribute = if successor.kind == Kind::Workflow { "workflow" } else { "object" };
        Self {
            path: service.to_owned(),
            problem: format!("this build does not see the stored objects: it lacks this type and adds `{new_name}`"),
            remedy: format!("If you renamed the type, write `#[{attribute}(was = {service:?})]` on `{new_name}`."),
        }
    }
}

fn alias_remedy(path: &str) -> String {
    format!("If you renamed it, add `#[serde(alias = {:?})]`.", member_of(path))
}

fn remedy(conflict: &Conflict) -> String {
    let name = member_of(&conflict.path);
    let alias = alias_remedy(&conflict.path);
    let is_variant = conflict.path.strip_suffix(name).is_some_and(|rest| rest.ends_with("::"));
    match conflict.effect {
        Effect::Superseded if field_of(&conflict.path) == conflict.path => {
            format!("{alias} To delete its data, add `removed = [{name:?}]` to the type's attribute.")
        }
        Effect::Superseded | Effect::Dropped => alias,
        _ if conflict.reason == REQUIRED_MEMBER => "Add `#[serde(default)]` to it, or make it an `Option`.".to_owned(),
        _ if is_variant => format!("Keep the variant and its content. {alias}"),
        _ if conflict.is_in_entries => {
            "Keep the old type, or accept the change and convert the entries with the collection's `migrate`."
                .to_owned()
        }
        _ => "Keep the old type, or convert the field with `migrate = …` in the type's attribute.".to_owned(),
    }
}

/// Returns the argument of `accept_loss` for `path` in the state of `service`.
pub(super) fn full_path(service: &str, path: &str) -> String {
    if path.is_empty() { service.to_owned() } else { format!("{service}.{path}") }
}
