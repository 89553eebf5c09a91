//! The tables `state_<Service>`, with a row per object and a column per field.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use abide_api::Role;
use abide_model::hold::CodeSite;
use abide_model::id::ObjectId;
use abide_model::table::{Fields, ObjectRow, Objects, Table as _};
use abide_model::view::RawView;
use abide_sdk::host::Executable;
use abide_sql::{Cell, ColumnType, Scan, SqlColumn, SqlErrorKind, Table};
use serde_json::Value;

use super::lookup::IndexLookup;
use super::objects::{read_indexed, selects_keys};
use super::{STATE_TAGS, fields};
use crate::source::{ScanResult, TableSource, unavailable};

pub(super) const KEY_COLUMN: &str = "service_key";
/// The handler that reports name for the code that a query runs. A hold on it stops no real handler.
const SQL_HANDLER: &str = "abide.sql";
/// Most objects that are loaded together, because a change of thread costs more than a load.
const BATCH_OBJECTS_MAX: usize = 64;
/// A batch ends once its fields have this many bytes.
const BATCH_BYTES_SOFT_MAX: usize = 1 << 20;

pub(super) fn code_site(service: &str) -> CodeSite<'_> {
    CodeSite { service, handler: SQL_HANDLER, ..CodeSite::default() }
}

/// The objects whose values only the type's code can compute, with their keys.
#[derive(Default)]
struct UnloadedObjects {
    objects: Vec<(String, Fields)>,
    bytes: usize,
}

/// The fields of a native object or workflow.
pub(crate) struct ObjectType {
    service: String,
    fields: Vec<(String, ColumnType)>,
    /// The values that a handler sees for fields that are not stored.
    defaults: Fields,
    code: Arc<dyn Executable>,
}

impl ObjectType {
    pub(super) fn of(code: Arc<dyn Executable>) -> Self {
        let defaults = catch_unwind(AssertUnwindSafe(|| abide_sdk::host::default_fields(&*code)));
        let defaults = defaults.ok().and_then(Result::ok).unwrap_or_default();
        let mut fields: BTreeMap<_, _> =
            defaults.iter().map(|(name, json)| (name.clone(), type_of_value(json))).collect();
        let schema = code.state_schema();
        let described = schema.schema().and_then(|schema| schema["properties"].as_object()).into_iter().flatten();
        fields.extend(described.map(|(name, schema)| (name.clone(), type_of_schema(schema))));
        Self { service: code.descriptor().name.clone(), fields: fields.into_iter().collect(), defaults, code }
    }

    pub(crate) fn table(self: &Arc<Self>, source: &Arc<TableSource>) -> Table {
        let mut columns = vec![SqlColumn::new(KEY_COLUMN, ColumnType::Text)];
        columns.extend(self.fields.iter().map(|(name, kind)| SqlColumn {
            name: if name == KEY_COLUMN { format!("{name}:1") } else { name.clone() },
            kind: *kind,
            missing_role: source.missing(Role::Read),
            conceal: None,
        }));
        let kind = Arc::clone(self);
        let source = Arc::clone(source);
        Table::new(format!("state_{}", self.service), columns, move |scan| kind.read(&source, scan))
    }

    fn read(&self, source: &TableSource, scan: &mut Scan) -> ScanResult {
        let lookups = self.lookups(source, scan);
        let mut batch = UnloadedObjects::default();
        let visit = |scan: &mut Scan, view: &dyn RawView, object: ObjectId, row: ObjectRow| {
            self.visit(scan, view, object, &row, &mut batch)?;
            let is_full = batch.objects.len() == BATCH_OBJECTS_MAX || batch.bytes >= BATCH_BYTES_SOFT_MAX;
            if is_full { self.push_loaded(source, scan, std::mem::take(&mut batch)) } else { Ok(()) }
        };
        if lookups.is_empty() {
            let ranges = source.object_ranges(scan, Objects::TAG, Some(vec![self.service.clone()]));
            source.read::<Objects>(scan, STATE_TAGS, ranges, visit)?;
        } else {
            read_indexed(source, scan, &self.service, |_| Ok(&lookups), visit)?;
        }
        self.push_loaded(source, scan, batch)
    }

    /// Returns the indexes that suit the filters, the narrowest first.
    fn lookups(&self, source: &TableSource, scan: &Scan) -> Vec<IndexLookup> {
        if selects_keys(scan) {
            return Vec::new();
        }
        let indexes = source.engine.indexes();
        let own =
            indexes.declared().iter().map(|index| &index.definition).filter(|index| index.service == self.service);
        let usable = own.filter_map(|index| {
            let lookup = IndexLookup::plan(index, &self.defaults, scan)?;
            (!source.runtime.block_on(indexes.may_be_unmigrated(index, source.freshness))).then_some(lookup)
        });
        let mut lookups: Vec<_> = usable.collect();
        lookups.sort_by_key(|lookup| Reverse(lookup.narrowness));
        lookups
    }

    /// Writes the row of an object, or adds the object to `batch` if a handler may see other fields than the stored ones.
    fn visit(
        &self,
        scan: &mut Scan,
        view: &dyn RawView,
        object: ObjectId,
        row: &ObjectRow,
        batch: &mut UnloadedObjects,
    ) -> ScanResult {
        let layout = self.code.state_layout();
        let mut stored = Fields::new();
        let mut bytes = 0;
        let mut count = 0;
        let mut known = 0;
        let mut has_alias = false;
        fields(scan, view, &object, row, |scan, name, value| {
            bytes += name.len() + value.len();
            count += 1;
            known += usize::from(self.defaults.contains_key(&name));
            has_alias |= layout.fields.iter().any(|field| field.aliases.contains(&name.as_str()));
            if name == KEY_COLUMN || scan.uses(&[&name]) {
                stored.insert(name, value);
            }
            Ok(())
        })?;
        if count == 0 {
            return Ok(());
        }
        // Another stored name may hold the value of a missing field.
        let may_differ = layout.converts() || has_alias || known < count.min(self.defaults.len());
        if !may_differ || scan.uses_only(&[KEY_COLUMN]) {
            return self.push(scan, &object.key, &stored, &self.defaults);
        }
        scan.check_size(bytes)?;
        let stored = abide_model::table::fields(view, &object, row).map_err(unavailable)?;
        batch.objects.push((object.key, stored));
        batch.bytes += bytes;
        Ok(())
    }

    /// Loads the objects on a watched thread, and writes their rows.
    fn push_loaded(&self, source: &TableSource, scan: &mut Scan, batch: UnloadedObjects) -> ScanResult {
        if batch.objects.is_empty() {
            return Ok(());
        }
        scan.pace()?;
        let code = Arc::clone(&self.code);
        let used: Vec<_> = self.defaults.keys().filter(|name| scan.uses(&[name.as_str()])).cloned().collect();
        let load = move |(key, stored): (String, Fields)| {
            let layout = code.state_layout();
            match layout.load_and_save(&*code, &stored) {
                Ok(loaded) => Ok((key, loaded)),
                Err(_) if layout.migrate.is_none() && used.iter().all(|name| stored.contains_key(name)) => {
                    Ok((key, stored))
                }
                Err(error) => Err(SqlErrorKind::Failed.because(format!(
                    "the object with the key {key:?} cannot be converted: {error}; the table `state` has its stored fields"
                ))),
            }
        };
        let load_all = move || Vec::from_iter(batch.objects.into_iter().map(load));
        let loaded =
            source.runtime.block_on(source.engine.validator().run_user_code(code_site(&self.service), load_all));
        let loaded =
            loaded.map_err(unavailable)?.ok_or_else(|| unavailable("the code that loads the objects panicked"))?;
        loaded.into_iter().try_for_each(|object| {
            let (key, fields) = object?;
            self.push(scan, &key, &fields, &Fields::new())
        })
    }

    fn push(&self, scan: &mut Scan, key: &str, values: &Fields, defaults: &Fields) -> ScanResult {
        scan.push(&|index| match index.checked_sub(1).map(|field| &self.fields[field]) {
            None => key.into(),
            Some((name, kind)) => values.get(name).or(defaults.get(name)).and_then(|json| cell(json, *kind)).into(),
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
