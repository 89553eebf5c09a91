//! Collects the changed rows of invocations while a reader keeps an index of them. Without a reader it does nothing.

use abide_model::table::{CompletionRow, Completions, Invocations, Results, Table, result};
use abide_model::view::{RowKey, Write, WriteOp};
use bytes::Bytes;

/// Uncollected bytes at which the feed stops. Its reader then has to start over.
const FEED_BYTES_MAX: usize = 16 << 20;

/// Bytes of a row above which a copy without its packed journal is worth the time.
const SHARED_ROW_BYTES_MAX: usize = 1 << 10;

/// Rows of [`Invocations`] and [`Completions`] in the order of their changes. A removed row has no value.
///
/// An ordered result appears in the place of its pointer.
pub type ChangedRows = Vec<(RowKey, Option<Bytes>)>;

/// A request of the feed's only reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedRequest {
    Start,
    /// Takes the changes since the previous request.
    Collect,
    Stop,
}

#[derive(Debug, Default)]
pub(crate) struct ChangeFeed {
    /// `None` while stopped.
    rows: Option<ChangedRows>,
    bytes: usize,
}

impl ChangeFeed {
    /// Returns `None` if the feed is stopped, so changes may be missing.
    pub(crate) fn serve(&mut self, request: FeedRequest) -> Option<ChangedRows> {
        self.bytes = 0;
        match request {
            FeedRequest::Start => self.rows = Some(Vec::new()),
            FeedRequest::Collect => {}
            FeedRequest::Stop => self.rows = None,
        }
        self.rows.as_mut().map(std::mem::take)
    }

    pub(crate) fn record(&mut self, writes: &[Write]) {
        if self.rows.is_none() {
            return;
        }
        for write in writes {
            if let Some(change) = listed_change(write) {
                self.push(|| change);
            }
        }
    }

    pub(crate) fn push(&mut self, change: impl FnOnce() -> (RowKey, Option<Bytes>)) {
        let Some(rows) = &mut self.rows else { return };
        let change = change();
        self.bytes += size_of_val(&change) + change.1.as_ref().map_or(0, Bytes::len);
        rows.push(change);
        if self.bytes > FEED_BYTES_MAX {
            self.rows = None;
        }
    }
}

fn listed_change(Write { key, op }: &Write) -> Option<(RowKey, Option<Bytes>)> {
    match (*key.first()?, op) {
        (Invocations::TAG | Completions::TAG, WriteOp::Delete) => Some((key.clone(), None)),
        (Invocations::TAG, WriteOp::Put(value) | WriteOp::Insert(value)) => Some((key.clone(), Some(value.clone()))),
        (Completions::TAG, WriteOp::Put(value) | WriteOp::Insert(value)) => {
            result::pointee(key, value).is_none().then(|| (key.clone(), Some(listed_part(value))))
        }
        (Results::TAG, WriteOp::Put(value) | WriteOp::Insert(value)) => {
            let (_, id) = Results::decode_key(key).ok()?;
            Some((Completions::encode_key(&id), Some(listed_part(value))))
        }
        _ => None,
    }
}

/// Returns a result without its packed journal, which no list needs and which would fill the feed.
fn listed_part(value: &Bytes) -> Bytes {
    if value.len() > SHARED_ROW_BYTES_MAX
        && let Ok(row) = Completions::decode_value(value)
        && !row.packed_journal.is_empty()
    {
        return Completions::encode_value(&CompletionRow { packed_journal: Bytes::new(), ..row });
    }
    value.clone()
}

#[cfg(test)]
mod tests {
    use abide_model::id::{InvocationId, Millis, PartitionKey};

    use super::*;

    #[test]
    fn ordered_result_appears_under_its_id() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        let by_id = |op| Write { key: Completions::encode_key(&id), op };
        let ordered = |op| Write { key: Results::encode_key(&(Millis(9), id)), op };
        let row = Results::encode_value(&CompletionRow { expires_at: 9, ..CompletionRow::default() });
        let mut feed = ChangeFeed::default();
        feed.serve(FeedRequest::Start);
        feed.record(&[by_id(WriteOp::Insert(result::pointer(Millis(9)))), ordered(WriteOp::Insert(row.clone()))]);
        // The result becomes whole, and then expires.
        feed.record(&[by_id(WriteOp::Put(row.clone())), ordered(WriteOp::Delete)]);
        feed.record(&[by_id(WriteOp::Delete)]);
        let expected = [Some(row.clone()), Some(row), None].map(|value| (Completions::encode_key(&id), value));
        assert_eq!(feed.serve(FeedRequest::Collect).unwrap(), expected);
    }

    #[test]
    fn feed_omits_large_packed_journals() {
        let listed = CompletionRow { journal_len: 8, ..CompletionRow::default() };
        let stored = CompletionRow { packed_journal: vec![0; SHARED_ROW_BYTES_MAX].into(), ..listed.clone() };
        let key = RowKey::from(&[Completions::TAG][..]);
        let mut feed = ChangeFeed::default();
        feed.serve(FeedRequest::Start);
        feed.record(&[Write { key: key.clone(), op: WriteOp::Insert(Completions::encode_value(&stored)) }]);
        assert_eq!(feed.serve(FeedRequest::Collect).unwrap(), [(key, Some(Completions::encode_value(&listed)))]);
    }

    #[test]
    fn feed_reports_a_gap_before_its_start_and_after_an_overflow() {
        let put = |tag: u8, bytes| Write { key: RowKey::from(&[tag][..]), op: WriteOp::Put(vec![0; bytes].into()) };
        let mut feed = ChangeFeed::default();
        feed.record(&[put(Completions::TAG, 1)]);
        assert_eq!(feed.serve(FeedRequest::Collect), None);
        feed.serve(FeedRequest::Start);
        feed.record(&[put(Completions::TAG, 1), put(0x04, 1), put(Invocations::TAG, 1)]);
        assert_eq!(feed.serve(FeedRequest::Collect).unwrap().len(), 2);
        feed.record(&[put(Completions::TAG, FEED_BYTES_MAX), put(Completions::TAG, 1)]);
        assert_eq!(feed.serve(FeedRequest::Collect), None);
    }
}
