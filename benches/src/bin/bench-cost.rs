//! Prints the CPU time of a call by thread, and compares two builds. See `--help`.

use std::process::ExitCode;

use benches::role::{self, Role};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    role::main(Role::Cost)
}
