//! A sink in memory, for tests and the simulator.

use std::collections::BTreeMap;
use std::future::ready;

use abide_model::collection::CollectionId;
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::table::Fields;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::{BatchOutcome, FolderLineage, FolderTokens, Sink, SinkBatch, SinkError, key_digest};

#[derive(Default)]
pub struct MemorySink {
    contents: Mutex<SinkContents>,
    failure: Mutex<Option<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SinkContents {
    pub owner: Option<String>,
    pub tokens: FolderTokens,
    pub positions: BTreeMap<u32, String>,
    pub objects: BTreeMap<String, SinkRow<Fields>>,
    /// By object, collection and encoded key.
    pub entries: BTreeMap<(String, CollectionId, Bytes), SinkRow<Bytes>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkRow<T> {
    pub pass: i64,
    pub value: T,
}

impl MemorySink {
    /// Starts an outage with this error, or ends it.
    pub fn fail(&self, error: Option<&str>) {
        *self.failure.lock() = error.map(str::to_owned);
    }

    pub fn contents(&self) -> MutexGuard<'_, SinkContents> {
        self.contents.lock()
    }

    fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut SinkContents) -> Result<T, SinkError>,
    ) -> BoxFuture<'static, Result<T, SinkError>> {
        let failure = self.failure.lock().clone();
        Box::pin(ready(failure.map_or_else(|| call(&mut self.contents()), |text| Err(SinkError::Failed(text)))))
    }
}

impl Sink for MemorySink {
    fn describe(&self) -> String {
        "memory".to_owned()
    }

    fn admit<'a>(&'a self, lineage: &'a FolderLineage) -> BoxFuture<'a, Result<(), SinkError>> {
        self.call(|contents| {
            if contents.tokens.get(&lineage.folder).is_some_and(|stored| !lineage.tokens().contains(stored)) {
                return Err(SinkError::Copied);
            }
            contents.tokens.insert(lineage.folder.clone(), lineage.token);
            Ok(())
        })
    }

    fn position<'a>(
        &'a self,
        origin: &'a str,
        partition: PartitionId,
    ) -> BoxFuture<'a, Result<Option<String>, SinkError>> {
        self.call(|contents| match contents.owner.get_or_insert_with(|| origin.to_owned()) {
            owner if owner == origin => Ok(contents.positions.get(&partition.0).cloned()),
            owner => Err(SinkError::Foreign { owner: owner.clone() }),
        })
    }

    fn write<'a>(&'a self, batch: &'a SinkBatch) -> BoxFuture<'a, Result<BatchOutcome, SinkError>> {
        self.call(|contents| Ok(contents.apply(batch)))
    }

    fn reset<'a>(&'a self, origin: &'a str, tokens: &'a FolderTokens) -> BoxFuture<'a, Result<(), SinkError>> {
        self.call(|contents| {
            contents.owner = Some(origin.to_owned());
            contents.tokens.clone_from(tokens);
            contents.positions.clear();
            Ok(())
        })
    }
}

impl SinkContents {
    pub fn apply(&mut self, batch: &SinkBatch) -> BatchOutcome {
        if self.owner.as_ref() != Some(&batch.origin) || self.positions.get(&batch.partition) != batch.previous.as_ref()
        {
            return BatchOutcome::Conflict;
        }
        self.positions.insert(batch.partition, batch.next.clone());
        for removed in &batch.removed {
            self.remove(|key, _| key == removed);
        }
        if !batch.erased.is_empty() {
            self.remove(|key, _| batch.erased.contains(&key_digest(key)));
        }
        for cut in &batch.truncated {
            self.entries.retain(|(key, id, entry), _| *key != cut.key || *id != cut.collection || *entry >= cut.below);
        }
        let pass = batch.pass;
        for object in &batch.objects {
            self.objects.insert(object.key.clone(), SinkRow { pass, value: object.fields.clone() });
        }
        for entry in &batch.entries {
            let key = (entry.key.clone(), entry.collection, entry.encoded_key.clone());
            match entry.value.clone() {
                Some(value) => self.entries.insert(key, SinkRow { pass, value }),
                None => self.entries.remove(&key),
            };
        }
        if let Some(range) = &batch.sweep {
            self.remove(|key, written_by| written_by != pass && range.contains(&PartitionKey::of(key).0));
        }
        BatchOutcome::Committed
    }

    /// Removes the rows that `selects` accepts by their object's key and their pass.
    fn remove(&mut self, selects: impl Fn(&str, i64) -> bool) {
        self.objects.retain(|key, row| !selects(key, row.pass));
        self.entries.retain(|(key, ..), row| !selects(key, row.pass));
    }
}
