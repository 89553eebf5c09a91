//! Serves failing and blocked invocations to explore in the web UI.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    samples::trouble::server()
        .hint(|node| {
            let ingress = node.ingress_url();
            let admin = node.admin_url();
            format!(
                r#"
Make trouble:
  curl -X POST {ingress}/Trouble/make
  curl {ingress}/Printer/lobby/print/send --json 600
  curl {admin}/holds/pause --json '{{"service": "Checkout", "handler": "refund", "reason": "the bank is closed"}}'
and look at it:
  {admin}/"#
            )
        })
        .serve()
}
