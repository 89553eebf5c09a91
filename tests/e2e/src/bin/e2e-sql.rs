//! The bank sample with SQL. It is the only test program that links DataFusion.

use std::process::ExitCode;

use samples::bank::Account;

fn main() -> ExitCode {
    abide_tables::install();
    abide::Server::builder().bind::<Account>().serve()
}
