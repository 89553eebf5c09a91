//! Joins a room again after each crash, as a client over HTTP does.

use std::sync::Arc;

use abide_sdk::client::{JoinedRoom, OutgoingRequest, TransportError};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tokio::sync::watch;

use super::WorldTransport;

/// The JSON of all members, or the error that has ended the membership.
type ListResult = Result<Bytes, TransportError>;

struct WorldMember {
    transport: WorldTransport,
    request: OutgoingRequest,
    /// Gives the member the same id in every process of the world.
    secret: String,
    newest: watch::Receiver<Bytes>,
    /// The process that has admitted the member. It may crash before the member's task first runs.
    incarnation: u64,
}

pub(super) async fn join(
    transport: &WorldTransport,
    request: OutgoingRequest,
    value: Bytes,
) -> Result<JoinedRoom, TransportError> {
    let (values, newest) = watch::channel(value);
    let mut member = WorldMember {
        transport: WorldTransport::new(&transport.shared, transport.rights.clone()),
        request,
        secret: format!("secret-of-{}", transport.shared.next_key()),
        newest,
        incarnation: transport.shared.incarnation(),
    };
    let room = member.enter().await?;
    let id = room.id.clone();

    // The reader waits for a change, so it never yields this placeholder.
    let (lists, reader) = watch::channel(Ok(Bytes::new()));
    let shared = Arc::clone(&transport.shared);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = lists.closed() => {}
            () = member.stay(room, &lists) => {}
        }
        // The departure may have submitted a request.
        shared.wake();
    });

    let set = move |value: Bytes| values.send_modify(|newest| *newest = value);
    let lists = stream::unfold(reader, |mut reader| async move {
        reader.changed().await.ok()?;
        let list = reader.borrow_and_update().clone();
        Some((list, reader))
    });
    Ok(JoinedRoom { id, set: Box::new(set), lists: Box::pin(lists) })
}

impl WorldMember {
    /// Joins the current process with the newest value.
    async fn enter(&mut self) -> Result<JoinedRoom, TransportError> {
        let value = self.newest.borrow_and_update().clone();
        let (request, secret) = (&self.request, &self.secret);

        let joined = self.transport.ask(|local| local.join_with_secret(request.clone(), value.clone(), secret.clone()));
        let (room, _) = joined.await?;
        self.incarnation = self.transport.shared.incarnation();
        Ok(room)
    }

    /// Serves one process after another, until one of them ends the membership.
    async fn stay(&mut self, mut room: JoinedRoom, lists: &watch::Sender<ListResult>) {
        while self.serve_until_crash(room, lists).await {
            room = match self.enter().await {
                Ok(room) => room,
                Err(refusal) => return lists.send_modify(|list| *list = Err(refusal)),
            };
        }
    }

    /// Forwards values and lists. Returns `true` after a crash, and `false` if the room has ended.
    async fn serve_until_crash(&mut self, mut room: JoinedRoom, lists: &watch::Sender<ListResult>) -> bool {
        loop {
            tokio::select! {
                biased;
                // A crash drops the node's side of the room, which wakes this task.
                list = room.lists.next() => match list {
                    _ if self.transport.shared.incarnation() != self.incarnation => return true,
                    Some(list) => lists.send_modify(|newest| *newest = list),
                    None => return false,
                },
                Ok(()) = self.newest.changed() => {
                    let value = self.newest.borrow_and_update().clone();
                    (room.set)(value);
                }
            }
            self.transport.shared.wake();
        }
    }
}
