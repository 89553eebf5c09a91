#!/usr/bin/env python3
"""Measures the pages of the web UI on a full node, and the cost of their data for turns."""

import argparse
import html
import json
import os
import re
import statistics
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

FILTERS = ["status=scheduled", "status=failed", "handler=add", "key-prefix=k1", "search=Counter/k1", "search=nowhere"]
PAGES = [
    "/invocations",
    "",
    *(f"/invocations?sort={order}" for order in ["oldest", "target", "slowest"]),
    *(f"/invocations?filter={urllib.parse.quote(text)}" for text in FILTERS),
    "/objects?service=Counter",
    "/schedules",
    "/services/Counter",
    "/cluster",
]
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass
class Node:
    program: Path
    pid: int
    ingress: str
    admin: str

    def get(self, path: str) -> str:
        with HTTP.open(f"http://{self.admin}{path}") as response:
            return str(response.read().decode())

    def page_ms(self, page: str) -> float:
        begun = time.perf_counter()
        self.get(f"/ui{page}")
        return (time.perf_counter() - begun) * 1000

    def load(self, target: str, seconds: float, *flags: str) -> tuple[float, float]:
        """Returns the calls per second and the node's CPU time per call in microseconds."""
        options = f"--target {target} --seconds {seconds} --warmup 0 --outstanding 256"
        node = f"--to {self.ingress} --admin {self.admin} --pid {self.pid}"
        report = json.loads(subprocess.check_output([str(self.program), *options.split(), *node.split(), *flags]))
        return report["ops_per_second"], report["node_cpu_us_per_op"]["total"]

    def fill(self, finished: int, scheduled: int) -> None:
        """Counts without sorted lists, so that the first page still has to build the index."""
        rate = 100_000.0
        while (left := finished - json.loads(self.get("/history"))["all"]["total"]["ended"]) > 0:
            rate = self.load("send", min(5, max(0.2, left / rate)))[0] or rate
        self.load("later", scheduled / 4000, "--rate", "4000")

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def idle_percent(self, seconds: float) -> float:
        before = self.cpu_seconds()
        time.sleep(seconds)
        return (self.cpu_seconds() - before) / seconds * 100

    def tab_percent(self, page: str, seconds: float) -> float:
        """Returns the node's CPU use over whole refresh intervals of an open page, after its pause has settled."""
        address = html.unescape(re.findall(r'data-live="([^"]+)"', self.get(f"/ui{page}"))[0])
        request = urllib.request.Request(f"http://{self.admin}{address}", headers={"accept": "text/event-stream"})
        with HTTP.open(request) as stream:
            checks = ((time.monotonic(), self.cpu_seconds()) for line in stream if line.startswith(b"event: checked"))
            begun, before = [next(checks) for _ in range(3)][-1]
            ended, after = next(check for check in checks if check[0] - begun >= seconds)
        return (after - before) / (ended - begun) * 100


@contextmanager
def start(programs: Path, **settings: str) -> Iterator[Node]:
    program = programs.resolve() / "bench-load"
    ports = [word for name in ["ingress", "admin", "peer"] for word in [f"--{name}", "127.0.0.1:0"]]
    environment = {**os.environ, "BENCH_ROLE": "node", **settings}
    pipe = subprocess.PIPE
    # The data is next to the program, because /tmp may be memory. The node ends when its input closes.
    with (
        tempfile.TemporaryDirectory(dir=programs) as data,
        subprocess.Popen([program, "--data", data, *ports], env=environment, stdin=pipe, stdout=pipe) as node,
    ):
        addresses: dict[str, str] = {}
        for line in node.stdout or []:
            addresses.update(re.findall(r"^(ingress|admin) +http://(\S+)", line.decode()))
            if len(addresses) == 2:
                break
        yield Node(program, node.pid, addresses["ingress"], addresses["admin"])


def pages(programs: Path, finished: int, seconds: float) -> None:
    for size in [finished, 10 * finished]:
        with start(programs) as node:
            node.fill(size, size // 50)
            print("| page | first ms | median ms | worst ms |\n|---|---|---|---|")
            for page in PAGES:
                first, *times = (node.page_ms(page) for _ in range(8))
                print(f"| /ui{page} | {first:.1f} | {statistics.median(times):.1f} | {max(times):.1f} |")
            print(json.loads(node.get("/invocations?sort=newest&limit=1"))["matches"]["statuses"])
            tab = node.tab_percent("/invocations?filter=search%3Dnowhere", 5 * seconds)
            idle = node.idle_percent(4 * seconds)
            print(f"CPU: {idle:.1f} % of a core without a tab, {tab - idle:+.1f} % for an open search\n", flush=True)


def calls(programs: Path, seconds: float) -> None:
    print("| on / off, median of pairs | rate | CPU per call |\n|---|---|---|")
    for feature, target in [("recent calls", "add"), ("recent calls", "get"), ("list index in use", "send")]:
        has_index = target == "send"
        settings = {} if has_index else {"ABIDE_RETENTION__RECENT_CALLS": "0"}
        with start(programs) as on, start(programs, **settings) as off:
            ratios = []
            for number in range(11):
                order = [on, off] if number % 2 else [off, on]
                runs = {node.pid: node.load(target, seconds, "--keys", "1000") for node in order}
                ratios.append([one / other for one, other in zip(runs[on.pid], runs[off.pid], strict=True)])
                if has_index:
                    on.get("/invocations?sort=newest&limit=1")
            rate, cpu = (statistics.median(column) for column in zip(*ratios[1:], strict=True))
            print(f"| {feature}, {target} | {rate:.3f} | {cpu:.3f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with bench-load")
    parser.add_argument("part", choices=["pages", "calls"])
    parser.add_argument("--finished", type=int, default=100_000, help="the smaller number of results")
    parser.add_argument("--seconds", type=float, default=1.2, help="the length of one measurement")
    args = parser.parse_args()
    if args.part == "pages":
        pages(args.programs, args.finished, args.seconds)
    else:
        calls(args.programs, args.seconds)


if __name__ == "__main__":
    main()
