//! Everything that can go wrong, to try the web UI with.

use std::process::ExitCode;

use abide::{Schedule, Server};
use samples::trouble::{Checkout, Contract, Mail, Order, Report, Trouble};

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
            let (ingress, admin) = (node.ingress(), node.admin());
            format!("\nMake trouble:\n  curl -X POST http://{ingress}/Trouble/make\nand look at it:\n  http://{admin}/")
        })
        .serve()
}
