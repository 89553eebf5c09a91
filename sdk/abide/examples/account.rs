//! A durable account. Try `curl http://127.0.0.1:8080/Account/alice/deposit --json 100`.

use abide::prelude::*;

#[object]
struct Account {
    balance: u64,
}

#[handlers]
impl Account {
    fn deposit(&mut self, _cx: &mut Turn, amount: u32) -> u64 {
        self.balance += u64::from(amount);
        self.balance
    }

    /// The new balance and the message commit together, or not at all.
    fn transfer(&mut self, cx: &mut Turn, (to, amount): (String, u32)) -> Result<(), Terminal> {
        self.balance = self.balance.checked_sub(amount.into()).ok_or(Terminal::new(409, "overdrawn"))?;
        cx.object::<Account>(to).deposit(amount).send();
        Ok(())
    }
}

#[service]
struct Payments;

#[handlers]
impl Payments {
    async fn pay_tomorrow(&self, cx: &mut Flow, (from, amount): (String, u32)) -> Result<(), Terminal> {
        cx.object::<Account>(&from).transfer(("payouts".to_owned(), amount)).await.or_terminal()?;
        let payment = async {
            cx.sleep(Duration::from_secs(24 * 60 * 60)).await?; // survives restarts
            cx.shield(cx.run("pay", || async { Ok(()) })).await // any async code, such as a request to a bank
        };
        let result = payment.await;
        if result.is_err() {
            cx.object::<Account>("payouts").transfer((from, amount)).send(); // the undo
        }
        result
    }
}

// Optional: a node is faster with this allocator than with the system's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    abide::Server::builder().bind::<Account>().bind::<Payments>().serve()
}
