//! Computes the digest of a live object.

use abide_macros::boxed;
use abide_model::id::{ObjectId, PartitionKey};
use abide_model::image::{EntryPortion, ImageDigest, StateImage};
use abide_model::table::Objects;
use abide_model::view::{RawView, View as _};
use bytes::Bytes;

use super::Inspection;
use crate::request::EngineError;

impl Inspection {
    /// Returns the state of an object with its digest, or `None` if it changed between two portions of its entries.
    #[boxed]
    pub async fn digest(&self, object: ObjectId) -> Result<Option<(StateImage, String)>, EngineError> {
        let partition = self.router.partition_of(PartitionKey::of(&object.key));
        let id = object.clone();
        let read = move |view: &dyn RawView| StateImage::read(view, &id);
        let image = self.reader.inspect_state(partition, |other| *other == object, read).await?;
        let version = image.version;
        let mut digest = ImageDigest::new(&image);
        for collection in &image.collections {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let id = object.clone();
                let collection = collection.clone();
                let read = move |view: &dyn RawView| {
                    let is_unchanged = view.get::<Objects>(&id)?.is_some_and(|row| row.version() == version);
                    is_unchanged.then(|| EntryPortion::read(view, &id, &collection, &from)).transpose()
                };
                let portion = self.reader.inspect_state(partition, |other| *other == object, read).await?;
                let Some(portion) = portion else { return Ok(None) };
                digest.add(&portion);
                next = portion.next;
            }
        }
        Ok(Some((image, digest.finish())))
    }
}
