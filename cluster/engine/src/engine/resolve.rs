//! Lets an operator end a prepared turn, once nothing else can.

#[cfg(feature = "testing")]
mod loss;

use abide_api::PreparedDecision;
use abide_model::command::{Body, Control, Verb};
use abide_model::effect::Answer;
use abide_model::error::CONFLICT;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;

use super::Engine;
use super::inspection::RequestProgress;
use crate::request::EngineError;

impl Engine {
    /// Commits or aborts a prepared turn and the earlier parts of its transaction. Returns [`Answer::Refused`] while a
    /// response can still arrive, because it could contradict the decision.
    pub async fn resolve(&self, id: InvocationId, decision: PreparedDecision) -> Result<Answer, EngineError> {
        let progress = self.0.inspection.request_progress(id).await?;
        if progress == RequestProgress::NotPrepared && self.0.inspection.target(id).await?.is_none() {
            return Ok(Answer::NotFound);
        }
        if let Some(reason) = objection(progress, decision) {
            return Ok(Answer::Refused(Failure::coded(409, CONFLICT, format!("cannot {decision} {id}: {reason}"))));
        }
        let verb = match decision {
            PreparedDecision::Commit => Verb::Commit,
            PreparedDecision::Abort => Verb::Abort,
        };
        self.0.router.propose_at(id.partition_key, Body::Control(Control::new(id, verb))).await
    }
}

fn objection(progress: RequestProgress, decision: PreparedDecision) -> Option<String> {
    Some(match progress {
        RequestProgress::NotPrepared => "it is not prepared".to_owned(),
        RequestProgress::Answered => "it has just received its response".to_owned(),
        RequestProgress::InFlight { from, to } => {
            format!("messages from {from} to {to} are in flight, and can still decide it; wait for them")
        }
        RequestProgress::PartActive(part) => {
            format!("the later part {part} is still active; wait for that part, or resolve it first")
        }
        // A commit would skip the check, and a repeated one would skip the next part too.
        RequestProgress::ReservationLost if decision == PreparedDecision::Commit => {
            "its unique value is not reserved; abort it, and repeat the request".to_owned()
        }
        RequestProgress::PartLost | RequestProgress::ReservationLost => return None,
    })
}
