//! Reads the start of the state of several objects, for lists.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_api::StatePreview;
use abide_macros::boxed;
use abide_model::id::{ObjectId, PartitionKey};
use abide_model::table::{Objects, States, fields_apart};
use abide_model::view::{RawView, ReadError, View as _};
use abide_sdk::host::is_record;
use futures_util::future::try_join_all;

use super::Inspection;
use crate::request::EngineError;

/// Maximum fields of a preview.
const FIELDS_MAX: usize = 6;
/// Bytes of a value that a preview shows.
const VALUE_BYTES_MAX: usize = 48;
/// A partition skips large states once it has read this many bytes of them, because it reads on the driver's thread.
const READ_BYTES_SOFT_MAX: usize = 1 << 20;

impl Inspection {
    /// Returns one preview for each of `keys`, in their order.
    #[boxed]
    pub async fn previews(&self, service: &str, keys: &[String]) -> Result<Vec<StatePreview>, EngineError> {
        let mut partitions = BTreeMap::<_, Vec<_>>::new();
        for key in keys {
            let object = ObjectId { service: service.to_owned(), key: key.clone() };
            partitions.entry(self.router.partition_of(PartitionKey::of(key))).or_default().push(object);
        }
        let mut reads = Vec::new();
        for (partition, objects) in partitions {
            reads.push(self.reader.inspect(partition, move |view| read_all(view, &objects)));
        }
        let found = try_join_all(reads).await?.concat();
        Ok(keys.iter().filter_map(|key| found.iter().find(|preview| preview.key == *key).cloned()).collect())
    }
}

fn read_all(view: &dyn RawView, objects: &[ObjectId]) -> Result<Vec<StatePreview>, ReadError> {
    let mut read_bytes = 0;
    objects.iter().map(|object| read(view, object, &mut read_bytes)).collect()
}

fn read(view: &dyn RawView, object: &ObjectId, read_bytes: &mut usize) -> Result<StatePreview, ReadError> {
    let mut preview = StatePreview { key: object.key.clone(), ..StatePreview::default() };
    let Some(row) = view.get::<Objects>(object)? else { return Ok(preview) };
    if let Some(fields) = row.fields_here()? {
        fields.into_iter().for_each(|(name, value)| add(&mut preview, name, &value));
    } else if *read_bytes >= READ_BYTES_SOFT_MAX {
        preview.fields_cut = true;
    } else {
        let (from, to) = fields_apart(object);
        view.scan_bytes::<States>(&from, &to, &mut |(_, name), field| {
            add(&mut preview, name, &field.value);
            *read_bytes += field.value.len();
            preview.fields_cut |= *read_bytes >= READ_BYTES_SOFT_MAX;
            if preview.fields_cut { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    Ok(preview)
}

fn add(preview: &mut StatePreview, name: String, value: &[u8]) {
    if preview.fields.len() == FIELDS_MAX {
        preview.fields_cut = true;
    } else if !is_record(&name) {
        preview.fields.insert(name, excerpt(value));
    }
}

fn excerpt(value: &[u8]) -> String {
    if value.starts_with(br#"{"$collection":"#) {
        return "(collection)".to_owned();
    }
    let start = &value[..value.len().min(VALUE_BYTES_MAX)];
    let text = start.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    if text.len() < value.len() { format!("{text}…") } else { text.to_owned() }
}
