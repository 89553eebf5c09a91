//! Merges the copies of each type into one named component, so that one handler's result fits another's argument.
//!
//! Most schemas name only their outermost type, so copies are recognized by their shape. Types with different declared
//! names stay apart.
//!
//! A reference that does not resolve within its schema allows any value.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value};

use super::COMPONENTS;
use super::dialect::for_each_child;
use super::extract::{ExtractedType, PayloadSide};
use super::names::{GeneratedNames, pascal_case};

/// Names that the code of openapi-python-client uses beside its models.
const RESERVED_NAMES: [&str; 6] = ["Any", "Client", "File", "Mapping", "Response", "Unset"];

pub(super) struct SharedTypes {
    pub(super) schemas: Map<String, Value>,
    /// The final reference of each extracted type.
    references: Vec<String>,
}

impl SharedTypes {
    pub(super) fn new(types: &[ExtractedType]) -> Self {
        let shapes = shapes(types);
        let mut order: Vec<_> = (0..types.len()).collect();
        order.sort_by_key(|&position| (types[position].label.is_derived, types[position].side));

        let mut shared = Self { schemas: Map::new(), references: vec![String::new(); types.len()] };
        let mut names = GeneratedNames::default();
        let mut by_shape = BTreeMap::<usize, Vec<usize>>::new();
        for position in order {
            let ExtractedType { schema, label, side } = &types[position];
            let named = by_shape.entry(shapes[position]).or_default();
            if let Some(&first) = named.iter().find(|&&it| label.is_derived || types[it].label.name == label.name) {
                shared.references[position] = shared.references[first].clone();
                continue;
            }
            named.push(position);
            let mut name = pascal_case(&label.name);
            if name.is_empty() || RESERVED_NAMES.contains(&name.as_str()) {
                name.push_str("Model");
            }
            // An argument may omit optional fields that a result always has.
            if *side == PayloadSide::Input && names.is_taken(&name) {
                name.push_str("Input");
            }
            let name = names.take(&name);
            shared.references[position] = format!("#{COMPONENTS}/{name}");
            shared.schemas.insert(name, schema.clone());
        }
        for schema in shared.schemas.values_mut() {
            replace_references(schema, &shared.references);
        }
        shared
    }

    /// Gives a result of `extract` its final references.
    pub(super) fn link(&self, mut schema: Value) -> Value {
        replace_references(&mut schema, &self.references);
        schema
    }

    /// Returns the component that a linked schema refers to, or else that schema.
    pub(super) fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        schema["$ref"].as_str().and_then(|path| self.schemas.get(path.rsplit('/').next()?)).unwrap_or(schema)
    }
}

/// Numbers the types, so that equal ones have the same number. All start as equal, and each round separates those that
/// differ. This also merges recursive types.
fn shapes(types: &[ExtractedType]) -> Vec<usize> {
    let mut shapes = vec![0; types.len()];
    loop {
        let mut numbers = HashMap::new();
        let number = |extracted: &ExtractedType| {
            let mut schema = extracted.schema.clone();
            remove_descriptions(&mut schema);
            replace_references(&mut schema, &shapes);
            let next = numbers.len();
            *numbers.entry(schema).or_insert(next)
        };
        let refined: Vec<_> = types.iter().map(number).collect();
        if refined == shapes {
            return shapes;
        }
        shapes = refined;
    }
}

fn remove_descriptions(schema: &mut Value) {
    if let Some(fields) = schema.as_object_mut() {
        fields.remove("description");
    }
    for_each_child(schema, |_, child| remove_descriptions(child));
}

/// Replaces the position in each reference with that element of `values`.
fn replace_references<T: Clone + Into<Value>>(schema: &mut Value, values: &[T]) {
    let replace = |reference: &mut Value| {
        if let Some(value) = reference.as_u64().and_then(|position| values.get(usize::try_from(position).ok()?)) {
            *reference = value.clone().into();
        }
    };
    if let Some(reference) = schema.get_mut("$ref") {
        replace(reference);
    }
    if let Some(Value::Object(mapping)) = schema.pointer_mut("/discriminator/mapping") {
        mapping.values_mut().for_each(replace);
    }
    for_each_child(schema, |_, child| replace_references(child, values));
}

#[cfg(test)]
mod tests;
