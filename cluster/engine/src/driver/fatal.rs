//! Errors that stop the driver.

use abide_model::id::PartitionId;
use abide_model::view::ReadError;
use abide_partition::PartitionError;
use abide_storage::StorageError;

/// An error that must stop the process. A restart recovers everything that was acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The log or the state store failed: whether the last batch is durable is unknown.
    #[error("storage failed, the outcome of requests in flight is unknown: {0}")]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("the checkpoint thread stopped unexpectedly")]
    CheckpointThread,
    #[error("the log thread stopped unexpectedly")]
    LogThread,
}

/// Makes a failed read of a partition's tables fatal.
pub(super) fn check_read<T>(partition: PartitionId, result: Result<T, ReadError>) -> Result<T, Fatal> {
    result.map_err(|source| PartitionError::State { partition, source }.into())
}
