//! The cells that describe transactions.

use abide_api::Cause;
use abide_model::command::Target;
use abide_model::id::InvocationId;
use abide_model::view::RawView;
use abide_sql::Cell;

use super::source::{ScanResult, unavailable};

/// Returns a JSON array of this part and the later ones, without their inputs.
pub(super) fn parts_cell(id: Option<InvocationId>, target: &Target) -> Cell<'static> {
    let transaction = id.and_then(|id| abide_inspect::transaction_of(id, target));
    transaction.and_then(|found| serde_json::to_string(&found.parts).ok()).into()
}

/// The event that a prepared turn awaits. At most one field is set.
#[derive(Default)]
pub(super) struct AwaitedCells {
    pub(super) part_id: Option<String>,
    pub(super) field: Option<String>,
}

impl AwaitedCells {
    pub(super) fn read(view: &dyn RawView, id: InvocationId) -> ScanResult<Self> {
        Ok(match abide_inspect::awaited_request(view, id).map_err(unavailable)?.map(|request| request.cause) {
            Some(Cause::Part { callee_id, .. }) => Self { part_id: Some(callee_id), field: None },
            Some(Cause::Reservation { field, .. }) => Self { part_id: None, field: Some(field) },
            _ => Self::default(),
        })
    }
}
