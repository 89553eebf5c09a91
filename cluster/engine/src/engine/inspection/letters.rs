//! Reads dead letters across the partitions.

use abide_inspect::{self as inspect, Letter, LetterAddress, LetterCursor, LetterRange, Page, PendingLetters};
use abide_macros::boxed;
use abide_model::id::PartitionId;
use abide_model::view::RawView;
use tokio::time::Instant;

use super::{Inspection, PAGE_TIME, parse_cursor};
use crate::request::EngineError;

/// A page of dead letters, with the cursor of the next one.
type LetterPageResult = Result<Page<Letter, String>, EngineError>;

impl Inspection {
    /// Returns up to `limit` dead letters, oldest first within each partition.
    pub async fn letters(&self, service: Option<&str>, limit: usize, after: Option<&str>) -> LetterPageResult {
        self.letters_of(service, None, limit, after).await
    }

    /// Like [`Inspection::letters`], but can select one handler. Such a page may be short although more letters follow.
    #[boxed]
    pub async fn letters_of(
        &self,
        service: Option<&str>,
        handler: Option<&str>,
        limit: usize,
        after: Option<&str>,
    ) -> LetterPageResult {
        let mut at = parse_cursor(after)?.unwrap_or(LetterCursor { partition: PartitionId(0), last: None });
        self.reader.check_partition(at.partition)?;
        let limit = limit.max(1);
        let begun = Instant::now();
        let is_sparse = handler.is_some();
        let mut items: Vec<Letter> = Vec::new();
        loop {
            let partition = at.partition;
            let service = service.map(str::to_owned);
            let handler = handler.map(str::to_owned);
            let after = at.last.take();
            let left = limit - items.len();
            let inspection = move |view: &dyn RawView| {
                inspect::letters(view, partition, service.as_deref(), handler.as_deref(), after.as_ref(), left)
            };
            let (found, last) = self.reader.inspect(partition, inspection).await?;
            items.extend(found);
            match (last, self.reader.next_partition(partition, None)) {
                (Some(last), _) => at.last = Some(last),
                (None, Some(partition)) => at = LetterCursor { partition, last: None },
                (None, None) => return Ok(Page { items, next: None }),
            }
            if items.len() >= limit || (is_sparse && begun.elapsed() >= PAGE_TIME) {
                return Ok(Page { items, next: Some(at.to_string()) });
            }
        }
    }

    /// Returns the next page of a bulk operation. The pages contain only letters that existed at the first one.
    #[boxed]
    pub async fn pending_letters(
        &self,
        service: &str,
        handler: Option<&str>,
        limit: usize,
        after: Option<&str>,
    ) -> LetterPageResult {
        let mut pending: PendingLetters = match parse_cursor(after)? {
            Some(pending) => pending,
            None => self.current_letters(service).await?,
        };
        let begun = Instant::now();
        let mut items: Vec<Letter> = Vec::new();
        while let Some(range) = pending.0.pop_front() {
            let partition = range.partition;
            self.reader.check_partition(partition)?;
            let service = service.to_owned();
            let handler = handler.map(str::to_owned);
            let left = limit.max(1) - items.len();
            let inspection = move |view: &dyn RawView| range.read(view, &service, handler.as_deref(), left);
            let (found, rest) = self.reader.inspect(partition, inspection).await?;
            items.extend(found);
            if let Some(rest) = rest {
                pending.0.push_front(rest);
            }
            if items.len() >= limit || begun.elapsed() >= PAGE_TIME {
                break;
            }
        }
        Ok(Page { items, next: (!pending.0.is_empty()).then(|| pending.to_string()) })
    }

    async fn current_letters(&self, service: &str) -> Result<PendingLetters, EngineError> {
        let mut pending = PendingLetters::default();
        for partition in (0..self.router.partitions()).map(PartitionId) {
            let service = service.to_owned();
            let inspection = move |view: &dyn RawView| LetterRange::current(view, partition, &service);
            pending.0.extend(self.reader.inspect(partition, inspection).await?);
        }
        Ok(pending)
    }

    #[boxed]
    pub async fn letter(&self, at: &LetterAddress) -> Result<Option<Letter>, EngineError> {
        if at.partition.0 >= self.router.partitions() {
            return Ok(None);
        }
        let address = at.clone();
        self.reader.inspect(at.partition, move |view| inspect::letter(view, &address)).await
    }
}
