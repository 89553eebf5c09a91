//! Services with options and handlers that the default test engine lacks.

use abide_sdk::Registry;
use abide_sdk::prelude::*;

#[object(state_ttl = "1d")]
struct Desk {
    price: f64,
    count: i64,
}

#[handlers]
impl Desk {
    async fn approve(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.awakeable::<String>().1.await
    }

    async fn wait(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.signal::<()>("go").await
    }

    async fn print(&mut self, cx: &mut Flow, _job: serde_json::Value) -> Result<(), Terminal> {
        cx.signal::<()>("go").await
    }

    /// About hidden.
    #[handler(private)]
    fn hidden(&self, _cx: &Read) -> i64 {
        self.count
    }
}

#[service]
struct Greeter;

#[handlers]
impl Greeter {
    async fn hi(&self, _cx: &mut Flow, name: String) -> String {
        name
    }
}

#[workflow(version = "v2", journal_retention = "1h", rate = "5/s")]
struct Signup {
    email: String,
}

#[handlers]
impl Signup {
    #[handler(retention = "1m")]
    async fn run(&mut self, _cx: &mut Flow, email: String) {
        self.email = email;
    }
}

#[object(journal_retention = "1h")]
struct Payment {}

#[handlers]
impl Payment {
    /// Fails after the signal `go` or a cancellation, in the way that `ending` names.
    async fn pay(&mut self, cx: &mut Flow, ending: String) -> Result<(), Terminal> {
        cx.run("reserve", || async { Ok(()) }).await?;
        let approval = cx.signal::<()>("go").await;
        match ending.as_str() {
            "unchanged" => approval,
            "failed-undo" => cx.run("refund", || async { Err(StepError::terminal(502, "the bank is down")) }).await,
            _ => Err(Terminal::new(500, "not paid")),
        }
    }
}

pub(super) fn payments() -> Registry {
    Registry::builder().bind::<Payment>().build()
}

pub(super) fn registry() -> Registry {
    Registry::builder().bind::<Desk>().bind::<Greeter>().bind::<Signup>().build()
}
