//! Decides which objects a repair restores.
//!
//! An object is restored only if its live content equals that at the end of the log. The plan has therefore seen every
//! change that it overwrites, and the object's version guards against later ones.

use std::collections::BTreeMap;

use abide_api::{StateDigest, Time};
use abide_model::access::AuditClass;
use abide_model::command::Priority;
use abide_model::erasure::ErasureId;
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::image::{EntryChunk, StateImage};
use abide_model::limits::BODY_BYTES_MAX;
use abide_model::table::{InvocationRow, Invocations, Lanes, Mailboxes, ObjectRow, Objects};
use abide_model::view::{RawView, ReadError, View as _};
use abide_restore::SavedErasures;
use abide_restore::replay::AppliedCommand;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::backup::{ContinuousLog, PastObserver, ProgressSink, UnknownPeriod};
use super::cause::{ERASURE, RESTORE, steps};
use super::change::{WrittenTables, changes};
use super::crossing::{LinkRecord, ObjectLink, ObjectLinks};
use super::difference::{StateComparison, StateDifferences};
use super::spool::RecordSpool;
use super::{KEYS_PER_PAGE, ObjectSelection, PastTables, digest};
use crate::error::CliError;

/// Objects that may have changed after the restored time. Each takes about 80 bytes of memory.
const CHANGED_OBJECTS_MAX: usize = 5_000_000;
/// Items of each list in a plan.
pub(crate) const LISTED_MAX: usize = 1_000;
const SAMPLES_MAX: usize = 10;
const SAMPLE_DIFFERENCES_MAX: usize = 8;

pub(crate) struct RepairOptions {
    pub(crate) selection: ObjectSelection,
    pub(crate) as_of: Millis,
    pub(crate) changed_by: Option<String>,
    /// The end of the period in which `changed_by` selects objects.
    pub(crate) until: Option<Millis>,
    pub(crate) overwrites: bool,
}

/// A count with its first items.
#[derive(Debug, Serialize)]
pub(crate) struct CountedList<T> {
    pub(crate) count: u64,
    pub(crate) first: Vec<T>,
}

impl<T> Default for CountedList<T> {
    fn default() -> Self {
        Self { count: 0, first: Vec::new() }
    }
}

impl<T> CountedList<T> {
    pub(crate) fn push(&mut self, item: T) {
        self.count += 1;
        if self.first.len() < LISTED_MAX {
            self.first.push(item);
        }
    }
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct RepairPlan {
    pub(crate) as_of: Time,
    pub(crate) restore: CountedList<String>,
    /// The objects of `restore` that did not exist.
    pub(crate) delete: CountedList<String>,
    /// The objects of `restore` that lose other changes.
    pub(crate) overwrite: CountedList<String>,
    /// The objects of `restore` whose waiting messages will run on the restored state.
    pub(crate) waiting: CountedList<String>,
    /// The selected objects that already have the earlier state.
    pub(crate) unchanged: u64,
    /// The objects that an earlier repair has returned to an undamaged state, and that differ from the planned one.
    pub(crate) repaired: CountedList<String>,
    /// The objects with other changes.
    pub(crate) skipped: CountedList<String>,
    /// The objects of `skipped` whose other changes all precede the selected ones.
    pub(crate) later_times: CountedList<LaterTime>,
    /// The objects whose key is held by an invocation that has begun.
    pub(crate) held: CountedList<BusyObject>,
    /// The objects whose fields exceed one request.
    pub(crate) too_large: CountedList<String>,
    /// The objects with changes that the backup lacked.
    pub(crate) changing: CountedList<String>,
    /// Counts objects, and lists erasures.
    pub(crate) erased: CountedList<ErasedObjects>,
    pub(crate) samples: Vec<SampleDifferences>,
    pub(crate) crossings: CountedList<ObjectLink>,
    /// Whether the period had too many messages to check them all.
    pub(crate) crossings_cut: bool,
    pub(crate) unknown_periods: Vec<UnknownPeriod>,
    /// Whether the repair needs more requests than the audit log keeps entries of their class.
    pub(crate) overflows_audit_log: bool,
}

impl RepairPlan {
    /// Returns the number of damaged objects that the plan does not restore.
    pub(crate) fn left_out(&self) -> u64 {
        self.skipped.count + self.changing.count + self.held.count + self.too_large.count
    }

    fn sort(&mut self) {
        let Self { restore, delete, overwrite, waiting, repaired, skipped, too_large, changing, .. } = self;
        for keys in [restore, delete, overwrite, waiting, repaired, skipped, too_large, changing] {
            keys.first.sort();
        }
        self.later_times.first.sort_by(|a, b| a.key.cmp(&b.key));
        self.held.first.sort_by(|a, b| a.key.cmp(&b.key));
        self.samples.sort_by(|a, b| a.key.cmp(&b.key));
    }

    fn add_erased(&mut self, id: ErasureId, key: Option<String>) {
        let erasure = id.to_string();
        if let Some(listed) = self.erased.first.iter_mut().find(|listed| listed.erasure == erasure) {
            listed.count += 1;
            self.erased.count += 1;
        } else {
            self.erased.push(ErasedObjects { erasure, count: 1, key });
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct ErasedObjects {
    pub(crate) erasure: String,
    pub(crate) count: u64,
    /// Set only if the operator gave the key, because a key is erased data, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct LaterTime {
    pub(crate) key: String,
    /// The last moment before its first selected change.
    pub(crate) as_of: Time,
}

#[derive(Debug, Serialize)]
pub(crate) struct BusyObject {
    pub(crate) key: String,
    pub(crate) invocation_id: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct SampleDifferences {
    pub(crate) key: String,
    #[serde(flatten)]
    pub(crate) differences: StateDifferences,
}

/// An object that differs from its earlier state, with its live version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RepairCandidate {
    pub(crate) key: String,
    /// `None` if the live state differs from the end of the log.
    pub(crate) version: Option<String>,
}

/// The numbers are 0 without such a change, because options would add half to the memory of a plan.
#[derive(Clone, Copy, Default)]
struct ChangeMarks {
    first_selected_at: Millis,
    last_other_at: Millis,
    /// The [`fingerprint`] of the state that the last repair wrote, unless `changed_by` has changed it since.
    repaired_to: u64,
    /// The [`fingerprint`] of the state before the first selected change, if another change precedes that.
    undamaged: u64,
    /// Whether a repair or an erasure has replaced the state.
    was_replaced: bool,
    is_restored: bool,
}

impl ChangeMarks {
    fn is_selected(&self) -> bool {
        self.first_selected_at.0 > 0
    }

    fn has_other_changes(&self) -> bool {
        self.last_other_at.0 > 0
    }
}

/// The changes after the restored time.
struct LaterChanges<'a> {
    options: &'a RepairOptions,
    /// By the hash of the key, because keys can be long.
    marks: BTreeMap<u128, ChangeMarks>,
    /// The keys that `changed_by` has changed. Some may have state at neither end of the period.
    victims: Option<RecordSpool<String>>,
    links: ObjectLinks,
    unknown: Vec<UnknownPeriod>,
}

impl LaterChanges<'_> {
    fn marks(&self, key: &str) -> ChangeMarks {
        self.marks.get(&xxh3_128(key.as_bytes())).copied().unwrap_or_default()
    }

    fn marks_mut(&mut self, key: &str) -> Result<&mut ChangeMarks, CliError> {
        if self.marks.len() > CHANGED_OBJECTS_MAX {
            let text = format!("more than {CHANGED_OBJECTS_MAX} objects have changed; repair them by `--prefix`");
            return Err(CliError::Usage(text));
        }
        Ok(self.marks.entry(xxh3_128(key.as_bytes())).or_default())
    }
}

impl PastObserver for LaterChanges<'_> {
    fn command(&mut self, time: Millis, applied: &AppliedCommand<'_>) -> Result<(), CliError> {
        let RepairOptions { selection, changed_by, until, .. } = self.options;
        steps(applied, selection)?.iter().try_for_each(|step| self.links.add(step))?;
        for change in changes(time, applied, selection, 1)? {
            let marks = self.marks_mut(&change.key)?;
            let was_selected = marks.is_selected();
            for cause in &change.causes {
                let is_selected = changed_by.as_ref().is_none_or(|name| *name == cause.handler)
                    && until.is_none_or(|end| time <= end);
                if is_selected && !marks.is_selected() {
                    marks.first_selected_at = time;
                    if marks.has_other_changes() {
                        marks.undamaged = fingerprint(applied.before, &selection.object(&change.key))?;
                    }
                }
                // Work after a repair or an erasure has built on the new state, so a repair must keep it.
                let replaces = [RESTORE, ERASURE].contains(&cause.handler.as_str());
                let follows_replacement = marks.was_replaced && !replaces;
                marks.was_replaced |= replaces;
                // An erased key is omitted, unless the operator undoes that erasure.
                if (!is_selected || follows_replacement) && cause.handler != ERASURE {
                    marks.last_other_at = time;
                }
                if cause.handler == RESTORE {
                    marks.repaired_to = fingerprint(&WrittenTables::new(applied), &selection.object(&change.key))?;
                } else if (is_selected && changed_by.is_some()) || cause.handler == ERASURE {
                    marks.repaired_to = 0;
                }
            }
            if marks.is_selected()
                && !was_selected
                && let Some(victims) = &mut self.victims
            {
                victims.push(&change.key)?;
            }
        }
        Ok(())
    }

    fn unknown(&mut self, period: UnknownPeriod) -> Result<(), CliError> {
        self.unknown.push(period);
        Ok(())
    }

    fn changed_in_gap(&mut self, time: Millis, key: &str) -> Result<(), CliError> {
        if self.options.changed_by.is_some() || self.marks(key).was_replaced {
            self.marks_mut(key)?.last_other_at = time;
        }
        Ok(())
    }
}

/// Compares the selection at the restored time with the end of the log.
pub(crate) struct RepairPlanner<'a> {
    options: &'a RepairOptions,
    earlier: &'a PastTables,
    latest: PastTables,
    later: LaterChanges<'a>,
    plan: RepairPlan,
    /// The estimated requests of the repair.
    requests: u64,
}

impl<'a> RepairPlanner<'a> {
    /// Replays the log from the restored time, at which `earlier` is, through `now`.
    ///
    /// # Errors
    /// Fails if the log ends before `now`, because the live objects could differ from its end in unknown ways.
    pub(crate) async fn replay(
        log: &ContinuousLog,
        options: &'a RepairOptions,
        earlier: &'a PastTables,
        now: Millis,
        progress: ProgressSink<'_>,
    ) -> Result<Self, CliError> {
        let victims = options.changed_by.is_some().then(RecordSpool::new).transpose()?;
        let mut later =
            LaterChanges { options, marks: BTreeMap::new(), victims, links: ObjectLinks::new()?, unknown: Vec::new() };
        let latest = log.walk(&options.selection, options.as_of, now.max(options.as_of), &mut later, progress).await?;
        let latest = latest.ok_or_else(|| CliError::Usage("the backup has no log after `--as-of`".to_owned()))?;
        if let Some(period) = later.unknown.iter().find(|period| period.until.0 >= now) {
            let message = format!(
                "a repair needs a log that reaches the present. {period} Check `snapshot.window`, and run `abide \
                 cluster snapshots create`"
            );
            return Err(CliError::Offline { message, code: "RS012" });
        }
        let plan = RepairPlan { as_of: Time(options.as_of), ..RepairPlan::default() };
        Ok(Self { options, earlier, latest, later, plan, requests: 0 })
    }

    pub(crate) fn changed_objects(&self) -> u64 {
        self.later.marks.len() as u64
    }

    pub(crate) fn has_selected_change(&self) -> bool {
        self.later.marks.values().any(ChangeMarks::is_selected)
    }

    /// Returns the objects that differ from their earlier state. `live` reads the digests of a page of keys, and has
    /// `None` for an object that is changing.
    pub(crate) fn candidates(
        &mut self,
        mut live: impl FnMut(&[String]) -> Result<Vec<Option<StateDigest>>, CliError>,
    ) -> Result<RecordSpool<RepairCandidate>, CliError> {
        let selection = &self.options.selection;
        let mut candidates = RecordSpool::new()?;
        let mut unchanged = 0;
        let victims = self.later.victims.take();
        let mut compare = |keys: Vec<String>| -> Result<(), CliError> {
            let mut differing = Vec::new();
            let mut digests = Vec::new();
            for key in keys {
                let object = selection.object(&key);
                let earlier = digest(self.earlier.of(&key), &object)?;
                let latest = digest(self.latest.of(&key), &object)?;
                if earlier == latest && self.may_have_lost_work(&key)? {
                    candidates.push(&RepairCandidate { key, version: None })?;
                } else if earlier == latest && selection.is_prefix {
                    // The log reaches the start of the command, so it spares a request for each undamaged key.
                    unchanged += 1;
                } else {
                    differing.push(key);
                    digests.push((earlier, latest));
                }
            }
            for ((live, key), (earlier, latest)) in live(&differing)?.into_iter().zip(differing).zip(digests) {
                if live.as_ref().is_some_and(|live| live.digest == earlier) {
                    unchanged += 1;
                } else {
                    let version = live.filter(|live| live.digest == latest).map(|live| live.version);
                    candidates.push(&RepairCandidate { key, version })?;
                }
            }
            Ok(())
        };
        if let Some(victims) = victims {
            let mut keys = victims.read()?.peekable();
            while keys.peek().is_some() {
                compare(keys.by_ref().take(KEYS_PER_PAGE).collect::<Result<_, _>>()?)?;
            }
        } else {
            selection.visit_keys(self.earlier, &self.latest, compare)?;
        }
        self.plan.unchanged = unchanged;
        Ok(candidates)
    }

    /// Returns whether an object may have its earlier state only because the selected handler has undone other changes.
    fn may_have_lost_work(&self, key: &str) -> Result<bool, ReadError> {
        let marks = self.later.marks(key);
        let is_doubtful = self.options.changed_by.is_some() && !self.options.overwrites && marks.has_other_changes();
        Ok(is_doubtful && marks.repaired_to != fingerprint(self.earlier.of(key), &self.options.selection.object(key))?)
    }

    /// Returns the plan and its objects. `erasures` must include all that the store recorded before the candidates were read.
    pub(crate) fn finish(
        mut self,
        candidates: RecordSpool<RepairCandidate>,
        mut erasures: SavedErasures,
    ) -> Result<(RepairPlan, RecordSpool<RepairCandidate>), CliError> {
        let RepairOptions { selection, as_of, .. } = self.options;
        self.latest.add_logged_erasures(selection, &mut erasures)?;
        erasures.check_undone()?;
        let mut planned = RecordSpool::new()?;
        for candidate in candidates.read()? {
            let candidate = candidate?;
            let key = &candidate.key;
            if let Some(erasure) = erasures.covering(&selection.service, key, self.earlier.of(key), *as_of)? {
                self.plan.add_erased(erasure, (!selection.is_prefix).then(|| key.clone()));
            } else if !self.leave_out(&candidate)? {
                self.add_restored(key.clone())?;
                planned.push(&candidate)?;
            }
        }
        let links = std::mem::replace(&mut self.later.links, ObjectLinks::new()?);
        let crossing = links.crossing(|key| self.later.marks(key).is_restored)?;
        self.plan.crossings_cut = crossing.is_cut;
        for LinkRecord { mut link, receiver, .. } in crossing.records {
            if let Some(to) = receiver
                && erasures.covering(&to.service, &to.key, self.earlier.of(&link.key), *as_of)?.is_some()
            {
                link.other = Some(format!("an erased key of {}", to.service));
            }
            self.plan.crossings.push(link);
        }
        self.plan.overflows_audit_log = self.requests > AuditClass::Operation.capacity();
        self.plan.unknown_periods = self.later.unknown;
        self.plan.sort();
        Ok((self.plan, planned))
    }

    /// Lists an object that must not or cannot be restored, and returns whether it has done so.
    fn leave_out(&mut self, candidate: &RepairCandidate) -> Result<bool, CliError> {
        let key = candidate.key.clone();
        let object = self.options.selection.object(&key);
        let earlier = self.earlier.of(&key);
        let marks = self.later.marks(&key);
        let keeps_changes = !self.options.overwrites;
        if keeps_changes
            && marks.repaired_to != 0
            && [marks.undamaged, fingerprint(earlier, &object)?].contains(&marks.repaired_to)
        {
            self.plan.repaired.push(key);
        } else if keeps_changes && marks.has_other_changes() {
            if marks.last_other_at < marks.first_selected_at {
                let as_of = Time(Millis(marks.first_selected_at.0 - 1));
                self.plan.later_times.push(LaterTime { key: key.clone(), as_of });
            }
            self.plan.skipped.push(key);
        } else if candidate.version.is_none() {
            self.plan.changing.push(key);
        } else if let Some(id) = begun_holder(self.latest.of(&key), &object)? {
            self.plan.held.push(BusyObject { key, invocation_id: id.to_string() });
        } else if request_bytes(&StateImage::read(earlier, &object)?) > BODY_BYTES_MAX {
            self.plan.too_large.push(key);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn add_restored(&mut self, key: String) -> Result<(), CliError> {
        let object = self.options.selection.object(&key);
        let old = self.latest.of(&key);
        let new = self.earlier.of(&key);
        let image = StateImage::read(new, &object)?;
        self.requests += 1 + image.collections.iter().map(EntryChunk::count).sum::<u64>();
        if !image.exists() {
            self.plan.delete.push(key.clone());
        }
        if self.later.marks(&key).has_other_changes() {
            self.plan.overwrite.push(key.clone());
        }
        if old.get::<Objects>(&object)?.is_some_and(|row| !row.is_idle()) {
            self.plan.waiting.push(key.clone());
        }
        if self.plan.samples.len() < SAMPLES_MAX {
            let differences =
                StateComparison { object: &object, old, new, written: None }.run(SAMPLE_DIFFERENCES_MAX)?;
            self.plan.samples.push(SampleDifferences { key: key.clone(), differences });
        }
        self.later.marks.entry(xxh3_128(key.as_bytes())).and_modify(|marks| marks.is_restored = true);
        self.plan.restore.push(key);
        Ok(())
    }
}

/// Returns the bytes that the fields take in a request.
pub(crate) fn request_bytes(image: &StateImage) -> usize {
    // Base64 needs four bytes for three, and each member of a JSON object has six marks.
    image.fields.iter().map(|(name, value)| name.len() + value.len().div_ceil(3) * 4 + 6).sum()
}

/// Returns a short digest of an object's content, which is never 0.
fn fingerprint(view: &dyn RawView, object: &ObjectId) -> Result<u64, ReadError> {
    Ok(xxh3_64(digest(view, object)?.as_bytes()).max(1))
}

/// Returns a flow that waits for a condition, or else the holder of the key if a restore cannot overtake it.
fn begun_holder(view: &dyn RawView, object: &ObjectId) -> Result<Option<InvocationId>, ReadError> {
    let row = view.get::<Objects>(object)?;
    // Such a flow would continue with its variables on the earlier state.
    if let Some(waiter) = row.as_ref().and_then(|row| row.waiters.first()) {
        return Ok(InvocationId::from_bytes(&waiter.invocation));
    }
    let Some(place) = row.as_ref().and_then(ObjectRow::holder) else { return Ok(None) };
    let slot = match place.class {
        Priority::Normal => view.get::<Mailboxes>(&(object.clone(), place.seq))?,
        class => view.get::<Lanes>(&(object.clone(), class, place.seq))?,
    };
    let Some(id) = slot.and_then(|slot| InvocationId::from_bytes(&slot.invocation)) else { return Ok(None) };
    Ok(view.get::<Invocations>(&id)?.filter(InvocationRow::may_have_worked).map(|_| id))
}
