"""Loads clusters with orders in bursts. Two clusters alternate, so that changes of the machine's speed affect both alike."""

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from hosts import ComparisonError, Daemon
from servers import ClusterNode, abide_command, settle_abide
from windows import Load, Usage, sample

ORDERS = 200_000
BURST_SECONDS = 4
# Divisible by the number of nodes, because wrk gives each the same number.
CALLERS = 66
BATCH_CALLS = 256
BATCH_CALLERS = 8
# The batches call few objects without state, which stay in memory.
BATCH_OBJECTS = 1_000
SCRIPT = Path(__file__).with_suffix(".lua")


@dataclass
class Shop:
    """A cluster, and the calls of its bursts."""

    nodes: list[ClusterNode]
    # The variable that holds the program.
    program: str = "SHOP"
    # A command under which each node runs.
    prefix: list[str] = field(default_factory=list)
    # Further flags of each node.
    flags: list[str] = field(default_factory=list)
    daemons: list[Daemon] = field(default_factory=list)

    @contextmanager
    def started(self) -> Iterator[None]:
        """Yields before the nodes serve, and kills them afterwards."""
        with ExitStack() as stack:
            self.daemons = []
            for node in self.nodes:
                command = [*self.prefix, *abide_command(node, self.nodes, self.program), *self.flags]
                self.daemons.append(stack.enter_context(node.host.started(f"shop-{node.number + 1}", command)))
            yield

    def settle(self) -> None:
        # A program whose port is taken ends at once. The load must not reach the port's owner.
        time.sleep(2)
        for daemon in self.daemons:
            daemon.peak_mib()
        settle_abide(self.nodes)

    def create_orders(self) -> None:
        self.settle()
        subprocess.run(Load(ORDERS, seconds=1, window=1).command(self.nodes), stdout=subprocess.DEVNULL, check=True)

    def change(self) -> int:
        """Changes random orders for one burst. Returns the number of calls."""
        return self.burst(ORDERS, CALLERS, batch=0)

    def leave_results(self) -> int:
        """Sends batches for one burst. Returns the number of results."""
        return self.burst(BATCH_OBJECTS, BATCH_CALLERS, BATCH_CALLS)

    def burst(self, objects: int, callers: int, batch: int, seconds: int = BURST_SECONDS) -> int:
        variables = {
            "LOAD_INGRESSES": " ".join(node.ingress for node in self.nodes),
            "LOAD_ORDERS": str(objects),
            "LOAD_BATCH": str(batch),
            "LOAD_TAG": str(time.time_ns()),
        }
        options = f"-t{len(self.nodes)} -c{callers} -d{seconds}s --timeout 60s"
        command = ["wrk", *shlex.split(options), "-s", str(SCRIPT), f"http://{self.nodes[0].ingress}"]
        output = subprocess.check_output(command, env=os.environ | variables, text=True)
        report = json.loads(output.splitlines()[-1])
        if report["failed"]:
            raise ComparisonError(f"{report['failed']} requests of a burst failed")
        return int(report["calls"])

    def usage(self) -> list[Usage]:
        return list(map(sample, self.nodes, self.daemons))


def alternate(shops: list[Shop], rounds: int) -> dict[str, list[float]]:
    """Returns the rows of a table with a column for each shop. Costs include the work between a shop's bursts."""
    print(f"{rounds} rounds of bursts", file=sys.stderr)
    before = [shop.usage() for shop in shops]
    calls = [0 for _ in shops]
    for _ in range(rounds):
        for index, shop in enumerate(shops):
            calls[index] += shop.change()
    after = [shop.usage() for shop in shops]

    def per_call(counter: str) -> list[float]:
        first, last = ([sum(getattr(node, counter) for node in nodes) for nodes in samples] for samples in (before, after))
        return [(end - start) / count for start, end, count in zip(first, last, calls, strict=True)]

    return {
        "calls a second": [count / (rounds * BURST_SECONDS) for count in calls],
        "CPU per call, µs": per_call("cpu_us"),
        "bytes to disk per call": per_call("disk_bytes"),
        "peak memory of a node, MiB": [max(node.peak_mib for node in nodes) for nodes in after],
    }


def ratio_table(names: list[str], rows: dict[str, list[float]]) -> str:
    lines = [f"| | {' | '.join(names)} | ratio |", "|---|---|---|---|"]
    lines += [f"| {name} | {first:,.0f} | {second:,.0f} | {second / first:.2f} |" for name, (first, second) in rows.items()]
    return "\n".join(lines)
