//! Transfers money through the nodes of a running bank. Checks that the total stays constant and no balance is
//! negative, even if nodes are killed.
//!
//! ```sh
//! cargo run --bin bank-check -- http://127.0.0.1:8080 http://127.0.0.1:8082 http://127.0.0.1:8083
//! ```
//!
//! Runs for a minute (`--seconds N`) and prints one line per second. Ends with `GREEN` and exit code 0, or with `RED`,
//! the reason and exit code 1.
//!
//! With `--transactions`, each transfer is a transaction, and every transaction that reads all accounts must find the
//! same total.

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use samples::bank::check::{check, check_transactions};

fn main() -> ExitCode {
    let mut listeners = Vec::new();
    let mut seconds = 60;
    let mut has_transactions = false;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        if argument == "--transactions" {
            has_transactions = true;
        } else if argument != "--seconds" {
            listeners.push(argument);
        } else if let Some(number) = arguments.next().and_then(|text| text.parse().ok()) {
            seconds = number;
        } else {
            say("--seconds needs a number");
            return ExitCode::from(2);
        }
    }
    if listeners.is_empty() {
        listeners.push("http://127.0.0.1:8080".to_owned());
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            say(&format!("no runtime: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let time = Duration::from_secs(seconds);
    let verdict = if has_transactions {
        runtime.block_on(check_transactions(&listeners, time, say))
    } else {
        runtime.block_on(check(&listeners, time, say))
    };
    match verdict {
        Ok(()) => {
            say("GREEN: every account is at or above zero, and the sum is what it was");
            ExitCode::SUCCESS
        }
        Err(reason) => {
            say(&format!("RED: {reason}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints a line and ignores a closed pipe.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
