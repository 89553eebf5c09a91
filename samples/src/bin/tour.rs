//! Serves the objects of the tutorial's pages on collections, watching, streams and limits.

use std::process::ExitCode;

use samples::tour::collections::Loyalty;
use samples::tour::limits::Bakery;
use samples::tour::streams::{Printer, Recipe};
use samples::tour::watching::Kitchen;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    abide::Server::builder()
        .bind::<Loyalty>()
        .bind::<Kitchen>()
        .bind::<Printer>()
        .bind::<Recipe>()
        .bind::<Bakery>()
        .hint(|node| format!("\nTry:\n  curl {}/Loyalty/soho/earn --json '[\"ada\",30]'", node.ingress_url()))
        .serve()
}
