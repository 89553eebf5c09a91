//! The part of JSON Schema that the OpenAPI documents use.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// A schema with the document that resolves its references. A missing schema allows every value.
#[derive(Clone, Copy)]
pub(super) struct Schema<'a> {
    document: &'a Value,
    pub(super) node: &'a Value,
}

impl<'a> Schema<'a> {
    pub(super) fn new(document: &'a Value, node: &'a Value) -> Self {
        match node["$ref"].as_str() {
            Some(reference) => Self::new(document, document.pointer(reference.trim_start_matches('#')).unwrap()),
            None => Self { document, node },
        }
    }

    pub(super) fn part(self, keyword: &str) -> Self {
        Self::new(self.document, &self.node[keyword])
    }

    pub(super) fn properties(self) -> BTreeMap<&'a str, Self> {
        let properties = self.node["properties"].as_object().into_iter().flatten();
        properties.map(|(name, node)| (name.as_str(), Self::new(self.document, node))).collect()
    }

    pub(super) fn required(self) -> BTreeSet<&'a str> {
        self.node["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
    }

    /// Returns the alternatives of an enum or an option.
    pub(super) fn variants(self) -> Vec<Self> {
        let nodes = ["oneOf", "anyOf"].into_iter().filter_map(|keyword| self.node[keyword].as_array()).flatten();
        nodes.map(|node| Self::new(self.document, node)).collect()
    }

    /// Returns the allowed JSON types, or an empty set if all are allowed.
    pub(super) fn types(self) -> BTreeSet<&'a str> {
        let mut types: BTreeSet<_> = match &self.node["type"] {
            Value::String(name) => [name.as_str()].into(),
            Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
            _ => self.variants().into_iter().flat_map(Self::types).collect(),
        };
        if types.contains("number") {
            types.insert("integer");
        }
        types
    }

    /// Returns the listed values, however the document spells them.
    pub(super) fn constants(self) -> Vec<&'a Value> {
        let own = self.node["enum"].as_array().into_iter().flatten().chain(self.node.get("const"));
        own.chain(self.variants().into_iter().flat_map(Self::constants)).collect()
    }

    /// Returns the constants that identify a variant, by JSON pointer.
    pub(super) fn tags(self) -> BTreeMap<String, &'a Value> {
        let properties = self.properties().into_iter().map(|(name, schema)| (format!("/{name}"), schema));
        let places = properties.chain([(String::new(), self)]);
        places.filter_map(|(place, schema)| Some((place, schema.node.get("const")?))).collect()
    }

    /// Returns the missing fields and wrong types of `value`. Later releases may add fields and variants.
    pub(super) fn faults(self, value: &Value, place: &str) -> Vec<String> {
        let types = self.types();
        if !types.is_empty() && !types.contains(type_of(value)) {
            return vec![format!("{place} has the type {}", type_of(value))];
        }
        let mut faults = Vec::new();
        for item in value.as_array().into_iter().flatten() {
            faults.extend(self.part("items").faults(item, &format!("{place}[]")));
        }
        if let Some(fields) = value.as_object() {
            let absent = self.required().into_iter().filter(|name| !fields.contains_key(*name));
            faults.extend(absent.map(|name| format!("{place}.{name} is absent")));
            let properties = self.properties();
            for (name, field) in fields {
                let schema = properties.get(name.as_str()).copied().unwrap_or(self.part("additionalProperties"));
                faults.extend(schema.faults(field, &format!("{place}.{name}")));
            }
        }
        let is_meant = |variant: &Self| {
            variant.types().contains(type_of(value))
                && variant.tags().iter().all(|(place, tag)| value.pointer(place) == Some(tag))
        };
        let variants = self.variants().into_iter().filter(is_meant);
        faults.extend(variants.map(|variant| variant.faults(value, place)).min_by_key(Vec::len).unwrap_or_default());
        faults
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
