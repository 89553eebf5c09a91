"""Compares a new node with one that retains millions of journals. Both save an encrypted continuous backup to a folder.

A deployment changes orders of 4 KB. The calls arrive at the top rate, and each node's clock advances with them, as if
they arrived at --pace. The aged node's journals therefore expire as fast as new ones arrive, and each node begins its
cuts by its own rules. A measurement lasts from the end of one cut to the end of a later one.

The variables ABIDE and SERVICE name programs that are already built. ABIDE may be the node of another release.
"""

import argparse
import json
import random
import shutil
import sys
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

from bursts import CALLERS, ORDERS, Shop
from clock import PacedClock, require_faketime
from hosts import (
    TARGET,
    ComparisonError,
    Daemon,
    Host,
    exit_if_only_checking,
    positive,
    run_script,
)
from servers import (
    ClusterNode,
    backup_folder,
    check_backup,
    continuous_backup,
    gauges,
    register_service,
    running_service,
)
from windows import MIB, Usage

DAY_SECONDS = 86_400
# Batches age a node faster than single calls, and leave the same journals.
BATCH_CALLS = 128
BATCH_CALLERS = 4
BATCH_SECONDS_MAX = 300
# The load can pause for a cut only between two bursts.
BURST_SECONDS = 1
# A node postpones no cut while its log lags by a minute. Its clock therefore takes shorter steps, and the log has
# this many real seconds to catch up with each.
STEP_SECONDS_MAX = 45
STEP_PAUSE_SECONDS = 5
PROGRESS_CALLS = 100_000
CUT_SECONDS_MAX = 3_600
# A node is idle if it takes less than this share of a core for this long.
IDLE_SHARE = 0.1
IDLE_SECONDS = 3


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="journals.sh", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--journals", type=positive, default=5_000_000, help="retained by the aged node (default: 5000000)")
    parser.add_argument("--orders", type=positive, default=ORDERS, help=f"number of orders (default: {ORDERS})")
    parser.add_argument("--pace", type=positive, default=230, help="calls per second of a node's clock (default: 230)")
    parser.add_argument("--calls", type=positive, default=250_000, help="measure until the first cut after so many (default: 250000)")
    parser.add_argument("--scratch", default=str(TARGET), help="parent of the data (default: target)")
    arguments = parser.parse_args()
    if arguments.journals < max(arguments.orders, arguments.pace):
        parser.error("--journals must be at least --orders and --pace")
    if shutil.which("wrk") is None:
        parser.error("wrk is not installed")
    require_faketime(parser)
    return arguments


@dataclass(frozen=True)
class Reading:
    """The counters of a node since its start."""

    clock: float
    calls: int
    cuts: float
    log_bytes: int
    cut_bytes: int
    usage: Usage
    service_cpu_us: int
    # Of the newest cut.
    stored_rows: int
    stored_bytes: int


class Subject:
    """A node with its clock. It is filled without a backup, and restarts with one."""

    def __init__(self, node: ClusterNode, service: Daemon, arguments: argparse.Namespace, retention_seconds: int) -> None:
        self.node = node
        self.service = service
        self.orders: int = arguments.orders
        self.clock = PacedClock(Path(f"{node.data}.clock"), arguments.pace)
        self.stopped_at = self.clock.now()
        self.retention = [f"--retention.completed={retention_seconds}s", f"--deployments.journal_retention={retention_seconds}s"]
        self.shop = Shop([node], "ABIDE", self.clock.prefix())

    @contextmanager
    def started(self, flags: list[str]) -> Iterator[None]:
        """The clock stands still between two runs, so that no journal expires meanwhile."""
        self.shop.flags = [*self.retention, *flags]
        self.clock.restart(self.stopped_at)
        with self.shop.started():
            self.shop.settle()
            self.service.peak_mib()
            yield
        self.stopped_at = self.clock.now()

    def call_batch(self, numbers: range) -> int:
        """Returns the number of calls. The first calls create the orders, and the later ones change random ones."""
        items = [
            {
                "service": "Order",
                "key": f"o{number if number < self.orders else random.randrange(self.orders)}",
                "handler": "change",
                "input": random.getrandbits(32),
                "idempotencyKey": uuid.uuid4().hex,
            }
            for number in numbers
        ]
        with closing(HTTPConnection(self.node.ingress, timeout=BATCH_SECONDS_MAX)) as connection:
            connection.request("POST", "/restate/batch/call", json.dumps(items), {"content-type": "application/json"})
            response = connection.getresponse().read().decode()
        if response.count('"output"') != len(items):
            start = max(0, response.find('"error"'))
            raise ComparisonError(f"a call of a batch has failed: {response[start : start + 500]}")
        return len(items)

    def fill(self, journals: int) -> None:
        begun = time.monotonic()
        calls = 0
        with self.started([]), ThreadPoolExecutor(BATCH_CALLERS) as pool:
            register_service([self.node])
            while calls < journals:
                numbers = range(calls, min(journals, calls + PROGRESS_CALLS))
                batches = [numbers[start : start + BATCH_CALLS] for start in range(0, len(numbers), BATCH_CALLS)]
                for count in pool.map(self.call_batch, batches):
                    calls += count
                    self.clock.follow(calls)
                folder_mib = self.shop.usage()[0].folder_mib
                print(f"{time.monotonic() - begun:6.0f} s: {calls:,} journals, {folder_mib:,.0f} MiB", file=sys.stderr)

    def metrics(self) -> str:
        return self.node.request(f"{self.node.admin}/metrics")

    def read(self) -> Reading:
        metrics = self.metrics()
        newest = json.loads(self.node.request(f"{self.node.admin}/cluster/snapshots?limit=1"))["snapshots"]
        return Reading(
            clock=self.clock.now(),
            calls=completed_calls(metrics),
            cuts=saved_cuts(metrics),
            log_bytes=round(sum(gauges(metrics, "abide_backup_uploaded_bytes_total"))),
            cut_bytes=round(sum(gauges(metrics, "abide_snapshot_uploaded_bytes_total"))),
            usage=self.shop.usage()[0],
            service_cpu_us=self.service.cpu_us(),
            stored_rows=sum(snapshot["rows"] for snapshot in newest),
            stored_bytes=sum(snapshot["bytes"] for snapshot in newest),
        )

    def finish_cut(self, earlier_cuts: float) -> Reading:
        """Waits for the next cut, and for the merges and checks that the node still has to do."""
        daemon = self.shop.daemons[0]
        deadline = time.monotonic() + CUT_SECONDS_MAX
        while time.monotonic() < deadline:
            is_saved = round(saved_cuts(self.metrics()) - earlier_cuts, 3) >= 1
            before_us = daemon.cpu_us()
            time.sleep(IDLE_SECONDS)
            if is_saved and daemon.cpu_us() - before_us < IDLE_SHARE * IDLE_SECONDS * 1e6:
                return self.read()
        raise ComparisonError(f"the node has not saved a cut and become idle in {CUT_SECONDS_MAX} s")

    def part_times(self) -> dict[Path, int]:
        """A new part shows that a cut has begun. The metrics show it only once a whole partition is saved."""
        return {folder: folder.stat().st_mtime_ns for folder in Path(backup_folder(self.node.host)).glob("*/p*/parts")}

    def request_cut(self, last: Reading) -> Reading:
        with closing(HTTPConnection(self.node.admin, timeout=CUT_SECONDS_MAX)) as connection:
            connection.request("POST", "/cluster/snapshots")
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise ComparisonError(f"the node has refused a cut: {response.read().decode()}")
        return self.finish_cut(last.cuts)

    def call_until_cut(self, last: Reading) -> None:
        """The load pauses for each cut, or hours would pass on the node's clock while it saves one."""
        part_times = self.part_times()
        calls = reported = last.calls
        next_step = time.monotonic() + STEP_PAUSE_SECONDS
        while True:
            if self.clock.seconds_behind(calls) < STEP_SECONDS_MAX:
                self.shop.burst(self.orders, CALLERS, batch=0, seconds=BURST_SECONDS)
            else:
                time.sleep(max(0, next_step - time.monotonic()))

            metrics = self.metrics()
            if saved_cuts(metrics) > last.cuts or self.part_times() != part_times:
                return
            calls = completed_calls(metrics)
            if time.monotonic() >= next_step:
                self.clock.follow(calls, STEP_SECONDS_MAX)
                next_step = time.monotonic() + STEP_PAUSE_SECONDS
            if calls - reported >= PROGRESS_CALLS:
                reported = calls
                print(f"{calls - last.calls:,} calls since the last cut", file=sys.stderr)

    def report_peak(self, phase: str) -> None:
        print(f"Peak memory after {phase}: {self.shop.daemons[0].peak_mib():,} MiB", file=sys.stderr)

    def run_period(self, previous: Reading) -> Reading:
        self.call_until_cut(previous)
        self.report_peak("the calls of a period")
        last = self.finish_cut(previous.cuts)
        uploaded_mib = (last.cut_bytes - previous.cut_bytes) / MIB
        print(f"A cut after {last.calls - previous.calls:,} calls has uploaded {uploaded_mib:,.0f} MiB", file=sys.stderr)
        self.report_peak("that cut")
        return last

    def measure(self, calls_min: int) -> tuple[Reading, Reading]:
        """Returns the first and the last reading. Removes the node's data and backup."""
        with continuous_backup(self.node.host) as flags, self.started(flags):
            self.report_peak("the start")
            whole = self.finish_cut(earlier_cuts=0)
            self.report_peak("the first cut")
            print(f"The first cut has {whole.stored_bytes / MIB:,.0f} MiB. One period of warm-up follows.", file=sys.stderr)
            # A node waits longer after a large cut, so the period after the first one would be unusually cheap.
            first = last = self.run_period(self.request_cut(whole))
            while last.calls - first.calls < calls_min:
                last = self.run_period(last)
            check_backup([self.node])
        shutil.rmtree(self.node.data)
        return first, last


def completed_calls(metrics: str) -> int:
    """Includes the calls that wrk has abandoned at the end of a burst."""
    return round(sum(gauges(metrics, "abide_invocations_completed_total")))


def saved_cuts(metrics: str) -> float:
    return sum(gauges(metrics, "abide_snapshots_total")) / len(gauges(metrics, "abide_partition_leader"))


def figures(first: Reading, last: Reading, pace: int) -> dict[str, float]:
    calls = last.calls - first.calls
    log_bytes = last.log_bytes - first.log_bytes
    uploaded_bytes = log_bytes + last.cut_bytes - first.cut_bytes
    written_bytes = last.usage.disk_bytes - first.usage.disk_bytes
    return {
        "CPU per call, µs": (last.usage.cpu_us - first.usage.cpu_us) / calls,
        "bytes to disk per call, with the backup's folder": written_bytes / calls,
        "the same without the uploaded bytes": (written_bytes - uploaded_bytes) / calls,
        "bytes read per call": (last.usage.read_call_bytes - first.usage.read_call_bytes) / calls,
        "bytes read from disk per call": (last.usage.disk_read_bytes - first.usage.disk_read_bytes) / calls,
        "bytes uploaded per call": uploaded_bytes / calls,
        "bytes of the uploaded log per call": log_bytes / calls,
        "all uploads ÷ the log": uploaded_bytes / log_bytes,
        f"uploads in a day at {pace:,} calls a second, GB": uploaded_bytes / calls * pace * DAY_SECONDS / 1e9,
        "measured calls": calls,
        "measured cuts": round(last.cuts - first.cuts, 2),
        "calls per second of the node's clock": calls / (last.clock - first.clock),
        "rows added per call, less the expired ones": (last.stored_rows - first.stored_rows) / calls,
        "last cut, MiB": last.stored_bytes / MIB,
        "data folder, MiB": last.usage.folder_mib,
        "peak memory, MiB": last.usage.peak_mib,
        "the service's CPU per call, µs": (last.service_cpu_us - first.service_cpu_us) / calls,
    }


def table(new: dict[str, float], aged: dict[str, float], journals: int) -> str:
    def cell(value: float) -> str:
        return f"{value:,.{0 if abs(value) >= 100 or value == round(value) else 2}f}"

    lines = [f"| | new node | {journals:,} journals | ratio |", "|---|---|---|---|"]
    for name, base in new.items():
        ratio = f"{aged[name] / base:.2f}" if base else ""
        lines.append(f"| {name} | {cell(base)} | {cell(aged[name])} | {ratio} |")
    return "\n".join(lines)


def main() -> None:
    arguments = parse_arguments()
    exit_if_only_checking()
    host = Host(None, ["ABIDE", "SERVICE"])
    with host.prepared(arguments.scratch), running_service(host) as service:
        aged = Subject(ClusterNode(host, 0), service, arguments, arguments.journals // arguments.pace)
        new = Subject(ClusterNode(host, 1), service, arguments, DAY_SECONDS)
        print("Filling the aged node", file=sys.stderr)
        aged.fill(arguments.journals)
        print("Filling and measuring the new node", file=sys.stderr)
        new.fill(arguments.orders)
        new_figures = figures(*new.measure(arguments.calls), arguments.pace)
        print("Measuring the aged node", file=sys.stderr)
        first, last = aged.measure(arguments.calls)
    print(table(new_figures, figures(first, last, arguments.pace), arguments.journals))

    # Without expiries, each call leaves at least two rows.
    if last.stored_rows - first.stored_rows >= last.calls - first.calls:
        raise ComparisonError("the aged node's journals have not expired as fast as new ones arrived")


if __name__ == "__main__":
    run_script(main)
