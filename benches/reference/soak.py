"""Loads three nodes with turns, workflows, timers, indexes, watches and snapshots, under short retention.

The test fails unless memory, folders, open files and p99 reach a plateau, and every call succeeds.
"""

import argparse
import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from math import inf
from pathlib import Path
from shutil import copy
from threading import Event

import plateau
import results
from hosts import (
    TARGET,
    ComparisonError,
    Host,
    exit_if_only_checking,
    positive,
    run_script,
)
from plots import Curve, draw
from servers import ClusterNode, gauges, native
from visitors import visit_until
from windows import Load, Run, Window, per_call, rate

NODES = 3
# Simultaneous calls share their commits, so the same CPU time moves more data.
BURST_CALLS = 64
SNAPSHOT_SECONDS = 60
# Covers the last timers of the load and the retention of their results.
EXPIRY_SECONDS = 180
EXPIRING_LISTS = {"keys": "/services/Receipt/keys?limit=1", "invocations": "/invocations?limit=1"}
SETTINGS = [
    "--retention.completed=1m",
    "--retention.journal=1m",
    "--retention.workflow=1m",
    "--handlers.suspend_after=1s",
]
TOLERANCES = {
    "memory, MiB": plateau.MEMORY,
    "folder, MiB": plateau.FOLDER,
    "open files": plateau.OPEN_FILES,
    "p99, ms": plateau.P99,
    "tops of p99, ms": plateau.P99_TOPS,
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="soak.sh", description=__doc__)
    parser.add_argument("--seconds", type=positive, default=7_200, help="length of the load (default: 7200)")
    parser.add_argument("--window", type=positive, default=10, help="seconds per sample (default: 10)")
    parser.add_argument("--rate", type=positive, default=32, help="calls per second (default: 32)")
    parser.add_argument("--orders", type=positive, default=2_000, help="objects of 2 KB (default: 2000)")
    parser.add_argument("--scratch", default=str(TARGET), help="parent of the data (default: target)")
    parser.add_argument("--out", type=Path, default=TARGET / "soak", help="parent of the results (default: target/soak)")
    arguments = parser.parse_args()
    seconds_min = plateau.WINDOWS_MIN * arguments.window
    if arguments.seconds < seconds_min or arguments.seconds % arguments.window:
        parser.error(f"--seconds must be {plateau.WINDOWS_MIN} or more whole windows, and --window is {arguments.window}")
    # Each window needs a burst.
    if arguments.rate * arguments.window < BURST_CALLS:
        parser.error(f"--rate ({arguments.rate}) times --window ({arguments.window}) must be at least {BURST_CALLS}")
    return arguments


def panels(windows: list[Window]) -> dict[str, list[Curve]]:
    seconds = [window.period.end for window in windows]

    def of_nodes(field: str) -> list[Curve]:
        return [
            Curve(f"node {node + 1}", seconds, [getattr(window.after[node], field) for window in windows])
            for node in range(NODES)
        ]

    cores = [per_call([window], "cpu_us") * rate([window]) / 1e6 for window in windows]
    return {
        "memory, MiB": of_nodes("memory_mib"),
        "folder, MiB": of_nodes("folder_mib"),
        "open files": of_nodes("open_files"),
        "p99, ms": [Curve("cluster", seconds, [window.period.p99_ms for window in windows])],
        "CPU, cores": [Curve("cluster", seconds, cores)],
    }


def check_curves(windows: list[Window]) -> list[str]:
    """Prints the verdicts, and returns the faults."""
    faults = []
    curves = panels(windows)
    curves["tops of p99, ms"] = curves["p99, ms"]
    print("\n| measure | of | middle third | last third | limit | plateau |\n" + "|---" * 6 + "|")
    for label, tolerance in TOLERANCES.items():
        for curve in curves[label]:
            verdict = tolerance.judge(curve.values)
            levels = f"{verdict.middle:,.1f} | {verdict.last:,.1f} | {verdict.limit:,.1f}"
            print(f"| {label} | {curve.name} | {levels} | {'yes' if verdict.is_plateau else '**no**'} |")
            if not verdict.is_plateau:
                faults.append(f"no plateau: {label} ({curve.name})")
    return faults


def check_metrics(metrics: str) -> list[str]:
    faults = []
    for name in ("abide_snapshots_total", "abide_timers_fired_total"):
        if not any(gauges(metrics, name)):
            faults.append(f"{name} is 0")
    for name in ("abide_snapshot_failures_total", "abide_dead_letters"):
        if set(gauges(metrics, name)) != {0}:
            faults.append(f"{name} is missing or above 0")
    if max(gauges(metrics, "abide_snapshot_cut_age_seconds"), default=inf) > 3 * SNAPSHOT_SECONDS:
        faults.append("the snapshots have stopped")
    return faults


def check_expiry(node: ClusterNode) -> list[str]:
    """Waits until the load's receipts and results are gone. They are too small to show in the curves."""
    print(f"The test waits up to {EXPIRY_SECONDS} s for results and objects to expire.", flush=True)
    deadline = time.monotonic() + EXPIRY_SECONDS
    while True:
        remaining = [path for name, path in EXPIRING_LISTS.items() if json.loads(node.request(node.admin + path))[name]]
        if not remaining or time.monotonic() > deadline:
            return [f"{path} is not empty {EXPIRY_SECONDS} s after the load" for path in remaining]
        time.sleep(1)


def soak(run: Run, scratch: str, out: Path) -> list[str]:
    """Applies the load, and returns the faults."""
    host = Host(None, ["SOAK"])
    with host.prepared(scratch), ExitStack() as stack:
        stack.callback(lambda: [copy(log, out) for log in Path(host.folder).glob("*.log")])
        host.programs["SOAK"] += [*SETTINGS, f"--snapshot.to={host.folder}/snapshots"]
        nodes = [ClusterNode(host, number) for number in range(NODES)]
        daemons = stack.enter_context(native("node", "SOAK").cluster(nodes))
        interval_ms = 1_000 * min(SNAPSHOT_SECONDS, run.load.seconds // 3)
        nodes[0].request(f"{nodes[0].admin}/cluster/settings/snapshot_interval", {"value": interval_ms}, "PUT")
        stop = Event()
        last_third = time.monotonic() + run.load.seconds * 2 / 3
        with ThreadPoolExecutor() as pool:
            visits = pool.submit(visit_until, stop, [node.ingress for node in nodes], last_third)
            try:
                run.apply(nodes, daemons, out / "soak.jsonl", companion=visits)
            finally:
                stop.set()
        metrics = "\n".join(node.request(f"{node.admin}/metrics") for node in nodes)
        faults = check_expiry(nodes[0])
    (out / "metrics.txt").write_text(metrics)
    faults += check_curves(run.windows) + check_metrics(metrics)
    print(f"\n{run.total.calls:,} calls. In the last third:")
    # A cluster whose background work has stopped may have flat curves too.
    for name, count in visits.result().items():
        print(f"- {count:,} {name}")
        if count == 0:
            faults.append(f"no {name} in the last third")
    if run.total.errors > 0:
        faults.append(f"{run.total.errors:,} calls failed")
    return faults


def main() -> None:
    arguments = parse_arguments()
    exit_if_only_checking()
    out = results.create_folder(arguments.out)
    run = Run(Load(arguments.orders, arguments.seconds, arguments.window, rate=arguments.rate, burst=BURST_CALLS))
    try:
        faults = soak(run, arguments.scratch, out)
    finally:
        if run.windows:
            draw(out / "soak.svg", f"Three nodes at {arguments.rate:,} calls a second", panels(run.windows))
            print(f"\nCurves, samples and logs are in {out}", flush=True)
    if faults:
        raise ComparisonError("the soak test has failed:\n" + "\n".join(faults))
    print("The soak test has passed.")


if __name__ == "__main__":
    run_script(main)
