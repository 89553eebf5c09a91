//! Stores the data that `abide import` moves from Restate, and lists its unfinished work.

use std::collections::BTreeMap;

use abide_inspect::{self as inspect, LimitCursor};
use abide_macros::boxed;
use abide_model::command::Body;
use abide_model::effect::Answer;
use abide_model::error::TOO_LARGE;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::import::{self, ITEMS_PER_ORDER_MAX, ImportAction, ImportCommand, ImportPage};
use abide_model::protocol::Failure;
use abide_model::setting::{IMPORTED_IDS, ON};
use futures_util::future::join_all;

use super::inspection::parse_cursor;
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::request::EngineError;

/// The node's side of `abide import`.
#[doc(hidden)]
pub struct Imports {
    pub(super) router: RequestRouter,
    pub(super) reader: PartitionReader,
}

impl Imports {
    /// Applies the items of each partition in their order. After an error, some items may be applied.
    #[boxed]
    pub async fn apply(&self, command: ImportCommand) -> Result<(), EngineError> {
        if command.items.len() > ITEMS_PER_ORDER_MAX {
            let text = format!("a request has at most {ITEMS_PER_ORDER_MAX} items");
            return Err(Failure::coded(413, TOO_LARGE, text).into());
        }
        let mut commands: BTreeMap<PartitionId, ImportCommand> = BTreeMap::new();
        for mut item in command.items {
            // The receipt of a signal must lie in the partition that delivers it.
            if let Some(ImportAction::Signal(imported)) = &mut item.action
                && let Some(target) = InvocationId::from_bytes(&imported.signal.target)
            {
                imported.signal.target = self.follow_alias(target).await?.to_bytes().to_vec().into();
            }
            let key = item.action.as_ref().and_then(ImportAction::partition_key);
            let key = key.ok_or_else(|| EngineError::invalid("an item is empty, or its id does not match its key"))?;
            commands.entry(self.router.partition_of(key)).or_default().items.push(item);
        }
        let answers =
            commands.into_iter().map(|(partition, command)| self.router.propose_in(partition, Body::Import(command)));
        for answer in join_all(answers).await {
            if let Answer::Refused(failure) = answer? {
                return Err(failure.into());
            }
        }
        Ok(())
    }

    /// Returns the id under which an invocation is stored. It differs from `id` only if that is Restate's id.
    ///
    /// Call it before any check of access, so that the check and the request concern the same invocation.
    pub async fn stored_id(&self, id: InvocationId) -> Result<InvocationId, EngineError> {
        if self.router.cluster().wanted().settings.get(IMPORTED_IDS.name).is_none_or(|value| value != ON) {
            return Ok(id);
        }
        self.follow_alias(id).await
    }

    async fn follow_alias(&self, id: InvocationId) -> Result<InvocationId, EngineError> {
        self.reader.inspect(self.router.partition(id), move |view| import::stored_id(view, id)).await
    }

    /// Returns the first page after the cursor that is not empty, or an empty last page.
    #[boxed]
    pub async fn list(&self, after: Option<&str>) -> Result<ImportPage, EngineError> {
        let mut at = parse_cursor(after)?.unwrap_or(LimitCursor { partition: PartitionId(0), last: None });
        self.reader.check_partition(at.partition)?;
        loop {
            let last = at.last.take();
            let (page, next) =
                self.reader.inspect(at.partition, move |view| inspect::import_page(view, last.as_deref())).await?;
            match (next, self.reader.next_partition(at.partition, None)) {
                (Some(last), _) => at.last = Some(last),
                (None, Some(partition)) => at.partition = partition,
                (None, None) => return Ok(page),
            }
            if page != ImportPage::default() {
                return Ok(ImportPage { next: Some(at.to_string()), ..page });
            }
        }
    }
}
