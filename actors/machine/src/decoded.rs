//! Keeps the rows of running flows decoded between their commands.
//!
//! The tables stay the only truth. A cached flow counts only while its stored row has the same bytes, so no other rule
//! maintains the cache, and a replica without it reaches the same decisions.

use abide_model::id::{InvocationId, Millis};
use abide_model::table::{InvocationRow, JournalRow};
use bytes::Bytes;

const FLOWS_MAX: usize = 2_048;
/// Maximum bytes of the stored row and the input of a cached flow.
const FLOW_BYTES_MAX: usize = 2 << 10;
/// Log time between two clearings. A decoded row may share memory with a whole log entry, so it must not stay long.
const LIFETIME_MS: u64 = 1_000;

/// A running flow, as its last command left it.
#[derive(Clone, Debug)]
pub struct DecodedFlow {
    pub(crate) id: InvocationId,
    pub row: Box<InvocationRow>,
    /// The first entry of the journal, until the first append.
    pub input: Option<JournalRow>,
    pub(crate) last_step: Option<StepEntry>,
    pub(crate) stored: Bytes,
}

/// The place of a step's Run command in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StepEntry {
    pub(crate) index: u32,
    pub(crate) completion: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct DecodedFlows {
    /// Empty, or [`FLOWS_MAX`] slots. A flow replaces any other in its slot.
    slots: Vec<Option<Box<DecodedFlow>>>,
    cleared_at: Millis,
}

impl DecodedFlows {
    pub(crate) fn get(&self, id: InvocationId, stored: &[u8]) -> Option<&DecodedFlow> {
        self.slots.get(slot_of(id))?.as_deref().filter(|flow| flow.id == id && flow.stored == stored)
    }

    pub(crate) fn take(&mut self, id: InvocationId, stored: &[u8]) -> Option<Box<DecodedFlow>> {
        self.slots.get_mut(slot_of(id))?.take_if(|flow| flow.id == id).filter(|flow| flow.stored == stored)
    }

    #[inline]
    pub(crate) fn keep(&mut self, flow: Box<DecodedFlow>) {
        let bytes = flow.stored.len() + flow.input.as_ref().map_or(0, |input| input.payload.len());
        if bytes > FLOW_BYTES_MAX {
            return;
        }
        if self.slots.is_empty() {
            self.slots.resize(FLOWS_MAX, None);
        }
        let slot = slot_of(flow.id);
        self.slots[slot] = Some(flow);
    }

    pub(crate) fn expire(&mut self, now: Millis) {
        if now >= self.cleared_at.plus(LIFETIME_MS) {
            self.slots.clear();
            self.cleared_at = now;
        }
    }
}

/// The low bits of an id are random or a hash.
fn slot_of(id: InvocationId) -> usize {
    (id.unique % FLOWS_MAX as u128) as usize
}

#[cfg(test)]
mod tests {
    use abide_model::command::{Command, Invoke};
    use abide_model::protocol::SignalId;
    use abide_model::table::{Invocations, Table as _};
    use abide_model::testing::CountingView;

    use super::*;
    use crate::testing::*;

    fn is_decoded(world: &World, flow: InvocationId) -> bool {
        world.machine.decoded_flow(flow, &Invocations::encode_value(&world.row(flow))).is_some()
    }

    #[test]
    fn three_steps_without_retention_read_no_journal_entry() {
        let mut world = World::new();
        // The first command of a machine loads its catalogs.
        world.start_flow(1, plain_flow());
        let commands = [
            invoked(invoke(2, plain_flow())),
            appended(id(2), 1, 1, 1, vec![run(1), ran(1, "a"), run(2)]),
            appended(id(2), 1, 1, 4, vec![ran(2, "b"), run(3)]),
            appended(id(2), 1, 1, 6, vec![ran(3, "c"), output("d"), end()]),
        ];
        let reads = commands.map(|body| {
            let command = Command::new(world.with_incarnation(body));
            let view = CountingView::new(world.rows.clone());
            world.rows.write(world.machine.apply(&view, command).unwrap().writes);
            view.take_visited()
        });
        assert_eq!(reads, [3, 1, 1, 2]);
        assert_eq!(world.rows.row::<Invocations>(&id(2)), None);
    }

    #[test]
    fn flow_that_another_command_changed_is_decoded_again() {
        let mut world = World::new();
        let flow = world.start_flow(1, plain_flow());
        assert!(is_decoded(&world, flow));
        world.apply(signal(flow, SignalId::Index(17)));
        assert!(!is_decoded(&world, flow));
        world.append(flow, vec![run(1)]);
        assert_eq!(world.row(flow).journal_len, 3);
    }

    #[test]
    fn flow_on_a_key_is_kept_if_it_starts_at_once() {
        let mut world = World::new();
        for number in [1, 2] {
            world.apply(invoked(invoke(number, flow_on("k"))));
        }
        assert!(is_decoded(&world, id(1)));
        assert!(!is_decoded(&world, id(2)));
    }

    #[test]
    fn large_or_quiet_flow_is_not_kept() {
        let mut world = World::new();
        world.apply(invoked(Invoke { input: vec![0; FLOW_BYTES_MAX].into(), ..invoke(1, plain_flow()) }));
        assert!(!is_decoded(&world, id(1)));
        let quiet = world.start_flow(2, plain_flow());
        world.at(1_000 + LIFETIME_MS);
        assert!(!is_decoded(&world, quiet));
    }
}
