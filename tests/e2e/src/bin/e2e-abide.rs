//! The `abide` command, built for this package's tests.

use std::process::ExitCode;

fn main() -> ExitCode {
    abide_cli::main()
}
