//! A durable account. Try `curl http://127.0.0.1:8080/Account/alice/deposit --json 100`.

use abide::prelude::*;

#[object]
struct Account {
    balance: i64,
}

#[handlers]
impl Account {
    /// Exclusive and atomic: state, messages and reply commit together.
    fn deposit(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.balance += amount;
        self.balance
    }

    /// Shared: runs concurrently and cannot change the state.
    fn balance(&self, _cx: &Read) -> i64 {
        self.balance
    }

    /// A flow: after a crash it resumes from its last recorded step.
    async fn pay_out(&mut self, cx: &mut Flow, to: String) -> Result<String, Terminal> {
        cx.sleep(Duration::from_secs(60)).await?; // time to cancel
        let amount = self.balance;
        let receipt = cx.run("bank", || async { Ok(format!("paid {amount} to {to}")) }).await?;
        self.balance -= amount;
        Ok(receipt)
    }
}

// Optional: a node is faster with this allocator than with the system's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    abide::Server::builder().bind::<Account>().serve()
}
