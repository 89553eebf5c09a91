//! The chat sample, built for this package's tests.

use std::process::ExitCode;

fn main() -> ExitCode {
    samples::chat::program::serve()
}
