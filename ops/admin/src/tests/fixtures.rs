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

pub(super) fn registry() -> Registry {
    Registry::builder().bind::<Desk>().bind::<Greeter>().bind::<Signup>().build()
}
