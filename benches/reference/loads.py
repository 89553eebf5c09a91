"""The loads of the comparison, which wrk applies from this machine."""

import json
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from hosts import ComparisonError, Daemon, total_cpu_us

HOT_CONNECTIONS = 63
READ_KEYS = 1_000
FILL_CONNECTIONS = 32
CONNECTIONS_PER_THREAD = 200
WARMUP_SECONDS = 1
TIMEOUT_SECONDS = 30


@dataclass(frozen=True)
class Figures:
    rate: float
    p50_ms: float
    max_ms: float
    failed: int
    # The CPU time of all nodes per call.
    cpu_us: float

    @property
    def is_valid(self) -> bool:
        return self.failed == 0 and self.rate > 0


@dataclass(frozen=True)
class Workload:
    name: str
    # `%d` stands for a random number from 1 to `keys`.
    path: str
    body: str
    connections: int
    keys: int = 1

    def measure(self, ingresses: list[str], daemons: list[Daemon], seconds: int) -> Figures:
        self.apply(ingresses, daemons, WARMUP_SECONDS)
        return self.apply(ingresses, daemons, seconds)

    def apply(self, ingresses: list[str], daemons: list[Daemon], seconds: int) -> Figures:
        threads_per_node = max(1, self.connections // len(ingresses) // CONNECTIONS_PER_THREAD)
        threads = min(self.connections, len(ingresses) * threads_per_node)
        command = ["wrk", f"-t{threads}", f"-c{self.connections}", f"-d{seconds}", f"--timeout={TIMEOUT_SECONDS}"]
        command += [f"--script={Path(__file__).with_name('load.lua')}", f"http://{ingresses[0]}"]
        variables = {
            "LOAD_INGRESSES": " ".join(ingresses),
            "LOAD_PATH": self.path,
            "LOAD_KEYS": str(self.keys),
            "LOAD_BODY": self.body,
        }
        before_us = total_cpu_us(daemons)
        output = subprocess.check_output(command, env=os.environ | variables, text=True)
        spent_us = total_cpu_us(daemons) - before_us

        report = json.loads(output.splitlines()[-1])
        calls = report.pop("calls")
        figures = Figures(**report, cpu_us=spent_us / max(1, calls))
        # wrk abandons its calls in flight. They would slow down the next run, and the slower server's the most.
        time.sleep(figures.max_ms / 1e3 if figures.rate > 0 else seconds)
        return figures


def state_workload(connections: int) -> Workload:
    return Workload("state of 100,000 keys", "/Cashback/k%d/spend", "1", connections, keys=100_000)


def workloads(connections: int) -> list[Workload]:
    """The lone caller comes first, because compactions continue after a load."""
    return [
        Workload("three steps", "/Parcel/ship", '"a lamp"', 1),
        Workload("three steps", "/Parcel/ship", '"a lamp"', connections),
        state_workload(connections),
        Workload("one key", "/Cashback/hot/spend", "1", HOT_CONNECTIONS),
        Workload("one key, as a turn", "/Points/hot/add", "1", HOT_CONNECTIONS),
        Workload(f"reads of {READ_KEYS:,} keys, as turns", "/Points/k%d/total", "", connections, keys=READ_KEYS),
    ]


def expect(ingress: str, path: str, body: str, result: int) -> None:
    with closing(HTTPConnection(ingress, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("POST", path, body, {"content-type": "application/json"} if body else {})
        response = connection.getresponse().read().decode()
    if response != str(result):
        raise ComparisonError(f"{ingress}{path} returned {response!r} instead of {result}")


def fill(ingresses: list[str]) -> None:
    """Creates the state for the reads. Checks the results too, because wrk checks only the status."""

    def add(key: int) -> None:
        expect(ingresses[key % len(ingresses)], f"/Points/k{key}/add", str(key), key)

    with ThreadPoolExecutor(FILL_CONNECTIONS) as pool:
        list(pool.map(add, range(1, READ_KEYS + 1)))
    for ingress in ingresses:
        expect(ingress, f"/Points/k{READ_KEYS}/total", "", READ_KEYS)
