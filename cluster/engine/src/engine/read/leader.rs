//! Reads a partition at its leader, which may be this node, and retries after a failover.

use std::ops::ControlFlow;
use std::time::Duration;

use abide_host::Refusal;
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{Results, Table};
use abide_model::view::{KeyedRows, RawView, ReadError, View as _};
use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::{PartitionReader, READ_TIMEOUT};
use crate::cluster::Route;
use crate::cluster::wire::{PeerRequest, PeerResponse, Row, Rows, RowsFound};

const ROWS_MAX: u32 = 2_000;
/// A response ends after the row that reaches this size.
const ROW_BYTES_SOFT_MAX: usize = 4 << 20;

/// A read that a leader on another node can serve.
pub(in crate::engine) trait LeaderRead: Clone + Send + Sync + 'static {
    type Output;
    /// Time that the other node may take to answer.
    const TIMEOUT: Duration;
    const REQUEST: fn(Self) -> PeerRequest;

    fn output(response: PeerResponse) -> Option<Self::Output>;
}

impl LeaderRead for Rows {
    type Output = RowsFound;
    const TIMEOUT: Duration = READ_TIMEOUT;
    const REQUEST: fn(Self) -> PeerRequest = PeerRequest::Rows;

    fn output(response: PeerResponse) -> Option<RowsFound> {
        if let PeerResponse::Rows(found) = response { Some(found) } else { None }
    }
}

impl PartitionReader {
    /// Tries `read` at successive leaders. `here` runs it if this node leads.
    pub(in crate::engine) async fn at_leader<R: LeaderRead, F>(
        &self,
        partition: PartitionId,
        read: R,
        here: impl FnOnce(R) -> F + Clone,
    ) -> Result<R::Output, Refusal>
    where
        F: Future<Output = Result<R::Output, Refusal>> + Send + 'static,
    {
        let tries = self.router.route_read(partition, |route| match route {
            Route::There(node) => Box::pin(self.clone().at_node(partition, node, read.clone())),
            Route::Here | Route::NoLeader => Box::pin(here.clone()(read.clone())),
        });
        tries.await
    }

    pub(super) async fn at_node<R: LeaderRead>(
        self,
        partition: PartitionId,
        node: NodeId,
        read: R,
    ) -> Result<R::Output, Refusal> {
        match self.router.request_leader(partition, node, R::REQUEST(read), R::TIMEOUT).await {
            // A read changes nothing, so the next leader can repeat it.
            Err(Refusal::OutcomeUnknown) => Err(Refusal::NotLeader),
            response => R::output(response?).ok_or(Refusal::NotLeader),
        }
    }

    /// Reads all values of a small table. Its pages do not share a snapshot.
    pub(in crate::engine) async fn leader_table<T: Table>(
        &self,
        partition: PartitionId,
    ) -> Result<Vec<T::Value>, Refusal> {
        Ok(self.leader_rows::<T>(partition).await?.into_iter().map(|(_, value)| value).collect())
    }

    /// As [`Self::leader_table`], with the keys.
    pub(in crate::engine) async fn leader_rows<T: Table>(
        &self,
        partition: PartitionId,
    ) -> Result<KeyedRows<T>, Refusal> {
        let (from, to) = T::whole();
        let mut page =
            Rows { partition: partition.0, from: from.to_vec().into(), to: to.to_vec().into(), limit: ROWS_MAX };
        let mut values = Vec::new();
        loop {
            let found = self.clone().leader_page(page.clone()).await?;
            for row in &found.rows {
                let key = T::decode_key(&row.key).map_err(|_| Refusal::NotLeader)?;
                values.push((key, T::decode_value(&row.value).map_err(|_| Refusal::NotLeader)?));
            }
            match found.rows.last() {
                Some(last) if found.more => page.from = [&last.key, &[0][..]].concat().into(),
                _ => return Ok(values),
            }
        }
    }

    pub(in crate::engine) async fn leader_row<T: Table>(
        &self,
        partition: PartitionId,
        key: &T::Key,
    ) -> Result<Option<T::Value>, Refusal> {
        let from = Bytes::copy_from_slice(&T::encode_key(key));
        let row = Rows { partition: partition.0, from, to: Bytes::new(), limit: 1 };
        // A client in the process may have another executor, which lacks the timers.
        let found = self.router.on_runtime(self.clone().leader_page(row)).await?;
        found.rows.first().map(|row| T::decode_value(&row.value)).transpose().map_err(|_| Refusal::NotLeader)
    }

    fn leader_page(self, rows: Rows) -> BoxFuture<'static, Result<RowsFound, Refusal>> {
        let reader = self.clone();
        let here = |rows| async move { reader.local_rows(rows).await };
        Box::pin(async move { self.at_leader(PartitionId(rows.partition), rows, here).await })
    }

    pub(in crate::engine) async fn local_rows(&self, rows: Rows) -> Result<RowsFound, Refusal> {
        self.read_local(PartitionId(rows.partition), move |view| read_rows(view, &rows)).await
    }
}

/// Serves a request for rows. All results appear whole under their ids, and [`Results`] appears empty.
///
/// The requests of a reader share no snapshot, so a result could expire before the reader has followed its pointer.
fn read_rows(view: &dyn RawView, Rows { from, to, limit, .. }: &Rows) -> Result<RowsFound, ReadError> {
    let mut found = RowsFound::default();
    if from.first() == Some(&Results::TAG) {
        return Ok(found);
    }
    if to.is_empty() {
        found.rows.extend(view.get_resolved(from)?.map(|value| Row { key: from.clone(), value }));
        return Ok(found);
    }

    let limit = (*limit).min(ROWS_MAX) as usize;
    let mut bytes = 0;
    let mut failure = None;
    view.scan_raw(from, to, &mut |key, value| {
        if found.rows.len() >= limit || bytes >= ROW_BYTES_SOFT_MAX {
            found.more = true;
            return ControlFlow::Break(());
        }
        match view.resolve(key, value) {
            Ok(value) => {
                bytes += key.len() + value.len();
                found.rows.push(Row { key: Bytes::copy_from_slice(key), value });
                ControlFlow::Continue(())
            }
            Err(error) => {
                failure = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    failure.map_or(Ok(found), Err)
}

#[cfg(test)]
mod tests {
    use abide_model::id::{InvocationId, PartitionKey};
    use abide_model::table::{CompletionRow, Completions};
    use abide_model::testing::MemoryView;

    use super::*;

    #[test]
    fn ordered_result_is_sent_once_and_whole() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        let row = CompletionRow { expires_at: 9, ..CompletionRow::default() };
        let mut view = MemoryView::default();
        view.put_ordered_result(id, &row);
        let values = |from: &[u8], to: &[u8]| {
            let rows = Rows { partition: 0, from: from.to_vec().into(), to: to.to_vec().into(), limit: 9 };
            Vec::from_iter(read_rows(&view, &rows).unwrap().rows.into_iter().map(|row| row.value))
        };
        let whole = [Completions::encode_value(&row)];
        assert_eq!(values(&Completions::encode_key(&id), &[]), whole);
        assert_eq!(values(&Completions::whole().0, &Completions::whole().1), whole);
        assert!(values(&Results::whole().0, &Results::whole().1).is_empty());
    }
}
