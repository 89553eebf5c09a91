//! Joins a room from within the process.

use abide_model::presence::member_id;
use abide_sdk::client::{BoxFuture, JoinedRoom, OutgoingRequest, TransportError};
use bytes::Bytes;
use futures_util::stream;

use super::{LocalTransport, result};
use crate::engine::{Membership, MembershipEnd, NewMember};
use crate::request::client_error::{refused, refused_query};

impl LocalTransport {
    /// Equal secrets give equal ids.
    pub(crate) fn join_with_secret(
        &self,
        request: OutgoingRequest,
        value: Bytes,
        secret: String,
    ) -> BoxFuture<'_, Result<JoinedRoom, TransportError>> {
        Box::pin(async move { self.join_as(request, value, member_id(secret.as_bytes(), "")).await })
    }

    async fn join_as(&self, request: OutgoingRequest, value: Bytes, id: String) -> Result<JoinedRoom, TransportError> {
        self.check_request(&request)?;
        let reads_causes = self.reads_causes();
        let token = self.rights.token.clone();
        let member = NewMember { id: id.clone(), value, sequence: 0, has_lease: false, token };
        let joined = self.engine.join(self.untraced(request), member).await;
        let membership = joined.map_err(|end| error_of(end, reads_causes))?;

        let set = Box::new(membership.setter());
        let next = move |membership: Option<Membership>| async move {
            let mut membership = membership?;
            Some(match membership.next_list().await {
                Ok(list) => (Ok(Bytes::copy_from_slice(list.changed.get().as_bytes())), Some(membership)),
                Err(end) => (Err(error_of(end, reads_causes)), None),
            })
        };
        Ok(JoinedRoom { id, set, lists: Box::pin(stream::unfold(Some(membership), next)) })
    }
}

fn error_of(end: MembershipEnd, reads_causes: bool) -> TransportError {
    match end {
        MembershipEnd::Failed(outcome) => result(outcome, reads_causes).expect_err("the outcome is a failure"),
        MembershipEnd::Refused(error) => match refused(None, error.clone()) {
            // A full room is `Overloaded` over HTTP too.
            TransportError::Rejected { code: 429, message } => {
                TransportError::Overloaded { message, retry_after: None }
            }
            _ => refused_query(error),
        },
    }
}
