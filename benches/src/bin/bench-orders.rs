//! Calls orders and prints figures in windows of time. See `--help`.

use std::process::ExitCode;

use benches::role::{self, Role};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    role::main(Role::Orders)
}
