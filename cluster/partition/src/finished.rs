//! An in-memory cache of recently finished flows and their journals.
//!
//! By default the tables drop a native flow's journal when the flow ends (`retention.journal` is 0 s). Writing and
//! later deleting its rows would add about 20 µs of CPU to the 30 to 40 µs of a three-step flow, and disk use would
//! grow with traffic. Operators still need to inspect recent flows, so every replica caches the latest ones as the rows
//! that the tables would hold. Flows with a failure get half of the capacity, because they are rarer and stay of
//! interest for longer.
//!
//! The cache serves inspection only and is lost when the node restarts. Restarting a flow from an entry needs a
//! retained journal.
//!
//! Caching a flow costs as much as a step, and thousands per second would evict each other before an operator saw them.
//! A burst may therefore fill the cache at once, but after that it turns over at most every ten seconds. Excess flows
//! are not cached.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_machine::Transition;
use abide_model::codec;
use abide_model::command::{Form, Outcome, OutcomeKind};
use abide_model::effect::Effect;
use abide_model::erasure::KeySelection;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{
    CompletionRow, Completions, Empty, Failures, Invocations, Journals, Listing, Listings, Results, Table, result,
};
use abide_model::view::{RawView, ReadError, RowKey, WriteOp};
use bytes::Bytes;

use crate::feed::ChangeFeed;

/// Estimated memory per row in addition to its bytes.
const ROW_OVERHEAD_BYTES: usize = 64;
/// One flow may take at most `1 / SHARE` of its class's capacity.
const SHARE: usize = 8;
/// Minimum time to replace the whole cache, after an initial burst.
const TURNOVER_MS: u64 = 10_000;

/// The last flows that have ended.
#[derive(Debug)]
pub(crate) struct FinishedFlows {
    flows: BTreeMap<InvocationId, CachedFlow>,
    /// The flows of each class by [`CachedFlow::number`], which is the order in which they ended.
    order: [BTreeMap<u64, InvocationId>; 2],
    bytes: [usize; 2],
    /// The remaining burst allowance of each half of the cache.
    credit: [Credit; 2],
    bytes_max: usize,
    count: u64,
    /// The keys that failed flows would have in [`Listings`].
    listings: BTreeSet<RowKey>,
    /// It ends with the cache when a snapshot replaces the tables.
    pub(crate) feed: ChangeFeed,
}

/// One field of an [`abide_model::table::InvocationRow`]. Decoding skips the others.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct JournalRetention {
    #[prost(uint64, tag = "22")]
    journal_retention_ms: u64,
}

/// A token bucket of bytes. The last flow may overdraw it.
#[derive(Clone, Copy, Debug)]
struct Credit {
    bytes: usize,
    since: Millis,
}

impl Credit {
    fn renew(&mut self, now: Millis, bytes_max: usize) {
        let elapsed = now.0.saturating_sub(self.since.0).min(TURNOVER_MS);
        let renewed = bytes_max as u64 * elapsed / TURNOVER_MS;
        if renewed > 0 {
            let renewed = usize::try_from(renewed).unwrap_or(usize::MAX);
            *self = Self { bytes: self.bytes.saturating_add(renewed).min(bytes_max), since: now };
        }
    }
}

#[derive(Debug)]
struct CachedFlow {
    /// Its key in [`FinishedFlows::order`].
    number: u64,
    /// 1 when something failed, else 0.
    class: usize,
    completion: Bytes,
    journal: CachedJournal,
    /// Whether the tables keep its result.
    is_stored: bool,
    /// The key of its result in [`Results`], if it has one. The cache then replaces that row and not its pointer.
    ordered_key: Option<RowKey>,
    listing: Option<RowKey>,
}

impl CachedFlow {
    fn bytes(&self) -> usize {
        self.journal.rows.len() + self.completion.len() + (self.journal.ends.len() + 1) * ROW_OVERHEAD_BYTES
    }
}

/// The rows of a journal in one allocation. Many small ones that stay for seconds would fragment the driver's heap.
#[derive(Debug)]
struct CachedJournal {
    rows: Vec<u8>,
    /// The end of each row in `rows`.
    ends: Vec<usize>,
}

impl CachedJournal {
    fn new(rows: &[Bytes]) -> Self {
        let mut end = 0;
        let ends = rows.iter().map(|row| {
            end += row.len();
            end
        });
        Self { rows: rows.concat(), ends: ends.collect() }
    }

    fn row(&self, index: usize) -> Option<Bytes> {
        let end = *self.ends.get(index)?;
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        Some(Bytes::copy_from_slice(&self.rows[start..end]))
    }
}

impl FinishedFlows {
    /// A capacity of 0 bytes disables the cache.
    pub(crate) fn new(bytes: usize) -> Self {
        let order = [BTreeMap::new(), BTreeMap::new()];
        let flows = BTreeMap::new();
        let bytes_max = bytes / 2;
        let credit = [Credit { bytes: bytes_max, since: Millis(0) }; 2];
        Self {
            flows,
            order,
            bytes: [0; 2],
            credit,
            bytes_max,
            count: 0,
            listings: BTreeSet::new(),
            feed: ChangeFeed::default(),
        }
    }

    /// Caches the flows that `transition` ends. Call this before applying its writes.
    pub(crate) fn take(&mut self, tables: &dyn RawView, transition: &Transition, now: Millis) -> Result<(), ReadError> {
        if self.bytes_max == 0 {
            return Ok(());
        }
        let mut ends = false;
        let mut had_failures = false;
        for write in &transition.writes {
            match write.key.first() {
                Some(&Invocations::TAG) => ends |= matches!(write.op, WriteOp::Delete),
                // Failure rows are deleted with their invocation.
                Some(&Failures::TAG) => had_failures |= matches!(write.op, WriteOp::Delete),
                Some(&Completions::TAG) => self.follow_change(Completions::decode_key(&write.key)?, &write.op)?,
                Some(&Results::TAG) => self.follow_change(Results::decode_key(&write.key)?.1, &write.op)?,
                _ => {}
            }
        }
        if ends {
            for effect in &transition.effects {
                if let Effect::Completed { invocation, target, outcome, expires_at: None, .. } = effect {
                    let failed = had_failures || matches!(outcome.kind, Some(OutcomeKind::Failure(_)));
                    // An earlier flow with this id is outdated, even if this one is not remembered.
                    self.forget(*invocation);
                    if target.form() == Form::Flow && self.has_room(usize::from(failed), now) {
                        self.end(tables, transition, *invocation, outcome, now)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Drops a cached flow whose result has changed, because an operator purged it or its id was reused. Only the record
    /// of a repeat keeps the flow, so that operators can compare both runs.
    fn follow_change(&mut self, id: InvocationId, op: &WriteOp) -> Result<(), ReadError> {
        let Some(flow) = self.flows.get_mut(&id) else { return Ok(()) };
        if let WriteOp::Put(value) = op
            && let Ok(stored) = Completions::decode_value(value)
            && !stored.repeated_as.is_empty()
        {
            let cached = Completions::decode_value(&flow.completion)?;
            self.bytes[flow.class] -= flow.bytes();
            flow.completion = Completions::encode_value(&CompletionRow { repeated_as: stored.repeated_as, ..cached });
            self.bytes[flow.class] += flow.bytes();
        } else {
            self.forget(id);
        }
        Ok(())
    }

    /// Drops the flows of erased keys, including those that the erasure has ended.
    pub(crate) fn erase(&mut self, keys: &KeySelection) {
        let partition_key = keys.partition_key();
        let is_erased = |id: &InvocationId, flow: &CachedFlow| {
            partition_key.is_none_or(|key| key == id.partition_key)
                && Completions::decode_value(&flow.completion)
                    .is_ok_and(|row| keys.contains_target(row.target.as_ref()))
        };
        let erased: Vec<_> = self.flows.iter().filter(|(id, flow)| is_erased(id, flow)).map(|(id, _)| *id).collect();
        for id in erased {
            self.forget(id);
        }
    }

    fn has_room(&mut self, class: usize, now: Millis) -> bool {
        self.credit[class].renew(now, self.bytes_max);
        self.credit[class].bytes > 0
    }

    fn end(
        &mut self,
        tables: &dyn RawView,
        transition: &Transition,
        id: InvocationId,
        outcome: &Outcome,
        now: Millis,
    ) -> Result<(), ReadError> {
        let Some(stored) = tables.get_raw(&Invocations::encode_key(&id))? else { return Ok(()) };
        // A flow with a retained journal uses no credit, so every one of them gets here. It must cost little.
        if codec::decode_part::<JournalRetention>(Invocations::NAME, &stored)?.journal_retention_ms > 0 {
            return Ok(());
        }

        let row = Invocations::decode_value(&stored)?;
        let mut journal = Vec::new();
        let mut bytes = 0;
        for index in 0..row.journal_len {
            let Some(entry) = tables.get_raw(&Journals::encode_key(&(id, index)))? else { continue };
            bytes += entry.len() + ROW_OVERHEAD_BYTES;
            // Stop reading early, because a journal can be larger than memory.
            if bytes > self.bytes_max / SHARE {
                return Ok(());
            }
            journal.push(entry);
        }
        // Its last entries came with the command that ended it.
        let last = (Journals::encode_key(&(id, row.journal_len)), Journals::encode_key(&(id, u32::MAX)));
        let unstored = transition.unstored.iter().filter(|(key, _)| (&last.0..&last.1).contains(&key));
        journal.extend(unstored.map(|(_, entry)| entry.clone()));
        let class = usize::from(row.has_failures || matches!(outcome.kind, Some(OutcomeKind::Failure(_))));
        let key = Completions::encode_key(&id);
        let ordered_key = written(transition, &key).and_then(|value| result::pointee(&key, value));
        let record = match written(transition, ordered_key.as_ref().unwrap_or(&key)) {
            Some(value) => Completions::decode_value(value)?,
            None => row.completion(row.target.clone(), outcome.clone(), now),
        };
        let journal_len = u32::try_from(journal.len()).unwrap_or(u32::MAX);
        let is_stored = record.expires_at > 0;
        let listing = Listing::of_completion(id, &record).as_ref().map(Listings::encode_key);
        let completion = Completions::encode_value(&CompletionRow { journal_len, remembered: true, ..record });
        let journal = CachedJournal::new(&journal);
        self.count += 1;
        self.add(id, CachedFlow { number: self.count, class, completion, journal, is_stored, ordered_key, listing });
        Ok(())
    }

    fn add(&mut self, id: InvocationId, flow: CachedFlow) {
        let class = flow.class;
        let bytes = flow.bytes();
        if bytes > self.bytes_max / SHARE {
            return;
        }
        self.credit[class].bytes = self.credit[class].bytes.saturating_sub(bytes);
        self.bytes[class] += bytes;
        self.order[class].insert(flow.number, id);
        self.listings.extend(flow.listing.clone());
        if !flow.is_stored {
            self.feed.push(|| (Completions::encode_key(&id), Some(flow.completion.clone())));
        }
        self.flows.insert(id, flow);
        while self.bytes[class] > self.bytes_max {
            let Some((_, oldest)) = self.order[class].pop_first() else { break };
            self.forget(oldest);
        }
    }

    fn forget(&mut self, id: InvocationId) {
        if let Some(flow) = self.flows.remove(&id) {
            self.bytes[flow.class] -= flow.bytes();
            self.order[flow.class].remove(&flow.number);
            if let Some(listing) = &flow.listing {
                self.listings.remove(listing);
            }
            if !flow.is_stored {
                self.feed.push(|| (Completions::encode_key(&id), None));
            }
        }
    }

    fn row(&self, key: &[u8]) -> Option<Bytes> {
        match *key.first()? {
            Completions::TAG => {
                let flow = self.flows.get(&Completions::decode_key(key).ok()?)?;
                flow.ordered_key.is_none().then(|| flow.completion.clone())
            }
            Results::TAG => {
                let flow = self.flows.get(&Results::decode_key(key).ok()?.1)?;
                (flow.ordered_key.as_deref() == Some(key)).then(|| flow.completion.clone())
            }
            Journals::TAG => {
                let (id, index) = Journals::decode_key(key).ok()?;
                self.flows.get(&id)?.journal.row(index as usize)
            }
            _ => None,
        }
    }
}

/// Returns the value that `transition` stores under `key`.
fn written<'t>(transition: &'t Transition, key: &RowKey) -> Option<&'t Bytes> {
    match &transition.writes.iter().find(|write| write.key == *key)?.op {
        WriteOp::Put(value) | WriteOp::Insert(value) => Some(value),
        WriteOp::Delete => None,
    }
}

/// The tables, merged with the cache of finished flows.
pub(crate) struct InspectionView<'a> {
    pub(crate) tables: &'a dyn RawView,
    pub(crate) finished: &'a FinishedFlows,
}

impl RawView for InspectionView<'_> {
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        match self.finished.row(key) {
            Some(row) => Ok(Some(row)),
            None => self.tables.get_raw(key),
        }
    }

    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let empty;
        let cached: &mut dyn Iterator<Item = (RowKey, &Bytes)> = match from.first() {
            Some(&Completions::TAG) => {
                let whole = self.finished.flows.iter().filter(|(_, flow)| flow.ordered_key.is_none());
                &mut whole.map(|(id, flow)| (Completions::encode_key(id), &flow.completion))
            }
            Some(&Results::TAG) => {
                return self.tables.scan_raw(from, to, &mut |key, value| {
                    visit(key, self.finished.row(key).as_ref().unwrap_or(value))
                });
            }
            Some(&Listings::TAG) => {
                empty = Listings::encode_value(&Empty {});
                &mut self.finished.listings.range(RowKey::from(from)..).map(|key| (key.clone(), &empty))
            }
            _ => return self.tables.scan_raw(from, to, visit),
        };
        let mut remembered = cached.skip_while(|(key, _)| **key < *from).take_while(|(key, _)| **key < *to).peekable();
        let mut flow = ControlFlow::Continue(());
        self.tables.scan_raw(from, to, &mut |key, value| {
            while flow.is_continue()
                && let Some((own, row)) = remembered.next_if(|(own, _)| **own < *key)
            {
                flow = visit(&own, row);
            }
            if flow.is_continue() {
                // Prefer the cached row, which has a journal.
                flow = match remembered.next_if(|(own, _)| **own == *key) {
                    Some((own, row)) => visit(&own, row),
                    None => visit(key, value),
                };
            }
            flow
        })?;
        while flow.is_continue()
            && let Some((own, row)) = remembered.next()
        {
            flow = visit(&own, row);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;
    use abide_model::id::PartitionKey;
    use abide_model::protocol::{Code, Failure, RawMessage};
    use abide_model::table::{InvocationRow, JournalRow};
    use abide_model::testing::{CountingView, MemoryView};
    use abide_model::view::{View as _, Write};

    use super::*;

    fn id(unique: u128) -> InvocationId {
        InvocationId { partition_key: PartitionKey(1), unique }
    }

    /// Ends a flow whose journal has two entries of `bytes` each, and an output. Returns the number of rows read.
    fn end(finished: &mut FinishedFlows, own: InvocationId, outcome: Outcome, bytes: usize, at: u64) -> usize {
        let mut tables = MemoryView::default();
        let target = Target { form: Form::Flow as i32, service: "S".into(), ..Target::default() };
        let row = InvocationRow { target: Some(target.clone()), journal_len: 2, ..InvocationRow::default() };
        tables.0.insert(Invocations::encode_key(&own), Invocations::encode_value(&row));
        for index in 0..2 {
            let entry = RawMessage { code: Code::RUN, payload: vec![1; bytes].into() };
            let entry = Journals::encode_value(&JournalRow::new(entry, Millis(1)));
            tables.0.insert(Journals::encode_key(&(own, index)), entry);
        }
        let writes = tables.0.keys().map(|key| Write { key: key.clone(), op: WriteOp::Delete }).collect();
        let effects =
            vec![Effect::Completed { invocation: own, target, outcome, expires_at: None, origin: Default::default() }];
        let last = Journals::encode_value(&JournalRow::new(
            RawMessage { code: Code::OUTPUT, payload: Bytes::new() },
            Millis(1),
        ));
        let unstored = [(own, 2), (id(999_999), 2)].map(|key| (Journals::encode_key(&key), last.clone())).into();
        let tables = CountingView::new(tables);
        finished.take(&tables, &Transition { writes, effects, unstored }, Millis(at)).unwrap();
        tables.take_visited()
    }

    #[test]
    fn feed_and_listings_follow_cached_failures() {
        let mut finished = FinishedFlows::new(64 << 10);
        let tables = MemoryView::default();
        finished.feed.serve(crate::FeedRequest::Start);
        for number in 0..100_u64 {
            end(&mut finished, id(number.into()), Outcome::failure(Failure::new(500, "no")), 500, number * TURNOVER_MS);
        }
        let mut fed = BTreeMap::new();
        fed.extend(finished.feed.serve(crate::FeedRequest::Collect).unwrap());
        let fed = fed.iter().filter(|(_, row)| row.is_some()).map(|(key, _)| Completions::decode_key(key).unwrap());
        let view = InspectionView { tables: &tables, finished: &finished };
        let listed = Vec::from_iter(view.all::<Listings>().unwrap().into_iter().map(|(listing, _)| listing.invocation));
        assert!((1..100).contains(&listed.len()) && finished.flows.keys().eq(&listed));
        assert_eq!(fed.collect::<Vec<_>>(), listed);
    }

    fn success() -> Outcome {
        Outcome::success(Bytes::from_static(b"1"))
    }

    fn seen(finished: &FinishedFlows, tables: &MemoryView) -> Vec<InvocationId> {
        let view = InspectionView { tables, finished };
        let (from, to) = Completions::whole();
        let mut seen = Vec::new();
        let visit = &mut |key: &[u8], _: &Bytes| {
            seen.push(Completions::decode_key(key).unwrap());
            ControlFlow::Continue(())
        };
        view.scan_raw(&from, &to, visit).unwrap();
        seen
    }

    #[test]
    fn finished_flow_is_visible_with_journal() {
        let mut finished = FinishedFlows::new(1 << 20);
        end(&mut finished, id(2), success(), 10, 9);
        let mut tables = MemoryView::default();
        for own in [1, 3] {
            let record = Completions::encode_value(&CompletionRow::default());
            tables.0.insert(Completions::encode_key(&id(own)), record);
        }
        assert_eq!(seen(&finished, &tables), [id(1), id(2), id(3)], "in order, among those that the tables keep");
        let view = InspectionView { tables: &tables, finished: &finished };
        let record = view.get::<Completions>(&id(2)).unwrap().unwrap();
        assert!(record.remembered && record.journal_len == 3 && record.completed_at == 9);
        assert_eq!(record.outcome, Some(success()));
        assert!(view.get::<Journals>(&(id(2), 1)).unwrap().is_some());
        assert_eq!(view.get::<Journals>(&(id(2), 2)).unwrap().map(|entry| entry.code()), Some(Code::OUTPUT));
        assert!(view.get::<Journals>(&(id(2), 3)).unwrap().is_none());
    }

    #[test]
    fn cached_flow_replaces_its_ordered_result_until_that_changes() {
        let mut before = MemoryView::default();
        let target = Target { form: Form::Flow as i32, ..Target::default() };
        before.put::<Invocations>(&id(1), &InvocationRow { target: Some(target.clone()), ..InvocationRow::default() });
        let mut after = MemoryView::default();
        let stored = CompletionRow { expires_at: 9, ..CompletionRow::default() };
        after.put_ordered_result(id(1), &stored);
        let mut writes = vec![Write { key: Invocations::encode_key(&id(1)), op: WriteOp::Delete }];
        writes.extend(after.0.clone().into_iter().map(|(key, value)| Write { key, op: WriteOp::Insert(value) }));
        let origin = Default::default();
        let effects =
            vec![Effect::Completed { invocation: id(1), target, outcome: success(), expires_at: None, origin }];
        let mut finished = FinishedFlows::new(1 << 20);
        finished.take(&before, &Transition { writes, effects, unstored: Vec::new() }, Millis(1)).unwrap();

        let view = InspectionView { tables: &after, finished: &finished };
        let cached = CompletionRow { remembered: true, ..stored.clone() };
        assert_eq!(view.get_raw(&Completions::encode_key(&id(1))).unwrap(), Some(result::pointer(Millis(9))));
        assert_eq!(view.all::<Completions>().unwrap(), [(id(1), cached.clone())]);
        assert_eq!(view.all::<Results>().unwrap(), [((Millis(9), id(1)), cached)]);

        let key = Results::encode_key(&(Millis(9), id(1)));
        let writes = vec![Write { key, op: WriteOp::Put(Results::encode_value(&stored)) }];
        finished.take(&after, &Transition { writes, ..Transition::default() }, Millis(2)).unwrap();
        assert!(finished.flows.is_empty());
    }

    #[test]
    fn successes_do_not_evict_failures() {
        let mut finished = FinishedFlows::new(64 << 10);
        end(&mut finished, id(0), Outcome::failure(Failure::new(500, "no")), 100, 0);
        for own in 1..1_000 {
            end(&mut finished, id(own), success(), 100, TURNOVER_MS * own as u64);
        }
        let left = seen(&finished, &MemoryView::default());
        assert_eq!((left[0], left.last()), (id(0), Some(&id(999))));
        assert!(left.len() > 50 && left.len() < 200, "{}", left.len());
        assert!(finished.bytes.iter().all(|bytes| *bytes <= 32 << 10));
    }

    #[test]
    fn burst_of_flows_is_cached_in_part() {
        let mut finished = FinishedFlows::new(64 << 10);
        for own in 0..1_000 {
            end(&mut finished, id(own), success(), 100, 0);
        }
        let first = seen(&finished, &MemoryView::default());
        let fit = first.len() as u128;
        let last = first.last().unwrap().unique;
        assert!(fit > 50 && last <= fit, "only the first flows that fit are cached");
        // One second renews a tenth of the allowance.
        for own in 1_000..2_000 {
            end(&mut finished, id(own), success(), 100, TURNOVER_MS / 10);
        }
        let later = seen(&finished, &MemoryView::default());
        let new = later.iter().filter(|own| own.unique >= 1_000).count() as u128;
        assert!((fit / 10..=fit / 10 + 1).contains(&new), "{new} of {fit}");
        assert!(finished.bytes[0] <= 32 << 10);
        // A reused id invalidates the earlier flow.
        end(&mut finished, later[0], success(), 100, TURNOVER_MS / 10);
        assert!(!seen(&finished, &MemoryView::default()).contains(&later[0]));
        // Failures have their own allowance.
        end(&mut finished, id(3_000), Outcome::failure(Failure::new(500, "no")), 100, TURNOVER_MS / 10);
        assert_eq!(seen(&finished, &MemoryView::default()).last(), Some(&id(3_000)));
    }

    #[test]
    fn changed_completion_row_evicts_flow() {
        let mut finished = FinishedFlows::new(1 << 20);
        end(&mut finished, id(1), success(), 10, 9);
        let purge = Write { key: Completions::encode_key(&id(1)), op: WriteOp::Delete };
        let transition = Transition { writes: vec![purge], ..Transition::default() };
        finished.take(&MemoryView::default(), &transition, Millis(10)).unwrap();
        assert_eq!((seen(&finished, &MemoryView::default()), finished.bytes), (vec![], [0, 0]));
    }

    #[test]
    fn forgotten_flows_leave_the_order() {
        let mut finished = FinishedFlows::new(1 << 20);
        for own in 0..100 {
            end(&mut finished, id(own), success(), 10, 9);
            finished.forget(id(own));
        }
        assert!(finished.order[0].is_empty());
    }

    #[test]
    fn oversized_journal_is_not_read_to_its_end() {
        let mut finished = FinishedFlows::new(64 << 10);
        end(&mut finished, id(1), success(), 10, 9);
        assert_eq!(end(&mut finished, id(1), success(), 64 << 10, 9), 2, "the invocation and its first entry");
        assert!(finished.flows.is_empty(), "the earlier flow with this id is outdated");
    }

    #[test]
    fn turn_or_flow_with_a_retained_journal_is_not_cached() {
        for (form, journal_retention_ms, reads) in [(Form::Turn, 0, 0), (Form::Flow, 1, 1)] {
            let target = Target { form: form as i32, ..Target::default() };
            let row = InvocationRow { target: Some(target.clone()), journal_retention_ms, ..InvocationRow::default() };
            let mut tables = CountingView::default();
            tables.rows.put::<Invocations>(&id(1), &row);
            let writes = vec![Write { key: Invocations::encode_key(&id(1)), op: WriteOp::Delete }];
            let origin = Default::default();
            let effects =
                vec![Effect::Completed { invocation: id(1), target, outcome: success(), expires_at: None, origin }];

            let mut finished = FinishedFlows::new(1 << 20);
            finished.take(&tables, &Transition { writes, effects, unstored: Vec::new() }, Millis(1)).unwrap();

            assert!(finished.flows.is_empty());
            assert_eq!(tables.take_visited(), reads);
        }
    }

    #[test]
    fn zero_capacity_caches_nothing() {
        let mut finished = FinishedFlows::new(0);
        end(&mut finished, id(1), success(), 10, 9);
        assert!(finished.flows.is_empty());
    }
}
