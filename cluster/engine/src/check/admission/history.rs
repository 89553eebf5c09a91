//! The accepted forms of one type, and their conflicts with a new form.
//!
//! An object keeps its form until its next write, so a new build must read every form, not only the latest.

use std::collections::BTreeSet;

use abide_model::table::TypeHistoryRow;
use abide_sdk::host::outline::Shape;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::arguments::ArgumentHistory;
use super::form::{StoredForm, opaque_paths};
use super::sample::{Misread, SampleHistory};
use crate::check::rollback::shapes::{Difference, Effect, Root, differences};

/// Maximum number of forms per type. The one that has not started for the longest time is forgotten first.
const FORMS_MAX: usize = 64;
/// The characters that begin a further step of a path such as `lines[].kind::Gift`.
pub(super) const PATH_SEPARATORS: [char; 3] = ['.', '[', ':'];

/// The meta group keeps this as JSON, so it must stay readable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TypeHistory {
    /// The form that has started last comes first.
    forms: Vec<AcceptedForm>,
    /// The handlers of that build. They help to recognize the type under another name.
    handlers: BTreeSet<String>,
    /// Whether the first recorded form had `migrate`, so that objects may be in a form that is not recorded.
    has_unknown_forms: bool,
    /// Whether a build has accepted the loss of the whole type.
    is_abandoned: bool,
    /// A type that has taken the place of this one, which had no objects then.
    successor: Option<String>,
    /// Whether a build has bound this type since, so that it may have objects now.
    has_returned: bool,
    #[serde(default)]
    pub(super) samples: SampleHistory,
    /// The history of a service has nothing else.
    #[serde(default)]
    pub(super) arguments: ArgumentHistory,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AcceptedForm {
    form: StoredForm,
    /// The paths of the members that a later build has stopped to use. A new member is not their new name.
    retired: BTreeSet<String>,
    /// The paths of the conflicts that a later build has accepted, or that affected no object.
    settled: BTreeSet<String>,
    /// Whether a build with this form is compared like a new one, because its earlier admission no longer holds.
    needs_review: bool,
}

impl AcceptedForm {
    fn new(form: StoredForm) -> Self {
        Self { form, retired: BTreeSet::new(), settled: BTreeSet::new(), needs_review: false }
    }
}

/// A part of a recorded form that a new form does not read or keep.
#[derive(Clone, Debug)]
pub(super) struct Conflict {
    pub(super) path: String,
    pub(super) effect: Effect,
    pub(super) reason: String,
    /// The position of the form in its history.
    pub(super) age: usize,
    /// Whether the path leads into the entries of a `Map` or `Log`.
    pub(super) is_in_entries: bool,
    /// Whether the types prove it. Otherwise a conversion or an opaque type may read the data.
    pub(super) is_certain: bool,
}

impl TypeHistory {
    /// Returns `None` for the JSON of a later release.
    pub(super) fn decode(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// Omits the oldest forms that do not fit in a row.
    pub(super) fn encode(mut self) -> Bytes {
        loop {
            let json = serde_json::to_vec(&self).expect("a history is JSON");
            if json.len() <= TypeHistoryRow::JSON_BYTES_MAX || self.forms.pop().is_none() {
                return json.into();
            }
        }
    }

    /// Returns whether a build with `form` starts without a comparison.
    pub(super) fn admits(&self, form: &StoredForm) -> bool {
        self.forms.iter().any(|accepted| accepted.form == *form && !accepted.needs_review)
    }

    /// Returns whether `new` drops the `migrate` that converts objects from before the record.
    pub(super) fn loses_unknown_forms(&self, new: &StoredForm) -> bool {
        self.has_unknown_forms && !new.has_migrate
    }

    /// Returns whether the recorded forms explain why a build does not read `path`.
    pub(super) fn knows(&self, path: &str) -> bool {
        let is_known =
            |it: &AcceptedForm| it.form.field(path).is_some() || it.retired.contains(path) || it.settled.contains(path);
        self.forms.iter().any(is_known)
    }

    pub(super) fn has_forms(&self) -> bool {
        !self.forms.is_empty()
    }

    /// Returns the paths of the members that `new` adds to the latest form. An admitted form adds none.
    pub(super) fn added_members(&self, new: &StoredForm) -> Vec<String> {
        let Some(latest) = self.forms.first().filter(|_| !self.admits(new)) else { return Vec::new() };
        let found = differences(Root::State, "", &new.written_shape(), &latest.form.read_shape());
        found.into_iter().filter(Difference::is_unknown_member).map(|found| found.path).collect()
    }

    /// Returns whether the comparison of forms has already let a build lose the value at `path`.
    pub(super) fn explains(&self, path: &str, misread: Misread) -> bool {
        let is_in_field = |known: &&String| path.is_empty() || field_of(known) == field_of(path);
        let settled = self.forms.iter().flat_map(|it| &it.settled).filter(is_in_field);
        let retired = self.forms.iter().flat_map(|it| &it.retired).filter(is_in_field);
        match misread {
            Misread::Unused => true,
            Misread::Unread => settled.chain(retired).any(|known| member_of(known) == member_of(path)),
            Misread::Random | Misread::Unreadable(_) => false,
        }
    }

    /// Keeps the missing type from stopping later builds.
    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
        self.successor = None;
    }

    /// Records that `successor` was admitted in the place of this type, because it has no objects.
    pub(super) fn replace_with(&mut self, successor: &str) {
        self.successor = Some(successor.to_owned());
        self.has_returned = false;
    }

    /// Returns whether a rollback has undone the replacement of this type with `successor`.
    pub(super) fn has_returned_from(&self, successor: &str) -> bool {
        self.has_returned && self.successor.as_deref() == Some(successor)
    }

    /// Returns whether a type of another name has at least half of this one's fields and handlers.
    pub(super) fn resembles(&self, form: &StoredForm, handlers: &BTreeSet<String>) -> bool {
        let fields = self.forms.first().map_or(&[][..], |latest| &latest.form.fields);
        let same_fields = fields.iter().filter(|field| field.names.iter().any(|name| form.field(name).is_some()));
        // Nearly all workflows have this name.
        let is_telling = |name: &&String| *name != "run";
        let handler_count = self.handlers.iter().filter(is_telling).count();
        let same_names = same_fields.count() + self.handlers.intersection(handlers).filter(is_telling).count();
        self.has_forms() && !self.is_abandoned && 2 * same_names >= fields.len() + handler_count
    }

    /// Returns the conflicts that no earlier build has settled, those of the latest form first.
    pub(super) fn conflicts(&self, new: &StoredForm) -> Vec<Conflict> {
        let mut conflicts = Vec::new();
        // A member that left a later form has left the earlier ones too.
        let mut retired = BTreeSet::new();
        for (age, accepted) in self.forms.iter().enumerate() {
            let old = &accepted.form;
            retired.extend(accepted.retired.iter().cloned().chain(retired_members(old, new)));
            for Difference { path, effect, reason } in changes(old, new) {
                let is_retired = effect == Effect::Superseded && retired.contains(&path);
                let is_removed = new.removed.contains(&path) || new.removed.contains(field_of(&path));
                if effect == Effect::Hidden || is_retired || is_removed || accepted.settled.contains(&path) {
                    continue;
                }
                let field = old.field(field_of(&path)).filter(|_| path.contains('['));
                let is_in_entries =
                    field.is_some_and(|field| matches!(field.shape, Shape::DurableMap(..) | Shape::DurableLog(_)));
                // `migrate` receives no entries.
                let may_be_converted = new.is_opaque || (new.has_migrate && !is_in_entries);
                let is_certain = effect != Effect::Unknown && !may_be_converted;
                conflicts.push(Conflict { path, effect, reason, age, is_in_entries, is_certain });
            }
        }
        conflicts
    }

    /// Keeps `conflict` from stopping later builds.
    pub(super) fn settle(&mut self, conflict: &Conflict) {
        self.forms[conflict.age].settled.insert(conflict.path.clone());
    }

    /// Records that no object needs the first `migrate` any more.
    pub(super) fn settle_unknown_forms(&mut self) {
        self.has_unknown_forms = false;
    }

    /// Makes `form` the latest one. Objects can have all its parts again.
    pub(super) fn push(&mut self, form: &StoredForm, handlers: &BTreeSet<String>) {
        if self.forms.is_empty() {
            // Objects may be older than the record, and only the aliases and `migrate` hint at their forms.
            let aliased = form.aliased_forms().into_iter().map(AcceptedForm::new);
            self.forms.extend(aliased.map(|accepted| AcceptedForm { needs_review: true, ..accepted }));
            self.has_unknown_forms = form.has_migrate;
        }
        if let Some(age) = self.forms.iter().position(|accepted| accepted.form == *form) {
            // After this rollback, objects can get the parts without which the later builds were admitted.
            let has_settled = !self.forms.remove(age).settled.is_empty();
            self.forms[..age].iter_mut().for_each(|later| later.needs_review |= has_settled);
        }
        self.is_abandoned = false;
        self.has_returned = self.successor.is_some();
        for accepted in &mut self.forms {
            // `migrate` may still read the members that its struct lacks.
            let retired = if form.has_migrate { BTreeSet::new() } else { retired_members(&accepted.form, form) };
            accepted.retired.extend(retired.into_iter().chain(form.removed.iter().cloned()));
        }
        self.forms.insert(0, AcceptedForm::new(form.clone()));
        self.forms.truncate(FORMS_MAX);
        self.handlers.clone_from(handlers);
    }
}

/// Returns the name of the field in which `path` starts.
pub(super) fn field_of(path: &str) -> &str {
    path.split(PATH_SEPARATORS).next().unwrap_or(path)
}

/// Returns the last name in `path`.
pub(super) fn member_of(path: &str) -> &str {
    path.rsplit(['.', ':']).next().unwrap_or(path)
}

/// Returns the differences that a change of the code has caused.
fn changes(old: &StoredForm, new: &StoredForm) -> Vec<Difference> {
    let (written, read) = (old.written_shape(), new.read_shape());
    let stays_opaque = &opaque_paths(&written) & &opaque_paths(&read);
    let mut found = differences(Root::State, "", &written, &read);
    found.retain(|found| found.effect != Effect::Unknown || !stays_opaque.contains(&found.path));

    for name in new.unwritten.difference(&old.unwritten).filter(|name| old.field(name).is_some()) {
        let reason = "it does not write this field".to_owned();
        found.push(Difference { path: name.clone(), effect: Effect::Unknown, reason });
    }
    found
}

/// Returns the paths of the members that `new` lacks without a replacement. A field counts under all its names.
fn retired_members(old: &StoredForm, new: &StoredForm) -> BTreeSet<String> {
    let mut retired = BTreeSet::new();
    for found in differences(Root::State, "", &old.written_shape(), &new.read_shape()) {
        if found.effect == Effect::Hidden {
            retired.extend(old.field(&found.path).into_iter().flat_map(|field| field.names.clone()));
            retired.insert(found.path);
        }
    }
    retired
}
