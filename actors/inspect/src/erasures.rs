//! Finds the erasures that a partition has not finished.

use std::ops::ControlFlow;

use abide_model::erasure::ErasureId;
use abide_model::table::{ActiveErasures, AwaitingErasure, Table};
use abide_model::view::{RawView, ReadError};

use crate::{Budget, visit};

/// One partition's share of an erasure. It omits the keys, because reports must not name them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnfinishedErasure {
    pub id: ErasureId,
    pub service: String,
    /// The number of invocations that became due during the erasure and wait for its end.
    pub held: u64,
}

/// Returns up to 2,000 unfinished erasures, earliest first, and counts up to 2,000 invocations that they hold.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn unfinished_erasures(view: &dyn RawView) -> Result<Vec<UnfinishedErasure>, ReadError> {
    let (from, to) = ActiveErasures::whole();
    let mut found = Vec::new();
    visit::<ActiveErasures>(view, &from, &to, &mut Budget::default(), |number, row| {
        if let Some(id) = ErasureId::from_bytes(&row.erasure.id) {
            found.push((number, UnfinishedErasure { id, service: row.erasure.keys.service, held: 0 }));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    if found.is_empty() {
        return Ok(Vec::new());
    }
    let (from, to) = AwaitingErasure::whole();
    visit::<AwaitingErasure>(view, &from, &to, &mut Budget::default(), |(number, _), _| {
        if let Ok(index) = found.binary_search_by_key(&number, |(number, _)| *number) {
            found[index].1.held += 1;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found.into_iter().map(|(_, erasure)| erasure).collect())
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;
    use abide_model::erasure::{ActiveErasureRow, AwaitingErasureRow, Erasure, KeySelection};
    use abide_model::id::{InvocationId, PartitionKey};
    use abide_model::table::{Empty, InvocationRow, Invocations, Status};
    use abide_model::testing::MemoryView;

    use super::*;

    #[test]
    fn unfinished_erasures_count_their_own_held_invocations() {
        let mut rows = MemoryView::default();
        assert!(unfinished_erasures(&rows).unwrap().is_empty());
        for number in [7_u64, 300] {
            let id = ErasureId(number.into()).to_bytes();
            let erasure = Erasure { id, keys: KeySelection::key("Customer", "ada"), ..Erasure::default() };
            rows.put::<ActiveErasures>(&number, &ActiveErasureRow { erasure, ..ActiveErasureRow::default() });
        }
        for position in [301, 302] {
            rows.put::<AwaitingErasure>(&(300, position), &AwaitingErasureRow::default());
        }
        let expected = [(7, 0), (300, 2)].map(|(id, held)| UnfinishedErasure {
            id: ErasureId(id),
            service: "Customer".to_owned(),
            held,
        });
        assert_eq!(unfinished_erasures(&rows).unwrap(), expected);
    }

    #[test]
    fn held_invocation_waits_for_the_erasure() {
        let id = InvocationId { partition_key: PartitionKey::of("ada"), unique: 1 };
        let target = Target { service: "Customer".into(), key: Some("ada".into()), ..Target::default() };
        let row =
            InvocationRow { target: Some(target), status: Some(Status::Queued(Empty {})), ..InvocationRow::default() };
        let mut rows = MemoryView::default();
        rows.put::<Invocations>(&id, &row);
        let why = crate::waits::briefly(&rows, id).unwrap().unwrap();
        assert_eq!(why.text, "waits for the erasure of its key");
    }
}
