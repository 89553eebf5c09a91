//! Decides which objects a repair restores.
//!
//! An object is restored only if its live content equals that at the end of the log. The plan has therefore seen every
//! change that it overwrites, and the object's version guards against later ones.

use std::collections::BTreeMap;

use abide_api::{StateDigest, Time};
use abide_model::access::AuditClass;
use abide_model::erasure::ErasureId;
use abide_model::id::{Millis, ObjectId};
use abide_model::image::StateImage;
use abide_restore::SavedErasures;
use abide_restore::replay::AppliedCommand;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::backup::{ContinuousLog, PastObserver, ProgressSink, UnknownPeriod};
use super::cause::{ERASURE, RESTORE, steps};
use super::change::changes;
use super::crossing::{ObjectLink, ObjectLinks};
use super::difference::{StateComparison, StateDifferences};
use super::spool::RecordSpool;
use super::{ObjectSelection, PastTables};
use crate::error::CliError;

/// Objects that may have changed after the restored time. Each takes about 40 bytes of memory.
const CHANGED_OBJECTS_MAX: usize = 5_000_000;
/// Items of each list in a plan.
pub(crate) const LISTED_MAX: usize = 1_000;
const SAMPLES_MAX: usize = 10;
const SAMPLE_DIFFERENCES_MAX: usize = 8;
const KEYS_PER_PAGE: usize = 256;

pub(crate) struct RepairOrder {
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
    /// The selected objects that already have the earlier state.
    pub(crate) unchanged: u64,
    /// The objects with other changes.
    pub(crate) skipped: CountedList<String>,
    /// The objects with changes that the backup lacked.
    pub(crate) changing: CountedList<String>,
    /// Counts objects, and lists erasures.
    pub(crate) erased: CountedList<ErasedObjects>,
    pub(crate) samples: Vec<SampleDifferences>,
    pub(crate) crossings: CountedList<ObjectLink>,
    /// Whether the period had too many messages to check them all.
    pub(crate) crossings_cut: bool,
    pub(crate) unknown_periods: Vec<UnknownPeriod>,
    /// Whether an unknown period reaches the present, so the plan may lack objects.
    pub(crate) log_ends_early: bool,
    /// Whether the repair has more objects than the audit log keeps entries of their class.
    pub(crate) overflows_audit_log: bool,
}

impl RepairPlan {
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

#[derive(Clone, Copy, Default)]
struct ChangeMarks {
    is_selected: bool,
    has_other_changes: bool,
    is_restored: bool,
    /// Whether an earlier repair has restored the object.
    was_repaired: bool,
}

/// The changes after the restored time.
struct LaterChanges<'a> {
    order: &'a RepairOrder,
    /// By the hash of the key, because keys can be long.
    marks: BTreeMap<u128, ChangeMarks>,
    links: ObjectLinks,
    unknown: Vec<UnknownPeriod>,
}

impl LaterChanges<'_> {
    fn marks(&self, key: &str) -> ChangeMarks {
        self.marks.get(&xxh3_128(key.as_bytes())).copied().unwrap_or_default()
    }
}

impl PastObserver for LaterChanges<'_> {
    fn command(&mut self, time: Millis, applied: &AppliedCommand<'_>) -> Result<(), CliError> {
        let RepairOrder { selection, changed_by, until, .. } = self.order;
        steps(applied, selection)?.iter().for_each(|step| self.links.add(step));
        for change in changes(time, applied, selection, 1)? {
            let marks = self.marks.entry(xxh3_128(change.key.as_bytes())).or_default();
            for cause in &change.causes {
                let is_selected = changed_by.as_ref().is_none_or(|name| *name == cause.handler)
                    && until.is_none_or(|end| time <= end);
                marks.is_selected |= is_selected;
                // A repeated repair must keep the work that followed its first run.
                let is_restore = cause.handler == RESTORE;
                let follows_repair = marks.was_repaired && !is_restore;
                marks.was_repaired |= is_restore;
                // An erased key is omitted, unless the operator undoes that erasure.
                marks.has_other_changes |= (!is_selected || follows_repair) && cause.handler != ERASURE;
            }
        }
        if self.marks.len() > CHANGED_OBJECTS_MAX {
            let text = format!("more than {CHANGED_OBJECTS_MAX} objects have changed; repair them by `--prefix`");
            return Err(CliError::Usage(text));
        }
        Ok(())
    }

    fn unknown(&mut self, period: UnknownPeriod) -> Result<(), CliError> {
        self.unknown.push(period);
        Ok(())
    }
}

/// Compares the selection at the restored time with the end of the log.
pub(crate) struct RepairPlanner<'a> {
    order: &'a RepairOrder,
    earlier: &'a PastTables,
    latest: PastTables,
    later: LaterChanges<'a>,
    plan: RepairPlan,
}

impl<'a> RepairPlanner<'a> {
    /// Replays the log from the restored time, at which `earlier` is, through `now`.
    pub(crate) async fn replay(
        log: &ContinuousLog,
        order: &'a RepairOrder,
        earlier: &'a PastTables,
        now: Millis,
        progress: ProgressSink<'_>,
    ) -> Result<Self, CliError> {
        let mut later =
            LaterChanges { order, marks: BTreeMap::new(), links: ObjectLinks::default(), unknown: Vec::new() };
        let latest = log.walk(&order.selection, order.as_of, now.max(order.as_of), &mut later, progress).await?;
        let latest = latest.ok_or_else(|| CliError::Usage("the backup has no log after `--as-of`".to_owned()))?;
        let log_ends_early = later.unknown.iter().any(|period| period.until.0 >= now);
        let plan = RepairPlan { as_of: Time(order.as_of), log_ends_early, ..RepairPlan::default() };
        Ok(Self { order, earlier, latest, later, plan })
    }

    pub(crate) fn changed_objects(&self) -> u64 {
        self.later.marks.len() as u64
    }

    /// Returns the objects that differ from their earlier state. `live` reads the digests of a page of keys, and has
    /// `None` for an object that changed meanwhile.
    pub(crate) fn candidates(
        &mut self,
        mut live: impl FnMut(&[String]) -> Result<Vec<Option<StateDigest>>, CliError>,
    ) -> Result<RecordSpool<RepairCandidate>, CliError> {
        let mut candidates = RecordSpool::new()?;
        let mut unchanged = 0;
        self.visit_keys(|mut keys| {
            keys.retain(|key| self.order.changed_by.is_none() || self.later.marks(key).is_selected);
            let mut differing = Vec::new();
            let mut digests = Vec::new();
            for key in keys {
                let object = self.order.selection.object(&key);
                let (earlier, latest) = (digest(self.earlier, &object)?, digest(&self.latest, &object)?);
                if earlier == latest {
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
        })?;
        self.plan.unchanged = unchanged;
        Ok(candidates)
    }

    /// Visits pages of the selected keys that have state at either time.
    fn visit_keys(&self, mut visit: impl FnMut(Vec<String>) -> Result<(), CliError>) -> Result<(), CliError> {
        let selection = &self.order.selection;
        if !selection.is_prefix {
            return visit(vec![selection.key.clone()]);
        }
        for partition in selection.partitions(self.earlier.partition_count) {
            let earlier = self.earlier.partition(partition);
            for (view, visited) in [(earlier, None), (self.latest.partition(partition), Some(earlier))] {
                let mut after = None::<String>;
                loop {
                    let (keys, next) =
                        abide_inspect::keys(view, &selection.service, &selection.key, after.as_deref(), KEYS_PER_PAGE)?;
                    let mut page = Vec::new();
                    for key in keys {
                        let image = visited.map(|view| StateImage::read(view, &selection.object(&key))).transpose()?;
                        page.extend(image.is_none_or(|image| !image.exists()).then_some(key));
                    }
                    visit(page)?;
                    after = next;
                    if after.is_none() {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the plan and its objects. `erasures` must include all that the store recorded before the candidates were read.
    pub(crate) fn finish(
        mut self,
        candidates: RecordSpool<RepairCandidate>,
        mut erasures: SavedErasures,
    ) -> Result<(RepairPlan, RecordSpool<RepairCandidate>), CliError> {
        let RepairOrder { selection, as_of, changed_by, overwrites, .. } = self.order;
        self.latest.add_active_erasures(selection, &mut erasures)?;
        let mut planned = RecordSpool::new()?;
        let may_miss_changes = changed_by.is_some() && self.later.unknown.iter().any(|period| period.is_fault);
        for candidate in candidates.read()? {
            let candidate = candidate?;
            let key = candidate.key.clone();
            let has_other_changes = may_miss_changes || self.later.marks(&key).has_other_changes;
            if let Some(erasure) = erasures.covering(&selection.service, &key, self.earlier.of(&key), *as_of)? {
                self.plan.add_erased(erasure, (!selection.is_prefix).then_some(key));
            } else if has_other_changes && !overwrites {
                self.plan.skipped.push(key);
            } else if candidate.version.is_none() {
                self.plan.changing.push(key);
            } else {
                if has_other_changes {
                    self.plan.overwrite.push(key.clone());
                }
                self.add_restored(key)?;
                planned.push(&candidate)?;
            }
        }
        let links = std::mem::take(&mut self.later.links);
        self.plan.crossings_cut = links.is_cut;
        for mut link in links.crossing(|key| self.later.marks(key).is_restored) {
            if let Some(to) = &link.receiver
                && erasures.covering(&to.service, &to.key, self.earlier.of(&link.key), *as_of)?.is_some()
            {
                link.other = Some(format!("an erased key of {}", to.service));
            }
            self.plan.crossings.push(link);
        }
        self.plan.overflows_audit_log = self.plan.restore.count > AuditClass::Operation.capacity();
        self.plan.unknown_periods = self.later.unknown;
        Ok((self.plan, planned))
    }

    fn add_restored(&mut self, key: String) -> Result<(), CliError> {
        let object = self.order.selection.object(&key);
        let (old, new) = (self.latest.of(&key), self.earlier.of(&key));
        if !StateImage::read(new, &object)?.exists() {
            self.plan.delete.push(key.clone());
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

fn digest(tables: &PastTables, object: &ObjectId) -> Result<String, CliError> {
    let view = tables.of(&object.key);
    Ok(StateImage::read(view, object)?.digest(view, object)?)
}
