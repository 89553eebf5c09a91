//! The services that the tests call.

use std::sync::{Arc, Mutex};

use abide_sdk::prelude::*;
use abide_sdk::{Header, Registry};
use serde_json::Value;

/// Records the calls that reached a handler.
#[derive(Default)]
pub(super) struct CallLog {
    pub(super) headers: Vec<Vec<Header>>,
    /// The awakeables of `Greeter/wait`.
    pub(super) waiting: Vec<AwakeableId>,
}

#[service(bound_with)]
struct Greeter {
    log: Arc<Mutex<CallLog>>,
}

#[handlers]
impl Greeter {
    fn echo(&self, cx: &mut Turn, input: Value) -> Value {
        self.log.lock().unwrap().headers.push(cx.headers().to_vec());
        input
    }

    #[handler(request_priority = true)]
    fn prioritized(&self, cx: &mut Turn) {
        self.log.lock().unwrap().headers.push(cx.headers().to_vec());
    }

    fn repeat(&self, _cx: &mut Turn, count: usize) -> String {
        "7".repeat(count)
    }

    fn fail(&self, _cx: &mut Turn) -> Result<(), Terminal> {
        Err(Terminal::new(418, "no coffee"))
    }

    #[handler(rate = "1/h")]
    fn limited(&self, _cx: &mut Turn) {}

    async fn wait(&self, cx: &mut Flow) -> Result<Value, Terminal> {
        let (id, value) = cx.awakeable::<Value>();
        let log = Arc::clone(&self.log);
        let record = move || async move {
            log.lock().unwrap().waiting.push(id);
            Ok(())
        };
        cx.run("record", record).await?;
        value.await
    }

    async fn signals(&self, cx: &mut Flow) -> Result<Value, Terminal> {
        cx.signal::<()>("a b").await?;
        cx.signal("go").await
    }

    #[handler(private)]
    fn hidden(&self, _cx: &mut Turn) {}
}

#[object]
struct Counter {
    value: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn, amount: Option<i64>) -> i64 {
        self.value += amount.unwrap_or(1);
        self.value
    }

    fn get(&self, _cx: &Read) -> i64 {
        self.value
    }

    #[handler(private)]
    fn hidden(&mut self, _cx: &mut Turn) {
        self.value += 1;
    }
}

#[workflow]
struct Signup {}

#[handlers]
impl Signup {
    async fn run(&mut self, _cx: &mut Flow, input: Value) -> Value {
        input
    }

    fn name(&self, cx: &Read) -> String {
        cx.key().to_owned()
    }
}

#[object(private)]
struct Vaults {}

#[handlers]
impl Vaults {
    fn hidden(&mut self, _cx: &mut Turn) {}
}

#[workflow(private)]
struct Payroll {}

#[handlers]
impl Payroll {
    async fn run(&mut self, cx: &mut Flow) -> Result<Value, Terminal> {
        cx.signal("go").await
    }
}

#[workflow(require = "billing")]
struct Invoice {
    #[index(public)]
    total: u32,
}

#[handlers]
impl Invoice {
    /// Does not read its caller, so that all permitted callers share the result.
    async fn run(&mut self, cx: &mut Flow) -> String {
        cx.key()
    }

    fn total(&self, _cx: &Read) -> u32 {
        self.total
    }

    #[handler(require = "operate")]
    fn audit(&self, _cx: &Read) {}
}

/// Adds a workflow that has requirements.
pub(super) fn restricted_registry(log: Arc<Mutex<CallLog>>) -> Registry {
    registry(log)
        .services()
        .fold(Registry::builder(), |builder, service| builder.with(service))
        .bind::<Invoice>()
        .build()
}

pub(super) fn registry(log: Arc<Mutex<CallLog>>) -> Registry {
    let builder = Registry::builder().bind_with(move || Greeter { log: Arc::clone(&log) });
    builder.bind::<Counter>().bind::<Signup>().bind::<Vaults>().bind::<Payroll>().build()
}
