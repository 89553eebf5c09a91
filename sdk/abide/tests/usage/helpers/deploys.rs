//! Flows in flight while their methods become helpers.

use abide::Log;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder};

/// The number of signals that the flow needs.
const SIGNALS: usize = 7;

/// Defines a build whose methods have the given attributes and names.
macro_rules! build {
    ($module:ident, $(#[$block:meta])? impl { $(#[$outer:meta])? $round:ident, $(#[$inner:meta])? $ask:ident }) => {
        mod $module {
            use super::*;

            #[object(retry(max_attempts = 1, exhausted = "fail"))]
            pub(super) struct Review {
                pub(super) asked: usize,
                pub(super) notes: Log<usize>,
                is_open: bool,
            }

            #[handlers]
            impl Review {
                async fn review(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    self.$round(cx).await?;
                    self.$round(cx).await?;
                    self.$ask(cx).await
                }
            }

            $(#[$block])?
            impl Review {
                $(#[$outer])?
                async fn $round(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    self.is_open = true;
                    self.$ask(cx).await?;
                    self.notes.push(self.asked);
                    cx.run("note", || async { Ok(()) }).await?;
                    self.$ask(cx).await?;
                    self.notes.push(self.asked);
                    self.$ask(cx).await?;
                    self.is_open = false;
                    Ok(())
                }

                $(#[$inner])?
                async fn $ask(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    self.asked += 1;
                    cx.signal("go").await
                }
            }

            pub(super) fn build() -> WorldBuilder {
                World::builder().partitions(1).bind::<Review>()
            }
        }
    };
}

build!(plain, impl { round, ask });
build!(outer, impl { #[abide::helper] round, ask });
build!(inner, impl { round, #[abide::helper] ask });
build!(marked, impl { #[abide::helper] round, #[abide::helper] ask });
build!(renamed, impl { #[abide::helper] pass, #[abide::helper] request });
// A second block of handlers needs a version.
build!(handled, #[handlers(version = 1)] impl { round, ask });

/// Deploys the helpers at each wait of `earlier`, and replays the flow at every later wait.
fn continue_with_helpers(earlier: fn() -> WorldBuilder) {
    for first_deploy in 1..=SIGNALS {
        earlier().run(async |world| {
            let sent = world.client().object::<marked::Review>("a").review().send().await.unwrap();
            for wait in 1..=SIGNALS {
                world.settle().await;
                if wait >= first_deploy {
                    world.deploy(marked::build()).await;
                    world.settle().await;
                }
                if wait > first_deploy {
                    assert_eq!(world.state::<marked::Review>("a").asked, wait, "deploy at {first_deploy}");
                }
                world.client().invocation(sent.id).signal("go", &()).await.unwrap();
            }
            world.client().invocation(sent.id).attach::<()>().await.unwrap();
            assert_eq!(Vec::from_iter(world.state::<marked::Review>("a").notes.iter()), [1, 2, 4, 5]);
        });
    }
}

#[test]
fn plain_method_that_becomes_a_helper_commits_from_then_on() {
    continue_with_helpers(plain::build);
    continue_with_helpers(outer::build);
    continue_with_helpers(inner::build);
}

#[test]
fn helper_that_was_a_handler_or_had_another_name_replays_its_changes() {
    continue_with_helpers(handled::build);
    continue_with_helpers(renamed::build);
}
