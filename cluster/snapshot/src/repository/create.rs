//! Making a snapshot.

use std::{error::Error, io, sync::Mutex, time::Duration};

use abide_model::access::without_session_key;
use abide_model::id::PartitionId;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use super::split::{PartSplitter, RowSource, Rows, SplitPart, UnchangedPart};
use super::{PARTS_HELD_MAX, REQUESTS_MAX, Repository, marks::MarkedParts};
use crate::{
    Manifest, PartDescriptor, PartHash, PartSizes, SnapshotError, SnapshotId, SnapshotMeta, StoreError,
    pointer::Pointer,
};

/// Maximum age at which an unreferenced part is reused. The grace of [`collect`](Repository::collect) must exceed this
/// plus the longest upload. Collectors before feature level 13 write no marks, and rely on this age alone.
pub const REUSE_AGE: Duration = Duration::from_mins(15);

/// Maximum attempts to move the pointer under contention. Each failure means that another writer completed a whole
/// snapshot.
const POINTER_ATTEMPTS_MAX: usize = 10;

/// Parts that wait between the thread that makes them and the tasks that send them.
const PARTS_QUEUED_MAX: usize = 1;

/// A snapshot that was stored and verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Created {
    pub manifest: Manifest,
    pub id: SnapshotId,
    pub uploaded_parts: u64,
    pub uploaded_bytes: u64,
    pub reused_parts: u64,
    /// The reused parts whose rows were not read.
    pub skipped_parts: u64,
    pub pointer: PointerMove,
}

/// An earlier snapshot of the same partition, and the changes since then.
pub struct BaseSnapshot {
    pub id: SnapshotId,
    /// Must return `true` if any row from the first key up to the second differs from the snapshot, also by its
    /// absence. `None` is the end of the key space.
    pub may_differ: Box<KeyRangeTest>,
}

type KeyRangeTest = dyn Fn(&[u8], Option<&[u8]>) -> bool + Send + Sync;

/// Whether a snapshot became the newest one of its partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PointerMove {
    Moved,
    /// A newer snapshot finished first and keeps the pointer.
    Kept(SnapshotId),
}

impl Repository {
    /// Creates a snapshot from rows in key order. It omits the session key of the meta group.
    ///
    /// A separate thread reads and compresses the rows, so the iterator may block. At most six parts are in memory. A
    /// failed or cancelled call leaves the previous snapshot in place, and its uploads are reused or collected.
    ///
    /// # Errors
    /// [`SnapshotError::Superseded`] if a newer snapshot exists. Also fails if the rows are invalid, the store fails or
    /// the upload does not verify.
    pub async fn create<I, E>(&self, meta: SnapshotMeta, rows: I) -> Result<Created, SnapshotError>
    where
        I: Iterator<Item = Result<(Bytes, Bytes), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.create_with_sizes(meta, rows, PartSizes::default()).await
    }

    /// Like [`create`](Self::create) with custom part sizes, for tests.
    pub async fn create_with_sizes<I, E>(
        &self,
        meta: SnapshotMeta,
        rows: I,
        sizes: PartSizes,
    ) -> Result<Created, SnapshotError>
    where
        I: Iterator<Item = Result<(Bytes, Bytes), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.write_snapshot(meta, read_once(rows), sizes, None, &[]).await
    }

    /// Like [`create`](Self::create), but takes the unchanged parts of `base` without reading their rows. `rows_from`
    /// returns the rows from a key on, including that key.
    ///
    /// It reads all rows unless `base` is the partition's newest snapshot. It also reads those of a part that is marked,
    /// missing or known to be damaged.
    pub async fn create_since<I, E>(
        &self,
        meta: SnapshotMeta,
        mut rows_from: impl FnMut(Bytes) -> I + Send + 'static,
        sizes: PartSizes,
        base: Option<BaseSnapshot>,
    ) -> Result<Created, SnapshotError>
    where
        I: Iterator<Item = Result<(Bytes, Bytes), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.write_snapshot(meta, Box::new(move |key| boxed(rows_from(key))), sizes, base, &[]).await
    }

    /// Like [`create`](Self::create), but the snapshots in `replaced` do not count as newer, whatever their index.
    ///
    /// They are deleted last, so an interrupted call loses no snapshot. Repeat such a call, because they still hide the
    /// new snapshot from readers.
    pub async fn create_replacing<I, E>(
        &self,
        meta: SnapshotMeta,
        rows: I,
        replaced: &[SnapshotId],
    ) -> Result<Created, SnapshotError>
    where
        I: Iterator<Item = Result<(Bytes, Bytes), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let created = self.write_snapshot(meta, read_once(rows), PartSizes::default(), None, replaced).await?;
        for id in replaced.iter().filter(|id| **id != created.id) {
            self.store.delete(&self.manifest_key(*id)).await?;
        }
        Ok(created)
    }

    async fn write_snapshot(
        &self,
        meta: SnapshotMeta,
        source: RowSource,
        sizes: PartSizes,
        base: Option<BaseSnapshot>,
        replaced: &[SnapshotId],
    ) -> Result<Created, SnapshotError> {
        let mut manifest = Manifest {
            cluster_id: self.cluster.cluster_id.clone(),
            partitions: self.cluster.partitions,
            meta,
            parts: Vec::new(),
        };
        manifest.check_new()?;
        let known = self.known_parts(&manifest, replaced).await?;
        let partition = manifest.meta.partition;
        let source = if partition == PartitionId::META { without_session_keys(source) } else { source };
        let unchanged = match base {
            Some(base) => self.unchanged_parts(partition, &base, &known).await?,
            None => Vec::new(),
        };
        let upload = self.upload(partition, PartSplitter::new(source, sizes, unchanged), &known).await?;
        manifest.parts = upload.parts;
        let (stored, checksum) = manifest.encode_checked()?;
        let id = manifest.id_with(&checksum);
        let key = self.manifest_key(id);
        match self.store.put_if_absent(&key, stored.clone()).await {
            // An earlier attempt may have written the manifest. The check below confirms that it is identical.
            Ok(_) | Err(StoreError::PreconditionFailed { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        if self.manifest(id).await? != manifest {
            let reason = "it is not the manifest that was written".into();
            return Err(SnapshotError::Damaged { object: key, reason });
        }
        if let Some(fault) = self.check_part_sizes(&manifest).await?.into_iter().next() {
            return Err(fault);
        }
        let pointer = self.move_pointer(id, checksum, replaced).await?;
        Ok(Created {
            id,
            manifest,
            uploaded_parts: upload.uploaded_parts,
            uploaded_bytes: upload.uploaded_bytes,
            reused_parts: upload.reused_parts,
            skipped_parts: upload.skipped_parts,
            pointer,
        })
    }

    /// Returns the parts that [`collect`](Self::collect) will keep during this creation.
    async fn known_parts(&self, new: &Manifest, replaced: &[SnapshotId]) -> Result<ReusableParts, SnapshotError> {
        let partition = new.meta.partition;
        let marked = self.list_marks(partition).await?;
        let mut known =
            ReusableParts { newest: None, parts: Vec::new(), hashes: Vec::new(), young_since_ms: 0, marked };
        let age = u64::try_from(REUSE_AGE.as_millis()).expect("REUSE_AGE fits a u64");
        known.young_since_ms = new.meta.created_at.0.saturating_sub(age);
        let newest = match self.pointer(partition).await? {
            Some((Ok(pointer), _)) => pointer.snapshot,
            // Without a pointer, only young parts are safe to reuse.
            None | Some((Err(_), _)) => return Ok(known),
        };
        if newest.index > new.meta.index && !replaced.contains(&newest) {
            return Err(SnapshotError::Superseded { index: new.meta.index, newest });
        }
        match self.manifest(newest).await {
            Ok(manifest) => {
                known.newest = Some(newest);
                known.hashes = manifest.parts.iter().map(|part| part.hash).collect();
                known.parts = manifest.parts;
            }
            Err(error) if error.is_about_snapshot() => {
                tracing::warn!(snapshot = %newest, %error, "cannot read the newest snapshot; uploading a full one");
            }
            Err(error) => return Err(error),
        }
        known.hashes.sort_unstable();
        Ok(known)
    }

    /// Returns the parts of `base` that the new snapshot can name without their rows, in key order.
    async fn unchanged_parts(
        &self,
        partition: PartitionId,
        base: &BaseSnapshot,
        known: &ReusableParts,
    ) -> Result<Vec<UnchangedPart>, SnapshotError> {
        // A collector may be about to mark the parts of any other snapshot.
        if known.newest != Some(base.id) {
            return Ok(Vec::new());
        }
        let mut candidates = Vec::new();
        for (position, part) in known.parts.iter().enumerate() {
            let until = known.parts.get(position + 1).map(|next| next.first_key.clone());
            let is_usable = !known.marked.contains_key(&part.hash) && !self.damaged.contains(partition, part.hash);
            if is_usable && !(base.may_differ)(&part.first_key, until.as_deref()) {
                candidates.push(UnchangedPart { descriptor: part.clone(), until });
            }
        }

        let checks = stream::iter(candidates).map(|part| async move {
            match self.check_part_size(partition, &part.descriptor).await {
                Ok(_) => Ok(Some(part)),
                Err(error) if error.is_about_snapshot() => Ok(None),
                Err(error) => Err(error),
            }
        });
        let stored: Vec<_> = checks.buffered(REQUESTS_MAX).try_collect().await?;
        Ok(stored.into_iter().flatten().collect())
    }

    /// Sends the parts that the store does not have.
    async fn upload(
        &self,
        partition: PartitionId,
        parts: PartSplitter,
        known: &ReusableParts,
    ) -> Result<UploadTotals, SnapshotError> {
        if self.on_calling_thread {
            return self.send(partition, stream::iter(parts), known).await;
        }
        let (sender, receiver) = mpsc::channel(PARTS_QUEUED_MAX);
        let builder = tokio::task::spawn_blocking(move || send_parts(parts, &sender));
        let parts = stream::unfold(receiver, |mut receiver| async { Some((receiver.recv().await?, receiver)) });
        let upload = self.send(partition, parts, known).await;
        // The receiver is gone by now, so the builder ends at its next part if it has not already.
        builder.await.map_err(|error| SnapshotError::Interrupted { reason: error.to_string() })?;
        upload
    }

    async fn send(
        &self,
        partition: PartitionId,
        parts: impl Stream<Item = Result<SplitPart, SnapshotError>>,
        known: &ReusableParts,
    ) -> Result<UploadTotals, SnapshotError> {
        let upload = Mutex::new(UploadTotals::default());
        let sent = parts.map(|part| async {
            let part = match part? {
                SplitPart::Read(part) => part.renamed_while(|hash| known.marked.contains_key(&hash)),
                SplitPart::Skipped(descriptor) => {
                    let mut upload = upload.lock().expect("the lock is not poisoned");
                    upload.reused_parts += 1;
                    upload.skipped_parts += 1;
                    return Ok(descriptor);
                }
            };
            let is_there = match self.check_part_size(partition, &part.descriptor).await {
                Ok(_) if self.damaged.contains(partition, part.descriptor.hash) => false,
                Ok(modified_ms) => known.has(part.descriptor.hash) || modified_ms >= known.young_since_ms,
                Err(error) if error.is_about_snapshot() => false,
                Err(error) => return Err(error),
            };
            if !is_there {
                self.store.put(&self.part_key(partition, part.descriptor.hash), part.bytes).await?;
                self.damaged.remove(partition, part.descriptor.hash);
            }
            let mut upload = upload.lock().expect("the lock is not poisoned");
            if is_there {
                upload.reused_parts += 1;
            } else {
                upload.uploaded_parts += 1;
                upload.uploaded_bytes += part.descriptor.stored_bytes;
            }
            Ok::<_, SnapshotError>(part.descriptor)
        });
        let descriptors: Result<Vec<PartDescriptor>, _> = sent.buffered(PARTS_HELD_MAX).try_collect().await;
        let mut upload = upload.into_inner().expect("the lock is not poisoned");
        upload.parts = descriptors?;
        Ok(upload)
    }

    /// Makes a verified snapshot the newest, unless there is a newer one.
    async fn move_pointer(
        &self,
        id: SnapshotId,
        checksum: [u8; 32],
        replaced: &[SnapshotId],
    ) -> Result<PointerMove, SnapshotError> {
        let key = self.pointer_key(id.partition);
        let new = Pointer { cluster_id: self.cluster.cluster_id.clone(), snapshot: id, checksum };
        for _ in 0..POINTER_ATTEMPTS_MAX {
            let result = match self.pointer(id.partition).await? {
                None => self.store.put_if_absent(&key, new.encode()).await,
                Some((Ok(found), _)) if found == new => return Ok(PointerMove::Moved),
                Some((Ok(found), _)) if found.snapshot.index > id.index && !replaced.contains(&found.snapshot) => {
                    return Ok(PointerMove::Kept(found.snapshot));
                }
                Some((Ok(_), Some(tag))) => self.store.put_if_match(&key, new.encode(), &tag).await,
                Some((Err(error), Some(tag))) => {
                    // The pointer's old target is unknown, so find the newest snapshot from the manifests.
                    let newest = self.list(id.partition).await?.into_iter().map(|listed| listed.id);
                    for newer in newest.take_while(|newest| newest.index > id.index) {
                        if replaced.contains(&newer) {
                            continue;
                        }
                        match self.manifest(newer).await {
                            Ok(_) => return Ok(PointerMove::Kept(newer)),
                            Err(error) if error.is_about_snapshot() => {}
                            Err(error) => return Err(error),
                        }
                    }
                    tracing::warn!(snapshot = %id, %error, "a damaged pointer is replaced");
                    self.store.put_if_match(&key, new.encode(), &tag).await
                }
                Some((Err(error), None)) => return Err(error),
                Some((Ok(_), None)) => unreachable!("a pointer that was read has a version"),
            };
            match result {
                Ok(_) => return Ok(PointerMove::Moved),
                // Another writer moved the pointer, or this write succeeded and its response was lost.
                Err(StoreError::PreconditionFailed { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let reason = format!("other writers changed it {POINTER_ATTEMPTS_MAX} times in a row");
        Err(StoreError::Unavailable { action: "move", key, reason }.into())
    }
}

/// The stored parts that are safe to reuse.
struct ReusableParts {
    /// The newest snapshot, if its manifest is readable.
    newest: Option<SnapshotId>,
    /// Its parts, in key order.
    parts: Vec<PartDescriptor>,
    /// Their names, sorted.
    hashes: Vec<PartHash>,
    young_since_ms: u64,
    /// The names that a collector may delete at any time.
    marked: MarkedParts,
}

impl ReusableParts {
    fn has(&self, hash: PartHash) -> bool {
        self.hashes.binary_search(&hash).is_ok()
    }
}

#[derive(Default)]
struct UploadTotals {
    parts: Vec<PartDescriptor>,
    uploaded_parts: u64,
    uploaded_bytes: u64,
    reused_parts: u64,
    skipped_parts: u64,
}

fn boxed<I, E>(rows: I) -> Rows
where
    I: Iterator<Item = Result<(Bytes, Bytes), E>> + Send + 'static,
    E: Into<Box<dyn Error + Send + Sync>>,
{
    Box::new(rows.map(|row| row.map_err(io::Error::other)))
}

/// Returns the source for a snapshot without a base.
fn read_once<I, E>(rows: I) -> RowSource
where
    I: Iterator<Item = Result<(Bytes, Bytes), E>> + Send + 'static,
    E: Into<Box<dyn Error + Send + Sync>>,
{
    let mut rows = Some(boxed(rows));
    Box::new(move |_| rows.take().expect("only a snapshot with a base seeks"))
}

fn without_session_keys(mut source: RowSource) -> RowSource {
    Box::new(move |from| {
        Box::new(source(from).map(|row| {
            let (key, value) = row?;
            let value = without_session_key(&key, value).map_err(io::Error::other)?;
            Ok((key, value))
        }))
    })
}

/// Sends parts until they run out or the receiver is dropped.
fn send_parts(parts: PartSplitter, sender: &mpsc::Sender<Result<SplitPart, SnapshotError>>) {
    for part in parts {
        if sender.blocking_send(part).is_err() {
            return;
        }
    }
}
