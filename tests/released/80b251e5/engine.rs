//! The components of the engine that the hidden `SimulatedCluster::with_engine` exposes.

use abide::prelude::InvocationId;
use abide::testing::InvocationDetails;
use abide::testing::cluster::SimulatedCluster;
use abide::{EngineError, ScheduleDetails};

use crate::{SECOND, unnamed};

type EngineResult<T> = Result<T, EngineError>;

async fn reads(nodes: &SimulatedCluster, id: InvocationId, text: &str, limit: usize) {
    let engine = nodes.with_engine(0, std::future::ready).await.unwrap();
    let _: EngineResult<Option<InvocationDetails>> = engine.inspection().describe(id).await;
    let _: EngineResult<Option<_>> = engine.inspection().target(id).await;
    let _: Option<_> = engine.inspection().why(id).await;
    let _: EngineResult<Option<_>> = engine.inspection().journal(id, 0u32, limit).await;
    let _: EngineResult<Option<_>> = engine.inspection().recording(id).await;
    let _: EngineResult<_> = engine.inspection().list(Default::default(), limit, None).await;
    let _: EngineResult<_> = engine.inspection().ids(Default::default(), limit, None).await;
    let _: EngineResult<_> = engine.inspection().state(unnamed()).await;
    let _: EngineResult<Option<_>> = engine.inspection().entries(unnamed(), String::new(), vec![0u8], limit).await;
    let _: EngineResult<_> = engine.inspection().keys(text, text, limit, Some(text)).await;
    let _: EngineResult<_> = engine.inspection().sorted_keys(text, text, limit, Some(text)).await;
    let _: EngineResult<_> = engine.inspection().count_keys(text, text).await;
    let _: EngineResult<Vec<_>> = engine.inspection().previews(text, &[String::new()]).await;
    let _: EngineResult<_> = engine.inspection().letters(Some(text), limit, Some(text)).await;
    let _: EngineResult<Option<_>> = engine.inspection().letter(unnamed()).await;

    let _: EngineResult<_> = engine.search().find(text, Default::default(), limit, Some(text)).await;
    let _: EngineResult<Option<InvocationDetails>> = engine.search().describe_with_recent(id).await;
    let _: EngineResult<_> = engine.search().history(SECOND, None, Some(text), Some(text)).await;
    let _: usize = engine.search().index_bytes();
    let () = engine.search().set_index_bytes(limit);

    let _ = engine.overview().now().await;
    let _: usize = engine.overview().count_deadlocks().await;
    let _: EngineResult<Vec<_>> = engine.overview().indexes().await;

    let _: EngineResult<_> = engine.reader().tables(unnamed(), &[0u8], unnamed()).await;

    let _: EngineResult<()> = engine.validator().check_edit(unnamed(), unnamed()).await;
}

async fn data(nodes: &SimulatedCluster, text: &str, limit: usize) {
    let engine = nodes.with_engine(0, std::future::ready).await.unwrap();
    let _: &[_] = engine.indexes().declared();
    let _: EngineResult<_> = engine.indexes().find(unnamed(), unnamed(), unnamed()).await;
    let _: EngineResult<_> = engine.indexes().watch(unnamed(), unnamed()).await;
    let _: EngineResult<()> = engine.indexes().create(unnamed(), unnamed()).await;
    let _: EngineResult<()> = engine.indexes().remove(text, text).await;
    let _: EngineResult<Vec<_>> = engine.indexes().list().await;
    let _: EngineResult<_> = engine.indexes().declared_anywhere().await;
    let _: EngineResult<Vec<_>> = engine.indexes().public(text).await;

    let _: EngineResult<()> = engine.feeds().create(text).await;
    let _: EngineResult<()> = engine.feeds().remove(text).await;
    let _: EngineResult<_> = engine.feeds().list().await;
    let _: EngineResult<_> = engine.feeds().read(text, text, limit, SECOND).await;

    let _ = engine.projections().list().await;
    let _: EngineResult<()> = engine.projections().reset(text).await;

    let _: EngineResult<_> = engine.erasures().start(unnamed()).await;
    let _: EngineResult<Option<_>> = engine.erasures().progress(unnamed()).await;
    let _: EngineResult<Option<_>> = engine.erasures().wait(unnamed()).await;
    let _: EngineResult<Vec<_>> = engine.erasures().unfinished().await;
    let _: EngineResult<()> = engine.erasures().settle().await;
    let _: EngineResult<Vec<String>> = engine.erasures().unaudited_services().await;

    let _ = engine.compactor().run().await;

    let _: Option<&_> = engine.snapshots().archive();
    let _: Vec<_> = engine.snapshots().save(&[]).await;
}

async fn operations(nodes: &SimulatedCluster, id: InvocationId, text: &str, limit: usize) {
    let engine = nodes.with_engine(0, std::future::ready).await.unwrap();
    let _ = engine.quota_usage();
    let _: Vec<bool> = engine.leaderships().collect();
    let _: Option<_> = engine.code_elsewhere(text, Some(text));
    let () = engine.batch(Vec::new(), unnamed(), |_: usize, _| {}).await;
    let _: EngineResult<(InvocationId, _)> = engine.edit_entries(unnamed(), None, unnamed()).await;
    let _: EngineResult<_> = engine.resolve(id, unnamed()).await;
    let _: EngineResult<()> = engine.lose_next_messages(0u32).await;

    let _: EngineResult<()> = engine.schedules().put(unnamed()).await;
    let _: EngineResult<()> = engine.schedules().create(unnamed()).await;
    let _: EngineResult<()> = engine.schedules().write(text, unnamed(), Some(text)).await;
    let _: EngineResult<_> = engine.schedules().declare(unnamed()).await;
    let _: EngineResult<_> = engine.schedules().declare_at_start(unnamed()).await;
    let _: EngineResult<Vec<ScheduleDetails>> = engine.schedules().list(Some(text), limit).await;
    let _: EngineResult<ScheduleDetails> = engine.schedules().describe(text).await;
    let _: EngineResult<()> = engine.schedules().pause(text).await;
    let _: EngineResult<()> = engine.schedules().resume(text).await;
    let _: EngineResult<InvocationId> = engine.schedules().trigger(text).await;
    let _: EngineResult<InvocationId> = engine.schedules().trigger_once(text, None).await;
    let _: EngineResult<()> = engine.schedules().reschedule(text, Default::default()).await;
    let _: EngineResult<()> = engine.schedules().delete(text).await;

    let _: bool = engine.access().has_tables();
    let _: EngineResult<u8> = engine.access().read_meta(|_| Ok(0)).await;
    let _: EngineResult<()> = engine.access().confirm().await;
    let _: EngineResult<()> = engine.access().order(unnamed()).await;

    let _: EngineResult<()> = engine.authorizer().check(unnamed(), unnamed(), unnamed()).await;
    let _: EngineResult<_> = engine.authorizer().attach(id, unnamed(), unnamed()).await;
    let _: EngineResult<Option<_>> = engine.authorizer().output(id, unnamed(), unnamed()).await;

    let _: Vec<(String, _)> = engine.deployed().list();
    let _: Option<String> = engine.deployed().identity();
    let _: Option<u64> = engine.deployed().revision_of(text);
    let _: Result<_, _> = engine.deployed().register(Default::default()).await;
    let _: Result<_, _> = engine.deployed().change(text, Default::default()).await;
    let _: Result<(), _> = engine.deployed().configure(Default::default()).await;
    let _: EngineResult<()> = engine.deployed().unregister(text).await;
    let _: EngineResult<()> = engine.deployed().confirm().await;

    let _: EngineResult<_> = engine.limits().list(Some(text), limit, Some(text)).await;
    let _: EngineResult<Vec<_>> = engine.limits().details(text, text, limit).await;
    let _: bool = engine.limits().can_release_permits();
    let _: EngineResult<usize> = engine.limits().release_permits(text, text, id).await;
    let _: EngineResult<usize> = engine.limits().release_orphaned_permits(unnamed()).await;
}
