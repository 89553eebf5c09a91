//! Values that cannot be read back are refused when they are written.

use abide::prelude::*;
use abide::testing::World;

use crate::{SECOND, assert_fails};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Reading {
    average: f64,
    peak: Option<f32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<u8>,
}

const FIELDS: [&str; 3] = ["average", "peak", "tags"];

/// Returns a reading in which the field `broken` does not survive JSON.
fn reading(broken: &str) -> Reading {
    Reading {
        average: if broken == "average" { f64::NAN } else { 0.01 + 0.2 },
        peak: (broken == "peak").then_some(f32::INFINITY),
        tags: if broken == "tags" { vec![] } else { vec![1] },
    }
}

#[object]
struct Meter {
    readings: Vec<Reading>,
}

#[handlers]
impl Meter {
    fn put(&mut self, _cx: &mut Turn, readings: Vec<Reading>) {
        self.readings = readings;
    }

    fn store(&mut self, _cx: &mut Turn, broken: String) {
        self.readings = vec![reading(&broken)];
    }

    async fn store_and_wait(&mut self, cx: &mut Flow, broken: String) -> Result<(), Terminal> {
        self.readings = vec![reading(&broken)];
        cx.sleep(SECOND).await
    }

    async fn store_at_end(&mut self, _cx: &mut Flow, broken: String) {
        self.readings = vec![reading(&broken)];
    }

    async fn step(&self, cx: &mut Flow, broken: String) -> Result<Reading, Terminal> {
        cx.run("measure", || async { Ok(reading(&broken)) }).await
    }

    fn send_in_turn(&mut self, cx: &mut Turn, broken: String) {
        cx.object::<Self>("a").put(vec![reading(&broken)]).send();
    }

    async fn send_in_flow(&self, cx: &mut Flow, broken: String) {
        cx.object::<Self>("a").put(vec![reading(&broken)]).send();
    }

    /// Falls back to an intact reading, which may have the same JSON.
    async fn call(&self, cx: &mut Flow, broken: String) -> Result<(), Terminal> {
        let first = cx.object::<Self>("a").put(vec![reading(&broken)]).await;
        cx.object::<Self>("a").put(vec![reading("")]).await?;
        first.or_terminal()
    }
}

async fn assert_refused(world: &World, handlers: &[&str]) {
    let client = world.client();
    client.object::<Meter>("a").store(String::new()).await.unwrap();
    for (handler, field) in handlers.iter().flat_map(|handler| FIELDS.map(|field| (handler, field))) {
        assert_fails(client.call_raw("Meter", Some("a"), handler, &field).await, &format!("{field}`"));
        assert_eq!(world.state::<Meter>("a").readings, [reading("")]);
    }
}

#[abide::test(bind(Meter))]
async fn state_that_cannot_be_read_back_is_refused(world: World) {
    assert_refused(&world, &["store", "store_and_wait", "store_at_end"]).await;
    assert_fails(world.client().object::<Meter>("a").store("peak".into()).await, "field `readings`: `[0].peak` is NaN");
}

#[abide::test(bind(Meter))]
async fn step_result_that_cannot_be_read_back_is_refused(world: World) {
    assert_refused(&world, &["step"]).await;
}

#[abide::test(bind(Meter))]
async fn argument_that_cannot_be_read_back_is_refused(world: World) {
    assert_refused(&world, &["send_in_turn", "send_in_flow", "call"]).await;
    for field in FIELDS {
        assert_fails(world.client().object::<Meter>("a").put(vec![reading(field)]).await, field);
    }
}

#[abide::test(bind(Meter), crash_at_every_commit)]
async fn refused_argument_is_refused_again_in_replay(world: World) {
    assert_fails(world.client().object::<Meter>("a").call("peak".into()).await, "peak`");
}

#[abide::test(bind(Meter))]
async fn floats_after_a_restart_keep_every_digit(world: World) {
    let readings: Vec<_> = (1..200).map(|n| Reading { average: 0.2 + f64::from(n) / 100.0, ..reading("") }).collect();
    world.client().object::<Meter>("a").put(readings.clone()).await.unwrap();
    world.crash().await;
    assert_eq!(world.state::<Meter>("a").readings, readings);
}
