//! The report of a flow that no node can run.

use abide::prelude::*;
use abide::{Log, Registry};

use crate::SECOND;
use crate::rolling::{NODES, Trio};

/// Declares a `Diary` whose flow appends the number of its version after a signal.
macro_rules! diary {
    ($module:ident, $version:literal) => {
        mod $module {
            use super::*;

            #[object(version = $version)]
            pub(super) struct Diary {
                pages: Log<u32>,
            }

            #[handlers]
            impl Diary {
                pub(super) async fn write(&mut self, cx: &mut Flow) -> Result<Vec<u32>, Terminal> {
                    self.pages.push(0);
                    cx.signal::<()>("go").await?;
                    self.pages.push($version);
                    Ok(self.pages.iter().collect())
                }
            }
        }
    };
}

diary!(old, 1);
diary!(new, 2);

#[test]
fn flow_with_collections_and_no_node_to_run_it_is_reported_until_one_returns() {
    let old = || Registry::builder().bind::<old::Diary>().build();
    Trio::run(old(), async |trio| {
        let id = trio.client(0).await.object::<old::Diary>("a").write().send().await.unwrap().id;
        trio.advance(SECOND).await;
        for node in 0..NODES {
            trio.deploy(node, Registry::builder().bind::<new::Diary>().build()).await;
        }
        trio.lead(0).await;
        let client = trio.client(0).await;
        client.invocation(id).signal("go", &()).await.unwrap();
        // The pauses between attempts have grown by then, so the report does not meet a running one.
        trio.advance(5 * SECOND).await;
        let engine = trio.engine(1).await;
        let problems = async || {
            let mut problems = engine.overview().now().await.problems;
            // These deploys kill the nodes.
            problems.retain(|problem| !problem.cause.contains("were cut off"));
            problems
        };
        let found = problems().await;
        assert!(matches!(&found[..], [problem] if problem.cause.contains("a node that has version `1`")), "{found:?}");

        trio.deploy(2, old()).await;
        assert_eq!(client.invocation(id).attach::<Vec<u32>>().await.unwrap(), [0, 1]);
        assert_eq!(problems().await, []);
    });
}
