//! Joins a handler with the option `presence`, and follows its members.

use std::fmt;
use std::future::{IntoFuture, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use abide_model::presence::VALUE_BYTES_MAX;
use bytes::Bytes;
use futures_util::{Stream, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::outside::{decoded, encoded, rejected};
use super::{Caller, OutsideCaller, Request};
use crate::error::{CallError, HandlerError};
use crate::transport::{JoinedRoom, Start, TransportError};
use crate::wire;

type MemberList<Info, Value, E> = Result<Vec<Member<Info, Value>>, CallError<E>>;

/// A request to a handler with the option `presence`. The handler returns `Info` or fails with `E`, and its members
/// have a `Value`.
///
/// [`PresenceRequest::join`] makes the client a member. Awaiting the request only calls the handler, like any read.
#[must_use = "a request does nothing until it is joined or awaited"]
pub struct PresenceRequest<C, Info, E, Value> {
    request: Request<C, Info, E>,
    value: PhantomData<fn(Value)>,
}

impl<C: Caller, Info, E, Value> PresenceRequest<C, Info, E, Value> {
    pub(crate) fn new(request: Request<C, Info, E>) -> Self {
        Self { request, value: PhantomData }
    }

    /// Adds a request header.
    pub fn header(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        Self::new(self.request.header(name, value))
    }

    /// Returns the plain request, for a watch, a batch or a transaction. None of these makes the client a member.
    pub fn into_request(self) -> Request<C, Info, E> {
        self.request
    }
}

impl<C, Info, E, Value> IntoFuture for PresenceRequest<C, Info, E, Value>
where
    Request<C, Info, E>: IntoFuture,
{
    type Output = <Request<C, Info, E> as IntoFuture>::Output;
    type IntoFuture = <Request<C, Info, E> as IntoFuture>::IntoFuture;

    fn into_future(self) -> Self::IntoFuture {
        self.request.into_future()
    }
}

impl<Info, E, Value> PresenceRequest<OutsideCaller, Info, E, Value>
where
    Info: DeserializeOwned + 'static,
    E: HandlerError + 'static,
    Value: Serialize,
{
    /// Becomes a member with this first `value`. Returns once the handler has admitted the member.
    ///
    /// All members of one handler and key see each other. Each has the handler's result as its info, and a value that
    /// it can [replace](PresenceRoom::set) without a commit. The member stays until you drop the room, even if you
    /// never read from it.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// # use abide::prelude::*;
    /// #[object]
    /// struct Document {
    ///     text: String,
    /// }
    ///
    /// #[handlers]
    /// impl Document {
    ///     /// Each reader has a name, and reports the line that it shows.
    ///     #[handler(presence = u32)]
    ///     fn readers(&self, cx: &Read) -> Result<String, Terminal> {
    ///         cx.caller().map(str::to_owned).ok_or_else(|| Terminal::new(403, "sign in first"))
    ///     }
    /// }
    ///
    /// async fn read(client: &Client) -> Result<(), CallError<Terminal>> {
    ///     let mut room = client.object::<Document>("plan").readers().join(1).await?;
    ///     room.set(&40)?;
    ///
    ///     while let Some(members) = room.next().await {
    ///         for member in members? {
    ///             println!("{} reads line {:?}", member.info, member.value);
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// # Errors
    /// Returns the handler's error, or the refusal by `require` or `authorize`. A value or info above 1 KiB of JSON has
    /// the code 413. A full room is [`CallError::Overloaded`].
    pub async fn join(self, value: Value) -> Result<PresenceRoom<Info, Value, E>, CallError<E>> {
        let value = checked_value::<E>(&value)?;
        let (caller, request) = self.request.outgoing(Start::Now).map_err(rejected::<E>)?;

        let joined = caller.transport.join(request, value).await;
        let joined = joined.map_err(TransportError::into_call_error::<E>)?;
        Ok(PresenceRoom { joined, last: None, types: PhantomData })
    }
}

/// One client in a [`PresenceRoom`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member<Info, Value> {
    /// Names the member until it leaves, also through reconnections. A user who joins twice has two ids.
    pub id: String,
    /// The handler's result for this member, which the member cannot forge.
    pub info: Info,
    /// The member's newest value, which is its own claim. It is `None` if its JSON is not a `Value`, so a member cannot
    /// hide by sending another type.
    pub value: Option<Value>,
}

/// A member with its JSON, as a transport lists it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListedMember {
    pub(super) id: String,
    info: Box<RawValue>,
    value: Box<RawValue>,
}

/// A membership, and the stream of all members. [`PresenceRequest::join`] returns it.
///
/// Each item is the whole list, including this member. A slow reader skips to the newest list. The room continues
/// through a failover. The handler runs again after each commit, and its error or a refusal is the last item.
///
/// Dropping the room leaves. The others see that 5 s later.
#[must_use = "dropping the room leaves it"]
pub struct PresenceRoom<Info, Value, E> {
    joined: JoinedRoom,
    /// A transport repeats the current list when it reconnects.
    last: Option<Bytes>,
    types: PhantomData<fn(Value, E) -> Info>,
}

impl<Info, Value, E> PresenceRoom<Info, Value, E> {
    /// Returns the [`Member::id`] of this member.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.joined.id
    }
}

impl<Info, Value: Serialize, E> PresenceRoom<Info, Value, E> {
    /// Replaces this member's value, and returns at once. The others may skip a value, but they receive the newest one.
    /// It has no effect after the room has ended.
    ///
    /// # Errors
    /// [`CallError::Rejected`] if the value does not encode, or has more than 1 KiB of JSON. The earlier value stays.
    pub fn set(&self, value: &Value) -> Result<(), CallError<E>> {
        let value = checked_value::<E>(value)?;
        (self.joined.set)(value);
        Ok(())
    }
}

impl<Info, Value, E> PresenceRoom<Info, Value, E>
where
    Info: DeserializeOwned + 'static,
    Value: DeserializeOwned + 'static,
    E: HandlerError,
{
    /// Waits for the next list of members. The first one is ready at once. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<MemberList<Info, Value, E>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    fn members(list: &[u8]) -> MemberList<Info, Value, E> {
        let malformed =
            |error| CallError::<E>::Terminal { code: 500, message: format!("bad list of members: {error}") };
        let listed: Vec<ListedMember> = serde_json::from_slice(list).map_err(malformed)?;

        let mut members = Vec::with_capacity(listed.len());
        for member in listed {
            let info = decoded::<Info, E>(member.info.get().as_bytes())?;
            let value = wire::parse(member.value.get().as_bytes()).ok();
            members.push(Member { id: member.id, info, value });
        }
        Ok(members)
    }
}

impl<Info, Value, E> Stream for PresenceRoom<Info, Value, E>
where
    Info: DeserializeOwned + 'static,
    Value: DeserializeOwned + 'static,
    E: HandlerError,
{
    type Item = MemberList<Info, Value, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(result) = ready!(self.joined.lists.as_mut().poll_next(cx)) {
            let list = match result {
                Ok(list) => list,
                Err(error) => return Poll::Ready(Some(Err(error.into_call_error()))),
            };
            if self.last.as_ref() != Some(&list) {
                let members = Self::members(&list);
                self.last = Some(list);
                return Poll::Ready(Some(members));
            }
        }

        // A transport's stream may panic if it is polled after its end.
        self.joined.lists = Box::pin(stream::empty());
        Poll::Ready(None)
    }
}

impl<Info, Value, E> fmt::Debug for PresenceRoom<Info, Value, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceRoom").field("id", &self.joined.id).finish_non_exhaustive()
    }
}

/// Encodes a member's value. `set` does not wait for a node, so only this check can report the size to its caller.
fn checked_value<E>(value: &impl Serialize) -> Result<Bytes, CallError<E>> {
    let json = encoded(value).map_err(rejected::<E>)?;
    if json.len() > VALUE_BYTES_MAX {
        let message = format!("a member's value has at most {VALUE_BYTES_MAX} bytes of JSON, not {}", json.len());
        return Err(CallError::Rejected { code: 413, message });
    }
    Ok(json)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::error::NoError;

    fn room(lists: &[&'static str]) -> PresenceRoom<String, u8, NoError> {
        let lists: Vec<_> = lists.iter().map(|list| Ok(Bytes::from_static(list.as_bytes()))).collect();
        let joined = JoinedRoom { id: "a".to_owned(), set: Box::new(drop), lists: Box::pin(stream::iter(lists)) };
        PresenceRoom { joined, last: None, types: PhantomData }
    }

    #[test]
    fn member_with_a_value_of_another_type_is_listed_without_it() {
        let mut room = room(&[r#"[{"id":"a","info":"Ada","value":7},{"id":"b","info":"Bob","value":"far"}]"#]);
        let members = room.next().now_or_never().flatten().unwrap().unwrap();

        let seen: Vec<_> = members.iter().map(|member| (member.info.as_str(), member.value)).collect();
        assert_eq!(seen, [("Ada", Some(7)), ("Bob", None)]);
    }

    #[test]
    fn repeated_list_is_yielded_once() {
        let mut room = room(&[r#"[{"id":"a","info":"Ada","value":7}]"#; 2]);
        assert!(matches!(room.next().now_or_never(), Some(Some(Ok(_)))));
        assert!(matches!(room.next().now_or_never(), Some(None)));
    }
}
