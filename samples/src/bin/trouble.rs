//! Serves failing and blocked invocations to explore in the web UI.

use std::process::ExitCode;

use abide::{Schedule, Server};
use samples::trouble::{Checkout, Contract, Mail, Order, Report, Trouble};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    Server::builder()
        .bind::<Trouble>()
        .bind::<Order>()
        .bind::<Mail>()
        .bind::<Contract>()
        .bind::<Report>()
        .bind::<Checkout>()
        .schedule(Schedule::cron("monthly-report", "0 6 1 * *").call("Report", "make").input(&3))
        .hint(|node| {
            let (ingress, admin) = (node.ingress_url(), node.admin_url());
            format!("\nMake trouble:\n  curl -X POST {ingress}/Trouble/make\nand look at it:\n  {admin}/")
        })
        .serve()
}
