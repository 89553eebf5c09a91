//! Finds the reason an invocation waits, using the tables of its own partition.

use std::collections::BTreeMap;

use abide_api::{Cause, FailureHistory, Why, WhyLink};
use abide_model::command::{Form, Priority, Target};
use abide_model::error::NO_CODE;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::import::Absence;
use abide_model::key_wait::KeyRelease;
use abide_model::permit::PermitClaim;
use abide_model::protocol::{
    Call, Code, InvocationTarget, Notification, NotificationId, NotificationResult, PlainCommand, PromiseCommand, Sleep,
};
use abide_model::restart::RestartOrigin;
use abide_model::table::{
    Awaiting, Failures, InvocationRow, Invocations, JournalRow, Journals, Lanes, MailboxPosition, Mailboxes, Objects,
    Status,
};
use abide_model::view::{RawView, ReadError, View};

use crate::invocation::time;
use crate::journal::{self, target};
use crate::permits;
use crate::transaction::{awaited_in_line, awaited_request, passing_obstacle};
use crate::value::failure;

/// Maximum number of journal entries searched for pending commands, newest first. Older commands are not reported.
pub(crate) const SEARCHED_MAX: u32 = 1_000;
/// Maximum journal entries searched per invocation in a list.
const SEARCHED_BRIEFLY_MAX: u32 = 20;
/// Maximum awaited invocations that are reported.
const NAMED_MAX: usize = 16;
/// The cancellation signal, which every flow awaits.
pub(crate) const SIGNAL_CANCEL: u32 = 1;

/// The reason an invocation waits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wait {
    pub link: WhyLink,
    /// Up to 16 awaited invocations. They may be waiting too.
    pub on: Vec<InvocationId>,
    /// Whether a node runs the attempt. The caller should then query that node for the awaited notifications.
    pub in_memory: bool,
    /// The request behind [`Cause::Limit`]. The caller may pass it to [`crate::limit_queue`] in the limit's partition.
    pub claim: Option<PermitClaim>,
}

/// Returns the reason the invocation `id` waits, or `None` if it has ended or is unknown.
///
/// `reported` holds the notifications that the handler awaits, as reported by the node that runs the attempt.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn waits(view: &dyn RawView, id: InvocationId, reported: Option<&Awaiting>) -> Result<Option<Wait>, ReadError> {
    find_wait(view, id, reported, SEARCHED_MAX)
}

/// Returns only the first link, for lists. Queries no other partition or node.
pub(crate) fn briefly(view: &dyn RawView, id: InvocationId) -> Result<Option<Why>, ReadError> {
    Ok(find_wait(view, id, None, SEARCHED_BRIEFLY_MAX)?.map(|wait| Why::new(vec![wait.link])))
}

fn find_wait(
    view: &dyn RawView,
    id: InvocationId,
    reported: Option<&Awaiting>,
    searched: u32,
) -> Result<Option<Wait>, ReadError> {
    let Some(row) = view.get::<Invocations>(&id)? else { return Ok(None) };
    let of = row.target.clone().unwrap_or_default();
    let is_stopped = row.has_failures && matches!(row.status, Some(Status::BackingOff(_) | Status::Paused(_)));
    let history = if is_stopped { view.get::<Failures>(&id)? } else { None };
    let failed = history.map(|history| FailureHistory { total: history.total, since: time(history.since()) });
    let may_keep_awakeables = is_deployment_with_kept_entries(view, id, &row)?;
    let link = |cause: Cause| WhyLink {
        invocation_id: id.to_string(),
        target: of.to_string(),
        id_may_be_stale: may_keep_awakeables && matches!(cause, Cause::Awakeable { .. }),
        cause,
        failed,
        others: 0,
    };
    let alone = |cause| Wait { link: link(cause), ..Wait::default() };
    if let Some(oldest) = awaited_in_line(view, id, &of)? {
        let callee = "an earlier transaction on the same objects".to_owned();
        return Ok(Some(Wait {
            on: vec![oldest],
            ..alone(Cause::Result { callee, callee_id: Some(oldest.to_string()) })
        }));
    }
    if let Some(obstacle) = passing_obstacle(&row) {
        let cause = Cause::Key { holder: Some(format!("its next try: {obstacle}")), ahead: 1 };
        return Ok(Some(Wait { link: WhyLink { failed: None, ..link(cause) }, ..Wait::default() }));
    }
    let last = row.last_failure.as_ref();
    let lacks_code = last.is_some_and(|failure| failure.code == u32::from(NO_CODE.0));
    Ok(Some(match &row.status {
        None | Some(Status::Queued(_)) => match queue(view, &of, &row)? {
            // A turn stays queued during its first attempt.
            (_, Some(holder)) if holder == id => alone(Cause::Code { since: time(row.modified_at) }),
            (cause, holder) => Wait { on: holder.into_iter().collect(), ..alone(cause) },
        },
        Some(Status::Scheduled(at)) => alone(Cause::Start { at: time(*at) }),
        Some(Status::BackingOff(_)) if lacks_code => {
            alone(Cause::Version { version: row.version.clone().unwrap_or_default() })
        }
        Some(Status::BackingOff(at)) => {
            alone(Cause::Retry { at: time(*at), failures: row.failures, failure: last.map(failure) })
        }
        Some(Status::Paused(_)) => alone(Cause::Operator { failures: row.failures, failure: last.map(failure) }),
        Some(Status::Suspended(_)) if row.is_prepared() => match awaited_request(view, id)? {
            Some(request) => Wait { on: request.parts.into_iter().take(1).collect(), ..alone(request.cause) },
            // Reads through another node share no snapshot, so the turn can end between two of them.
            None => return Ok(None),
        },
        Some(Status::Suspended(awaiting)) => match holder_before_waiter(view, id, &row)? {
            Some(holder) => {
                let runs = view.get::<Invocations>(&holder)?.and_then(|row| row.target).map(|it| it.to_string());
                Wait { on: vec![holder], ..alone(Cause::Key { holder: runs, ahead: 1 }) }
            }
            None => awaited(view, id, &row, awaiting, searched)?.wait(link),
        },
        Some(Status::Running(_)) if of.form() != Form::Flow => alone(Cause::Code { since: time(row.modified_at) }),
        Some(Status::Running(_)) => match reported {
            Some(awaiting) => awaited(view, id, &row, awaiting, searched)?.wait(link),
            None if row.permits.iter().any(|claim| !claim.granted) => {
                Wait { in_memory: true, ..AwaitedResults::permits(&row, |_| true).wait(link) }
            }
            None => Wait { in_memory: true, ..alone(step(view, id, &row)?) },
        },
    }))
}

/// Awakeables have no journal entry, so only the native SDK can tell which of them the kept entries have handed out.
fn is_deployment_with_kept_entries(
    view: &dyn RawView,
    id: InvocationId,
    row: &InvocationRow,
) -> Result<bool, ReadError> {
    let is_deployment = row.version.as_ref().is_some_and(|version| version.starts_with("dp_"));
    if !is_deployment || row.restarted_from.is_empty() {
        return Ok(false);
    }
    let input = view.get::<Journals>(&(id, 0))?;
    Ok(input.is_some_and(|input| RestartOrigin::of_input(&input.payload).copied > 1))
}

/// Returns the invocation that holds the key of an object.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn holder(view: &dyn RawView, object: &ObjectId) -> Result<Option<InvocationId>, ReadError> {
    let first = view.get::<Objects>(object)?.and_then(|queues| queues.holder());
    first.map_or(Ok(None), |place| queued(view, object.clone(), place))
}

/// Returns the holder of the key, if the flow has freed that key and now needs it for a result or a cancellation.
fn holder_before_waiter(
    view: &dyn RawView,
    id: InvocationId,
    row: &InvocationRow,
) -> Result<Option<InvocationId>, ReadError> {
    let object = row.target.as_ref().filter(|_| row.has_freed_key()).and_then(Target::exclusive_object);
    let Some(object) = object else { return Ok(None) };
    let waiters = view.get::<Objects>(&object)?.map(|state| state.waiters).unwrap_or_default();
    let is_woken = waiters.iter().any(|waiter| *waiter.invocation == id.to_bytes() && waiter.false_at.is_none());
    if is_woken { holder(view, &object) } else { Ok(None) }
}

/// Returns the holder of the invocation's key and the number of invocations ahead in the mailbox.
pub(crate) fn queue(
    view: &dyn RawView,
    of: &Target,
    row: &InvocationRow,
) -> Result<(Cause, Option<InvocationId>), ReadError> {
    let unknown = (Cause::Key { holder: None, ahead: 0 }, None);
    if row.mailbox_seq.is_none() && matches!(row.status, Some(Status::Queued(_))) {
        let holder = match row.absence() {
            Absence::None => "the erasure of its key",
            Absence::Held => "the import from Restate, where its key or its sender still runs",
            Absence::Placeholder => "its end on Restate",
        };
        return Ok((Cause::Key { holder: Some(holder.to_owned()), ahead: 1 }, None));
    }
    let (Some(object), Some(seq)) = (of.exclusive_object(), row.mailbox_seq) else { return Ok(unknown) };
    let Some(queues) = view.get::<Objects>(&object)? else { return Ok(unknown) };
    let Some(first) = queues.holder() else { return Ok(unknown) };
    let own = MailboxPosition { class: of.class(), seq };
    // Higher classes are ahead, and so is the key holder of any class.
    let higher = Priority::ORDER.into_iter().filter(|class| class.rank() < own.class.rank());
    let before = higher.map(|class| queues.lane(class).len()).sum::<u64>()
        + own.seq.saturating_sub(queues.lane(own.class).head)
        + u64::from(first.class.rank() > own.class.rank());
    let Some(holder) = queued(view, object, first)? else { return Ok(unknown) };
    let runs = view.get::<Invocations>(&holder)?.and_then(|row| row.target).map(|target| target.to_string());
    Ok((Cause::Key { holder: runs, ahead: before.max(1) }, Some(holder)))
}

/// Returns the invocation at a mailbox position.
pub(crate) fn queued(
    view: &dyn RawView,
    object: ObjectId,
    place: MailboxPosition,
) -> Result<Option<InvocationId>, ReadError> {
    let row = match place.class {
        Priority::Normal => view.get::<Mailboxes>(&(object, place.seq))?,
        class => view.get::<Lanes>(&(object, class, place.seq))?,
    };
    Ok(row.and_then(|row| InvocationId::from_bytes(&row.invocation)))
}

/// Reports the running step, or else the code between steps.
fn step(view: &dyn RawView, id: InvocationId, row: &InvocationRow) -> Result<Cause, ReadError> {
    let code = Cause::Code { since: time(row.modified_at) };
    let Some(last) = row.journal_len.checked_sub(1) else { return Ok(code) };
    let entry = journal::read(view, id, last)?;
    Ok(match command(&entry) {
        Some((_, Cause::Step { name, since })) => Cause::Step { name, since },
        _ => code,
    })
}

/// The results that a flow awaits concurrently.
struct AwaitedResults {
    /// Each cause, with the awaited invocation if there is one.
    all: Vec<(Cause, Option<InvocationId>)>,
    /// The request behind the first [`Cause::Limit`] in `all`.
    claim: Option<PermitClaim>,
}

impl AwaitedResults {
    /// Returns the ungranted permits whose completion ids match `is_awaited`, oldest first.
    fn permits(row: &InvocationRow, mut is_awaited: impl FnMut(u32) -> bool) -> Self {
        let claims = row.permits.iter().filter(|claim| !claim.granted && is_awaited(claim.request.completion));
        let claims: Vec<_> = claims.collect();
        let cause = |claim: &&PermitClaim| {
            let limit = permits::limit(&claim.request.limit);
            (Cause::Limit { limit, since: time(row.modified_at), queue: None }, None)
        };
        Self { all: claims.iter().map(cause).collect(), claim: claims.first().copied().cloned() }
    }

    /// Returns the most informative cause and the number of others.
    fn wait(mut self, link: impl Fn(Cause) -> WhyLink) -> Wait {
        let rank = |cause: &Cause| match cause {
            Cause::Result { .. } => 0,
            Cause::Limit { .. } => 1,
            Cause::Awakeable { .. } | Cause::Promise { .. } | Cause::Signal { .. } | Cause::Condition { .. } => 2,
            Cause::Step { .. } => 3,
            // A sleep that runs alongside another wait is usually a timeout.
            Cause::Sleep { .. } => 4,
            _ => 5,
        };
        self.all.sort_by_key(|(cause, _)| rank(cause));
        let others =
            self.all.iter().filter(|(cause, _)| !matches!(cause, Cause::Sleep { .. })).count().saturating_sub(1);
        let on = self.all.iter().filter_map(|(_, invocation)| *invocation).take(NAMED_MAX).collect();
        let first = self.all.into_iter().next().map_or(Cause::Unknown, |(cause, _)| cause);
        let claim = self.claim.filter(|_| matches!(first, Cause::Limit { .. }));
        Wait { link: WhyLink { others, ..link(first) }, on, in_memory: false, claim }
    }
}

/// Returns each event that a flow awaits, with the awaited invocation if there is one.
pub(crate) fn awaited_causes(
    view: &dyn RawView,
    id: InvocationId,
    row: &InvocationRow,
    awaiting: &Awaiting,
) -> Result<Vec<(Cause, Option<InvocationId>)>, ReadError> {
    Ok(awaited(view, id, row, awaiting, SEARCHED_MAX)?.all)
}

/// Finds the commands in the journal whose completions are missing.
fn awaited(
    view: &dyn RawView,
    id: InvocationId,
    row: &InvocationRow,
    awaiting: &Awaiting,
    searched: u32,
) -> Result<AwaitedResults, ReadError> {
    let mut missing: Vec<u32> = awaiting.completions.clone();
    let mut out = AwaitedResults::permits(row, |completion| {
        missing.iter().position(|id| *id == completion).map(|place| missing.remove(place)).is_some()
    });
    let permits = out.all.len();
    // A callee's id follows its call in the journal, so the backward scan reads the id first.
    let mut callees: BTreeMap<u32, String> = BTreeMap::new();
    let first = row.journal_len.saturating_sub(searched);
    for index in (first..row.journal_len).rev() {
        if missing.is_empty() {
            break;
        }
        let entry = journal::read(view, id, index)?;
        if let Some((completion, callee)) = callee_notification(&entry) {
            callees.insert(completion, callee);
        } else if let Some((completion, cause)) = command(&entry)
            && let Some(place) = missing.iter().position(|id| *id == completion)
        {
            missing.remove(place);
            out.all.push(named(cause, &entry, &callees));
        }
    }
    out.all[permits..].reverse();
    out.all.extend(missing.iter().map(|_| (Cause::Unknown, None)));
    for signal in awaiting.signals.iter().filter(|signal| **signal != SIGNAL_CANCEL) {
        out.all.push((Cause::Awakeable { signal: *signal }, None));
    }
    out.all.extend(awaiting.names.iter().map(|name| (Cause::Signal { name: name.clone() }, None)));
    Ok(out)
}

/// Adds the callee's id to a cause.
fn named(cause: Cause, entry: &JournalRow, callees: &BTreeMap<u32, String>) -> (Cause, Option<InvocationId>) {
    let Cause::Result { callee, callee_id } = cause else { return (cause, None) };
    let called = || {
        let call: Call = entry.message().decode().ok()?;
        callees.get(&call.invocation_id_notification_idx).cloned()
    };
    let callee_id = callee_id.or_else(called);
    let id = callee_id.as_ref().and_then(|id| id.parse().ok());
    (Cause::Result { callee, callee_id }, id)
}

/// Returns the completion id and the callee's id from an invocation id notification.
fn callee_notification(entry: &JournalRow) -> Option<(u32, String)> {
    let message = entry.message();
    if !message.code.is_notification() {
        return None;
    }
    let Notification { id: Some(NotificationId::Completion(completion)), result } = message.decode().ok()? else {
        return None;
    };
    match result {
        Some(NotificationResult::InvocationId(id)) => Some((completion, id)),
        _ => None,
    }
}

/// Returns the completion id of a command, and the cause to report while its result is pending.
fn command(entry: &JournalRow) -> Option<(u32, Cause)> {
    let message = entry.message();
    Some(match message.code {
        Code::CALL => {
            let call: Call = message.decode().ok()?;
            let target = target(&call.service_name, &call.key, &call.handler_name);
            (call.result_completion_id, Cause::Result { callee: target, callee_id: None })
        }
        Code::ATTACH_INVOCATION => {
            let attach: InvocationTarget = message.decode().ok()?;
            let id = attach.invocation_id;
            (attach.result_completion_id, Cause::Result { callee: id.clone(), callee_id: Some(id) })
        }
        Code::SLEEP => {
            let sleep: Sleep = message.decode().ok()?;
            (sleep.result_completion_id, Cause::Sleep { until: time(sleep.wake_up_time) })
        }
        Code::GET_PROMISE => {
            let promise: PromiseCommand = message.decode().ok()?;
            (promise.result_completion_id, Cause::Promise { name: promise.key })
        }
        Code::KEY_RELEASE => {
            let release: KeyRelease = message.decode().ok()?;
            (release.completion, Cause::Condition { place: release.place })
        }
        Code::RUN => {
            let step: PlainCommand = message.decode().ok()?;
            let name = Some(step.name).filter(|name| !name.is_empty());
            (step.result_completion_id, Cause::Step { name, since: time(entry.appended_at) })
        }
        _ => return None,
    })
}
