//! Adds, lists and drops indexes.
//!
//! Each partition stores its own definitions. [`CATALOG_PARTITION`] receives an index last and loses it first, so an
//! interrupted command leaves no incomplete index that queries could find.

use std::collections::{BTreeMap, BTreeSet};

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::command::Body;
use abide_model::effect::Answer;
use abide_model::error;
use abide_model::id::{Millis, NodeId, PartitionId};
use abide_model::index::{IndexCommand, IndexDefinition, IndexDefinitionRow, IndexId, IndexOrigin, IndexPhase};
use abide_model::table::IndexDefinitions;
use futures_util::future::try_join_all;

use super::read::PEER_TIMEOUT;
use super::{CATALOG_PARTITION, Indexes, count_rejection, refused};
use crate::cluster::wire::{DeclaredIndexes, PeerRequest, PeerResponse};
use crate::request::EngineError;

/// One version of an index in the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredIndex {
    pub definition: IndexDefinition,
    pub origin: IndexOrigin,
    /// `None` if no partition has it yet.
    pub created_at: Option<Millis>,
    /// The latest time at which a node that declares it started, or an operator created it.
    pub declared_at: Millis,
    /// The numbers of partitions in each phase. The remaining ones lack the index.
    pub ready: u32,
    pub building: u32,
    pub dropping: u32,
    /// The number of objects that the backfill has visited.
    pub backfilled: u64,
}

impl StoredIndex {
    fn new(definition: IndexDefinition, origin: IndexOrigin) -> Self {
        Self {
            definition,
            origin,
            created_at: None,
            declared_at: Millis(0),
            ready: 0,
            building: 0,
            dropping: 0,
            backfilled: 0,
        }
    }

    pub(super) fn maintained_partitions(&self) -> u32 {
        self.ready + self.building
    }
}

impl Indexes {
    /// Adds an operator's index to a service of a deployment. Repeating it completes the index, or changes its origin.
    ///
    /// # Errors
    /// [`EngineError::Invalid`] for a bad definition, or a service that is native or has no state. [`Refusal::Invalid`]
    /// has the status 409 if the name is taken or a limit is reached.
    #[boxed]
    pub async fn create(&self, definition: IndexDefinition, origin: IndexOrigin) -> Result<(), EngineError> {
        let name = &definition.service;
        let service = self.0.registry.get(name).ok_or_else(|| EngineError::UnknownService { service: name.clone() })?;
        if !service.descriptor().kind.is_keyed() {
            return Err(EngineError::invalid(format!("`{name}` is a service: it has no state")));
        }
        // Only the code knows the defaults and the order of its fields.
        if self.is_native(name) {
            return Err(EngineError::invalid(format!("`{name}` is written in Rust: declare the index in its struct")));
        }
        definition.check().map_err(|error| {
            count_rejection("definition");
            EngineError::invalid(error.to_string())
        })?;
        let Some(upgraded) = definition.upgraded() else {
            return self.propose_all(IndexCommand::adding(definition, origin)).await;
        };
        // The earlier version answers during an upgrade, and must not stay public against the operator's order.
        if self.usable_rows().await?.iter().any(|row| row.definition == definition && row.origin() != origin) {
            self.propose_all(IndexCommand::dropping(definition)).await?;
        }
        self.propose_all(IndexCommand::adding(upgraded, origin)).await
    }

    /// Starts to drop the versions of an index that no running node declares.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] has the status 404 for an unknown index, and 409 if running nodes declare all versions.
    #[boxed]
    pub async fn remove(&self, service: &str, name: &str) -> Result<(), EngineError> {
        let stored_name = self.0.registry.stored_name(service);
        let all = self.list().await?;
        let mut versions = all.clone();
        versions.retain(|stored| stored.definition.service == stored_name && stored.definition.name == name);
        if versions.is_empty() {
            return Err(self.unknown(stored_name, name, all.iter().map(|stored| &stored.definition)));
        }
        if self.drop_undeclared(versions).await? == 0 {
            let text =
                format!("a running node declares the index `{name}` of `{service}`: deploy code without it first");
            return Err(refused(409, error::CONFLICT, text));
        }
        Ok(())
    }

    /// Returns the number of dropped versions.
    pub(super) async fn drop_undeclared(&self, mut versions: Vec<StoredIndex>) -> Result<usize, EngineError> {
        let declared = self.declared_anywhere().await?;
        versions.retain(|stored| !declared.contains(&stored.definition.id()));
        for stored in &versions {
            self.propose_all(IndexCommand::dropping(stored.definition.clone())).await?;
            // Another node may have started the upgrade after the versions were listed.
            if let Some(upgraded) = stored.definition.upgraded().filter(|_| stored.origin != IndexOrigin::Code) {
                self.propose_all(IndexCommand::dropping(upgraded)).await?;
            }
        }
        Ok(versions.len())
    }

    /// Returns the stored indexes and those that this node declares, by service, name and age.
    #[boxed]
    pub async fn list(&self) -> Result<Vec<StoredIndex>, EngineError> {
        let mut indexes = BTreeMap::new();
        for declared in &self.0.declared {
            indexes.insert(declared.definition.id(), StoredIndex::new(declared.definition.clone(), IndexOrigin::Code));
        }
        let reads: Vec<_> = self.partitions().map(|partition| self.rows_of(partition)).collect();
        for row in try_join_all(reads).await?.into_iter().flatten() {
            let entry = indexes.entry(row.definition.id());
            let stored = entry.or_insert_with(|| StoredIndex::new(row.definition.clone(), row.origin()));
            stored.created_at.get_or_insert(Millis(row.created_at));
            stored.declared_at = stored.declared_at.max(Millis(row.declared_at));
            stored.backfilled += row.backfilled;
            match row.phase() {
                IndexPhase::Building => stored.building += 1,
                IndexPhase::Ready => stored.ready += 1,
                IndexPhase::Dropping => stored.dropping += 1,
            }
        }
        let mut indexes: Vec<_> = indexes.into_values().collect();
        indexes.sort_by_cached_key(|it| (it.definition.service.clone(), it.definition.name.clone(), it.created_at));
        Ok(indexes)
    }

    /// Returns the versions that running nodes declare. Fails if one of them does not answer.
    #[boxed]
    pub async fn declared_anywhere(&self) -> Result<BTreeSet<IndexId>, EngineError> {
        let cluster = self.0.router.cluster();
        let is_other = |node: &NodeId| *node != cluster.node() && cluster.is_alive(*node);
        let members: Vec<_> = cluster.wanted().nodes.keys().copied().collect();
        let requests: Vec<_> = members.into_iter().filter(is_other).map(|node| self.declared_on(node)).collect();
        let mut answers = try_join_all(requests).await?;
        answers.push(self.serve_declared());
        Ok(answers.into_iter().flat_map(|declared| declared.ids).map(IndexId).collect())
    }

    async fn declared_on(&self, node: NodeId) -> Result<DeclaredIndexes, Refusal> {
        match self.0.router.request(node, PeerRequest::DeclaredIndexes(true), PEER_TIMEOUT).await {
            Ok(PeerResponse::DeclaredIndexes(declared)) => Ok(declared),
            _ => Err(Refusal::NotLeader),
        }
    }

    pub(in crate::engine) fn serve_declared(&self) -> DeclaredIndexes {
        DeclaredIndexes { ids: self.0.declared.iter().map(|declared| declared.definition.id().0).collect() }
    }

    /// Returns the indexes that were added completely and are not being dropped.
    pub(super) async fn usable_rows(&self) -> Result<Vec<IndexDefinitionRow>, EngineError> {
        let mut rows = self.rows_of(CATALOG_PARTITION).await?;
        rows.retain(|row| row.phase() != IndexPhase::Dropping);
        Ok(rows)
    }

    pub(super) async fn rows_of(&self, partition: PartitionId) -> Result<Vec<IndexDefinitionRow>, Refusal> {
        self.0.reader.leader_table::<IndexDefinitions>(partition).await
    }

    /// Applies a command to one partition after the other, so the first one decides between two indexes of one name.
    pub(super) async fn propose_all(&self, command: IndexCommand) -> Result<(), EngineError> {
        let mut partitions: Vec<_> = self.partitions().collect();
        if !command.drops {
            partitions.reverse();
        }
        for (done, partition) in partitions.into_iter().enumerate() {
            let body = Body::Index(Box::new(command.clone()));
            let mut answer = self.0.router.route_control(partition, body.clone()).await;
            if answer == Err(Refusal::OutcomeUnknown) {
                answer = self.0.router.route_control(partition, body).await;
            }
            match answer {
                Ok(Answer::Refused(failure)) => {
                    count_rejection("definition");
                    return Err(failure.into());
                }
                Ok(_) => {}
                Err(refusal) if done == 0 => return Err(refusal.into()),
                Err(refusal) => return Err(refusal.after_write().into()),
            }
        }
        Ok(())
    }
}
