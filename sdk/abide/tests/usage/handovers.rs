//! Planned moves of leaders beside flows that are about to start.

use abide::Registry;
use abide::prelude::*;

use crate::SECOND;
use crate::rolling::{NODES, Trio};

const ALARMS: usize = 8;
const RINGS: u32 = 200;

#[object]
struct Alarm {
    rings: u32,
}

#[handlers]
impl Alarm {
    async fn ring(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("ring", || async { Ok(()) }).await?;
        self.rings += 1;
        if self.rings < RINGS {
            cx.object::<Self>(cx.key()).ring().set_timer("next", Duration::from_millis(1));
        }
        Ok(())
    }

    fn rings(&self, _cx: &Read) -> u32 {
        self.rings
    }
}

#[test]
fn named_timers_during_leader_moves_lose_no_handover() {
    Trio::run(Registry::builder().bind::<Alarm>().build(), async |trio| {
        let client = trio.client(0).await;
        for key in 0..ALARMS {
            client.object::<Alarm>(key.to_string()).ring().send().await.unwrap();
        }
        for turn in 1..=NODES * 2 {
            trio.lead(turn % NODES).await;
        }
        // A lease without its attempt expires in this time.
        trio.advance(10 * SECOND).await;
        assert_eq!(trio.engine(0).await.overview().now().await.problems, []);
        for key in 0..ALARMS {
            assert_eq!(client.object::<Alarm>(key.to_string()).rings().await.unwrap(), RINGS);
        }
    });
}
