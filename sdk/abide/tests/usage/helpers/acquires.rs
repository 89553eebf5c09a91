//! Flows that have passed a `cx.acquire` while their methods become helpers.

use abide::prelude::*;
use abide::testing::{World, WorldBuilder};
use abide::{Limit, Log};

use crate::SECOND;

/// The number of signals that the flow needs.
const SIGNALS: usize = 3;

/// Defines a build whose method `$bake` has the given attributes, and whose flow requests `$limits`.
macro_rules! build {
    ($module:ident, $(#[$attribute:meta])? $bake:ident, $limits:expr) => {
        mod $module {
            use super::*;

            #[object(retry(max_attempts = 1, exhausted = "fail"))]
            pub(super) struct Bakery {
                pub(super) batches: usize,
                pub(super) notes: Log<usize>,
            }

            #[handlers]
            impl Bakery {
                async fn work(&mut self, cx: &mut Flow, runs_step: bool) -> Result<(), Terminal> {
                    self.$bake(cx, runs_step).await?;
                    cx.signal::<()>("go").await?;
                    self.$bake(cx, runs_step).await
                }
            }

            impl Bakery {
                $(#[$attribute])?
                async fn $bake(&mut self, cx: &Flow, runs_step: bool) -> Result<(), Terminal> {
                    self.batches += 1;
                    self.notes.push(self.batches);
                    use_oven(cx, $limits, runs_step).await?;
                    cx.signal("go").await
                }
            }

            pub(super) fn build() -> WorldBuilder {
                World::builder().partitions(1).bind::<Bakery>()
            }
        }
    };
}

const LIMITS: &[Limit] = &[Limit::concurrency("oven", 5), Limit::rate("mail", 5, SECOND)];

build!(plain, bake, LIMITS);
build!(
    marked,
    #[abide::helper]
    bake,
    LIMITS
);
build!(
    unlimited,
    #[abide::helper]
    bake,
    &[]
);
build!(
    renamed,
    #[abide::helper]
    roast,
    &[]
);

/// Without the step, the next write of a plain method follows the requests directly.
async fn use_oven(cx: &Flow, limits: &[Limit], runs_step: bool) -> Result<(), Terminal> {
    for limit in limits {
        cx.acquire(limit.clone()).await?;
    }
    if runs_step {
        cx.run("heat", || async { Ok(()) }).await?;
    }
    Ok(())
}

/// Deploys `later` at each wait of `earlier`, and replays the flow at every later wait.
fn continue_with(earlier: fn() -> WorldBuilder, later: fn() -> WorldBuilder) {
    for runs_step in [true, false] {
        for first_deploy in 1..=SIGNALS {
            earlier().run(async |world| {
                let bakery = world.client().object::<marked::Bakery>("a");
                let sent = bakery.work(runs_step).send().await.unwrap();
                for wait in 1..=SIGNALS {
                    world.settle().await;
                    if wait >= first_deploy {
                        world.deploy(later()).await;
                        world.settle().await;
                    }
                    world.client().invocation(sent.id).signal("go", &()).await.unwrap();
                }

                let result = world.client().invocation(sent.id).attach::<()>().await;
                assert!(result.is_ok(), "deploy at {first_deploy}, step: {runs_step}: {result:?}");
                let bakery = world.state::<marked::Bakery>("a");
                assert_eq!((bakery.batches, Vec::from_iter(bakery.notes.iter())), (2, vec![1, 2]));
            });
        }
    }
}

#[test]
fn method_that_becomes_a_helper_keeps_its_acquires() {
    continue_with(plain::build, marked::build);
}

#[test]
fn deploy_that_also_removes_the_acquires_replays() {
    continue_with(plain::build, unlimited::build);
    continue_with(marked::build, unlimited::build);
    continue_with(marked::build, renamed::build);
}
