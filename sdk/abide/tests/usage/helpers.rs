//! Flows that are split into methods.

mod acquires;
mod deploys;
mod reports;

use std::fmt::Display;

use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;

#[object]
#[derive(Clone)]
struct Kiln {
    phase: String,
    heat: f64,
}

#[handlers]
impl Kiln {
    async fn fire(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.hold(cx, "stage", &[1, 2]).await?.push_str(" done");
        Ok(())
    }

    async fn crack(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.overheat(cx).await
    }

    #[abide::helper]
    async fn overheat(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.heat = f64::NAN;
        let refusal = cx.save().await;
        self.heat = 1.0;
        self.phase = "saved".to_owned();
        cx.save().await?;
        self.phase = "cracked".to_owned();
        refusal
    }

    async fn simulate(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let mut copy = self.clone();
        copy.hold(cx, "copy", &[1]).await.map(drop)
    }

    async fn probe(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("probe", || self.measure()).await
    }
}

impl Kiln {
    #[abide::helper]
    async fn hold<T: Display>(&mut self, cx: &Flow, label: &str, stages: &[T]) -> Result<&mut String, Terminal> {
        let [stage, rest @ ..] = stages else { return Ok(&mut self.phase) };
        self.phase = format!("{label} {stage}");
        cx.sleep(100 * SECOND).await?;
        Box::pin(self.hold(cx, label, rest)).await
    }

    #[abide::helper]
    async fn measure(&mut self) -> Result<(), StepError> {
        self.phase = "measuring".to_owned();
        tokio::time::sleep(2 * SECOND).await;
        self.phase.clear();
        Ok(())
    }
}

#[abide::test(bind(Kiln), crash_at_every_commit)]
async fn nested_generic_helper_commits_at_each_await(world: World) {
    world.client().object::<Kiln>("a").fire().send().await.unwrap();
    world.advance(50 * SECOND).await;
    for phase in ["stage 1", "stage 2", "stage 2 done"] {
        assert_eq!(world.state::<Kiln>("a").phase, phase);
        world.advance(100 * SECOND).await;
    }
    assert!(!world.trace().contains(" mistake "));
}

#[abide::test(bind(Kiln), crash_at_every_commit)]
async fn save_in_a_helper_returns_refusals_and_an_error_keeps_later_changes(world: World) {
    assert_eq!(world.client().object::<Kiln>("a").crack().await.unwrap_err().code(), 500);
    assert_eq!(world.state::<Kiln>("a").phase, "cracked");
}

#[abide::test(bind(Kiln))]
async fn helper_among_handlers_cannot_be_called(world: World) {
    assert_eq!(world.client().call_raw("Kiln", Some("a"), "overheat", &()).await.unwrap_err().code(), 404);
}

#[abide::test(bind(Kiln))]
async fn helper_on_a_copy_or_in_a_step_commits_nothing(world: World) {
    world.client().object::<Kiln>("copy").simulate().send().await.unwrap();
    world.client().object::<Kiln>("step").probe().send().await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(["copy", "step"].map(|key| world.state::<Kiln>(key).phase), ["", ""]);
}
