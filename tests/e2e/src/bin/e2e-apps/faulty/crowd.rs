//! Handlers that take a large share of a node. Each writes its name and key to the ledger.

use abide::prelude::*;
use e2e::ledger;

const DAY: Duration = Duration::from_secs(86_400);
const BUSY_TIME: Duration = Duration::from_millis(10);

#[object]
pub(super) struct Crowd {}

#[handlers]
impl Crowd {
    async fn sleep(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        note("sleep", cx.key());
        cx.sleep(DAY).await
    }

    /// Waits in a step for a dependency that never responds.
    async fn silent(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        note("silent", cx.key());
        cx.run("request", || async {
            tokio::time::sleep(DAY).await;
            Ok(())
        })
        .await
    }

    #[handler(retry(initial = "1h", max_interval = "1h"))]
    async fn fail(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        note("fail", cx.key());
        cx.run("request", || async { Err(std::io::Error::other("the dependency is down").into()) }).await
    }

    fn busy(&mut self, cx: &mut Turn) {
        note("busy", cx.key());
        std::thread::sleep(BUSY_TIME);
    }

    /// Sends two messages to new keys, for `levels` further generations.
    fn spread(&mut self, cx: &mut Turn, levels: u32) {
        note("spread", cx.key());
        let Some(levels) = levels.checked_sub(1) else { return };
        for branch in ["l", "r"] {
            let key = format!("{}{branch}", cx.key());
            cx.object::<Crowd>(&key).spread(levels).send();
        }
    }
}

fn note(handler: &str, key: impl std::fmt::Display) {
    ledger::note(&format!("{handler} {key}")).expect("the ledger can be written");
}
