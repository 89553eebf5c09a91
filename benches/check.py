#!/usr/bin/env python3
"""Compares the time of `--check` with that of a SQL scan of the same objects, and reports the check's peak memory.

Build the program with `cargo build --release -p benches --features sql --bin bench-load`.
"""

import argparse
import json
import os
import statistics
import subprocess
import time
from pathlib import Path

from sql import NODE_ENV, Node, start_node

SCAN = "SELECT count(*), max(value_utf8) FROM state WHERE service_name = 'Counter'"


def check(program: Path, admin: str, objects: int) -> tuple[float, float]:
    """Returns the seconds and the peak memory in MiB of one check."""
    command = [str(program), "--check", f"http://{admin}", "--json"]
    start = time.perf_counter()
    # The program exits when its standard input closes.
    with subprocess.Popen(command, env=NODE_ENV, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        report = json.loads(b"".join(process.stdout or ()))
        _, _, usage = os.wait4(process.pid, 0)
    seconds = time.perf_counter() - start
    if not report["safe"] or report["read"]["objects"] != objects:
        raise SystemExit(f"expected {objects} objects and no findings: {report}")
    return seconds, usage.ru_maxrss / 1024


def scan(node: Node) -> float:
    start = time.perf_counter()
    node.query(SCAN)
    return time.perf_counter() - start


def measure(program: Path, node: Node, options: argparse.Namespace) -> None:
    filled = 0
    for objects in sorted(options.objects):
        node.load("get", 0.1, "--keys", str(objects), "--fill-from", str(filled))
        filled = objects
        # Queries are paced while the node still compacts its store.
        time.sleep(options.pause)
        rounds = [(scan(node), *check(program, node.admin, objects)) for _ in range(options.rounds)]
        scanned, checked, memory = (statistics.median(column) for column in zip(*rounds, strict=True))
        print(f"{objects:9} objects: SQL {scanned:.2f} s, check {checked:.2f} s ({checked / scanned:.2f}), {memory:.0f} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder that contains bench-load")
    parser.add_argument("--objects", type=int, nargs="+", default=[100_000, 1_000_000], help="numbers of objects")
    parser.add_argument("--pause", type=float, default=5, help="seconds between filling and measuring")
    parser.add_argument("--rounds", type=int, default=3, help="pairs of a scan and a check")
    options = parser.parse_args()
    program = options.programs.resolve() / "bench-load"
    with start_node(program) as (node, _):
        measure(program, node, options)


if __name__ == "__main__":
    main()
