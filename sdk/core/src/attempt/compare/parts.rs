//! Compares the parts of a replayed transaction one by one, because each argument has its own type.

use abide_model::protocol::{DecodedEntry, Failure, RawMessage};
use abide_model::transaction::{self, PartRequest};

use super::mismatch;
use crate::json::ValueTypes;

/// Returns the parts if `message` calls or sends a well-formed transaction.
pub(super) fn of(message: &RawMessage) -> Option<Vec<PartRequest>> {
    let argument = match DecodedEntry::decode(message).ok()? {
        DecodedEntry::Call(call) if transaction::is_target(&call.service_name, &call.handler_name) => call.parameter,
        DecodedEntry::OneWayCall(send) if transaction::is_target(&send.service_name, &send.handler_name) => {
            send.parameter
        }
        _ => return None,
    };
    transaction::parse(&argument).ok()
}

/// Like [`super::typed_difference`], for two transactions that match in everything but their parts.
pub(super) fn difference(
    index: u32,
    recorded: &[PartRequest],
    issued: &[PartRequest],
    types: &ValueTypes,
) -> Option<Failure> {
    if recorded.len() != issued.len() {
        let finding =
            format!("the transaction has {} parts in the journal, but {} in this code", recorded.len(), issued.len());
        return Some(mismatch::mismatch(index, &finding));
    }
    recorded.iter().zip(issued).enumerate().find_map(|(position, (old, new))| {
        if old.service != new.service || old.key != new.key || old.handler != new.handler {
            let finding = format!("part {position} of the transaction is {old} in the journal, but {new} in this code");
            return Some(mismatch::mismatch(index, &finding));
        }
        let difference = types.difference(&old.input, &new.input, &types.sets)?;
        Some(mismatch::changed_value(index, &format!("the argument of part {position} ({new})"), &difference))
    })
}
