//! The tables `state_<Service>`, with a row per object and a column per field.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use abide_api::Role;
use abide_model::id::ObjectId;
use abide_model::table::{Fields, ObjectRow, Objects, Table as _};
use abide_model::view::RawView;
use abide_sdk::__private::macro_support::StateLayout;
use abide_sdk::service::Executable;
use abide_sql::{Cell, ColumnType, Scan, SqlColumn, Table};
use serde_json::Value;

use super::lookup::IndexLookup;
use super::objects::{read_indexed, selects_keys};
use super::{STATE_TAGS, fields};
use crate::source::{ScanResult, TableSource};

pub(super) const KEY_COLUMN: &str = "service_key";

/// The fields of a native object or workflow.
pub(crate) struct ObjectType {
    service: String,
    fields: Vec<(String, ColumnType)>,
    /// The values that a handler sees for fields that are not stored.
    defaults: Fields,
    layout: StateLayout,
    /// The fields that `migrate` fills if they are missing.
    derived: BTreeSet<String>,
}

impl ObjectType {
    pub(super) fn of(code: &dyn Executable) -> Self {
        let defaults = catch_unwind(AssertUnwindSafe(|| abide_sdk::__private::default_fields(code)));
        let defaults = defaults.ok().and_then(Result::ok).unwrap_or_default();
        let layout = catch_unwind(AssertUnwindSafe(|| code.instantiate(&Fields::new()).map(|object| object.layout())));
        let layout = layout.ok().and_then(Result::ok).unwrap_or(StateLayout::UNKNOWN);
        let mut fields: BTreeMap<_, _> =
            defaults.iter().map(|(name, json)| (name.clone(), type_of_value(json))).collect();
        let schema = code.state_schema();
        let described = schema.schema().and_then(|schema| schema["properties"].as_object()).into_iter().flatten();
        fields.extend(described.map(|(name, schema)| (name.clone(), type_of_schema(schema))));
        let derived = layout.derived_fields(&defaults);
        Self {
            service: code.descriptor().name.clone(),
            fields: fields.into_iter().collect(),
            defaults,
            layout,
            derived,
        }
    }

    pub(crate) fn table(self: &Arc<Self>, source: &Arc<TableSource>) -> Table {
        let mut columns = vec![SqlColumn::new(KEY_COLUMN, ColumnType::Text)];
        columns.extend(self.fields.iter().map(|(name, kind)| SqlColumn {
            name: if name == KEY_COLUMN { format!("{name}:1") } else { name.clone() },
            kind: *kind,
            missing_role: source.missing(Role::Read),
        }));
        let kind = Arc::clone(self);
        let source = Arc::clone(source);
        Table::new(format!("state_{}", self.service), columns, move |scan| kind.read(&source, scan))
    }

    fn read(&self, source: &TableSource, scan: &mut Scan) -> ScanResult {
        let lookups = self.lookups(source, scan);
        let visit = |scan: &mut Scan, view: &dyn RawView, object: ObjectId, row: ObjectRow| {
            self.push(scan, view, &object, &row)
        };
        if !lookups.is_empty() {
            return read_indexed(source, scan, &self.service, |_| Ok(&lookups), visit);
        }
        let ranges = source.object_ranges(scan, Objects::TAG, Some(vec![self.service.clone()]));
        source.read::<Objects>(scan, STATE_TAGS, ranges, visit)
    }

    /// Returns the indexes that suit the filters, the narrowest first.
    fn lookups(&self, source: &TableSource, scan: &Scan) -> Vec<IndexLookup> {
        if selects_keys(scan) {
            return Vec::new();
        }
        let own = source.engine.indexes().declared().iter().filter(|index| index.definition.service == self.service);
        let mut lookups: Vec<_> =
            own.filter_map(|index| IndexLookup::plan(&index.definition, &self.defaults, scan)).collect();
        lookups.sort_by_key(|lookup| Reverse(lookup.narrowness));
        lookups
    }

    fn push(&self, scan: &mut Scan, view: &dyn RawView, object: &ObjectId, row: &ObjectRow) -> ScanResult {
        let mut stored = Fields::new();
        let mut has_state = false;
        // Only user code could compute a converted value, so its cell is null.
        let mut unknown: BTreeSet<_> = self.derived.iter().collect();
        fields(scan, view, object, row, |scan, name, value| {
            has_state = true;
            unknown.extend(self.layout.doubted_defaults(&self.defaults, &name, &value));
            if name == KEY_COLUMN || scan.uses(&[&name]) {
                stored.insert(name, value);
            }
            Ok(())
        })?;
        if !has_state {
            return Ok(());
        }
        scan.push(&|index| match index.checked_sub(1).map(|field| &self.fields[field]) {
            None => (&object.key).into(),
            Some((name, kind)) => {
                let default = self.defaults.get(name).filter(|_| !unknown.contains(name));
                stored.get(name).or(default).and_then(|json| cell(json, *kind)).into()
            }
        })
    }
}

fn type_of_schema(schema: &Value) -> ColumnType {
    let types = schema["type"].as_array().map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
    let types: Vec<_> = types.iter().filter_map(Value::as_str).filter(|name| *name != "null").collect();
    match (types.as_slice(), schema["format"].as_str()) {
        (["integer"], Some("int128" | "uint128")) => ColumnType::Text,
        (["integer"], Some("uint64" | "uint")) => ColumnType::U64,
        (["integer"], _) => ColumnType::I64,
        (["number"], _) => ColumnType::F64,
        (["boolean"], _) => ColumnType::Bool,
        _ => ColumnType::Text,
    }
}

fn type_of_value(json: &[u8]) -> ColumnType {
    match serde_json::from_slice(json) {
        Ok(Value::Number(number)) if number.is_f64() => ColumnType::F64,
        Ok(Value::Number(_)) => ColumnType::I64,
        Ok(Value::Bool(_)) => ColumnType::Bool,
        _ => ColumnType::Text,
    }
}

/// Converts a stored value. In a text column, strings lose their quotes and other values stay JSON.
fn cell(json: &[u8], kind: ColumnType) -> Option<Cell<'_>> {
    let json = std::str::from_utf8(json).ok()?.trim();
    Some(match kind {
        ColumnType::Bool => Cell::Bool(json.parse().ok()?),
        ColumnType::I64 | ColumnType::U64 => Cell::Integer(json.parse().ok()?),
        ColumnType::F64 => Cell::Float(json.parse().ok()?),
        _ => serde_json::from_str::<Option<String>>(json).map_or(json.into(), Cell::from),
    })
}
