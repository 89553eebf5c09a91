#!/usr/bin/env python3
"""Compares the throughput without tracing, at 1 % and at 100 % sampling, in alternating runs.

Build the programs with `cargo build --release -p benches --features otlp`. The collector discards the spans.
"""

import argparse
import json
import subprocess
import tempfile
import threading
from dataclasses import dataclass
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from statistics import median

RATIOS = {"off": None, "1 %": "0.01", "100 %": "1"}
TARGETS = {"add": "durable turn", "get": "read", "three": "flow of 3 steps"}


class Collector(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response_only(200)
        self.send_header("content-length", "0")
        self.end_headers()


@dataclass
class Run:
    rate: float
    cpu_us: float
    exported: int
    dropped: int


def counter(admin: str, name: str) -> int:
    connection = HTTPConnection(admin)
    connection.request("GET", "/metrics")
    lines = connection.getresponse().read().decode().splitlines()
    connection.close()
    return sum(int(line.split()[-1]) for line in lines if line.startswith(name))


def measure(programs: Path, flags: list[str], target: str, seconds: float) -> Run:
    ports = [f"--{name}=127.0.0.1:0" for name in ("ingress", "admin", "peer")]
    # The data lies beside the programs, because /tmp may be memory.
    with (
        tempfile.TemporaryDirectory(dir=programs) as data,
        subprocess.Popen(
            [programs / "bench-node", "--data", data, *ports, *flags], stdout=subprocess.PIPE, text=True
        ) as node,
    ):
        try:
            assert node.stdout is not None
            ingress, admin = [node.stdout.readline().partition("http://")[2].strip() for _ in range(2)]
            if not admin:
                raise SystemExit("the node did not start")
            load = [f"--target={target}", "--keys=1000", "--warmup=0.5", f"--seconds={seconds}"]
            place = [f"--to={ingress}", f"--admin={admin}", f"--pid={node.pid}"]
            report = json.loads(subprocess.check_output([programs / "bench-load", *load, *place]))
            if report["errors"]:
                raise SystemExit(report["first_error"])
            exported, dropped = (counter(admin, f"abide_spans_{name}_total") for name in ("exported", "dropped"))
            return Run(report["ops_per_second"], report["node_cpu_us_per_op"]["total"], exported, dropped)
        finally:
            node.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with bench-node and bench-load")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.5, help="the length of one run")
    args = parser.parse_args()
    collector = ThreadingHTTPServer(("127.0.0.1", 0), Collector)
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    endpoint = f"--tracing.endpoint=http://127.0.0.1:{collector.server_port}"
    print("| load | sampling | calls/s | ratio to off | node CPU µs per call | spans exported | dropped |")
    print("|---|---|---|---|---|---|---|")
    for target, title in TARGETS.items():
        runs: dict[str, list[Run]] = {name: [] for name in RATIOS}
        for _ in range(args.rounds):
            for name, ratio in RATIOS.items():
                flags = [endpoint, f"--tracing.sample_ratio={ratio}"] if ratio else []
                runs[name].append(measure(args.programs.resolve(), flags, target, args.seconds))
        off = median(run.rate for run in runs["off"])
        for name, own in runs.items():
            rate, cpu = median(run.rate for run in own), median(run.cpu_us for run in own)
            exported, dropped = sum(run.exported for run in own), sum(run.dropped for run in own)
            print(f"| {title} | {name} | {rate:.0f} | {rate / off:.2f} | {cpu:.1f} | {exported} | {dropped} |")


if __name__ == "__main__":
    main()
