"""Applies a load with `bench-orders`, and samples the nodes after each window of time."""

import json
import os
import re
import shlex
import subprocess
import sys
from concurrent.futures import Future
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from hosts import ComparisonError, Daemon
from servers import ClusterNode

MIB = 1 << 20
LINES_PER_KB = 5
BLOCK_BYTES = 512


@dataclass(frozen=True)
class Load:
    orders: int
    seconds: int
    window: int
    handler: str = "change"
    lines: int = 20
    # Calls per second of an open loop.
    rate: int | None = None
    burst: int = 1
    fills: bool = True

    def __str__(self) -> str:
        loop = "closed loop" if self.rate is None else f"{self.rate:,} calls a second"
        return f"{self.orders:,} orders of {self.lines // LINES_PER_KB} KB, {loop}"

    def command(self, nodes: list[ClusterNode]) -> list[str]:
        return [
            *shlex.split(os.environ["GENERATOR"]),
            *(f"--to={node.ingress}" for node in nodes),
            f"--orders={self.orders}",
            f"--window={self.window}",
            f"--windows={self.seconds // self.window}",
            f"--handler={self.handler}",
            f"--lines={self.lines}",
            *([] if self.rate is None else [f"--rate={self.rate}", f"--burst={self.burst}"]),
            *([] if self.fills else ["--no-fill"]),
        ]


@dataclass(frozen=True)
class Period:
    """A line of the generator's output."""

    end: float
    seconds: float
    calls: int
    errors: int
    p50_ms: float
    p99_ms: float
    p999_ms: float


@dataclass(frozen=True)
class Usage:
    """A sample of one node. The first five fields count from its start."""

    cpu_us: int
    disk_bytes: int
    # Bytes passed to `write`, which may include sockets. Unlike `disk_bytes`, they are not rounded up to pages.
    write_call_bytes: int
    disk_read_bytes: int
    # Bytes returned by `read`, which include those from the page cache.
    read_call_bytes: int
    memory_mib: float
    peak_mib: float
    folder_mib: float
    open_files: int


def folder_bytes(node: ClusterNode) -> int:
    """Omits holes, space reserved past the end of a file, and Abide's reserve for a full disk."""
    # `find` fails if the node removes a file meanwhile.
    files = node.host.run(f"find {shlex.quote(node.data)} -type f ! -name BALLAST -printf '%s %b\\n' || true")
    if not files:
        raise ComparisonError(f"{node.data} has no files, or `find` lacks -printf")
    return sum(min(int(size), int(blocks) * BLOCK_BYTES) for size, blocks in map(str.split, files.splitlines()))


def sample(node: ClusterNode, daemon: Daemon) -> Usage:
    peak_mib = daemon.peak_mib()
    text = node.host.run(f'cd /proc/{daemon.pid} && cat io status && echo "files: $(ls fd | wc -l)"')
    values = {name: int(value) for name, value in re.findall(r"^(\w+):[ \t]+(\d+)", text, re.MULTILINE)}
    return Usage(
        cpu_us=daemon.cpu_us(),
        disk_bytes=values["write_bytes"] - values["cancelled_write_bytes"],
        write_call_bytes=values["wchar"],
        disk_read_bytes=values["read_bytes"],
        read_call_bytes=values["rchar"],
        memory_mib=values["VmRSS"] / 1024,
        peak_mib=peak_mib,
        folder_mib=folder_bytes(node) / MIB,
        open_files=values["files"],
    )


@dataclass(frozen=True)
class Window:
    period: Period
    before: list[Usage]
    after: list[Usage]

    def __str__(self) -> str:
        return (
            f"{self.period.end:6.0f} s {rate([self]):7,.0f}/s  p50 {self.period.p50_ms:.1f}  "
            f"p99 {self.period.p99_ms:.1f}  p99.9 {self.period.p999_ms:.1f} ms  errors {self.period.errors}  "
            f"per call: {per_call([self], 'disk_bytes'):,.0f} B, {per_call([self], 'cpu_us'):,.0f} µs  "
            f"folders {sum(node.folder_mib for node in self.after):,.0f} MiB  "
            f"memory {max(node.memory_mib for node in self.after):,.0f} MiB"
        )


def rate(windows: list[Window]) -> float:
    return sum(window.period.calls for window in windows) / sum(window.period.seconds for window in windows)


def per_call(windows: list[Window], counter: str) -> float:
    """Returns the growth of a field of `Usage` on all nodes, divided by the calls of consecutive `windows`."""
    first, last = (sum(getattr(node, counter) for node in nodes) for nodes in (windows[0].before, windows[-1].after))
    return float(last - first) / max(1, sum(window.period.calls for window in windows))


@dataclass
class Run:
    """The figures of one load. The windows remain after an error or an interruption."""

    load: Load
    windows: list[Window] = field(default_factory=list)
    total: Period = field(init=False)

    def apply(self, nodes: list[ClusterNode], daemons: list[Daemon], log: Path, companion: Future[Any] | None = None) -> None:
        """Also writes each window to `log`, as a line of JSON. An error of `companion` ends the load."""
        with (
            log.open("w", buffering=1) as file,
            subprocess.Popen(self.load.command(nodes), stdout=subprocess.PIPE, text=True) as generator,
        ):

            def next_line() -> str:
                if generator.stdout and (line := generator.stdout.readline()):
                    return str(line)
                for daemon in daemons:
                    daemon.peak_mib()
                raise ComparisonError("the load generator has failed")

            try:
                next_line()
                before = list(map(sample, nodes, daemons))
                for _ in range(self.load.seconds // self.load.window):
                    window = Window(Period(**json.loads(next_line())), before, list(map(sample, nodes, daemons)))
                    self.windows.append(window)
                    print(window, file=sys.stderr)
                    print(json.dumps(asdict(window)), file=file)
                    before = window.after
                    if companion and companion.done():
                        companion.result()
                self.total = Period(**json.loads(next_line()))
            finally:
                generator.kill()
