//! The trouble sample.

use std::process::ExitCode;

pub(crate) fn serve() -> ExitCode {
    samples::trouble::server().serve()
}
