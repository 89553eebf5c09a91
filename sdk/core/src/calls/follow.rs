//! Follows the entries of a log.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, stream};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::outside::decoded;
use super::{OutsideCaller, Request};
use crate::error::{CallError, HandlerError};
use crate::log_page::LogPage;
use crate::transport::{BoxStream, Start, TransportError};

/// The index that stands for the end of the log at the first read.
const TAIL: u64 = u64::MAX;
/// The code for an index whose entries no longer exist. The ingress uses the same.
const GONE: u16 = 410;

type Pages = BoxStream<Result<Bytes, TransportError>>;

impl<T, E> Request<OutsideCaller, LogPage<T>, E>
where
    T: DeserializeOwned + 'static,
    E: HandlerError + 'static,
{
    /// Follows a handler that returns `&Log<T>`, from the index in its argument. `u64::MAX` starts at the current end.
    ///
    /// The stream yields each committed entry with its index, once and in order. It works on every node, continues
    /// through a failover, and ends when the log is closed. It reads the next page only after you have taken the last.
    ///
    /// An error is the stream's last item. The code 410 means that the next entry was trimmed, or that the log was
    /// replaced or has expired. The client over HTTP cannot follow a log, and yields 501.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// # use abide::{Log, NoError, prelude::*};
    /// # #[object]
    /// # struct Printer { tickets: Log<String> }
    /// # #[handlers]
    /// # impl Printer { fn tickets(&self, _cx: &Read) -> &Log<String> { &self.tickets } }
    /// async fn print(client: &Client, from: u64) -> Result<(), CallError<NoError>> {
    ///     let mut tickets = client.object::<Printer>("soho").tickets(from).follow();
    ///     while let Some(entry) = tickets.next().await {
    ///         let (index, ticket) = entry?;
    ///         println!("{index}: {ticket}");
    ///     }
    ///     Ok(())
    /// }
    /// # fn main() {}
    /// ```
    pub fn follow(self) -> Follow<T, E> {
        let next = Arc::new(AtomicU64::new(0));
        let pages = self.outgoing(Start::Now).and_then(|(caller, request)| {
            let from: Option<u64> = serde_json::from_slice(&request.input).ok();
            next.store(from.ok_or("the argument must be the index of an entry")?, Ordering::Relaxed);
            Ok(caller.transport.follow_log(request, Arc::clone(&next)))
        });
        let pages = pages
            .unwrap_or_else(|message| Box::pin(stream::iter([Err(TransportError::Rejected { code: 400, message })])));
        Follow {
            pages: Some(pages),
            entries: Vec::new().into_iter(),
            next,
            history: None,
            skips_trimmed: false,
            types: PhantomData,
        }
    }
}

/// The entries of a log with their indices, see [`Request::follow`]. Dropping it stops following.
#[must_use = "a follower does nothing until it is polled"]
pub struct Follow<T, E> {
    /// `None` once no page will follow.
    pages: Option<Pages>,
    /// The rest of the last page. Each entry is decoded on its own, so a bad one does not hide those before it.
    entries: std::vec::IntoIter<Box<RawValue>>,
    /// The index of the next entry. The transport reads its next page from there.
    next: Arc<AtomicU64>,
    /// `None` before the first page.
    history: Option<LogHistory>,
    skips_trimmed: bool,
    types: PhantomData<fn() -> (T, E)>,
}

/// Identifies the entries that a follower has read. See the fields and methods of [`LogPage`].
#[derive(Clone, Copy)]
struct LogHistory {
    created_at: u64,
    epoch: u64,
}

impl<T: DeserializeOwned + 'static, E: HandlerError> Follow<T, E> {
    /// Continues at the oldest entry if the next one was trimmed, instead of failing with 410. Use it for an outbox
    /// that trims only acknowledged entries.
    pub fn skip_trimmed(mut self) -> Self {
        self.skips_trimmed = true;
        self
    }

    /// Waits for the next entry. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<(u64, T), CallError<E>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    fn poll_entry(&mut self, cx: &mut Context<'_>) -> Poll<Option<<Self as Stream>::Item>> {
        loop {
            if let Some(entry) = self.entries.next() {
                let index = self.next.fetch_add(1, Ordering::Relaxed);
                return Poll::Ready(Some(decoded(entry.get().as_bytes()).map(|entry| (index, entry))));
            }
            let Some(pages) = &mut self.pages else { return Poll::Ready(None) };
            let Some(page) = ready!(pages.as_mut().poll_next(cx)) else { return Poll::Ready(None) };
            if let Err(error) = page.and_then(|json| self.accept(&json)) {
                return Poll::Ready(Some(Err(error.into_call_error())));
            }
        }
    }

    /// Takes the entries of a page, if it continues those that were read.
    fn accept(&mut self, json: &[u8]) -> Result<(), TransportError> {
        let page: LogPage<Box<RawValue>> = serde_json::from_slice(json)
            .map_err(|error| TransportError::Rejected { code: 400, message: format!("not a log: {error}") })?;
        let next = match self.next.load(Ordering::Relaxed) {
            TAIL => page.end,
            index => index,
        };
        let gone = |message| Err(TransportError::Rejected { code: GONE, message });
        let is_replaced = self.history.is_some_and(|history| {
            ![0, page.created_at].contains(&history.created_at) || history.epoch != page.epoch_at(next)
        });
        if is_replaced || next > page.end {
            return gone(format!("the log has not reached index {next}, or it was replaced or has expired"));
        }
        if next < page.start && !self.skips_trimmed {
            return gone(format!("the entry {next} was trimmed; the oldest one is {}", page.start));
        }
        let after = page.start + page.entries.len() as u64;
        if page.closed && after == page.end {
            self.pages = None;
        }
        self.history = Some(LogHistory { created_at: page.created_at, epoch: page.epoch_at(after) });
        self.next.store(page.start, Ordering::Relaxed);
        self.entries = page.entries.into_iter();
        Ok(())
    }
}

impl<T: DeserializeOwned + 'static, E: HandlerError> Stream for Follow<T, E> {
    type Item = Result<(u64, T), CallError<E>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.poll_entry(cx));
        if !matches!(item, Some(Ok(_))) {
            self.pages = None;
            self.entries = Vec::new().into_iter();
        }
        Poll::Ready(item)
    }
}

impl<T, E> fmt::Debug for Follow<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follow").field("next", &self.next).finish_non_exhaustive()
    }
}
