//! Decides whether a build may run on the stored data. Every node does so before its handlers start.
//!
//! The meta group has a history for each object and workflow: the forms in which accepted builds store its state.
//!
//! | the forms of this build | decision |
//! |---|---|
//! | are all admitted in the local replica's histories | admitted without a quorum, so restarts and rollbacks never wait |
//! | meet a cluster below [`TYPE_HISTORIES`] | admitted, and recorded once the level has risen |
//! | read everything that the recorded forms write | admitted, after the meta group has recorded them |
//! | conflict with a recorded form | refused if the conflict affects a stored object |
//!
//! Only the last case searches the objects. Types alone cannot show whether a migration has finished, or whether any
//! object has a variant that the build deletes. A new build also reads a sample where its forms may hide a change, and
//! searches the stored work if it seems to rename a member of an argument.
//!
//! | file | contents |
//! |---|---|
//! | `form` | describes the stored state of one type |
//! | `history` | the accepted forms of a type, and their conflicts with a new one |
//! | `search` | finds an object that a conflict affects |
//! | `sample` | finds the changes that only stored values show |
//! | `arguments` | finds the renamed members that messages and flows would lose |
//! | `review` | compares all types of a build |
//! | `refusal` | the error, with its remedies |

mod arguments;
mod form;
mod history;
mod refusal;
mod review;
mod sample;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use abide_macros::boxed;
use abide_model::command::{MetaAction, RecordType};
use abide_model::effect::Answer;
use abide_model::id::PartitionId;
use abide_model::level::{FeatureLevel, TYPE_HISTORIES};
use abide_model::table::{self, Table as _, TypeHistoryRow};
use abide_model::view::View as _;
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use self::history::TypeHistory;
pub use self::refusal::IncompatibleTypes;
pub(crate) use self::review::{BuildTypes, TypeHistories};
pub(crate) use self::search::ObjectSource;
use super::{CheckError, ExportPage, Reader, read_page_between};
use crate::engine::Engine;
use crate::membership::join::meta;
use crate::request::Freshness;

/// Time for which one attempt waits for the meta group. It covers an election, and the first replica of a new node.
const META_TIMEOUT: Duration = Duration::from_secs(5);
const READ_RETRY_PAUSE: Duration = Duration::from_millis(20);
const ATTEMPT_PAUSE: Duration = Duration::from_millis(200);
/// The answer to a history that another node has changed meanwhile.
const CONFLICT_STATUS: u32 = 409;

/// The admission of one node's build.
pub struct Admission {
    engine: Engine,
    build: BuildTypes,
}

/// The contents of the meta group at one moment.
struct RecordedTypes {
    level: FeatureLevel,
    histories: TypeHistories,
    versions: BTreeMap<String, u64>,
}

impl Admission {
    /// Describes the bound types of `engine`. Runs their `Deserialize` and `Default`.
    #[must_use]
    pub fn new(engine: &Engine) -> Self {
        Self { engine: engine.clone(), build: BuildTypes::of(engine.registry(), engine.holds().fingerprint()) }
    }

    /// Releases the handlers, or returns the refusal. A refusal changes nothing.
    ///
    /// # Errors
    /// [`CheckError`] if the meta group or a partition is unavailable. The handlers stay held.
    #[boxed]
    pub async fn try_decide(&self) -> Result<Result<(), IncompatibleTypes>, CheckError> {
        while !self.needs_no_review().await {
            let recorded = self.read_latest().await?;
            if !recorded.level.has(TYPE_HISTORIES) {
                break;
            }
            let histories = match self.build.review(recorded.histories.clone(), &self.engine).await? {
                Ok(histories) => histories,
                Err(refusal) => return Ok(Err(refusal)),
            };
            if self.store(&recorded, histories).await? {
                break;
            }
        }
        self.engine.holds().admit_build();
        Ok(Ok(()))
    }

    /// Repeats [`Self::try_decide`] until the cluster answers.
    ///
    /// # Errors
    /// The refusal.
    pub async fn decide(&self) -> Result<(), IncompatibleTypes> {
        loop {
            match self.try_decide().await {
                Ok(decision) => return decision,
                Err(error) => tracing::debug!(%error, "the stored types are not compared yet"),
            }
            sleep(ATTEMPT_PAUSE).await;
        }
    }

    /// Records an admitted build as the latest one. Waits for the feature level and for a quorum.
    #[boxed]
    pub async fn record(&self) {
        if self.build.is_empty() {
            return;
        }
        let cluster = self.engine.cluster();
        let mut changes = cluster.changes();
        while !cluster.level().has(TYPE_HISTORIES) {
            // `cluster` owns the sender, so the channel stays open.
            let _ = changes.changed().await;
        }
        while self.try_record().await != Ok(true) {
            sleep(ATTEMPT_PAUSE).await;
        }
    }

    async fn try_record(&self) -> Result<bool, CheckError> {
        let recorded = self.read_latest().await?;
        let mut histories = recorded.histories.clone();
        self.build.record(&mut histories, &self.engine).await?;
        self.store(&recorded, histories).await
    }

    /// Returns whether the local replica suffices to admit the build, however old it is.
    async fn needs_no_review(&self) -> bool {
        if self.build.is_empty() {
            return true;
        }
        let Some(recorded) = self.read(Freshness::Stale).await else { return false };
        !recorded.level.has(TYPE_HISTORIES) || self.build.is_in(&recorded.histories)
    }

    async fn read_latest(&self) -> Result<RecordedTypes, CheckError> {
        let read = async {
            loop {
                match self.read(Freshness::Linear).await {
                    Some(recorded) => return recorded,
                    None => sleep(READ_RETRY_PAUSE).await,
                }
            }
        };
        timeout(META_TIMEOUT, read).await.map_err(|_| CheckError::partition(PartitionId::META, "it has no quorum"))
    }

    /// Returns `None` without a quorum, and until a new node has received the tables.
    async fn read(&self, freshness: Freshness) -> Option<RecordedTypes> {
        const TABLES: &[u8] = &[table::Cluster::TAG, table::TypeHistories::TAG];
        if !self.engine.cluster().has_meta_tables() {
            return None;
        }
        let tables = self.engine.reader().tables(PartitionId::META, TABLES, freshness).await.ok()?;
        // A remote view would block this thread.
        let view = tables.is_local.then_some(&*tables.view)?;
        let level = FeatureLevel(view.get::<table::Cluster>(&()).ok()??.features);
        let mut recorded = RecordedTypes { level, histories: TypeHistories::new(), versions: BTreeMap::new() };
        for (service, row) in view.all::<table::TypeHistories>().ok()? {
            recorded.histories.extend(TypeHistory::decode(&row.json).map(|history| (service.clone(), history)));
            recorded.versions.insert(service, row.version);
        }
        Some(recorded)
    }

    /// Stores the histories that differ from `recorded`. Returns `false` if another node has changed one of them.
    async fn store(&self, recorded: &RecordedTypes, histories: TypeHistories) -> Result<bool, CheckError> {
        for (service, history) in histories {
            if recorded.histories.get(&service) == Some(&history) {
                continue;
            }
            let version = recorded.versions.get(&service).map_or(1, |version| version + 1);
            let command = RecordType { service, row: TypeHistoryRow { version, json: history.encode() } };
            let answer = meta(&self.engine, MetaAction::RecordType(command)).await;
            match answer.map_err(|error| CheckError::partition(PartitionId::META, error))? {
                Answer::Refused(failure) if failure.code == CONFLICT_STATUS => return Ok(false),
                Answer::Refused(failure) => return Err(CheckError::partition(PartitionId::META, failure.message)),
                _ => {}
            }
        }
        Ok(true)
    }
}

impl ObjectSource for Engine {
    fn partitions(&self) -> u32 {
        Engine::partitions(self)
    }

    fn has_other_writers(&self) -> bool {
        let cluster = self.cluster();
        let wanted = cluster.wanted();
        wanted.nodes.iter().any(|(node, row)| *node != cluster.node() && row.state() != table::NodeState::Removed)
    }

    async fn page(&self, partition: PartitionId, from: Bytes, to: Bytes) -> Result<ExportPage, CheckError> {
        // A simulation stands still while another thread waits for it, so its node retries until it has a working replica.
        #[cfg(feature = "testing")]
        if crate::clock::is_virtual() && !self.reader().reads_locally(partition) {
            return Err(CheckError::partition(partition, "the simulated node has no working replica"));
        }
        read_page_between(self, partition, from, to, Reader::Caller).await
    }
}
