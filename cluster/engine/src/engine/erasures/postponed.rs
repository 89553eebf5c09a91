//! Ends the postponed transactions with a later part on the keys, before an operator's erasure starts.
//!
//! The erasure may reach their first partition last. A try in between would write its old argument to an erased key.
//!
//! The counts of the erasure omit these transactions.

use std::collections::BTreeMap;

use abide_model::erasure::{ErasureCommand, KeySelection};
use abide_model::id::PartitionId;
use abide_model::table::{Failures, ResultKeys, Table as _, TransactionLines};
use abide_model::view::{RawView, ReadError, RowKey, View as _};
use bytes::Bytes;
use futures_util::future::try_join_all;

use super::Erasures;
use crate::request::EngineError;

/// Maximum rows of one read, and transactions of one command.
const PAGE_ROWS_MAX: usize = 256;

/// Binary ids of transactions, by the partition of their first part.
type PostponedIds = BTreeMap<PartitionId, Vec<Bytes>>;

#[derive(Default)]
struct PostponedPage {
    ids: Vec<Bytes>,
    next: Option<RowKey>,
}

impl Erasures {
    pub(super) async fn find_postponed(&self, keys: &KeySelection) -> Result<PostponedIds, EngineError> {
        let reads: Vec<_> = self.partitions().map(|partition| self.postponed_in(partition, keys)).collect();
        let found = try_join_all(reads).await?;
        Ok(self.partitions().zip(found).filter(|(_, ids)| !ids.is_empty()).collect())
    }

    async fn postponed_in(&self, partition: PartitionId, keys: &KeySelection) -> Result<Vec<Bytes>, EngineError> {
        let (first, end) = keys.bounds::<ResultKeys>();
        let mut ids = Vec::new();
        let mut next = Some(first);
        while let Some(from) = next {
            let to = end.clone();
            let page = self.reader.inspect(partition, move |view| read_page(view, &from, &to)).await?;
            ids.extend(page.ids);
            next = page.next;
        }
        Ok(ids)
    }

    pub(super) async fn erase_postponed(&self, postponed: PostponedIds) -> Result<(), EngineError> {
        for (partition, ids) in postponed {
            for page in ids.chunks(PAGE_ROWS_MAX) {
                self.propose(partition, ErasureCommand { postponed: page.to_vec(), ..ErasureCommand::default() })
                    .await?;
            }
        }
        // A try may have sent its next part meanwhile.
        self.deliver_messages().await
    }
}

/// Of the ids in [`ResultKeys`], only postponed transactions have a row in [`Failures`] or [`TransactionLines`].
fn read_page(view: &dyn RawView, from: &[u8], to: &[u8]) -> Result<PostponedPage, ReadError> {
    let mut page = PostponedPage::default();
    if !view.has_rows::<Failures>()? && !view.has_rows::<TransactionLines>()? {
        return Ok(page);
    }
    let listed = view.page::<ResultKeys>(from, to, PAGE_ROWS_MAX + 1)?;
    page.next = listed.get(PAGE_ROWS_MAX).map(|(key, _)| ResultKeys::encode_key(key));
    for ((_, id), _) in listed.into_iter().take(PAGE_ROWS_MAX) {
        if view.get_raw(&Failures::encode_key(&id))?.is_some() || view.get::<TransactionLines>(&id)?.is_some() {
            page.ids.push(Bytes::copy_from_slice(&id.to_bytes()));
        }
    }
    Ok(page)
}
