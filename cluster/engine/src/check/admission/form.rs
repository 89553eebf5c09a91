//! Describes the stored state of one type.

use std::collections::BTreeSet;

use abide_model::table::TypeHistoryRow;
use abide_sdk::host::Executable;
use abide_sdk::host::outline::{Member, Shape, ValueType};
use abide_sdk::service::Fields;
use serde::{Deserialize, Serialize};

use crate::check::rollback::shapes::{Root, differences};

/// The size limit of a form's JSON, in bytes. Of a larger one, only the names of the fields are kept.
pub(super) const FORM_BYTES_MAX: usize = TypeHistoryRow::JSON_BYTES_MAX / 4;

/// The way in which one build stores the state of a type. The meta group keeps it as JSON, so it must stay readable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredForm {
    pub(super) fields: Vec<Member>,
    /// Whether unknown fields are an error.
    is_strict: bool,
    pub(super) has_migrate: bool,
    /// Whether the struct may read further names, as with `flatten`.
    pub(super) is_opaque: bool,
    /// The fields that a conversion such as `#[serde(from)]` reads, but does not write.
    inputs: BTreeSet<String>,
    pub(super) removed: BTreeSet<String>,
    /// The declared fields that a new object does not write, as with `skip_serializing`.
    pub(super) unwritten: BTreeSet<String>,
}

impl StoredForm {
    /// Runs the type's `Deserialize` and `Default`.
    pub(super) fn of(code: &dyn Executable) -> Self {
        let layout = code.state_layout();
        let state = code.outline().and_then(|outline| outline.state);
        let defaults = layout.reload.and_then(|_| layout.load_and_save(code, &Fields::new()).ok());
        let (fields, is_strict, is_opaque) = match state.map(|state| state.recoverable_shape(None)) {
            Some(Shape::Struct { members, is_strict }) => (members, is_strict, false),
            _ => (named_fields(code, state, defaults.as_ref()), false, !layout.is_complete),
        };

        let is_unwritten = |name: &str| defaults.as_ref().is_some_and(|defaults| !defaults.contains_key(name));
        let declared = layout.fields.iter().map(|field| field.name);
        let unwritten = declared.filter(|name| is_unwritten(name)).map(str::to_owned).collect();
        let is_converted = layout.fields.is_empty();
        let inputs = fields.iter().filter(|field| is_converted && field.names.iter().all(|name| is_unwritten(name)));
        let inputs = inputs.flat_map(|field| field.names.clone()).collect();
        let mut form = Self {
            fields,
            is_strict,
            has_migrate: layout.migrate.is_some(),
            is_opaque,
            inputs,
            removed: layout.removed.iter().copied().map(str::to_owned).collect(),
            unwritten,
        };
        if serde_json::to_vec(&form).expect("a form is JSON").len() > FORM_BYTES_MAX {
            form.fields.iter_mut().for_each(|field| field.shape = Shape::Opaque);
        }
        form
    }

    pub(super) fn read_shape(&self) -> Shape {
        Shape::Struct { members: self.fields.clone(), is_strict: self.is_strict }
    }

    pub(super) fn written_shape(&self) -> Shape {
        let written = self.fields.iter().filter(|field| !field.names.iter().any(|name| self.inputs.contains(name)));
        Shape::Struct { members: written.cloned().collect(), is_strict: self.is_strict }
    }

    /// Returns the forms that the aliases of this one stand for. Each has one name per member.
    pub(super) fn aliased_forms(&self) -> Vec<Self> {
        let aliased = aliased_members(&self.fields).into_iter();
        aliased.map(|fields| Self { fields, has_migrate: false, ..self.clone() }).collect()
    }

    /// Returns whether the type can change while its form stays the same.
    pub(super) fn hides_structure(&self) -> bool {
        self.is_opaque || !self.opaque_paths().is_empty()
    }

    pub(super) fn opaque_paths(&self) -> BTreeSet<String> {
        opaque_paths(&self.read_shape())
    }

    /// Returns the field that has `name` as its name or alias.
    pub(super) fn field(&self, name: &str) -> Option<&Member> {
        self.fields.iter().find(|field| field.names.iter().any(|known| known == name))
    }
}

/// Returns the paths of the types in `state` that hide their structure. Only they differ from themselves.
pub(super) fn opaque_paths(state: &Shape) -> BTreeSet<String> {
    differences(Root::State, "", state, state).into_iter().map(|found| found.path).collect()
}

/// Returns the variants of `members` that their aliases stand for. Each has one name per member.
pub(super) fn aliased_members(members: &[Member]) -> Vec<Vec<Member>> {
    let mut variants = Vec::new();
    for position in 0.. {
        let mut variant = members.to_vec();
        if !keep_name(&mut variant, position) {
            break;
        }
        variants.push(variant);
    }
    variants
}

/// Gives each member with aliases only its name at `position`, or its last one. Returns whether any has that position.
fn keep_name(members: &mut [Member], position: usize) -> bool {
    let mut is_found = false;
    for member in members {
        if member.names.len() > 1 {
            is_found |= position < member.names.len();
            let name = member.names[position.min(member.names.len() - 1)].clone();
            member.written = Some(name.clone());
            member.names = vec![name];
        }
        is_found |= keep_name_inside(&mut member.shape, position);
    }
    is_found
}

fn keep_name_inside(shape: &mut Shape, position: usize) -> bool {
    match shape {
        Shape::Struct { members, .. } | Shape::Enum(members) => keep_name(members, position),
        Shape::Option(inner) | Shape::List(inner) | Shape::DurableLog(inner) => keep_name_inside(inner, position),
        Shape::Map(key, value) | Shape::DurableMap(key, value) => {
            keep_name_inside(key, position) | keep_name_inside(value, position)
        }
        Shape::Tuple(elements) => elements.iter_mut().fold(false, |found, it| found | keep_name_inside(it, position)),
        _ => false,
    }
}

/// Returns the fields of a struct that hides its structure. Its attributes and its default still show their names.
fn named_fields(code: &dyn Executable, state: Option<ValueType>, defaults: Option<&Fields>) -> Vec<Member> {
    let mut fields = Vec::new();
    for field in code.state_layout().fields {
        fields.push(Member {
            names: [field.name].iter().chain(field.aliases).copied().map(str::to_owned).collect(),
            written: Some(field.name.to_owned()),
            is_required: false,
            shape: state.map_or(Shape::Opaque, |state| state.recoverable_shape(Some(field.name))),
        });
    }
    for name in defaults.into_iter().flat_map(Fields::keys) {
        if !fields.iter().any(|field| field.names.contains(name)) {
            let names = vec![name.clone()];
            fields.push(Member { names, written: Some(name.clone()), is_required: false, shape: Shape::Opaque });
        }
    }
    fields
}
