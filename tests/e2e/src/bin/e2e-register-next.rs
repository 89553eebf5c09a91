//! `e2e-register` as a simulated future build.

use std::process::ExitCode;

#[path = "e2e-register.rs"]
mod register;

fn main() -> ExitCode {
    abide_model::codec::become_next();
    register::main()
}
