//! Members over HTTP: the subscription `join`, and the route that sets a value.

use std::ops::RangeInclusive;

use abide_engine::engine::{Membership, MembershipEnd, NewMember};
use abide_engine::request::InvokeRequest;
use abide_model::command::OutcomeKind;
use abide_model::presence::member_id;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::Empty;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::event::LiveEvent;
use super::feed::head_for_events;
use super::invalid;
use super::list::parse_path;
use crate::ingress::access::IngressCaller;
use crate::ingress::answer::{self, BufferedResponse};
use crate::ingress::body::{RequestBody, UnreadBody};
use crate::ingress::error::IngressError;
use crate::ingress::path::{self, IngressRoute, PathError};
use crate::ingress::route::{Observation, RoutedRequest};
use crate::ingress::stream::ReadError;
use crate::ingress::trace::RequestSpan;
use crate::ingress::{IngressState, request, watch};

/// The sizes of a secret, in bytes. Without tokens, only its secret keeps others from acting as a member.
const SECRET_BYTES: RangeInclusive<usize> = 16..=64;

/// One value of a member, as its client sends it.
pub(super) struct MemberValue {
    secret: String,
    sequence: u64,
    value: Bytes,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetBody {
    join: String,
    secret: String,
    sequence: u64,
    value: Box<RawValue>,
}

/// A membership whose end its caller may see.
pub(super) struct CallerMembership {
    membership: Membership,
    caller: IngressCaller,
}

impl MemberValue {
    pub(super) fn new(secret: String, sequence: u64, value: &RawValue) -> Result<Self, IngressError> {
        if !SECRET_BYTES.contains(&secret.len()) {
            let (min, max) = SECRET_BYTES.into_inner();
            return Err(invalid(format!("a member's `secret` has {min} to {max} random characters")));
        }
        Ok(Self { secret, sequence, value: Bytes::copy_from_slice(value.get().as_bytes()) })
    }

    fn id(&self, caller: &IngressCaller) -> String {
        member_id(self.secret.as_bytes(), caller.identity().map_or("", |identity| &identity.name))
    }
}

impl IngressState {
    pub(super) async fn join(
        &self,
        routed: &RoutedRequest<'_>,
        mut invoke: InvokeRequest,
        member: MemberValue,
    ) -> Result<CallerMembership, ReadError> {
        watch::clean_headers(routed.head, &mut invoke.headers);
        let id = member.id(&routed.caller);
        let member = NewMember { id, value: member.value, sequence: member.sequence, has_lease: true, token: None };
        let membership = self.engine.join(invoke, member).await.map_err(|end| error_for(&routed.caller, end))?;
        Ok(CallerMembership { membership, caller: routed.caller.clone() })
    }

    /// Serves `/restate/live/set`. It checks the caller's permissions for the handler, but runs no user code.
    pub(in crate::ingress) async fn set_member_value(
        &self,
        routed: &RoutedRequest<'_>,
        mut body: UnreadBody<impl RequestBody>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::POST], "POST")?;
        let address = body.client;
        body.client = routed.caller.account(address);
        let json = self.read_json(routed.head, body).await?;
        let SetBody { join, secret, sequence, value } =
            serde_json::from_slice(&json).map_err(|error| invalid(format!("bad value of a member: {error}")))?;
        let member = MemberValue::new(secret, sequence, &value)?;

        let mut head = head_for_events(routed.head);
        head.uri = parse_path(&join)?;
        request::check_head(&head)?;
        let route = path::parse(head.uri.path(), |service| routed.directory.kind(service));
        if let Err(PathError::UnknownService(service)) = &route {
            routed.caller.check_service(service)?;
        }
        let path = match route? {
            IngressRoute::Invoke(path) if !path.send && head.uri.query().is_none() => path,
            _ => return Err(IngressError::BadPath("expected /{object}/{key}/{presence handler} in `join`")),
        };

        // The request counts for this route, because the handler does not run.
        let mut unrecorded = Observation { metrics: &routed.directory.unknown, span: RequestSpan::default() };
        let target = RoutedRequest { directory: routed.directory, head: &head, caller: routed.caller.clone() };
        let no_body = UnreadBody { client: address, body: Empty::<Bytes>::new(), waits: false };
        let invoke = self.admit(&target, path, no_body, &mut unrecorded).await?.invoke;

        self.engine.presence().set(invoke, member.id(&routed.caller), member.sequence, member.value).await?;
        Ok(answer::empty(StatusCode::NO_CONTENT))
    }
}

impl CallerMembership {
    /// Waits for the next event of the subscription `id`. Dropping the future loses none.
    pub(super) async fn next_event(&mut self, id: &str) -> Result<Bytes, ReadError> {
        let changes = self.membership.next().await.map_err(|end| error_for(&self.caller, end))?;
        let me = self.membership.id();
        Ok(LiveEvent::Members { id, me, is_whole: changes.is_whole, changed: &changes.changed, left: &changes.left }
            .encode())
    }
}

fn error_for(caller: &IngressCaller, end: MembershipEnd) -> ReadError {
    let mut outcome = match end {
        MembershipEnd::Failed(outcome) => outcome,
        MembershipEnd::Refused(error) => return ReadError::Ingress(error.into()),
    };
    caller.conceal(&mut outcome);
    let Some(OutcomeKind::Failure(failure)) = outcome.kind else { unreachable!("a concealed failure stays one") };
    ReadError::Handler(failure)
}
