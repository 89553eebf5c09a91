//! Reports the indexes that hold values from before `migrate`.
//!
//! Each write of a type with `migrate` stores all fields and the record of readers, so the search needs no user code.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_api::input::quote;
use abide_api::{ProblemKind, ProblemRow, Severity};
use abide_model::erasure::KeySelection;
use abide_model::id::{ObjectId, PartitionId};
use abide_model::index::{IndexDefinition, IndexId};
use abide_model::table::{FieldsPlace, ObjectRow, Objects, States, Table as _, has_fields, inline_field};
use abide_model::view::{RawView, ReadError, RowKey, View as _};
use abide_sdk::__private::{READERS, StateLevel};
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::Overview;

/// Objects of each partition that one summary reads for an index.
const PAGE_OBJECTS_MAX: usize = 256;

/// The rows at which the next summary continues.
pub(super) type UnmigratedCursors = Arc<Mutex<BTreeMap<(IndexId, PartitionId), RowKey>>>;

struct UnmigratedPage {
    has_unmigrated: bool,
    /// The unmigrated object, so that it stays reported, or else the start of the next page.
    next: RowKey,
}

impl Overview {
    pub(super) async fn unmigrated_problems(&self) -> Vec<ProblemRow> {
        if StateLevel::of(self.router.cluster().wanted().cluster.features) < StateLevel::Level14 {
            return Vec::new();
        }
        let mut searches = Vec::new();
        for declared in self.indexes.declared() {
            if self.registry.get(&declared.definition.service).is_some_and(|code| code.has_migrate()) {
                searches.push(self.unmigrated_problem(&declared.definition));
            }
        }
        join_all(searches).await.into_iter().flatten().collect()
    }

    async fn unmigrated_problem(&self, index: &IndexDefinition) -> Option<ProblemRow> {
        let reads: Vec<_> =
            (0..self.router.partitions()).map(|number| self.finds_unmigrated(index, PartitionId(number))).collect();
        let risk = if index.is_unique { ", and other objects can take their values" } else { "" };
        join_all(reads).await.contains(&true).then(|| ProblemRow {
            kind: ProblemKind::Index,
            severity: Severity::Warning,
            name: format!("{}/{}", index.service, index.name),
            cause: format!("some objects are not migrated, so queries see them as they were before `migrate`{risk}"),
            action: Some(format!("abide state migrate {}", quote(&index.service))),
            service: Some(index.service.clone()),
            ..ProblemRow::default()
        })
    }

    async fn finds_unmigrated(&self, index: &IndexDefinition, partition: PartitionId) -> bool {
        let place = (index.id(), partition);
        let cursor = self.unmigrated.lock().get(&place).cloned();
        let index = index.clone();
        let read = self.inspect_briefly(partition, move |view| read_page(view, &index, cursor.as_ref()));
        let Some(page) = read.await else { return false };
        self.unmigrated.lock().insert(place, page.next);
        page.has_unmigrated
    }
}

fn read_page(
    view: &dyn RawView,
    index: &IndexDefinition,
    cursor: Option<&RowKey>,
) -> Result<UnmigratedPage, ReadError> {
    let (first, end) = KeySelection::prefix(&index.service, "").bounds::<Objects>();
    let mut objects = Vec::new();
    let mut next = first.clone();
    view.scan_bytes::<Objects>(cursor.unwrap_or(&first), &end, &mut |object, row| {
        if objects.len() == PAGE_OBJECTS_MAX {
            next = Objects::encode_key(&object);
            return ControlFlow::Break(());
        }
        objects.push((object, row));
        ControlFlow::Continue(())
    })?;
    for (object, row) in objects {
        for name in index.fields.iter().map(|field| field.name.as_str()).chain([READERS]) {
            if !stores(view, &object, &row, name)? && has_fields(view, &object, &row)? {
                return Ok(UnmigratedPage { has_unmigrated: true, next: Objects::encode_key(&object) });
            }
        }
    }
    Ok(UnmigratedPage { has_unmigrated: false, next })
}

fn stores(view: &dyn RawView, object: &ObjectId, row: &ObjectRow, field: &str) -> Result<bool, ReadError> {
    Ok(match &row.fields {
        Some(FieldsPlace::Here(inline)) => inline_field(inline, field)?.is_some(),
        _ => view.get_raw(&States::encode_key(&(object.clone(), field.to_owned())))?.is_some(),
    })
}
