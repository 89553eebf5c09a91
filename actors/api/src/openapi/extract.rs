//! Splits the self-contained schemas of handlers into types. Until `components` names them, a reference is the
//! position of its type in the list.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::dialect::{self, SchemaSlot};
use super::names::pascal_case;

/// Keywords that only have a meaning in the original schema.
const LOCAL_KEYWORDS: [&str; 6] = ["$anchor", "$defs", "$id", "$schema", "definitions", "title"];
/// Keywords that describe one use of a type, such as a field.
const USE_KEYWORDS: [&str; 5] = ["default", "deprecated", "description", "readOnly", "writeOnly"];
/// Maximum length of a chain of bare references. A longer one counts as a cycle.
const ALIASES_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PayloadSide {
    Output,
    Input,
}

#[derive(Clone)]
pub(super) struct TypeLabel {
    pub(super) name: String,
    /// Whether the name describes the type's position, because its schema has none.
    pub(super) is_derived: bool,
}

impl TypeLabel {
    fn declared(name: &str) -> Option<Self> {
        let is_usable = pascal_case(name).starts_with(|c: char| c.is_ascii_alphabetic());
        is_usable.then(|| Self { name: name.to_owned(), is_derived: false })
    }

    /// Returns the type in one of schemars' names for containers, such as `Array_of_Order`.
    fn content(&self, prefixes: &[&str]) -> Option<Self> {
        let name = prefixes.iter().find_map(|prefix| self.name.strip_prefix(prefix))?;
        Some(Self { name: name.to_owned(), is_derived: self.is_derived })
    }

    fn child(&self, slot: SchemaSlot<'_>, child: &Value) -> Self {
        let derived = |part: &str| Self { name: format!("{} {part}", self.name), is_derived: true };
        match slot {
            SchemaSlot::Property(name) => derived(name),
            SchemaSlot::Keyword(union @ ("anyOf" | "oneOf")) => self.content(&["Nullable_"]).unwrap_or_else(|| {
                let mut properties = child["properties"].as_object().into_iter().flatten();
                let tag = properties.find_map(|(_, field)| field["const"].as_str());
                // Most uses of `anyOf` only add `null`.
                derived(tag.unwrap_or(if union == "oneOf" { "variant" } else { "" }))
            }),
            SchemaSlot::Keyword(_) => {
                self.content(&["Array_of_", "Set_of_", "Map_of_"]).unwrap_or_else(|| derived("item"))
            }
        }
    }
}

pub(super) struct ExtractedType {
    pub(super) schema: Value,
    pub(super) label: TypeLabel,
    pub(super) side: PayloadSide,
}

/// Moves the objects, enums and definitions of `root` to `types`, and returns the rest.
pub(super) fn extract(root: &Value, handler: &str, side: PayloadSide, types: &mut Vec<ExtractedType>) -> Value {
    let name = format!("{handler} {}", if side == PayloadSide::Input { "input" } else { "output" });
    let label = root["title"].as_str().and_then(TypeLabel::declared).unwrap_or(TypeLabel { name, is_derived: true });
    let mut extractor = TypeExtractor { root, side, types, targets: BTreeMap::new(), pending: Vec::new() };
    let mut schema = root.clone();
    dialect::respell(&mut schema);
    extractor.replace(&mut schema, &label);
    // Recursion could exhaust the stack, because references form chains of any length.
    while let Some(position) = extractor.pending.pop() {
        let mut target = extractor.types[position].schema.take();
        let label = extractor.types[position].label.clone();
        dialect::respell(&mut target);
        extractor.replace_parts(&mut target, &label);
        extractor.types[position].schema = target;
    }
    schema
}

struct TypeExtractor<'a> {
    root: &'a Value,
    side: PayloadSide,
    types: &'a mut Vec<ExtractedType>,
    /// The positions of the types that the original references name.
    targets: BTreeMap<String, usize>,
    /// The targets that still have their original references.
    pending: Vec<usize>,
}

impl TypeExtractor<'_> {
    /// Replaces an object or enum with a reference, and otherwise the types inside `schema`.
    fn replace(&mut self, schema: &mut Value, label: &TypeLabel) {
        let is_type = dialect::includes(&schema["type"], "object")
            || ["properties", "enum", "oneOf"].iter().any(|keyword| schema.get(keyword).is_some());
        if !is_type {
            return self.replace_parts(schema, label);
        }
        // Some libraries give every field a title, which names no type.
        let title = schema["title"].as_str().filter(|_| schema.get("properties").is_some());
        let label = title.and_then(TypeLabel::declared).unwrap_or_else(|| label.clone());
        let label = label.content(&["Nullable_"]).unwrap_or(label);
        self.replace_parts(schema, &label);

        let mut extracted = schema.take();
        *schema = json!({ "$ref": self.types.len() });
        if remove_null(&mut extracted) {
            *schema = json!({ "anyOf": [schema.take(), { "type": "null" }] });
        }
        for keyword in USE_KEYWORDS.into_iter().filter(|keyword| label.is_derived || *keyword != "description") {
            if let Some(value) = extracted.as_object_mut().and_then(|fields| fields.remove(keyword)) {
                schema[keyword] = value;
            }
        }
        self.types.push(ExtractedType { schema: extracted, label, side: self.side });
    }

    fn replace_parts(&mut self, schema: &mut Value, label: &TypeLabel) {
        let Some(fields) = schema.as_object_mut() else { return };
        fields.retain(|keyword, _| !LOCAL_KEYWORDS.contains(&keyword.as_str()));
        // A reference without a target allows any value, because generators would refuse the whole document.
        if let Some(position) = fields.remove("$ref").and_then(|reference| self.target(&reference, label)) {
            fields.insert("$ref".into(), position.into());
        }
        if let Some(mapped) = fields.remove("discriminator").and_then(|original| self.discriminator(original, label)) {
            fields.insert("discriminator".into(), mapped);
        }
        dialect::for_each_child(schema, |slot, child| {
            let label = label.child(slot, child);
            self.replace(child, &label);
        });
    }

    /// Returns `None` without a complete mapping, because generators would take the names of components as tags.
    fn discriminator(&mut self, mut discriminator: Value, label: &TypeLabel) -> Option<Value> {
        for reference in discriminator.get_mut("mapping")?.as_object_mut()?.values_mut() {
            *reference = self.target(reference, label)?.into();
        }
        Some(discriminator)
    }

    /// Returns the position of the type that an original reference names.
    fn target(&mut self, reference: &Value, user: &TypeLabel) -> Option<usize> {
        let root = self.root;
        let aliases = std::iter::successors(reference.as_str(), |reference| alias(resolve(root, reference)?));
        let reference = aliases.take(ALIASES_MAX).last()?;
        if let Some(position) = self.targets.get(reference) {
            return Some(*position);
        }
        let schema = resolve(root, reference).filter(|schema| alias(schema).is_none())?;
        let key = ["#/$defs/", "#/definitions/"].iter().find_map(|prefix| reference.strip_prefix(prefix));
        let key = key.map(|key| percent_decode_str(key).decode_utf8_lossy());
        let name = key.as_deref().or(schema["title"].as_str());
        let label = name.and_then(TypeLabel::declared).unwrap_or_else(|| user.clone());
        let position = self.types.len();
        self.types.push(ExtractedType { schema: schema.clone(), label, side: self.side });
        self.targets.insert(reference.to_owned(), position);
        self.pending.push(position);
        Some(position)
    }
}

/// Returns the reference of a schema that adds nothing to it.
fn alias(schema: &Value) -> Option<&str> {
    let is_bare =
        |keyword: &str| keyword == "$ref" || LOCAL_KEYWORDS.contains(&keyword) || USE_KEYWORDS.contains(&keyword);
    if schema.as_object()?.keys().all(|keyword| is_bare(keyword)) { schema["$ref"].as_str() } else { None }
}

fn resolve<'a>(root: &'a Value, reference: &str) -> Option<&'a Value> {
    let fragment = percent_decode_str(reference.strip_prefix('#')?).decode_utf8().ok()?;
    let found = root.pointer(&fragment).or_else(|| find(root, "$anchor", &fragment));
    found.or_else(|| find(root, "$id", reference)).filter(|schema| schema.is_object() || schema.is_boolean())
}

fn find<'a>(value: &'a Value, keyword: &str, name: &str) -> Option<&'a Value> {
    match value {
        _ if value[keyword] == name => Some(value),
        Value::Object(fields) => fields.values().find_map(|field| find(field, keyword, name)),
        Value::Array(items) => items.iter().find_map(|item| find(item, keyword, name)),
        _ => None,
    }
}

/// Turns the schema of an `Option<T>` into that of `T`. Returns whether it was one.
fn remove_null(schema: &mut Value) -> bool {
    let inner = match schema["type"].as_array().map(Vec::as_slice) {
        Some([inner, null] | [null, inner]) if null == "null" => inner.clone(),
        _ => return false,
    };
    schema["type"] = inner;
    if let Some(Value::Array(values)) = schema.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    true
}
