//! Computes the digest of a live object.

use std::ops::ControlFlow;

use abide_macros::boxed;
use abide_model::id::{ObjectId, PartitionKey};
use abide_model::image::{EntryChunk, ImageDigest, StateImage};
use abide_model::table::{ActiveErasures, Objects, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use bytes::Bytes;

use super::Inspection;
use crate::request::EngineError;

impl Inspection {
    /// Returns the state of an object with its digest. Returns `None` if its key is being erased, or if it changed
    /// between two chunks of its entries.
    #[boxed]
    pub async fn digest(&self, object: ObjectId) -> Result<Option<(StateImage, String)>, EngineError> {
        let partition = self.router.partition_of(PartitionKey::of(&object.key));
        let id = object.clone();
        let read = move |view: &dyn RawView| read_unless_erased(view, &id);
        let image = self.reader.inspect_state(partition, |other| *other == object, read).await?;
        let Some(image) = image else { return Ok(None) };
        let version = image.version;
        let mut digest = ImageDigest::new(&image);
        for collection in &image.collections {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let id = object.clone();
                let collection = collection.clone();
                let read = move |view: &dyn RawView| {
                    let is_unchanged = view.get::<Objects>(&id)?.is_some_and(|row| row.version() == version);
                    is_unchanged.then(|| EntryChunk::read(view, &id, &collection, &from)).transpose()
                };
                let chunk = self.reader.inspect_state(partition, |other| *other == object, read).await?;
                let Some(chunk) = chunk else { return Ok(None) };
                digest.add(&chunk);
                next = chunk.next;
            }
        }
        Ok(Some((image, digest.finish())))
    }
}

/// An absent object has no version, so its restore notices only the erasures that begin after this read.
fn read_unless_erased(view: &dyn RawView, object: &ObjectId) -> Result<Option<StateImage>, ReadError> {
    let (from, to) = ActiveErasures::whole();
    let mut is_erased = false;
    view.scan_bytes::<ActiveErasures>(&from, &to, &mut |_, row| {
        is_erased = row.erasure.keys.contains(&object.service, &object.key);
        if is_erased { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    (!is_erased).then(|| StateImage::read(view, object)).transpose()
}

#[cfg(test)]
mod tests {
    use abide_model::erasure::{ActiveErasureRow, KeySelection};
    use abide_model::testing::MemoryView;

    use super::*;

    #[test]
    fn absent_object_under_an_unfinished_erasure_has_no_image() {
        let mut row = ActiveErasureRow::default();
        row.erasure.keys = KeySelection::prefix("S", "a");
        let mut view = MemoryView::default();
        view.put::<ActiveErasures>(&1, &row);
        let read = |key: &str| read_unless_erased(&view, &ObjectId { service: "S".into(), key: key.into() }).unwrap();
        assert_eq!([read("ada"), read("bob")], [None, Some(StateImage::default())]);
    }
}
