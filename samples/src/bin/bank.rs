//! Serves the bank sample. Try the three commands it prints, then restart it: the balances persist.

use std::process::ExitCode;

use samples::bank::Account;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    samples::reports::project::<Account>(abide::Server::builder(), &[])
        .bind::<Account>()
        .hint(|bank| {
            let url = bank.ingress_url();
            format!(
                "\nTry:\n  \
                 curl {url}/Account/alice/deposit --json 100\n  \
                 curl {url}/Account/alice/transfer --json '{{\"to\":\"bob\",\"amount\":30}}'\n  \
                 curl {url}/Account/bob/balance"
            )
        })
        .serve()
}
