//! Serves the checkout sample.

use std::path::PathBuf;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The provider declines charges above this many cents.
const LIMIT: u64 = 100_000;

fn main() -> ExitCode {
    let book =
        std::env::var_os("CHECKOUT_PAYMENTS").map_or_else(|| PathBuf::from("checkout-payments.log"), PathBuf::from);
    samples::checkout::server(book, LIMIT)
        .hint(|node| {
            let url = node.ingress_url();
            format!(
                "\nTry:\n  \
                 curl {url}/Stock/lamp/restock --json '{{\"quantity\":5,\"price\":1999}}'\n  \
                 curl {url}/Order/o-1/place/send --json '{{\"lines\":[{{\"item\":\"lamp\",\"quantity\":2}}]}}'\n  \
                 curl {url}/Order/o-1/status"
            )
        })
        .serve()
}
