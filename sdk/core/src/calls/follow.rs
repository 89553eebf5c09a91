//! Follows the entries of a log.

use std::fmt;
use std::future::{IntoFuture, poll_fn};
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
use crate::log_page::{LogPage, LogPosition};
use crate::transport::{BoxFuture, BoxStream, OutgoingRequest, Start, TransportError};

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
    /// Follows a handler that returns `&Log<T>`, from the index in its argument.
    ///
    /// `u64::MAX` starts at the current end. The follower reads that end at once, and this task's later requests wait
    /// for it, so it misses no entry that they cause. Await the follower before you trigger an entry in another way.
    ///
    /// The stream yields each committed entry with its index, once and in order. It works on every node, continues
    /// through a failover, and ends when the log is closed. It reads the next page only after you have taken the last.
    ///
    /// An error is the stream's last item. The code 410 means that the next entry was trimmed, or that the log was
    /// replaced or has expired. The client over HTTP cannot follow a log, and yields 501.
    ///
    /// An index names no log. To resume a follower later, use [`Request::follow_from`].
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
        Follow { continues_in_new_log: false, ..self.follow_from(None) }
    }

    /// Like [`Request::follow`], from the [`Follow::position`] of an earlier follower. Without a position, the index in
    /// the argument applies.
    ///
    /// If the log of the position was deleted or replaced, or has expired, the stream continues at the start of the new
    /// log. It does so too if that happens later. The indices then count from 0 again.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// # use abide::{Log, NoError, prelude::*};
    /// use abide::client::LogPosition;
    ///
    /// # #[object]
    /// # struct Printer { tickets: Log<String> }
    /// # #[handlers]
    /// # impl Printer { fn tickets(&self, _cx: &Read) -> &Log<String> { &self.tickets } }
    /// async fn print(client: &Client, saved: &mut Option<LogPosition>) -> Result<(), CallError<NoError>> {
    ///     let mut tickets = client.object::<Printer>("soho").tickets(0).follow_from(*saved);
    ///     while let Some(entry) = tickets.next().await {
    ///         println!("{}", entry?.1);
    ///         *saved = Some(tickets.position());
    ///     }
    ///     Ok(())
    /// }
    /// # fn main() {}
    /// ```
    pub fn follow_from(self, position: Option<LogPosition>) -> Follow<T, E> {
        let next = Arc::new(AtomicU64::new(0));
        let (start, pages): (_, Pages) = match self.outgoing_at(position) {
            Ok((caller, request, start)) => {
                next.store(start.index(), Ordering::Relaxed);
                (start, caller.transport.follow_log(request, Arc::clone(&next)))
            }
            Err(error) => (position.unwrap_or_default(), Box::pin(stream::iter([Err(error)]))),
        };
        Follow {
            pages: Some(pages),
            entries: Vec::new().into_iter(),
            next,
            start,
            page: None,
            skips_trimmed: false,
            continues_in_new_log: true,
            types: PhantomData,
        }
    }

    /// Reads the page at the [`LogPage::next_position`] of an earlier page. Without a position, the index in the
    /// argument applies. Unlike a follower, this also works over HTTP.
    ///
    /// If the log of the position was deleted or replaced, or has expired, this returns the first page of the new log.
    ///
    /// # Errors
    /// Those of a call, and 410 if a restore has lost entries before the position. A trimmed entry is no error: compare
    /// the position's index with [`LogPage::start`].
    pub async fn page_from(self, position: Option<LogPosition>) -> Result<LogPage<T>, CallError<E>> {
        let (caller, request, position) = self.outgoing_at(position).map_err(TransportError::into_call_error)?;
        let json = caller.transport.call(request.clone()).await.map_err(TransportError::into_call_error)?;
        {
            let page: LogPage<T> = decoded(&json)?;
            if !page.replaces_log_of(position) {
                check_reached(&page, position).map_err(TransportError::into_call_error)?;
                return Ok(page);
            }
        }
        // With the same idempotency key, this read would return the first page again.
        let request = OutgoingRequest { input: Bytes::from_static(b"0"), idempotency_key: None, ..request };
        let json = caller.transport.call(request).await.map_err(TransportError::into_call_error)?;
        decoded(&json)
    }

    /// Returns the request for the page at `position`, or else at its argument, together with that place.
    fn outgoing_at(
        self,
        position: Option<LogPosition>,
    ) -> Result<(OutsideCaller, OutgoingRequest, LogPosition), TransportError> {
        let invalid = |message| TransportError::Rejected { code: 400, message };
        let (caller, request) = self.outgoing(Start::Now).map_err(invalid)?;
        let index: u64 = serde_json::from_slice(&request.input)
            .map_err(|_| invalid("the argument must be the index of an entry".to_owned()))?;
        let position = position.unwrap_or(index.into());
        Ok((caller, OutgoingRequest { input: position.index().to_string().into(), ..request }, position))
    }
}

fn gone(message: String) -> TransportError {
    TransportError::Rejected { code: GONE, message }
}

fn check_reached<T>(page: &LogPage<T>, position: LogPosition) -> Result<(), TransportError> {
    let index = position.index();
    if index == TAIL || page.has_reached(position) {
        return Ok(());
    }
    Err(gone(format!("the log has not reached index {index}, or it was restored, replaced or has expired")))
}

/// The entries of a log with their indices, see [`Request::follow`]. Dropping it stops following.
///
/// Awaiting a follower returns it once it has read its first page. Its position is then fixed, so it yields every entry
/// that commits later.
#[must_use = "a follower yields nothing until it is polled"]
pub struct Follow<T, E> {
    /// `None` once no page will follow.
    pages: Option<Pages>,
    /// The rest of the last page. Each entry is decoded on its own, so a bad one does not hide those before it.
    entries: std::vec::IntoIter<Box<RawValue>>,
    /// The index of the next entry. The transport reads its next page from there.
    next: Arc<AtomicU64>,
    /// The position until the first page arrives.
    start: LogPosition,
    /// The last page, without its entries.
    page: Option<LogPage<Box<RawValue>>>,
    skips_trimmed: bool,
    /// Whether the reader keeps positions. A reader that keeps indices must learn that they restart.
    continues_in_new_log: bool,
    types: PhantomData<fn() -> (T, E)>,
}

impl<T: DeserializeOwned + 'static, E: HandlerError> Follow<T, E> {
    /// Continues at the oldest entry if the next one was trimmed, instead of failing with 410. Use it for an outbox
    /// that trims only acknowledged entries.
    pub fn skip_trimmed(mut self) -> Self {
        self.skips_trimmed = true;
        self
    }

    /// Returns the position after the last yielded entry, for [`Request::follow_from`]. Before the first page, it is
    /// the place at which the follower was asked to start.
    #[must_use]
    pub fn position(&self) -> LogPosition {
        self.page.as_ref().map_or(self.start, |page| page.position_at(self.next.load(Ordering::Relaxed)))
    }

    /// Waits for the next entry. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<(u64, T), CallError<E>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    fn poll_entry(&mut self, cx: &mut Context<'_>) -> Poll<Option<<Self as Stream>::Item>> {
        loop {
            if let Some(entry) = self.entries.next() {
                // The position stays before an entry that does not decode, so a resumed follower does not skip it.
                let entry = decoded(entry.get().as_bytes())?;
                return Poll::Ready(Some(Ok((self.next.fetch_add(1, Ordering::Relaxed), entry))));
            }
            if self.pages.is_none() {
                return Poll::Ready(None);
            }
            ready!(self.poll_page(cx)).map_err(TransportError::into_call_error)?;
        }
    }

    fn poll_page(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        let Some(pages) = &mut self.pages else { return Poll::Ready(Ok(())) };
        let Some(page) = ready!(pages.as_mut().poll_next(cx)) else {
            self.pages = None;
            return Poll::Ready(Ok(()));
        };
        Poll::Ready(page.and_then(|json| self.accept(&json)))
    }

    /// Takes the entries of a page, if it continues those that were read.
    fn accept(&mut self, json: &[u8]) -> Result<(), TransportError> {
        let mut page: LogPage<Box<RawValue>> = serde_json::from_slice(json)
            .map_err(|error| TransportError::Rejected { code: 400, message: format!("not a log: {error}") })?;
        let position = self.position();
        let index = position.index();
        if !page.replaces_log_of(position) {
            check_reached(&page, position)?;
        } else if !self.continues_in_new_log {
            let remedy = "pass this follower's `position` to `follow_from` to read the new one";
            return Err(gone(format!("the log was replaced or has expired; {remedy}")));
        } else if index > 0 {
            // This page begins at an index of the old log, so the transport must read another one.
            page.entries.clear();
            self.next.store(0, Ordering::Relaxed);
            self.page = Some(page);
            return Ok(());
        }
        if index < page.start && !self.skips_trimmed {
            return Err(gone(format!("the entry {index} was trimmed; the oldest one is {}", page.start)));
        }
        if page.closed && page.next_position().index() == page.end {
            self.pages = None;
        }
        self.next.store(page.start, Ordering::Relaxed);
        self.entries = std::mem::take(&mut page.entries).into_iter();
        self.page = Some(page);
        Ok(())
    }
}

impl<T: DeserializeOwned + 'static, E: HandlerError + 'static> IntoFuture for Follow<T, E> {
    type Output = Result<Self, CallError<E>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            if self.page.is_none() {
                poll_fn(|cx| self.poll_page(cx)).await.map_err(TransportError::into_call_error)?;
            }
            Ok(self)
        })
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
