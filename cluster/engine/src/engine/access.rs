//! Reads and commands of access control in the meta group.

use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::access::{AccessAction, AccessCommand};
use abide_model::command::{Body, MetaAction, MetaCommand};
use abide_model::effect::Answer;
use abide_model::id::PartitionId;
use abide_model::table::AccessPolicy;
use abide_model::view::{RawView, ReadError, View};

use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::request::EngineError;

/// Number of times that a command is repeated after an unknown outcome.
const REPEATS_MAX: u32 = 5;
const REPEAT_DELAY: Duration = Duration::from_millis(100);

/// Reads and changes the tokens, the access policy and the audit log.
pub struct Access {
    router: RequestRouter,
    reader: PartitionReader,
}

impl Access {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader) -> Self {
        Self { router, reader }
    }

    /// Reads the local meta replica once it has applied all acknowledged writes. `read` blocks the driver, so it must
    /// be short.
    pub async fn read_meta<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn RawView) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, EngineError> {
        Ok(self.reader.read_local(PartitionId::META, read).await?)
    }

    /// Waits until [`Cluster::wanted`](crate::cluster::Cluster::wanted) has every change of tokens that was
    /// acknowledged before this call. Fails without a quorum.
    #[boxed]
    pub async fn confirm(&self) -> Result<(), EngineError> {
        let version = self.read_meta(|view| Ok(view.get::<AccessPolicy>(&())?.map_or(0, |row| row.version))).await?;
        // The driver publishes the tables later in the pass that answered the read.
        let mut changes = self.router.cluster().changes();
        while self.router.cluster().wanted().access.version < version {
            changes.changed().await.map_err(|_| Refusal::ShuttingDown)?;
        }
        Ok(())
    }

    /// Applies a command, and repeats it across a failover.
    #[boxed]
    pub async fn order(&self, action: AccessAction) -> Result<(), EngineError> {
        let command = Body::Meta(MetaCommand::new(MetaAction::Access(AccessCommand { action: Some(action) })));
        for repeats in 0..=REPEATS_MAX {
            match self.router.route_control(PartitionId::META, command.clone()).await {
                Ok(Answer::Refused(failure)) => return Err(failure.into()),
                Ok(_) => return Ok(()),
                Err(Refusal::OutcomeUnknown) => tokio::time::sleep(REPEAT_DELAY).await,
                Err(refusal) if repeats == 0 => return Err(refusal.into()),
                Err(_) => break,
            }
        }
        Err(Refusal::OutcomeUnknown.into())
    }
}
