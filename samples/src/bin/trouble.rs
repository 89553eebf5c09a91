//! Serves failing and blocked invocations to explore in the web UI.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    samples::trouble::server()
        .hint(|node| {
            let ingress = node.ingress_url();
            let admin = node.admin_url();
            format!("\nMake trouble:\n  curl -X POST {ingress}/Trouble/make\nand look at it:\n  {admin}/")
        })
        .serve()
}
