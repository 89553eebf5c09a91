//! Restores every whole cut with a multiple of its partitions, and checks the place of each row (invariant I24).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::permit::LimitId;
use abide_model::table::{self, Expiry, ExpiryKey, Table};
use abide_model::testing::MemoryView;
use abide_model::view::RowKey;
use abide_restore::{FillOptions, fill};
use abide_storage::{MemState, Overlay};
use bytes::Bytes;

use super::Capture;
use super::restore::{fill_options, rows, save_cut, whole_cuts};
use crate::canary::Canary;
use crate::counts::EventCounts;
use crate::history::CommitHistory;
use crate::model;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check, stopped};

const MESSAGE_TABLES: &[u8] = &[table::Outbox::TAG, table::Sequences::TAG];
/// The tables whose rows a division replaces or drops.
const REWRITTEN_TABLES: &[u8] = &[
    table::Applied::TAG,
    table::Counts::TAG,
    table::IndexCounts::TAG,
    table::LetterBounds::TAG,
    table::Takeovers::TAG,
    table::ActiveBuilds::TAG,
    table::StartedBuilds::TAG,
];

struct DividedPartition {
    id: PartitionId,
    partition_count: u32,
    tables: MemoryView,
}

pub(super) async fn check_cuts(
    scenario: Scenario,
    captures: &[Capture],
    history: &CommitHistory,
    counts: &mut EventCounts,
) -> Check {
    let mut rng = Rng::stream(scenario.seed, "split");
    for cut in whole_cuts(captures, scenario.partition_count) {
        let factor = rng.pick(&[2, 3, 4]);
        // Deliveries change rows, so only a cut without its messages can be compared with the result.
        let has_messages = rng.chance(5_000);
        let omitted = if has_messages { &[] } else { MESSAGE_TABLES };
        let mut divided = divide(&cut, omitted, scenario.partition_count * factor).await?;
        if scenario.has(Canary::WrongOwner) {
            let moved: Vec<_> = divided[1].tables.0.extract_if(.., |key, _| key[0] == table::Objects::TAG).collect();
            divided[0].tables.0.extend(moved);
        }
        for (parent, children) in cut.iter().zip(divided.chunks(factor as usize)) {
            for child in children {
                child.check_owners()?;
                child.check_derived_rows()?;
                model::index::compare(&child.tables, &history.model.parts[parent.meta.partition.0 as usize])?;
            }
            if !has_messages {
                check_nothing_is_lost(parent, children)?;
            }
        }
        counts.count("divided cuts");
    }
    Ok(())
}

async fn divide(cut: &[&Capture], omitted_tables: &[u8], partition_count: u32) -> Check<Vec<DividedPartition>> {
    let store = Arc::new(MemState::new());
    let mut options = FillOptions { partition_count: Some(partition_count), ..fill_options("divided") };
    // The omitted messages may include those of an erasure, which the restore would report as lost.
    options.replay.undone_erasures.all = !omitted_tables.is_empty();
    let filled = fill(&save_cut(cut, omitted_tables).await?, &options, store.clone()).await;
    filled.map_err(|error| Invariant::I24Restored.violation(error))?;
    let read = |number| {
        let rows = rows(&Overlay::new(number, store.clone())).map_err(stopped)?;
        let tables = MemoryView(rows.into_iter().map(|(key, value)| (RowKey::from(&*key), value)).collect());
        Ok(DividedPartition { id: PartitionId(number), partition_count, tables })
    };
    (0..partition_count).map(read).collect()
}

fn check_nothing_is_lost(parent: &Capture, children: &[DividedPartition]) -> Check {
    for (key, value) in &parent.rows {
        let is_kept = children.iter().any(|child| child.has_row(key, value));
        check(is_kept || may_be_dropped(key, value), Invariant::I24Restored, || {
            format!("the division of {} lost the row {key:?}", parent.meta.partition)
        })?;
    }
    Ok(())
}

fn may_be_dropped(key: &[u8], value: &Bytes) -> bool {
    match key[0] {
        table::FeedChanges::TAG => table::FeedChanges::decode_value(value).is_ok_and(|change| change.is_erased),
        table::Expiries::TAG => table::Expiries::decode_key(key).is_ok_and(|key| is_mark(&key)),
        tag => MESSAGE_TABLES.contains(&tag) || REWRITTEN_TABLES.contains(&tag),
    }
}

fn is_mark(key: &ExpiryKey) -> bool {
    matches!(key.what, Expiry::FeedMark { .. })
}

impl DividedPartition {
    /// Returns whether the partition has a row of its parent. A dead letter must have a new number.
    fn has_row(&self, key: &[u8], value: &Bytes) -> bool {
        if key[0] != table::Letters::TAG {
            return self.tables.0.get(key) == Some(value);
        }
        let (from, to) = table::Letters::whole();
        !self.tables.0.contains_key(key) && self.tables.0.range(from..to).any(|(_, letter)| letter == value)
    }

    /// Checks that each row is where the requests for it arrive. It uses no [`Table::owner`], and follows the
    /// references between objects and invocations.
    fn check_owners(&self) -> Check {
        let owns = |hash| PartitionId::of(hash, self.partition_count) == self.id;
        let owns_object = |object: &ObjectId| owns(PartitionKey::of(&object.key));
        let owns_limit = |limit: &LimitId| owns(limit.partition_key());
        let owns_id = |id: &[u8]| InvocationId::from_bytes(id).is_some_and(|id| owns(id.partition_key));
        self.each::<table::Invocations>(|id, row| {
            owns(id.partition_key) && row.target.and_then(|target| target.object()).is_none_or(|it| owns_object(&it))
        })?;
        self.each::<table::Completions>(|id, _| owns(id.partition_key))?;
        self.each::<table::Results>(|(_, id), _| self.has::<table::Completions>(id))?;
        self.each::<table::ErasedRequests>(|id, _| owns(id.partition_key))?;
        self.each::<table::ResultKeys>(|(_, id), _| owns(id.partition_key))?;
        self.each::<table::NamedTimers>(|alias, _| owns(alias.partition_key))?;
        self.each::<table::RepeatingTimers>(|object, _| owns_object(object))?;
        self.each::<table::Occupancies>(|key, _| self.has::<table::OccupiedTurns>(&key.object))?;
        self.each::<table::OccupiedTurns>(|object, _| owns_object(object))?;
        self.each::<table::Journals>(|(id, _), _| owns(id.partition_key))?;
        self.each::<table::Timers>(|timer, _| owns(timer.invocation.partition_key))?;
        self.each::<table::Listings>(|listing, _| owns(listing.invocation.partition_key))?;
        self.each::<table::Schedules>(|id, _| owns(id.partition_key()))?;
        self.each::<table::Ready>(|id, _| self.has::<table::Invocations>(id))?;
        self.each::<table::Failures>(|id, _| self.has::<table::Invocations>(id))?;
        self.each::<table::Prepared>(|id, _| self.has::<table::Invocations>(id))?;
        self.each::<table::TransactionLines>(|id, _| owns(id.partition_key))?;
        self.each::<table::LaterParts>(|id, _| owns(id.partition_key))?;
        self.each::<table::Objects>(|object, _| owns_object(object))?;
        self.each::<table::CrowdedMailboxes>(|object, _| owns_object(object))?;
        self.each::<table::States>(|(object, _), _| owns_object(object))?;
        self.each::<table::Entries>(|(object, ..), _| owns_object(object))?;
        self.each::<table::Promises>(|(object, _), _| owns_object(object))?;
        self.each::<table::Mailboxes>(|_, slot| owns_id(&slot.invocation))?;
        self.each::<table::Lanes>(|_, slot| owns_id(&slot.invocation))?;
        self.each::<table::Letters>(|_, letter| owns_id(&letter.invocation))?;
        self.each::<table::Limits>(|limit, _| owns_limit(limit))?;
        self.each::<table::TenantWords>(|(_, limit), _| self.has::<table::Limits>(limit))?;
        self.each::<table::LimitQueues>(|(limit, _), _| owns_limit(limit))?;
        self.each::<table::Permits>(|key, _| owns_limit(&key.limit))?;
        self.each::<table::Claims>(|(value, _), _| owns(value.partition_key()))?;
        self.each::<table::Duplicates>(|value, _| owns(value.partition_key()))?;
        self.each::<table::AwaitingErasure>(|(number, _), held| {
            owns_id(&held.invocation) && self.has::<table::ActiveErasures>(number)
        })?;
        self.each::<table::FeedSubjects>(|(object, ..), place| {
            owns_object(object) && self.has::<table::FeedChanges>(&(object.service.clone(), place.number))
        })?;
        self.each::<table::FeedChanges>(|(service, _), _| self.has::<table::FeedDefinitions>(service))?;
        self.each::<table::Expiries>(|key, _| match &key.what {
            Expiry::Completion(id) | Expiry::Journal(id) => self.has::<table::Completions>(id),
            Expiry::State(object) => owns_object(object),
            Expiry::Promise(key) => self.has::<table::Promises>(key),
            Expiry::Entries(range) => owns_object(&range.object),
            Expiry::Permit(limit, _) => owns_limit(limit),
            _ => true,
        })
    }

    fn check_derived_rows(&self) -> Check {
        let mut listed = BTreeMap::new();
        for (listing, _) in self.tables.all::<table::Listings>() {
            *listed.entry(listing.group).or_insert(0) += 1;
        }
        let counts = self.tables.all::<table::Counts>().into_iter().map(|(group, row)| (group, row.count));
        self.same(&counts.collect(), &listed)?;

        let mut marks = BTreeSet::new();
        for ((service, number), change) in self.tables.all::<table::FeedChanges>() {
            if change.expires_at != 0 {
                marks.insert(ExpiryKey { due: Millis(change.expires_at), what: Expiry::FeedMark { service, number } });
            }
        }
        let expiries = self.tables.all::<table::Expiries>().into_iter().map(|(key, _)| key);
        self.same(&expiries.filter(is_mark).collect(), &marks)?;

        let letters = self.tables.all::<table::Letters>();
        self.each::<table::LetterBounds>(|service, bounds| {
            letters.iter().filter(|((owner, _), _)| owner == service).count() as u64 == bounds.count
        })
    }

    fn has<T: Table>(&self, key: &T::Key) -> bool {
        self.tables.row::<T>(key).is_some()
    }

    fn each<T: Table<Key: Debug>>(&self, fits: impl Fn(&T::Key, T::Value) -> bool) -> Check {
        self.tables.all::<T>().into_iter().try_for_each(|(key, value)| {
            check(fits(&key, value), Invariant::I24Restored, || {
                format!("the row {key:?} of {} does not fit {} of {}", T::NAME, self.id, self.partition_count)
            })
        })
    }

    fn same<T: PartialEq + Debug>(&self, found: &T, expected: &T) -> Check {
        check(found == expected, Invariant::I24Restored, || {
            format!("{} has {found:?} after a division, expected {expected:?}", self.id)
        })
    }
}
