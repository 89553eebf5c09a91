//! Collects the changed rows of invocations while a reader keeps an index of them. Without a reader it does nothing.

use abide_model::table::{CompletionRow, Completions, Invocations, Table};
use abide_model::view::{RowKey, Write, WriteOp};
use bytes::Bytes;

/// Uncollected bytes at which the feed stops. Its reader then has to start over.
const FEED_BYTES_MAX: usize = 16 << 20;

/// Bytes of a row above which a copy without its packed journal is worth the time.
const SHARED_ROW_BYTES_MAX: usize = 1 << 10;

/// Rows of [`Invocations`] and [`Completions`] in the order of their changes. A removed row has no value.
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
        for write in writes.iter().filter(|it| matches!(it.key.first(), Some(&(Invocations::TAG | Completions::TAG)))) {
            self.push(|| match &write.op {
                WriteOp::Put(value) | WriteOp::Insert(value) => {
                    (write.key.clone(), Some(listed_part(&write.key, value)))
                }
                WriteOp::Delete => (write.key.clone(), None),
            });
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

/// Returns a row without its packed journal, which no list needs and which would fill the feed.
fn listed_part(key: &RowKey, value: &Bytes) -> Bytes {
    if value.len() > SHARED_ROW_BYTES_MAX
        && key.first() == Some(&Completions::TAG)
        && let Ok(row) = Completions::decode_value(value)
        && !row.packed_journal.is_empty()
    {
        return Completions::encode_value(&CompletionRow { packed_journal: Bytes::new(), ..row });
    }
    value.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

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
