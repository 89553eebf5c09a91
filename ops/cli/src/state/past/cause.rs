//! Finds the invocations that act on objects in one command.

use abide_model::command::{Append, Body, Form, Invoke, MigrationMark, Target, Turn};
use abide_model::effect::{Effect, Work};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::image::RestoreMark;
use abide_model::protocol::{Code, caller};
use abide_model::table::{Invocations, Journals, Prepared, Ready};
use abide_model::view::{ReadError, View as _};
use abide_restore::replay::AppliedCommand;
use bytes::Bytes;
use prost::Message as _;
use serde::Serialize;
use serde_json::value::RawValue;

use super::ObjectSelection;
use super::difference::shown;

const STATE_WRITES: [Code; 5] =
    [Code::SET_STATE, Code::CLEAR_STATE, Code::CLEAR_ALL_STATE, Code::WRITE_ENTRIES, Code::STEP_OUTPUT];
pub(crate) const RESTORE: &str = "abide:restore";
pub(super) const ERASURE: &str = "abide:erasure";
const EDIT: &str = "abide:edit";
const MIGRATION: &str = "abide:migration";
const EXPIRY: &str = "abide:expiry";
const DELETION: &str = "abide:deletion";
/// The causes of changes that have no handler.
pub(crate) const OPERATIONS: [&str; 6] = [RESTORE, ERASURE, EDIT, MIGRATION, EXPIRY, DELETION];

/// The origin of a change. It never has headers, because they may hold credentials.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct ChangeCause {
    /// The stored name of a handler, or `abide:` and an operation of the platform.
    pub(crate) handler: String,
    pub(crate) invocation_id: Option<String>,
    /// The verified name of an outside caller.
    pub(crate) caller: Option<String>,
    pub(crate) invoked_by: Option<String>,
    pub(crate) schedule: Option<String>,
    /// The id of the first part.
    pub(crate) transaction: Option<String>,
    pub(crate) input: Option<Box<RawValue>>,
}

/// The share of one invocation in a command.
pub(super) struct InvocationStep {
    pub(super) object: ObjectId,
    pub(super) cause: ChangeCause,
    pub(super) writes: bool,
    pub(super) sends: Vec<Invoke>,
    /// The number of parts of the transaction that this part begins, or 0.
    pub(super) parts: usize,
}

/// Returns the steps on selected objects, in order. Queued edits apply in the command that frees their key, so an
/// object can have several.
pub(super) fn steps(
    applied: &AppliedCommand<'_>,
    selection: &ObjectSelection,
) -> Result<Vec<InvocationStep>, ReadError> {
    let is_selected = |target: &Target| writable(target).is_some_and(|object| selection.contains(&object));
    let mut steps = Vec::new();
    if let Some(append) = applied_append(applied)?
        && let Some(id) = InvocationId::from_bytes(&append.id)
        && let Some(target) = applied.before.get::<Invocations>(&id)?.and_then(|row| row.target).filter(is_selected)
    {
        let mut step = InvocationStep::new(id, &target, &request(applied, id)?);
        step.writes = append.messages.iter().any(|message| STATE_WRITES.contains(&message.code()));
        step.sends = append.messages.iter().filter_map(|message| message.callee.as_deref().cloned()).collect();
        steps.push(step);
    }
    for effect in &applied.transition.effects {
        let Effect::Completed { invocation, target, outcome, expires_at: None, .. } = effect else { continue };
        if !is_selected(target) || target.form() == Form::Flow {
            continue;
        }
        let request = request(applied, *invocation)?;
        let mut step = InvocationStep::new(*invocation, target, &request);
        if target.form() == Form::Edit {
            let Some(operation) = edit_operation(&request.input).filter(|_| !outcome.is_failure()) else { continue };
            step.cause = ChangeCause { handler: operation.to_owned(), input: None, ..step.cause };
            step.writes = true;
        } else {
            let record = record(applied, *invocation)?;
            // A prepared turn that aborts has a successful record.
            let Some(record) =
                record.filter(|it| it.outcome.as_ref().is_some_and(|it| it.is_failure()) == outcome.is_failure())
            else {
                continue;
            };
            step.writes = !record.changes.is_empty() || !record.collections.is_empty() || record.removal.is_some();
            step.sends = record.sends;
        }
        steps.push(step);
    }
    Ok(steps)
}

/// Returns the append of a command, which a former leader may have relayed.
fn applied_append<'a>(applied: &'a AppliedCommand<'_>) -> Result<Option<&'a Append>, ReadError> {
    let mut body = applied.command.body.as_ref();
    if let Some(Body::Relay(relay)) = body
        && let Some(id) = InvocationId::from_bytes(&relay.attempt.id)
    {
        let lease = applied.before.get::<Ready>(&id)?.and_then(|ready| ready.lease);
        // A repeated relay has no effect.
        let is_next = lease.is_some_and(|lease| lease.relayed == relay.sequence);
        body = relay.command.as_ref().and_then(|command| command.body.as_ref()).filter(|_| is_next);
    }
    Ok(if let Some(Body::Append(append)) = body { Some(append) } else { None })
}

/// Returns the causes of a change of `object`.
pub(super) fn causes(applied: &AppliedCommand<'_>, steps: &[InvocationStep], object: &ObjectId) -> Vec<ChangeCause> {
    let own = || steps.iter().filter(|step| step.object == *object);
    let writers = Vec::from_iter(own().filter(|step| step.writes).map(|step| step.cause.clone()));
    if !writers.is_empty() {
        return writers;
    }
    // A flow deletes its object with its end, which is no write.
    if let Some(step) = own().next() {
        return vec![step.cause.clone()];
    }
    let is_voided = |effect: &Effect| matches!(effect, Effect::StateVoided { object: voided } if voided == object);
    let operation = match applied.command.body {
        _ if applied.transition.effects.iter().any(is_voided) => ERASURE,
        Some(Body::FireTimers(_)) => EXPIRY,
        _ => DELETION,
    };
    vec![ChangeCause { handler: operation.to_owned(), ..ChangeCause::default() }]
}

impl InvocationStep {
    fn new(id: InvocationId, target: &Target, request: &Invoke) -> Self {
        let part = target.part.as_deref();
        let cause = ChangeCause {
            handler: target.handler.clone(),
            invocation_id: Some(id.to_string()),
            caller: caller::name(&request.headers).map(str::to_owned),
            invoked_by: InvocationId::from_bytes(&request.invoked_by).map(|id| id.to_string()),
            schedule: Some(request.schedule.clone()).filter(|name| !name.is_empty()),
            transaction: part.map(|part| part.transaction_id(id).to_string()),
            input: (!request.input.is_empty()).then(|| shown(&request.input)),
        };
        let parts = part.filter(|part| part.is_first()).map_or(0, |part| part.later.len() + 1);
        let object = writable(target).expect("a selected target has an object");
        Self { object, cause, writes: false, sends: Vec::new(), parts }
    }
}

fn writable(target: &Target) -> Option<ObjectId> {
    if target.form() == Form::Edit { target.object() } else { target.writable_object() }
}

/// Returns the request of an invocation, from the command that accepts it or from the tables.
fn request(applied: &AppliedCommand<'_>, id: InvocationId) -> Result<Invoke, ReadError> {
    let accepted = match &applied.command.body {
        Some(Body::Invoke(invoke)) => Some(invoke),
        Some(Body::Turn(turn)) => turn.accept.as_ref(),
        _ => None,
    };
    let Some(row) = applied.before.get::<Invocations>(&id)? else {
        return Ok(accepted
            .filter(|invoke| invoke.id() == Some(id))
            .map(|invoke| (**invoke).clone())
            .unwrap_or_default());
    };
    let Work { input, headers, .. } = Work::read(id, &row, applied.before.get::<Journals>(&(id, 0))?.as_ref())?;
    Ok(Invoke { input, headers, invoked_by: row.invoked_by, schedule: row.schedule, ..Invoke::default() })
}

/// Returns the record of a turn that ends. A prepared turn has stored it in an earlier command.
fn record(applied: &AppliedCommand<'_>, id: InvocationId) -> Result<Option<Turn>, ReadError> {
    match &applied.command.body {
        Some(Body::Turn(turn)) if InvocationId::from_bytes(&turn.id) == Some(id) => Ok(Some(turn.clone())),
        _ => Ok(applied.before.get::<Prepared>(&id)?.map(|prepared| prepared.record)),
    }
}

/// Returns `None` for a chunk of a restore, which changes no visible state.
fn edit_operation(input: &Bytes) -> Option<&'static str> {
    if let Some(step) = RestoreMark::decode(input.clone()).ok().and_then(|mark| mark.step) {
        return (!step.is_chunk).then_some(RESTORE);
    }
    let is_migration = MigrationMark::decode(input.clone()).is_ok_and(|mark| mark.is_migration);
    Some(if is_migration { MIGRATION } else { EDIT })
}
