//! Operators' queries while leaders change.

use abide::Registry;
use abide::prelude::*;
use abide_model::id::{ObjectId, PartitionId};
use abide_node::request::Freshness;

use crate::rolling::Trio;

#[object]
struct Lamp {
    watts: u32,
}

#[handlers]
impl Lamp {
    fn set(&mut self, _cx: &mut Turn, watts: u32) {
        self.watts = watts;
    }
}

fn isolate_first_node(trio: &Trio, is_cut: bool) {
    for other in [1, 2] {
        trio.cluster().cut(0, other, is_cut);
        trio.cluster().cut(other, 0, is_cut);
    }
}

/// Returns `None` if the first node refuses the query.
async fn inspect_watts(trio: &Trio) -> Option<Vec<u8>> {
    let object = ObjectId { service: "Lamp".into(), key: "desk".into() };
    let state = trio.cluster().with_engine(0, |engine| async move { engine.inspection().state(object).await });
    let fields = state.await.unwrap().ok()?.fields;
    Some(fields.into_iter().find(|(name, _)| name == "watts").unwrap().1.to_vec())
}

#[test]
fn inspection_at_deposed_leader_retries_and_sees_the_successors_write() {
    Trio::run(Registry::builder().bind::<Lamp>().build(), async |trio| {
        let client = trio.client(1).await;
        client.object::<Lamp>("desk").set(40).await.unwrap();
        isolate_first_node(&trio, true);
        let fail_over = async {
            client.object::<Lamp>("desk").set(60).await.unwrap();
            isolate_first_node(&trio, false);
        };
        let scan = trio.cluster().with_engine(0, |engine| async move {
            engine.reader().tables(PartitionId(0), &[], Freshness::Linear).await.map(drop)
        });
        let (watts, scan, ()) = tokio::join!(inspect_watts(&trio), scan, fail_over);
        scan.unwrap().unwrap();
        assert_eq!(watts, Some(b"60".to_vec()));
    });
}

#[test]
fn inspection_without_quorum_gives_up_after_one_timeout() {
    Trio::run(Registry::builder().bind::<Lamp>().build(), async |trio| {
        isolate_first_node(&trio, true);
        let virtual_start = tokio::time::Instant::now();
        assert_eq!(inspect_watts(&trio).await, None);
        assert_eq!(virtual_start.elapsed().as_secs(), 10);
    });
}
