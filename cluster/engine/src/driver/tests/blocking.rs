//! Steps that block their thread.

use std::sync::Mutex;

use super::*;
use crate::request::Pending;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The keys of the steps that have begun, once for each execution.
static BEGUN: Mutex<Vec<String>> = Mutex::new(Vec::new());
/// The keys whose steps may end.
static RELEASED: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn count(list: &Mutex<Vec<String>>, key: &str) -> usize {
    list.lock().unwrap().iter().filter(|listed| *listed == key).count()
}

fn block_until_released(key: &str) {
    BEGUN.lock().unwrap().push(key.to_owned());
    while count(&RELEASED, key) == 0 {
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[object]
struct Fetcher {}

#[handlers]
impl Fetcher {
    async fn blocks(&mut self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        let step = || async move {
            block_until_released(&name);
            Ok(())
        };
        cx.run("fetch", step).await
    }

    #[handler]
    async fn yields(&mut self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        let step = || async move {
            BEGUN.lock().unwrap().push(name.clone());
            while count(&RELEASED, &name) == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        };
        cx.run("fetch", step).await
    }

    async fn continues(&mut self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        self.yields(cx, name).await?;
        cx.run("second", || async { Ok(()) }).await?;
        cx.sleep(Duration::from_millis(1)).await?;
        cx.run("third", || async { Ok(()) }).await
    }

    fn blocks_turns(&mut self, _cx: &mut Turn, name: String) {
        block_until_released(&name);
    }

    #[handler(retry(max_attempts = 1, exhausted = "pause"))]
    async fn waits(&mut self, cx: &mut Flow, name: String) -> Result<String, Terminal> {
        let step = || async move {
            BEGUN.lock().unwrap().push(name);
            Ok(())
        };
        cx.run("note", step).await?;
        cx.signal::<String>("go").await
    }
}

fn call(world: &Headless, key: &str, handler: &str) -> (InvocationId, Pending) {
    let request = Headless::request(key, handler, &format!("{key:?}"), None);
    world.engine.call(InvokeRequest { service: "Fetcher".into(), ..request }).unwrap()
}

async fn begun(key: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while count(&BEGUN, key) == 0 {
        assert!(Instant::now() < deadline, "the step of {key} does not begin");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn succeeds(call: (InvocationId, Pending)) {
    let completion = tokio::time::timeout(TIMEOUT, call.1).await.unwrap().unwrap().unwrap();
    assert!(!completion.outcome.is_failure(), "{completion:?}");
}

#[tokio::test]
async fn blocking_step_lets_other_keys_run_and_repeats_no_step() {
    let world = Headless::with(Registry::builder().bind::<Counter>().bind::<Fetcher>().build());
    let waiting = call(&world, "waiting", "waits");
    let yielding = call(&world, "yielding", "yields");
    begun("waiting").await;
    begun("yielding").await;
    let blocking = call(&world, "blocking", "blocks");
    begun("blocking").await;

    for handler in ["add", "kept"] {
        succeeds(world.engine.call(Headless::request("other", handler, "1", None)).unwrap()).await;
    }
    for id in [yielding.0, waiting.0] {
        let go = SignalResult::Value(Value { content: "\"go\"".into() });
        world.engine.signal(id, "go".into(), go).await.unwrap();
    }
    succeeds(waiting).await;

    RELEASED.lock().unwrap().extend(["blocking".into(), "yielding".into()]);
    succeeds(blocking).await;
    succeeds(yielding).await;
    assert_eq!(["waiting", "yielding", "blocking"].map(|key| count(&BEGUN, key)), [1; 3]);
    world.stop().unwrap();
}

#[tokio::test]
async fn running_flow_finishes_without_its_handler_thread() {
    let world = Headless::with(Registry::builder().bind::<Counter>().bind::<Fetcher>().build());
    let flow = call(&world, "flow", "continues");
    begun("flow").await;
    // These turns commit after the start of the step, so no event of the flow is left for the handler thread.
    for _ in 0..3 {
        succeeds(world.engine.call(Headless::request("flow", "add", "1", None)).unwrap()).await;
    }
    let turn = call(&world, "turn", "blocks_turns");
    begun("turn").await;

    RELEASED.lock().unwrap().push("flow".into());
    succeeds(flow).await;
    RELEASED.lock().unwrap().push("turn".into());
    succeeds(turn).await;
    world.stop().unwrap();
}

#[tokio::test]
async fn more_blocking_steps_than_threads_leave_room_for_other_flows() {
    let world = Headless::with(Registry::builder().bind::<Counter>().bind::<Fetcher>().build());
    let keys: Vec<_> = (0..60).map(|number| format!("many-{number}")).collect();
    let calls: Vec<_> = keys.iter().map(|key| call(&world, key, "blocks")).collect();
    let running = || keys.iter().map(|key| count(&BEGUN, key)).sum::<usize>();
    let deadline = Instant::now() + TIMEOUT;
    while running() < 31 {
        assert!(Instant::now() < deadline, "only {} steps run", running());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    succeeds(world.engine.call(Headless::request("other", "kept", "1", None)).unwrap()).await;
    assert!(running() <= 32);
    RELEASED.lock().unwrap().extend(keys.clone());
    for call in calls {
        succeeds(call).await;
    }
    assert_eq!(running(), keys.len());
    world.stop().unwrap();
}
