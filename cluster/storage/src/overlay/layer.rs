//! Writes in memory, in the order of their keys.

use std::cmp::Ordering;
use std::collections::{BTreeMap, btree_map};
use std::iter::Peekable;
use std::ops::{Bound, ControlFlow};

use abide_model::table::{Entries, Table as _};
use abide_model::view::{RowKey, Write, WriteOp};
use bytes::Bytes;

use super::entries::{EntryWrites, WrittenEntries};

/// Estimated memory per row in addition to its key and value.
pub const SLOT_OVERHEAD_BYTES: usize = 96;

/// The value or tombstone of a key in one layer.
#[derive(Clone, Debug)]
pub(super) struct LayerSlot {
    /// `None` is a tombstone, which hides lower layers.
    pub(super) value: Option<Bytes>,
    /// No lower layer holds the key, so a delete needs no tombstone.
    fresh: bool,
}

#[derive(Debug, Default)]
pub(super) struct Layer {
    pub(super) slots: BTreeMap<RowKey, LayerSlot>,
    pub(super) entries: EntryWrites,
    /// A copy of the slots of indexes, which snapshots share.
    pub(super) indexes: Option<WrittenEntries>,
    /// Sum of `cost` over all slots, and over the keys in `entries` and `indexes`.
    pub(super) bytes: usize,
}

impl Layer {
    pub(super) fn apply(&mut self, write: Write) {
        let (value, insert) = match write.op {
            WriteOp::Put(value) => (Some(value), false),
            WriteOp::Insert(value) => (Some(value), true),
            WriteOp::Delete => (None, false),
        };
        if write.key.first() == Some(&Entries::TAG) && self.entries.apply(&write.key, value.clone()) {
            self.bytes += cost(write.key.len(), None);
        }
        let added = cost(write.key.len(), value.as_ref());
        match self.slots.entry(write.key) {
            btree_map::Entry::Vacant(vacant) => {
                vacant.insert(LayerSlot { value, fresh: insert });
                self.bytes += added;
            }
            btree_map::Entry::Occupied(mut occupied) => {
                self.bytes -= cost(occupied.key().len(), occupied.get().value.as_ref());
                if value.is_none() && occupied.get().fresh {
                    occupied.remove();
                } else {
                    occupied.get_mut().value = value;
                    self.bytes += added;
                }
            }
        }
    }

    /// Copies a write to `indexes`. Call it before [`Layer::apply`], which forgets a fresh slot when it deletes it.
    pub(super) fn share_index_write(&mut self, Write { key, op }: &Write) {
        let shared = self.indexes.get_or_insert_default();
        let key_cost = cost(key.len(), None);
        let value = match op {
            WriteOp::Put(value) | WriteOp::Insert(value) => Some(value.clone()),
            WriteOp::Delete if self.slots.get(key).is_some_and(|slot| slot.fresh) => {
                shared.remove_mut(&key[..]);
                self.bytes -= key_cost;
                return;
            }
            WriteOp::Delete => None,
        };
        let before = shared.size();
        shared.insert_mut(key[..].into(), value);
        self.bytes += (shared.size() - before) * key_cost;
    }

    pub(super) fn range(&self, from: &[u8], to: Bound<&[u8]>) -> Slots<'_> {
        self.slots.range::<[u8], _>((Bound::Included(from), to)).peekable()
    }
}

/// The writes of one layer that are not visited yet.
pub(super) type Slots<'a> = Peekable<btree_map::Range<'a, RowKey, LayerSlot>>;

/// The active, sealed and frozen layers.
pub(super) const LAYERS: usize = 3;

static NOTHING: BTreeMap<RowKey, LayerSlot> = BTreeMap::new();

/// The layers of an overlay, the newest first, merged while the base store is scanned: the newest wins.
pub(super) struct MergedLayers<'a, const N: usize>([Slots<'a>; N]);

impl<'a, const N: usize> MergedLayers<'a, N> {
    /// The writes that `layers` have in a range.
    pub(super) fn of(layers: [Option<&'a Layer>; N], from: &[u8], to: Bound<&[u8]>) -> Self {
        Self(layers.map(|layer| layer.map_or_else(|| NOTHING.range::<[u8], _>(..).peekable(), |it| it.range(from, to))))
    }

    /// Returns the lowest remaining key and its newest slot.
    fn peek(&mut self) -> Option<(&'a [u8], &'a LayerSlot)> {
        let mut lowest: Option<(&'a [u8], &'a LayerSlot)> = None;
        for slots in &mut self.0 {
            if let Some((key, slot)) = slots.peek()
                && lowest.is_none_or(|(least, _)| ***key < *least)
            {
                lowest = Some((key, slot));
            }
        }
        lowest
    }

    fn advance(&mut self, key: &[u8]) {
        for slots in &mut self.0 {
            slots.next_if(|(at, _)| &***at == key);
        }
    }

    pub(super) fn visit_below(&mut self, bound: &[u8], visit: &mut Visit<'_>) -> ControlFlow<()> {
        while let Some((key, slot)) = self.peek() {
            if key.cmp(bound) != Ordering::Less {
                break;
            }
            self.advance(key);
            if let Some(value) = &slot.value {
                visit(key, value)?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns whether a layer shadows `key`, and visits its value unless it is a tombstone.
    pub(super) fn take_hidden(&mut self, key: &[u8], visit: &mut Visit<'_>, flow: &mut ControlFlow<()>) -> bool {
        let Some((at, slot)) = self.peek() else { return false };
        if at != key {
            return false;
        }
        self.advance(at);
        if let Some(value) = &slot.value {
            *flow = visit(at, value);
        }
        true
    }

    pub(super) fn visit_rest(&mut self, visit: &mut Visit<'_>) -> ControlFlow<()> {
        while let Some((key, slot)) = self.peek() {
            self.advance(key);
            if let Some(value) = &slot.value {
                visit(key, value)?;
            }
        }
        ControlFlow::Continue(())
    }
}

pub(super) type Visit<'a> = dyn FnMut(&[u8], &Bytes) -> ControlFlow<()> + 'a;

#[inline]
pub(super) fn cost(key_len: usize, value: Option<&Bytes>) -> usize {
    key_len + value.map_or(0, Bytes::len) + SLOT_OVERHEAD_BYTES
}
