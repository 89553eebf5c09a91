//! Ends the process early. That runs no destructors, so each path first removes the temporary folders of replays.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_restore::replay::remove_scratch_folders;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use crate::error::CliError;

/// Whether [`quietly_on_signals`] handles SIGINT and SIGTERM.
static EXITS_QUIETLY: AtomicBool = AtomicBool::new(false);

/// Exits with success.
pub(super) fn quietly() -> ! {
    remove_scratch_folders(|| std::process::exit(0))
}

/// Lets SIGINT and SIGTERM run `last_step` and exit with success.
pub(super) fn quietly_on_signals(last_step: impl FnOnce() + Send + 'static) -> Result<(), CliError> {
    let mut signals = subscribe(&[SIGINT, SIGTERM])?;
    EXITS_QUIETLY.store(true, Ordering::Relaxed);
    std::thread::spawn(move || {
        if signals.forever().next().is_some() {
            last_step();
            quietly();
        }
    });
    Ok(())
}

/// Removes the temporary folders before a signal ends the process as usual.
pub(crate) fn clean_up_on_signals() -> Result<(), CliError> {
    let ignored = ignored_signals();
    let fatal = Vec::from_iter([SIGHUP, SIGINT, SIGTERM].into_iter().filter(|signal| ignored & bit(*signal) == 0));
    let mut signals = subscribe(&fatal)?;
    std::thread::spawn(move || {
        if let Some(signal) =
            signals.forever().find(|signal| *signal == SIGHUP || !EXITS_QUIETLY.load(Ordering::Relaxed))
        {
            // It fails only for unknown signals.
            let _ = remove_scratch_folders(|| emulate_default_handler(signal));
        }
    });
    Ok(())
}

fn subscribe(signals: &[c_int]) -> Result<Signals, CliError> {
    Signals::new(signals).map_err(|error| CliError::Local(format!("cannot handle signals: {error}")))
}

/// Returns the mask of the signals that must stay ignored, as under `nohup`. Without `/proc`, it assumes `nohup`.
fn ignored_signals() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(bit(SIGHUP))
}

fn bit(signal: c_int) -> u64 {
    1 << (signal - 1)
}
