//! The methods that `Engine` had in the release `be8915ac`, and that its components have now.
//!
//! Tests of that release can obtain an `Engine` from `SimulatedCluster::with_engine`, so these must keep compiling. New
//! code calls the components.

use std::time::Duration;

use abide_api::{History, Invocation, InvocationDetails, Invocations, Journal, Now, Recording, Sort, Why};
use abide_inspect::{Cursor, EntryPage, Filter, Letter, LetterAddress, ObjectState, Page};
use abide_model::access::AccessAction;
use abide_model::command::{Body, StateEdit, Target};
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId};
use abide_model::table::{DeploymentRow, ServiceOverrides};
use abide_model::view::{RawView, ReadError};

use super::inspection::LetterPageResult;
use super::{
    Declared, DeploymentChange, DeploymentError, Engine, NewDeployment, OrderKey, PartitionTables, Registered,
};
use crate::archive::Archive;
use crate::cluster::wire::SavedPartition;
use crate::deployments::DeploymentPublisher;
use crate::request::{EngineError, Freshness};
use crate::schedule::{Schedule, ScheduleChange, ScheduleDetails, ScheduleWrite};
use crate::shutdown::Stop;

#[doc(hidden)]
impl Engine {
    pub async fn tables(
        &self,
        partition: PartitionId,
        tags: &'static [u8],
        freshness: Freshness,
    ) -> Result<PartitionTables, EngineError> {
        self.reader().tables(partition, tags, freshness).await
    }

    pub async fn describe(&self, id: InvocationId) -> Result<Option<InvocationDetails>, EngineError> {
        self.inspection().describe(id).await
    }

    pub async fn target(&self, id: InvocationId) -> Result<Option<Target>, EngineError> {
        self.inspection().target(id).await
    }

    pub async fn why(&self, id: InvocationId) -> Option<Why> {
        self.inspection().why(id).await
    }

    pub async fn journal(&self, id: InvocationId, from: u32, limit: usize) -> Result<Option<Journal>, EngineError> {
        self.inspection().journal(id, from, limit).await
    }

    pub async fn recording(&self, id: InvocationId) -> Result<Option<Recording>, EngineError> {
        self.inspection().recording(id).await
    }

    pub async fn list(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> Result<Page<Invocation, Cursor>, EngineError> {
        self.inspection().list(filter, limit, after).await
    }

    pub async fn ids(
        &self,
        filter: Filter,
        limit: usize,
        after: Option<Cursor>,
    ) -> Result<Page<InvocationId, Cursor>, EngineError> {
        self.inspection().ids(filter, limit, after).await
    }

    pub async fn state(&self, object: ObjectId) -> Result<ObjectState, EngineError> {
        self.inspection().state(object).await
    }

    pub async fn entries(
        &self,
        object: ObjectId,
        field: String,
        from: Vec<u8>,
        limit: usize,
    ) -> Result<Option<EntryPage>, EngineError> {
        self.inspection().entries(object, field, from, limit).await
    }

    pub async fn keys(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        after: Option<&str>,
    ) -> Result<Page<String, String>, EngineError> {
        self.inspection().keys(service, prefix, limit, after).await
    }

    pub async fn letters(&self, service: Option<&str>, limit: usize, after: Option<&str>) -> LetterPageResult {
        self.inspection().letters(service, limit, after).await
    }

    pub async fn letter(&self, at: &LetterAddress) -> Result<Option<Letter>, EngineError> {
        self.inspection().letter(at).await
    }

    pub async fn sorted_keys(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        cursor: Option<&str>,
    ) -> Result<Page<String, String>, EngineError> {
        self.inspection().sorted_keys(service, prefix, limit, cursor).await
    }

    pub async fn count_keys(&self, service: &str, prefix: &str) -> Result<(u64, bool), EngineError> {
        let count = self.inspection().count_keys(service, prefix).await?;
        Ok((count.keys, count.is_lower_bound))
    }

    pub async fn find(
        &self,
        filter: &str,
        sort: Sort,
        limit: usize,
        cursor: Option<&str>,
    ) -> Result<Invocations, EngineError> {
        self.search().find(filter, sort, limit, cursor).await
    }

    pub async fn describe_with_recent(&self, id: InvocationId) -> Result<Option<InvocationDetails>, EngineError> {
        self.search().describe_with_recent(id).await
    }

    pub async fn history(
        &self,
        length: Duration,
        until: Option<Millis>,
        service: Option<&str>,
        handler: Option<&str>,
    ) -> Result<History, EngineError> {
        self.search().history(length, until, service, handler).await
    }

    pub fn set_index_bytes(&self, bytes: usize) {
        self.search().set_index_bytes(bytes)
    }

    pub fn index_bytes(&self) -> usize {
        self.search().index_bytes()
    }

    pub async fn schedules_put(&self, schedule: Schedule, create_only: bool) -> Result<(), EngineError> {
        if create_only { self.schedules().create(schedule).await } else { self.schedules().put(schedule).await }
    }

    pub async fn schedules_write(
        &self,
        name: &str,
        write: ScheduleWrite,
        version: Option<&str>,
    ) -> Result<(), EngineError> {
        self.schedules().write(name, write, version).await
    }

    pub async fn schedules_declare(&self, schedule: Schedule) -> Result<Declared, EngineError> {
        self.schedules().declare(schedule).await
    }

    pub async fn schedules_declare_at_start(&self, schedule: Schedule) -> Result<Declared, EngineError> {
        self.schedules().declare_at_start(schedule).await
    }

    pub async fn schedules_list(&self, after: Option<&str>, limit: usize) -> Result<Vec<ScheduleDetails>, EngineError> {
        self.schedules().list(after, limit).await
    }

    pub async fn schedules_describe(&self, name: &str) -> Result<ScheduleDetails, EngineError> {
        self.schedules().describe(name).await
    }

    pub async fn schedules_pause(&self, name: &str) -> Result<(), EngineError> {
        self.schedules().pause(name).await
    }

    pub async fn schedules_resume(&self, name: &str) -> Result<(), EngineError> {
        self.schedules().resume(name).await
    }

    pub async fn schedules_trigger(&self, name: &str) -> Result<InvocationId, EngineError> {
        self.schedules().trigger(name).await
    }

    pub async fn schedules_trigger_once(&self, name: &str, key: Option<OrderKey>) -> Result<InvocationId, EngineError> {
        self.schedules().trigger_once(name, key).await
    }

    pub async fn schedules_reschedule(&self, name: &str, change: ScheduleChange) -> Result<(), EngineError> {
        self.schedules().reschedule(name, change).await
    }

    pub async fn schedules_delete(&self, name: &str) -> Result<(), EngineError> {
        self.schedules().delete(name).await
    }

    pub fn has_access_tables(&self) -> bool {
        self.access().has_tables()
    }

    pub async fn read_meta<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn RawView) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, EngineError> {
        self.access().read_meta(read).await
    }

    pub async fn confirm_access(&self) -> Result<(), EngineError> {
        self.access().confirm().await
    }

    pub async fn order_in(&self, partition: PartitionId, body: Body) -> Result<Answer, EngineError> {
        self.propose_in(partition, body).await
    }

    pub async fn order_access(&self, action: AccessAction) -> Result<(), EngineError> {
        self.access().order(action).await
    }

    pub fn set_deployments(&self, publisher: DeploymentPublisher) {
        self.deployed().set_publisher(publisher);
    }

    pub fn deployments(&self) -> Vec<(String, DeploymentRow)> {
        self.deployed().list()
    }

    pub fn deployments_identity(&self) -> Option<String> {
        self.deployed().identity()
    }

    pub fn revision_of(&self, deployment: &str) -> Option<u64> {
        self.deployed().revision_of(deployment)
    }

    pub async fn register(&self, new: NewDeployment) -> Result<Registered, DeploymentError> {
        self.deployed().register(new).await
    }

    pub async fn change_deployment(&self, id: &str, change: DeploymentChange) -> Result<Registered, DeploymentError> {
        self.deployed().change(id, change).await
    }

    pub async fn configure(&self, overrides: ServiceOverrides) -> Result<(), DeploymentError> {
        self.deployed().configure(overrides).await
    }

    pub async fn unregister(&self, id: &str) -> Result<(), EngineError> {
        self.deployed().unregister(id).await
    }

    pub fn set_archive(&self, archive: Archive) {
        self.snapshots().set_archive(archive)
    }

    pub fn archive(&self) -> Option<&Archive> {
        self.snapshots().archive()
    }

    pub async fn save(&self, partitions: &[PartitionId]) -> Vec<SavedPartition> {
        self.snapshots().save(partitions).await
    }

    pub async fn now(&self) -> Now {
        self.overview().now().await
    }

    pub async fn check_edit(&self, object: &ObjectId, edit: &StateEdit) -> Result<(), EngineError> {
        self.validator().check_edit(object, edit).await
    }

    pub async fn measure_quotas(self, stop: Stop) {
        self.quota_usage().clone().measure(stop).await;
    }
}
