#!/usr/bin/env python3
"""Measures the latency of SQL on a full node, and the rate of durable turns while a query loops.

Build the programs with `cargo build --release -p benches --features sql --bin bench-load`.
"""

import argparse
import http.client
import json
import os
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

PACKAGES = Path(__file__).resolve().parents[1] / "samples/services/typescript/node_modules/@restatedev"
NODE_ENV = {**os.environ, "BENCH_ROLE": "node"}
BY_STATUS = "SELECT status, count(*) FROM sys_invocation GROUP BY 1"
NEWEST = "SELECT id FROM sys_invocation WHERE status != 'completed' ORDER BY created_at DESC, id LIMIT 100"
BY_TARGET = "SELECT target_service_name, max(created_at) FROM sys_invocation GROUP BY 1"


class Node:
    """A running bench node."""

    def __init__(self, program: Path, ingress: str, admin: str) -> None:
        self.command = [str(program), "--to", ingress, "--admin", admin, "--outstanding", "256"]
        self.admin = admin

    def load(self, target: str, seconds: float, *flags: str, warmup: float = 0) -> float:
        """Returns the calls per second."""
        command = [*self.command, "--target", target, "--seconds", str(seconds), "--warmup", str(warmup), *flags]
        return float(json.loads(subprocess.check_output(command))["ops_per_second"])

    def query(self, text: str) -> bytes:
        connection = http.client.HTTPConnection(self.admin)
        connection.request("POST", "/query?format=json", json.dumps({"query": text}))
        response = connection.getresponse()
        body = response.read()
        connection.close()
        if response.status != http.client.OK:
            raise SystemExit(f"{text}: {body.decode()}")
        return body

    def turns_during(self, text: str, seconds: float, warmup: float) -> tuple[float, int]:
        """Returns the turns per second while `text` loops, and the number of queries."""
        stop = threading.Event()

        def loop() -> int:
            count = 0
            while not stop.is_set():
                self.query(text)
                count += 1
            return count

        with ThreadPoolExecutor() as pool:
            queries = pool.submit(loop)
            try:
                rate = self.load("add", seconds, warmup=warmup)
            finally:
                stop.set()
            return rate, queries.result()


@contextmanager
def start_node(program: Path) -> Iterator[tuple[Node, str]]:
    """Runs a node until the block ends. Yields the node and a temporary folder."""
    # The data lies next to the program, because /tmp may be in memory.
    with tempfile.TemporaryDirectory(dir=program.parent) as folder:
        command = [str(program), "--data", f"{folder}/node"]
        for listener in ("ingress", "admin", "peer"):
            command += [f"--{listener}", "127.0.0.1:0"]
        # The node stops when its standard input closes.
        with subprocess.Popen(command, env=NODE_ENV, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            addresses = {}
            for line in process.stdout or ():
                name, _, address = line.partition("http://")
                addresses[name.strip()] = address.strip()
                if {"ingress", "admin"} <= addresses.keys():
                    break
            yield Node(program, addresses["ingress"], addresses["admin"]), folder


def report_latency(name: str, action: Callable[[], object]) -> None:
    times = []
    for _ in range(5):
        start = time.perf_counter()
        action()
        times.append((time.perf_counter() - start) * 1000)
    print(f"{statistics.median(times):6.0f} ms median, {max(times):6.0f} ms worst: {name}", flush=True)


def measure(node: Node, folder: str, options: argparse.Namespace) -> None:
    results = 0.0
    while results < options.results:
        results += node.load("send", 1)
    active = 0.0
    while active < options.active:
        active += node.load("later", 1, "--rate", str(options.active * 1.02))
    # Queries are paced while the node still compacts its store.
    time.sleep(options.seconds)
    print(node.query(BY_STATUS).decode())
    for text in (BY_STATUS, NEWEST, BY_TARGET):
        report_latency(text, partial(node.query, text))
    restate = next(PACKAGES.glob("restate-*/bin/restate"), None)
    if restate is None:
        raise SystemExit("the `restate` command is missing: run ops/ci/sdks.sh")
    env = {"RESTATE_ADMIN_URL": f"http://{node.admin}", "RESTATE_CLI_CONFIG_HOME": folder, "DO_NOT_TRACK": "1"}
    command = [str(restate), "invocations", "list"]
    report_latency("restate invocations list", lambda: subprocess.run(command, env=env, check=True, capture_output=True))

    # The first loop spends the burst of CPU time, and the warm-up of each later one spends the credit of its pause.
    node.load("add", 1, "--touch")
    alone = node.load("add", options.seconds)
    first, _ = node.turns_during(BY_STATUS, 2 * options.seconds, 0)
    print(f"turns during the first {2 * options.seconds:g} s of a loop: {first / alone:.3f} of {alone:.0f}/s")
    for text in (BY_STATUS, NEWEST):
        ratios = []
        for _ in range(options.rounds):
            alone = node.load("add", options.seconds, warmup=0.5)
            rate, queries = node.turns_during(text, options.seconds, 1)
            ratios.append(rate / alone)
            print(f"  {alone:.0f}/s alone, {rate:.0f}/s beside {queries} queries", flush=True)
        print(f"turns keep {statistics.median(ratios):.3f} of their rate: {text}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder that contains bench-load")
    parser.add_argument("--results", type=int, default=1_000_000, help="kept results")
    parser.add_argument("--active", type=int, default=10_000, help="scheduled invocations")
    parser.add_argument("--seconds", type=float, default=2.5, help="duration of each run")
    parser.add_argument("--rounds", type=int, default=4, help="pairs of runs per query")
    options = parser.parse_args()
    with start_node(options.programs.resolve() / "bench-load") as (node, folder):
        measure(node, folder, options)


if __name__ == "__main__":
    main()
