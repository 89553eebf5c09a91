//! Sends the requests of a repair, in batches of bounded size.

use std::time::Duration;

use abide_api::{Edited, PortionStaged, RawEntry, RestorePortion, RestoredCollection, StateDigest, StateRestore, Time};
use abide_model::error::VALUE_TAKEN;
use abide_model::image::{EntryChunk, StateImage};
use abide_model::limits::BODY_BYTES_MAX;
use bytes::Bytes;
use serde::Serialize;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::parallel::in_parallel;
use crate::state::past::PastTables;
use crate::state::past::plan::{CountedList, RepairCandidate, RepairOptions, request_bytes};
use crate::state::past::spool::RecordSpool;
use crate::state::progress::ProgressBar;
use crate::text::clean;

const BATCH_OBJECTS_MAX: usize = 256;
const BATCH_BYTES_SOFT_MAX: usize = 32 << 20;
/// Collections whose entries travel in the last request. Each has up to 2,000 entries or about 1 MiB.
const INLINE_COLLECTIONS_MAX: usize = 4;
/// The release of a unique value is a message, so a retry may come too early.
const FRUITLESS_ROUNDS_MAX: u32 = 2;
const ROUND_PAUSE: Duration = Duration::from_millis(250);

#[derive(Default, Serialize)]
pub(super) struct RepairOutcome {
    pub(super) restored: u64,
    conflicts: CountedList<RepairConflict>,
    /// The conflicts that may end by themselves.
    #[serde(skip)]
    pub(super) transient: u64,
}

impl RepairOutcome {
    /// Returns whether only some of the planned objects were restored.
    pub(super) fn is_partial(&self) -> bool {
        self.restored > 0 && self.conflicts.count > 0
    }
}

#[derive(Serialize)]
struct RepairConflict {
    key: String,
    message: String,
}

pub(super) struct RepairSender<'a> {
    pub(super) context: &'a CliContext,
    pub(super) options: &'a RepairOptions,
    pub(super) earlier: &'a PastTables,
    pub(super) bar: &'a ProgressBar,
}

/// One pass over the objects that remain.
struct RepairRound {
    outcome: RepairOutcome,
    /// The objects whose unique value is taken; `None` in the last round.
    taken: Option<RecordSpool<RepairCandidate>>,
}

impl RepairSender<'_> {
    /// Returns `None` for an object that is changing or being erased.
    pub(super) fn digests(&self, keys: &[String]) -> Result<Vec<Option<StateDigest>>, CliError> {
        let service = self.options.selection.service.as_str();
        let admin = self.context.admin.clone();
        in_parallel(keys, move |key| {
            match admin.get::<StateDigest>(&Path::of(["services", service, "digest"]).with("key", Some(key))) {
                Err(CliError::Answered { status: 409, .. }) => Ok(None),
                answer => answer.map(|digest| Some(digest.read())),
            }
        })
    }

    /// Restores the objects. Those with a taken unique value follow the others, whose restore may release it.
    pub(super) fn restore(&self, mut pending: RecordSpool<RepairCandidate>) -> Result<RepairOutcome, CliError> {
        let total = pending.len();
        let mut round = RepairRound { outcome: RepairOutcome::default(), taken: None };
        let mut fruitless_rounds = 0;
        loop {
            let restored_before = round.outcome.restored;
            round.taken = (fruitless_rounds < FRUITLESS_ROUNDS_MAX).then(RecordSpool::new).transpose()?;
            let mut candidates = pending.read()?.peekable();
            while candidates.peek().is_some() {
                self.bar.show("Restoring objects", round.outcome.restored + round.outcome.conflicts.count, total);
                self.send_batch(&mut candidates, &mut round)?;
            }
            let Some(taken) = round.taken.take().filter(|taken| taken.len() > 0) else { return Ok(round.outcome) };
            pending = taken;
            if round.outcome.restored == restored_before {
                fruitless_rounds += 1;
                std::thread::sleep(ROUND_PAUSE);
            } else {
                fruitless_rounds = 0;
            }
        }
    }

    fn send_batch(
        &self,
        candidates: &mut impl Iterator<Item = Result<RepairCandidate, CliError>>,
        round: &mut RepairRound,
    ) -> Result<(), CliError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_OBJECTS_MAX
            && bytes < BATCH_BYTES_SOFT_MAX
            && let Some(candidate) = candidates.next().transpose()?
        {
            match self.prepare(&candidate) {
                Ok(request) => {
                    let entries = request.collections.iter().flat_map(|collection| &collection.entries);
                    bytes += entries.map(|entry| entry.key.len() + entry.value.len()).sum::<usize>();
                    bytes += request.fields.values().map(String::len).sum::<usize>();
                    batch.push((candidate, request));
                }
                Err(error) => self.settle(candidate, Err(error), round)?,
            }
        }
        let path = &Path::of(["services", &self.options.selection.service, "restore"]);
        let admin = self.context.admin.clone();
        // The refusal of one object must not stop the others.
        let answers = in_parallel(&batch, move |(_, request)| {
            Ok(admin.request_with::<Edited>(&Method::POST, path, request).map(|edited| edited.read()))
        })?;
        batch.into_iter().zip(answers).try_for_each(|((candidate, _), answer)| self.settle(candidate, answer, round))
    }

    /// Records the answer for one object. Returns an error that would hit all further objects, too.
    fn settle(
        &self,
        candidate: RepairCandidate,
        answer: Result<Edited, CliError>,
        round: &mut RepairRound,
    ) -> Result<(), CliError> {
        let is_too_large = matches!(answer, Err(CliError::Answered { status: 413, .. }));
        let is_taken =
            matches!(&answer, Err(CliError::Answered { code: Some(code), .. }) if *code == VALUE_TAKEN.to_string());
        let message = match answer {
            Ok(Edited { applied: true, .. }) => {
                round.outcome.restored += 1;
                return Ok(());
            }
            Ok(Edited { invocation_id, .. }) => {
                format!("its restore {invocation_id} has not ended, and may still apply")
            }
            Err(CliError::Answered { status: 409 | 413 | 429 | 500.., message, .. }) => message,
            Err(error) => return Err(error),
        };
        if let Some(taken) = round.taken.as_mut().filter(|_| is_taken) {
            return taken.push(&candidate);
        }
        round.outcome.transient += u64::from(!is_taken && !is_too_large);
        self.bar.clear();
        self.context.output.note(&clean(&format!("{}: {message}", candidate.key)));
        round.outcome.conflicts.push(RepairConflict { key: candidate.key, message });
        Ok(())
    }

    /// Stages the large collections of an object, and returns the request that restores it.
    fn prepare(&self, candidate: &RepairCandidate) -> Result<StateRestore, CliError> {
        let RepairCandidate { key, version } = candidate;
        let view = self.earlier.of(key);
        let object = self.options.selection.object(key);
        let image = StateImage::read(view, &object)?;
        let version = version.clone().expect("a planned object has a version");
        let mut request = StateRestore::new(key.clone(), version, Time(self.options.as_of), &image);
        let inline_max = if request_bytes(&image) <= BODY_BYTES_MAX / 2 { INLINE_COLLECTIONS_MAX } else { 0 };
        let mut collections = std::mem::take(&mut request.collections);
        for (number, (row, collection)) in image.collections.iter().zip(&mut collections).enumerate() {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let portion = EntryChunk::read(view, &object, row, &from)?;
                let entries = Vec::from_iter(portion.entries.iter().map(RawEntry::from));
                collection.rows += entries.len() as u64;
                next = portion.next;
                if next.is_none() && (number < inline_max || entries.is_empty()) {
                    collection.entries = entries;
                } else {
                    collection.staged = Some(self.stage(&request, collection, entries)?);
                }
            }
        }
        Ok(StateRestore { collections, ..request })
    }

    fn stage(
        &self,
        request: &StateRestore,
        collection: &RestoredCollection,
        entries: Vec<RawEntry>,
    ) -> Result<String, CliError> {
        let portion = RestorePortion {
            key: request.key.clone(),
            version: request.version.clone(),
            collection: collection.collection.clone(),
            staged: collection.staged.clone(),
            entries,
        };
        let path = Path::of(["services", &self.options.selection.service, "restore", "portions"]);
        Ok(self.context.admin.request_with::<PortionStaged>(&Method::POST, &path, &portion)?.read().staged)
    }
}
