//! Counts the system calls of running nodes with `perf`, and delays their syncs with `strace`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::{HTTP_THREADS, LOG_THREADS};
use crate::nodes::Nodes;

const ANY_CALL: &str = "raw_syscalls:sys_enter";
const YIELD: &str = "syscalls:sys_enter_sched_yield";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct SystemCalls {
    pub(super) yields: f64,
    pub(super) of_http: f64,
}

impl SystemCalls {
    /// Parses lines of the form `THREAD;COUNT;UNIT;EVENT;…`. A thread that never ran has no number.
    fn parse(output: &str) -> Self {
        let sum = |threads: &str, event: &str| {
            let lines = output.lines().filter(|line| line.starts_with(threads) && line.contains(event));
            lines.filter_map(|line| line.split(';').nth(1)?.parse::<f64>().ok()).sum()
        };
        Self { yields: sum("", YIELD), of_http: sum(HTTP_THREADS, ANY_CALL) }
    }
}

/// A run of `perf stat`, which ends when its input closes.
pub(super) struct SystemCallCounter(Child);

impl SystemCallCounter {
    pub(super) fn start(nodes: &Nodes) -> anyhow::Result<Self> {
        let pids: Vec<String> = nodes.pids().map(|pid| pid.to_string()).collect();
        let mut command = Command::new("perf");
        command.args(["stat", "-x;", "--per-thread", "-e", ANY_CALL, "-e", YIELD, "-p", &pids.join(",")]);
        // `perf` counts while this shell runs, so the shell's first line shows that counting has begun.
        command.args(["--", "sh", "-c", "echo; exec cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("starting perf")?;
        BufReader::new(child.stdout.as_mut().context("the output of perf")?).read_line(&mut String::new())?;
        Ok(Self(child))
    }

    pub(super) fn finish(self) -> anyhow::Result<SystemCalls> {
        let ended = self.0.wait_with_output()?;
        let output = String::from_utf8_lossy(&ended.stderr);
        ensure!(ended.status.success() && output.contains(ANY_CALL), "perf failed: {output}");
        Ok(SystemCalls::parse(&output))
    }
}

/// Delays each sync of the nodes' log threads until it is dropped.
pub(super) struct SyncDelay(Child);

impl SyncDelay {
    pub(super) fn start(nodes: &Nodes, delay: Duration) -> anyhow::Result<Self> {
        let mut command = Command::new("strace");
        command.args(["-qq", "--output=/dev/null", "--trace=fdatasync"]);
        command.arg(format!("--inject=fdatasync:delay_exit={}", delay.as_micros()));
        let threads = nodes.threads().filter(|thread| thread.pool.starts_with(LOG_THREADS));
        command.args(threads.map(|thread| format!("--attach={}", thread.id)));
        Ok(Self(command.spawn().context("starting strace")?))
    }
}

impl Drop for SyncDelay {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn perf_output_with_an_idle_thread_is_summed_by_event() {
        let lines = [
            format!("abide-doors-7;30;;{ANY_CALL};9;100.00;;"),
            format!("abide-doors-8;<not counted>;;{ANY_CALL};0;100.00;;"),
            format!("abide-log-9;500;;{ANY_CALL};9;100.00;;"),
            format!("abide-doors-7;1;;{YIELD};9;100.00;;"),
            format!("abide-log-9;4;;{YIELD};9;100.00;;"),
        ];
        assert_eq!(SystemCalls::parse(&lines.join("\n")), SystemCalls { yields: 5.0, of_http: 30.0 });
    }
}
