//! Serves the signup sample.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    samples::signup::server()
        .hint(|node| {
            let url = node.ingress_url();
            format!(
                "\nTry:\n  \
                 curl {url}/Signup/ada/run/send --json '\"ada@example.org\"'\n  \
                 curl {url}/Letterbox/ada@example.org/letters\n  \
                 curl {url}/Signup/ada/confirm --json '\"THE SECRET IN THE LETTER\"'\n  \
                 curl {url}/restate/workflow/Signup/ada/attach"
            )
        })
        .serve()
}
