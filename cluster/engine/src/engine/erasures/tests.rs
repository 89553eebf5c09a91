use abide_model::hold::HoldScope;
use abide_model::table::{AuditEntries, UnauditedErasures};

use super::*;
use crate::headless::{Counter, Headless};
use crate::shutdown::Stop;

const ADA: &str = "ada@example.org";

fn all<T: Table>(view: &dyn RawView) -> Result<Vec<T::Value>, ReadError> {
    Ok(view.all::<T>()?.into_iter().map(|(_, row)| row).collect())
}

#[tokio::test]
async fn erasure_clears_the_memory_and_is_audited_without_its_key() {
    let headless = Headless::founded(Registry::builder().bind::<Counter>().build()).await;
    let engine = &headless.engine;
    let erasures = engine.erasures();
    let mut flow = None;
    for (key, handler, input) in
        [("bob", "add", "1"), (ADA, "refuse", "\"no\""), (ADA, "add", "1"), (ADA, "slowly", "1")]
    {
        let (id, result) = engine.call(Headless::request(key, handler, input, None)).unwrap();
        result.into_receiver().await.unwrap().unwrap();
        flow = Some(id);
    }
    let flow = flow.unwrap();
    let is_remembered = async || {
        let read = move |view: &dyn RawView| abide_inspect::target(view, flow);
        erasures.reader.read_local(erasures.router.partition(flow), read).await.unwrap().is_some()
    };
    let activity = engine.driver().activity();
    assert_eq!((activity.calls().len(), is_remembered().await), (3, true));

    let id = erasures.start(KeySelection::key("Counter", ADA)).await.unwrap();
    let progress = erasures.wait(id).await.unwrap().unwrap();
    assert_eq!((progress.partitions_left, progress.removed.objects), (0, 1));
    erasures.settle().await.unwrap();
    assert_eq!((activity.calls().len(), is_remembered().await), (1, false));
    assert!(activity.report().iter().all(|handler| handler.last_failure.is_empty()));
    assert_eq!(erasures.progress(ErasureId(1)).await, Ok(None));

    let stop = Stop::default();
    let auditor = tokio::spawn(erasures.clone().audit(stop.clone()));
    while !erasures.read_all(all::<UnauditedErasures>).await.unwrap().concat().is_empty() {
        sleep(POLL_MIN).await;
    }
    stop.request();
    auditor.await.unwrap();
    let entries = engine.access().read_meta(all::<AuditEntries>).await.unwrap();
    let details: Vec<_> = entries.iter().map(|entry| (entry.path.as_str(), entry.detail.clone().unwrap())).collect();
    assert_eq!(details, [("/services/Counter", format!("erasure {id} of a key, started by an operator"))]);
    headless.stop().unwrap();
}

#[tokio::test]
async fn holds_of_erased_keys_end_without_the_backlog_in_memory() {
    let headless = Headless::founded(Registry::builder().bind::<Counter>().build()).await;
    let erasures = headless.engine.erasures();
    for key in ["ada", "adam", "bob.1", "bobé"] {
        erasures.holds.pause(HoldScope::parse(&format!("Counter/{key}/*")).unwrap(), String::new()).await.unwrap();
    }
    for keys in [KeySelection::key("Counter", "ada"), KeySelection::prefix("Counter", "bob.")] {
        erasures.wait(erasures.start(keys).await.unwrap()).await.unwrap();
    }
    for partition in erasures.partitions() {
        erasures.audit_partition(partition).await.unwrap();
    }
    let held: Vec<_> = erasures.holds.list().into_iter().map(|hold| hold.scope.key).collect();
    assert_eq!(held, ["adam", "bobé"]);
    headless.stop().unwrap();
}
