//! The bank sample, built for this package's tests.

use std::process::ExitCode;

use samples::bank::Account;

fn main() -> ExitCode {
    abide::Server::builder().bind::<Account>().serve()
}
