use super::*;
use crate::cluster::Unreached;

const INTERVAL: Duration = Duration::from_millis(200);

/// The views of n1, n2 and n3.
struct Mesh([Cluster; 3]);

impl Mesh {
    fn new() -> Self {
        let views = [1, 2, 3].map(|node| Cluster::new(NodeId(node)));
        for view in &views {
            let others = (1..=3).map(NodeId).filter(|node| *node != view.node());
            *view.0.contacts.write().unwrap() = others.collect();
        }
        Self(views)
    }

    /// Exchanges reports. `delay_ms` takes the ends of a link, lowest first, and returns `None` to lose the report.
    async fn run(&self, seconds: u64, delay_ms: impl Fn([u32; 2]) -> Option<u64>) {
        for _ in 0..seconds * 5 {
            for from in &self.0 {
                let status = NodeStatus { links: Some(from.review_links()), ..NodeStatus::default() };
                for to in &self.0 {
                    let (from, to, status) = (from.node(), to.clone(), status.clone());
                    let ends = [from.min(to.node()).0, from.max(to.node()).0];
                    let Some(delay) = (if from == to.node() { Some(0) } else { delay_ms(ends) }) else { continue };
                    tokio::spawn(async move {
                        tokio::time::sleep(Duration::from_millis(delay)).await;
                        to.record_status(from, status);
                    });
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn yielding(&self) -> Vec<u32> {
        self.0.iter().filter(|view| view.has_broken_link()).map(|view| view.node().0).collect()
    }

    fn shunned(&self) -> Vec<u32> {
        poorly_linked(&self.0[0].statuses(), Instant::now()).map(|node| node.0).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn broken_link_makes_one_end_yield_until_it_has_recovered() {
    let mesh = Mesh::new();
    mesh.run(1, |_| Some(1)).await;
    mesh.run(5, |ends| (ends != [1, 2]).then_some(1)).await;
    assert_eq!(mesh.yielding(), [2]);
    mesh.run(5, |_| Some(1)).await;
    assert_eq!(mesh.yielding(), [2]);
    mesh.run(6, |_| Some(1)).await;
    assert!(mesh.yielding().is_empty());
}

#[tokio::test(start_paused = true)]
async fn unresolved_node_without_leaders_breaks_no_link() {
    let mesh = Mesh::new();
    mesh.0[1].not_reached(NodeId(1), Unreached { refusal: None, reason: "unknown host".into() });
    mesh.run(8, |_| Some(1)).await;
    assert!(mesh.yielding().is_empty());
}

#[tokio::test(start_paused = true)]
async fn node_that_vanishes_twice_flaps_and_breaks_no_link() {
    let mesh = Mesh::new();
    for shunned in [vec![], vec![2]] {
        mesh.run(1, |_| Some(1)).await;
        mesh.run(8, |ends| (!ends.contains(&2)).then_some(1)).await;
        mesh.run(1, |_| Some(1)).await;
        assert_eq!((mesh.yielding(), mesh.shunned()), (vec![], shunned));
    }
    mesh.run(FLAPPING_TIME.as_secs(), |_| Some(1)).await;
    assert!(mesh.shunned().is_empty());
}

#[tokio::test(start_paused = true)]
async fn nodes_that_vanish_in_turn_break_no_link() {
    let mesh = Mesh::new();
    mesh.run(1, |_| Some(1)).await;
    mesh.run(2, |ends| (!ends.contains(&1)).then_some(1)).await;
    mesh.run(4, |_| None).await;
    assert!(mesh.yielding().is_empty());
}

#[tokio::test(start_paused = true)]
async fn node_is_distant_only_compared_to_the_others() {
    let mesh = Mesh::new();
    mesh.run(2, |_| Some(40)).await;
    assert!(mesh.shunned().is_empty());
    mesh.run(2, |ends| Some(if ends.contains(&3) { 40 } else { 1 })).await;
    assert_eq!(mesh.shunned(), [3]);
    assert_eq!(mesh.0[0].statuses()[&NodeId(3)].status.majority_round_trip(), Some(Duration::from_millis(80)));
}
