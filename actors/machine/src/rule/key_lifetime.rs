//! Ties results to a life of their key, which lasts from the creation of its state to the removal.
//!
//! `authorize` sees only the current state, so it cannot speak for a result of an earlier life. A life gets its number
//! when a result or a signal needs it, so other objects pay nothing. Hosts request it only from [`history::KEY_LIVES`]
//! on.
//!
//! A life can end between the load of a shared flow and its next append. A trusted one therefore reports the number
//! that it has loaded. If there is none yet, it requests one with an empty append, and starts again.
//!
//! A trusted shared flow belongs to the life that it starts on. On a key without state, it belongs to the first one
//! that it resumes on, or that one of its recorded operations meets. A trusted or shared flow also belongs to the life
//! in which a signal arrives, even before the flow starts.

use abide_model::authorization::ResultOwner;
use abide_model::command::Target;
use abide_model::id::InvocationId;
use abide_model::table::{InvocationRow, Invocations, Objects};
use abide_model::view::ReadError;

use crate::history;
use crate::txn::Txn;

/// The number of a life that ended before its result was bound. The numbers of objects are odd.
const ENDED: u64 = 2;

/// Adds the current life of the key to `owner`, if it needs one and the key has state.
pub(crate) fn bind(
    txn: &mut Txn<'_>,
    id: InvocationId,
    target: Option<&Target>,
    owner: &mut ResultOwner,
) -> Result<(), ReadError> {
    let Some(object) = target.filter(|_| owner.needs_life).and_then(Target::object) else { return Ok(()) };
    let life = match txn.get::<Objects>(&object)?.filter(|row| !row.deleted && !row.is_stateless()) {
        Some(mut row) if row.life == 0 => {
            let of_id = u64::try_from(id.unique & u128::from(u64::MAX)).unwrap_or_default();
            // One id can number several lives, even in the same millisecond.
            row.life = ((of_id ^ txn.now().0.wrapping_add(row.version().version)) << 1) | 1;
            txn.put::<Objects>(&object, &row);
            row.life
        }
        Some(row) => row.life,
        None if owner.has_seen_state => ENDED,
        None => return Ok(()),
    };
    owner.lives.push(life);
    owner.needs_life = false;
    Ok(())
}

/// Records the life in which a signal arrives, because that life may end before the flow's next append.
pub(crate) fn note_signal(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) -> Result<(), ReadError> {
    if let Some(owner) = &mut row.owner {
        return bind(txn, id, row.target.as_ref(), owner);
    }
    // Only an append shows whether the handler has `authorize`.
    if row.signal_life == 0 && txn.has_level(history::KEY_LIVES) {
        let mut sender = ResultOwner { needs_life: true, ..ResultOwner::default() };
        bind(txn, id, row.target.as_ref(), &mut sender)?;
        row.signal_life = sender.lives.pop().unwrap_or_default();
    }
    Ok(())
}

/// Withholds a result that belongs to another life than [`InvocationRow::signal_life`]. Call it after [`bind`].
pub(crate) fn check_signal(owner: &mut ResultOwner, signal_life: u64) {
    if signal_life != 0 && (owner.needs_life || owner.lives.iter().any(|life| *life != signal_life)) {
        owner.lives = vec![ENDED];
        owner.needs_life = false;
    }
}

/// Binds the result of an invocation that ends, and the unbound flows of its key that receive it.
///
/// Such a flow began without state, and the life may end before its next append.
pub(crate) fn bind_result(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    owner: &mut ResultOwner,
) -> Result<(), ReadError> {
    bind(txn, id, row.target.as_ref(), owner)?;
    owner.needs_life = false;
    // The lives of later parts come first.
    let Some(&life) = owner.lives.last() else { return Ok(()) };
    let object_of = |row: &InvocationRow| row.target.as_ref().and_then(Target::object);
    let callers = row.sinks.iter().filter_map(|sink| InvocationId::from_bytes(&sink.caller));
    for caller in callers.filter(|caller| caller.partition_key == id.partition_key) {
        if let Some(mut flow) = txn.get::<Invocations>(&caller)?.filter(|flow| object_of(flow) == object_of(row))
            && let Some(unbound) = flow.owner.as_mut().filter(|owner| owner.needs_life)
        {
            unbound.lives.push(life);
            unbound.needs_life = false;
            txn.put::<Invocations>(&caller, &flow);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use abide_model::command::Body;
    use abide_model::erasure::Removal;

    use super::*;
    use crate::testing::*;

    /// Commits a trusted turn of a handler with `authorize`, and returns the lives of its result.
    fn lives_of_turn(world: &mut World, number: u128, deletes_object: bool) -> Vec<u64> {
        let request = keyed(number, turn_on("k"));
        let mut turn = record(id(number), Some(request), world.object().version(), vec![set("a", "1")]);
        let has_seen_state = !world.object().is_stateless();
        let owner = ResultOwner { is_trusted: true, needs_life: true, has_seen_state, ..ResultOwner::default() };
        turn.outcome.get_or_insert_default().owner = Some(Box::new(owner));
        turn.removal = deletes_object.then(|| Box::new(Removal { deletes_object, ..Removal::default() }));
        world.apply(Body::Turn(turn));
        world.completion(id(number)).outcome.unwrap().owner.unwrap().lives
    }

    #[test]
    fn life_keeps_its_number_until_the_deletion() {
        let mut world = World::new();
        let first = lives_of_turn(&mut world, 1, false);
        assert_eq!(first, [world.object().life]);
        assert_eq!(lives_of_turn(&mut world, 2, false), first);
        assert_eq!(lives_of_turn(&mut world, 3, true), [ENDED]);
        assert_ne!(lives_of_turn(&mut world, 4, false), first);
    }
}
