//! Reads a sample of one type's stored values, for the changes that its forms cannot show.
//!
//! | change | sampled by |
//! |---|---|
//! | any, inside a type that hides its structure, such as a tagged enum | each build that the cluster has not run |
//! | a random default | a build that adds a member |
//!
//! A build answers only for the misreads that the running build does not share. Each admitted build therefore records
//! its own, for example those of the members that a rollback has left behind.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::collection::EntryChange;
use abide_model::id::PartitionId;
use abide_model::table::{Entries, Objects, Table as _};
use abide_sdk::host::{
    CollectionField, EntryFit, EntrySource, Executable, Loss, LossKind, compare_state, hiding_values, needs_other_code,
    random_state_paths,
};
use abide_sdk::service::{Fields, StateError};
use serde::{Deserialize, Serialize};

use super::form::StoredForm;
use super::history::{TypeHistory, field_of, member_of};
use super::search::{ObjectSource, service_bounds};
use crate::check::checker::guarded;
use crate::check::export::ExportedObject;
use crate::check::state::{collection_heads, collections, without_unreadable};
use crate::check::{CheckError, ExportPage};

/// The sample gives invented values to user code, which may panic on them.
pub(super) const CAN_SAMPLE: bool = !cfg!(panic = "abort");
/// A sample reads no further page of objects, or of entries, after this many. It bounds the delay of a start.
const ROWS_MAX: usize = 10_000;
/// Maximum number of misreads per sample, and of remembered accepted ones.
const MISREADS_MAX: usize = 256;
/// Maximum number of remembered builds. The one that has not started for the longest time is forgotten first.
const BUILDS_MAX: usize = 256;

/// The way in which a build fails to read a stored value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Misread {
    /// The build lacks a flattened field and adds no other. That is no fault, because the value stays stored.
    Unused,
    /// The build ignores a stored member.
    Unread,
    /// The value lacks a member whose default differs at each load.
    Random,
    /// This many sampled values do not decode.
    Unreadable(usize),
}

/// The misreads by their paths. A path contains no keys of maps, and is empty for the whole object.
pub(super) type Misreads = BTreeMap<String, Misread>;

/// The results of the earlier samples of one type. The meta group keeps this as JSON, so it must stay readable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SampleHistory {
    /// The admitted builds in which the type hides a structure. The one that has started last comes first.
    builds: Vec<u64>,
    /// The build that took the latest sample, and the paths of its misreads.
    sampled_by: Option<u64>,
    inherited: BTreeSet<String>,
    /// The numbers of its unreadable values. An error names only the field, so a path alone would excuse any later change.
    unreadable: BTreeMap<String, usize>,
    accepted: BTreeSet<String>,
}

impl SampleHistory {
    pub(super) fn has_admitted(&self, build: u64) -> bool {
        self.builds.contains(&build)
    }

    pub(super) fn admit(&mut self, build: u64) {
        self.builds.retain(|known| *known != build);
        self.builds.insert(0, build);
        self.builds.truncate(BUILDS_MAX);
    }

    pub(super) fn is_sampled_by(&self, build: u64) -> bool {
        self.sampled_by == Some(build)
    }

    /// Keeps the misreads of `build` from stopping its successor.
    pub(super) fn record(&mut self, build: u64, misreads: Misreads) {
        self.sampled_by = Some(build);
        self.inherited.clear();
        self.unreadable.clear();
        for (path, misread) in misreads {
            if let Misread::Unreadable(count) = misread {
                self.unreadable.insert(path, count);
            } else {
                self.inherited.insert(path);
            }
        }
    }

    /// Keeps the misread member at `path` from stopping any later build.
    pub(super) fn accept(&mut self, path: &str) {
        if self.accepted.len() < MISREADS_MAX {
            self.accepted.insert(path.to_owned());
        }
    }

    pub(super) fn tolerates(&self, path: &str, misread: Misread) -> bool {
        let known_unreadable = self.unreadable.get(path);
        match misread {
            Misread::Unreadable(count) => known_unreadable.is_some_and(|known| count <= *known),
            _ => known_unreadable.is_some() || self.inherited.contains(path) || self.accepted.contains(path),
        }
    }
}

/// One build's sample of one type.
pub(super) struct Sample<'a> {
    code: &'a dyn Executable,
    form: &'a StoredForm,
    history: &'a TypeHistory,
    /// The paths of the members that the latest recorded form lacks.
    added: Vec<String>,
    opaque: BTreeSet<String>,
    found: Misreads,
}

impl<'a> Sample<'a> {
    /// Returns `None` if the forms leave nothing to find.
    pub(super) fn plan(code: &'a dyn Executable, form: &'a StoredForm, history: &'a TypeHistory) -> Option<Self> {
        let added = history.added_members(form);
        let is_needed = CAN_SAMPLE && (form.hides_structure() || !added.is_empty());
        is_needed.then(|| Self { code, form, history, added, opaque: form.opaque_paths(), found: Misreads::new() })
    }

    /// Reads the first page of each partition, up to [`ROWS_MAX`]. An unavailable one may have the only affected object, so
    /// it fails the sample.
    pub(super) async fn take(mut self, source: &impl ObjectSource) -> Result<Misreads, CheckError> {
        let service = self.code.descriptor().name.as_str();
        for table in [Objects::TAG, Entries::TAG] {
            let mut rows = 0;
            for partition in (0..source.partitions()).map(PartitionId) {
                let (from, to) = service_bounds(table, service);
                let page = source.page(partition, from, to).await?;
                abide_host::hiding_panics(|| hiding_values(|| self.check_page(&page)));

                rows += page.objects.len() + page.entries.iter().map(|batch| batch.entries.len()).sum::<usize>();
                if rows >= ROWS_MAX {
                    break;
                }
            }
        }
        Ok(self.found)
    }

    fn check_page(&mut self, page: &ExportPage) {
        for object in &page.objects {
            // A panic may come from the function of `bind_prepared`, which sees no entries here.
            let _ = guarded(|| self.check_object(object));
        }
        for batch in &page.entries {
            let fields = collections(self.code, &batch.object).unwrap_or_default();
            if let Some(field) = fields.iter().find(|field| field.id == Some(batch.id)) {
                self.check_entries(field, &batch.entries);
            }
        }
    }

    fn check_object(&mut self, object: &ExportedObject) {
        let code = self.code;
        let heads = collection_heads(object);
        let compare = |fields: &Fields| EntrySource::attach(Some(&heads), || compare_state(code, fields));
        let unreadable = |error: &StateError| {
            // The calls of an object that names other code as its reader wait for that code.
            if !needs_other_code(error) {
                self.add(error.field.as_deref().unwrap_or_default(), Misread::Unreadable(1));
            }
        };
        let Some(comparison) = without_unreadable(&object.fields, compare, unreadable) else { return };

        self.add_unread("", &comparison.losses);
        let find_random = || random_state_paths(code, &object.fields, &comparison.loaded);
        for path in EntrySource::attach(Some(&heads), find_random) {
            self.add(&path, Misread::Random);
        }
        if comparison.has_collections {
            for field in collections(code, object).unwrap_or_default() {
                self.check_entries(&field, &field.unconverted);
            }
        }

        // The forms have only those flattened fields that a new object writes.
        let history = self.history;
        let adds_field = comparison.loaded.keys().any(|name| !object.fields.contains_key(name) && !history.knows(name));
        let is_null = |name: &str| object.fields.get(name).is_some_and(|value| value == "null");
        for name in comparison.fit.hidden.iter().filter(|name| !history.knows(name) && !is_null(name)) {
            self.add(name, if adds_field { Misread::Unread } else { Misread::Unused });
        }
    }

    fn check_entries(&mut self, field: &CollectionField, entries: &[EntryChange]) {
        let path = format!("{}[]", field.name);
        for entry in entries {
            let json = entry.value.as_deref().unwrap_or_default();
            match guarded(|| field.compare(&entry.key, json)) {
                Ok(Ok(losses)) => self.add_unread(&path, &Vec::from_iter(losses)),
                Ok(Err(EntryFit::UnreadableKey(_) | EntryFit::UnreadableValue(_))) => {
                    self.add(&path, Misread::Unreadable(1));
                }
                Ok(Err(_)) | Err(_) => {}
            }
            for member in field.random_paths(json) {
                self.add(&format!("{path}{member}"), Misread::Random);
            }
        }
    }

    /// The other kinds of losses also occur in an unchanged type, such as one that trims its text.
    fn add_unread(&mut self, value: &str, losses: &[Loss]) {
        for loss in losses.iter().filter(|loss| loss.kind == LossKind::Unread) {
            self.add(&format!("{value}{}", loss.path), Misread::Unread);
        }
    }

    fn add(&mut self, json_path: &str, misread: Misread) {
        let Some(path) = self.locate(json_path, misread) else { return };
        if self.found.len() < MISREADS_MAX {
            let known = self.found.entry(path).or_insert(Misread::Unused);
            *known = match (*known, misread) {
                (Misread::Unreadable(earlier), Misread::Unreadable(count)) => Misread::Unreadable(earlier + count),
                _ => misread.max(*known),
            };
        }
    }

    /// Returns the path in the types, or `None` for a misread that the forms decide.
    ///
    /// A path in the JSON may contain the keys of maps, so only its first and last names count.
    fn locate(&self, json_path: &str, misread: Misread) -> Option<String> {
        let (field, member) = (field_of(json_path), member_of(json_path));
        let added = self.added.iter().find(|added| field_of(added) == field && member_of(added) == member);
        if misread == Misread::Random && added.is_some() {
            return added.cloned();
        }

        let places: Vec<_> = self.opaque.iter().filter(|place| field_of(place) == field).collect();
        let is_flattened = self.form.is_opaque && self.form.field(field).is_none();
        let place = match places[..] {
            [] if !is_flattened => return None,
            [place] => place.as_str(),
            _ => field,
        };
        let names_member = !matches!(misread, Misread::Unreadable(_)) && json_path != field;
        Some(if names_member { format!("{place}.{member}") } else { place.to_owned() })
    }
}
