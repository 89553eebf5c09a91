#!/usr/bin/env python3
"""Measures the continuous backup of the bank sample: a restore, the history and a repair, and the loss of all disks.

Build the programs with `cargo build --release -p abide-cli -p samples --bin abide --bin bank`.
"""

import argparse
import http.client
import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

BATCH_ITEMS = 1000
OPENING_BALANCE = 1000
# The measured period changes one account in this many.
CHANGED_EVERY = 10
# Keeps the nodes from taking cuts of their own, which would shorten the replay.
RARE_CUTS_MS = 86_400_000
LOSS_CALLERS = 8
LOSS_BATCH_ITEMS = 100
WAIT_SECONDS_MAX = 300


@dataclass(frozen=True)
class Usage:
    seconds: float
    cpu_seconds: float
    peak_mib: float
    output: str


class Site:
    """A folder with an encrypted store, and the programs that use it."""

    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs = programs
        self.folder = folder
        self.store = str(folder / "store")
        key = str(folder / "key")
        self.env = {**os.environ, "ABIDE_SNAPSHOT__TO": self.store, "ABIDE_SNAPSHOT__KEY": key, "TMPDIR": str(folder)}
        self.abide("snapshot", "new-key", key)

    def abide(self, *arguments: str) -> Usage:
        start = time.perf_counter()
        command = [str(self.programs / "abide"), *arguments]
        with subprocess.Popen(command, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as run:
            output = "".join(run.stdout or ())
            _, status, usage = os.wait4(run.pid, 0)
        if status != 0:
            raise SystemExit(f"abide {' '.join(arguments)}: {output}")
        return Usage(time.perf_counter() - start, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, output)

    @contextmanager
    def node(self, name: str, *flags: str) -> Iterator[BankNode]:
        """Runs a node until the block ends, and then kills it."""
        node = BankNode(self, name, flags)
        try:
            node.wait_ready()
            yield node
        finally:
            node.process.kill()
            node.process.wait()


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def request(address: str, path: str, body: object = None) -> bytes:
    connection = http.client.HTTPConnection(address, timeout=WAIT_SECONDS_MAX)
    text = None if body is None else json.dumps(body)
    try:
        connection.request("GET" if body is None else "POST", path, text, {"content-type": "application/json"})
        response = connection.getresponse()
        content = response.read()
    finally:
        connection.close()
    if response.status != http.client.OK:
        raise http.client.HTTPException(f"{path}: {content.decode()}")
    return content


class BankNode:
    def __init__(self, site: Site, name: str, flags: Sequence[str]) -> None:
        self.site = site
        self.data = site.folder / name
        self.ingress = free_address()
        self.admin = free_address()
        self.peer = free_address()
        command = [str(site.programs / "bank"), f"--data={self.data}", "--snapshot.window=30d", *flags]
        command += [f"--ingress={self.ingress}", f"--admin={self.admin}", f"--peer={self.peer}"]
        self.log = site.folder / f"{name}.log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, env=site.env, stdout=log, stderr=log)

    def wait_ready(self) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while self.process.poll() is None and time.monotonic() < deadline:
            try:
                request(self.admin, "/ready")
            except (OSError, http.client.HTTPException):
                time.sleep(0.1)
            else:
                return
        raise SystemExit(f"the node has not started: {self.log.read_text()}")

    def abide(self, *arguments: str) -> Usage:
        return self.site.abide(*arguments, "--admin", f"http://{self.admin}")

    def batch(self, handler: str, keys: Sequence[str], amount: int | None = None) -> list[int]:
        """Returns the balances of the accounts."""
        argument = {} if amount is None else {"input": amount}
        items = [{"service": "Account", "key": key, "handler": handler, **argument} for key in keys]
        results = json.loads(request(self.ingress, "/restate/batch/call", items))
        if failed := [result for result in results if "output" not in result]:
            raise http.client.HTTPException(f"{handler}: {failed[0]}")
        return [result["output"] for result in results]

    def call_all(self, handler: str, numbers: range, amount: int | None = None) -> set[int]:
        """Returns the distinct balances of the accounts."""

        def call(start: int) -> set[int]:
            return set(self.batch(handler, [f"k{number}" for number in numbers[start : start + BATCH_ITEMS]], amount))

        with ThreadPoolExecutor(2) as pool:
            return set().union(*pool.map(call, range(0, len(numbers), BATCH_ITEMS)))


def now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds")


def expect(condition: bool, fault: str) -> None:
    if not condition:
        raise SystemExit(fault)


def show(objects: int, name: str, usage: Usage) -> None:
    figures = f"{usage.seconds:6.1f} s, CPU {usage.cpu_seconds:6.1f} s, {usage.peak_mib:4.0f} MiB"
    print(f"{objects:9} objects, {name:28}{figures}", flush=True)


def measure_past(site: Site, objects: int) -> None:
    changed = range(0, objects, CHANGED_EVERY)
    with site.node("live") as node:
        node.abide("cluster", "config", "set", "snapshot_interval", str(RARE_CUTS_MS))
        node.call_all("deposit", range(objects), OPENING_BALANCE)
        node.abide("cluster", "snapshots", "create")
        released = now()
        node.call_all("withdraw", changed, 1)
        damaged = now()

        history = node.abide("state", "history", "Account", "k0", "--since", released)
        expect("withdraw(1)" in history.output, f"the history lacks the change: {history.output}")
        show(objects, "history of one", history)
        repair = ("state", "restore", "Account", "--changed-by", "withdraw", "--as-of", released, "--until", damaged)
        plan = node.abide(*repair, "--dry-run")
        expect(f"Restore {len(changed)} objects" in plan.output.replace(",", ""), f"wrong plan: {plan.output}")
        show(objects, f"plan for {len(changed)}", plan)
        show(objects, "plan and repair", node.abide(*repair, "--yes"))
        expect(node.call_all("balance", changed) == {OPENING_BALANCE}, "the repair has missed accounts")

    data = str(site.folder / "restored")
    show(objects, "restore", site.abide("cluster", "restore", "--from", site.store, "--data", data, "--as-of", damaged))
    with site.node("restored") as node:
        expect(node.call_all("balance", changed) == {OPENING_BALANCE - 1}, "the restore has missed changes")
        expect(node.call_all("balance", range(1, objects, 100)) == {OPENING_BALANCE}, "the restore has missed accounts")


@dataclass(frozen=True)
class Acknowledgement:
    at: float
    balances: list[int]


def deposit_until_failure(node: BankNode, keys: list[str], is_killed: threading.Event) -> list[Acknowledgement]:
    acknowledged: list[Acknowledgement] = []
    while True:
        try:
            balances = node.batch("deposit", keys, 1)
        except (OSError, http.client.HTTPException):
            if is_killed.is_set():
                return acknowledged
            raise
        acknowledged.append(Acknowledgement(time.monotonic(), balances))


def measure_loss(site: Site, seconds: float) -> None:
    accounts = [[f"c{caller}-{number}" for number in range(LOSS_BATCH_ITEMS)] for caller in range(LOSS_CALLERS)]
    is_killed = threading.Event()
    with ThreadPoolExecutor(LOSS_CALLERS) as pool, ExitStack() as stack:
        nodes = [stack.enter_context(site.node("n0"))]
        nodes += [stack.enter_context(site.node(f"n{number}", f"--join={nodes[0].peer}")) for number in (1, 2)]
        # The replicas and leaders spread meanwhile.
        time.sleep(seconds)
        callers = [
            pool.submit(deposit_until_failure, nodes[number % len(nodes)], keys, is_killed)
            for number, keys in enumerate(accounts)
        ]
        time.sleep(seconds)
        is_killed.set()
        killed_at = time.monotonic()
        for node in nodes:
            node.process.kill()
    for node in nodes:
        shutil.rmtree(node.data)
    site.abide("cluster", "restore", "--from", site.store, "--data", str(site.folder / "restored"))

    calls = 0
    oldest_lost = killed_at
    with site.node("restored") as node:
        for keys, caller in zip(accounts, callers, strict=True):
            restored = node.batch("balance", keys)
            for acknowledged in caller.result():
                calls += len(keys)
                if any(kept < balance for kept, balance in zip(restored, acknowledged.balances, strict=True)):
                    oldest_lost = min(oldest_lost, acknowledged.at)
    print(f"three nodes, {calls / seconds:.0f} calls a second: the last {killed_at - oldest_lost:.1f} s are lost")


@contextmanager
def new_site(programs: Path) -> Iterator[Site]:
    # The data lies next to the programs, because /tmp may be in memory.
    with tempfile.TemporaryDirectory(dir=programs) as folder:
        yield Site(programs, Path(folder))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder that contains abide and bank")
    parser.add_argument("--objects", type=int, nargs="*", default=[200_000, 2_000_000], help="numbers of objects")
    parser.add_argument("--losses", type=int, default=5, help="times that all disks are lost")
    parser.add_argument("--seconds", type=float, default=15, help="seconds of load before a loss")
    options = parser.parse_args()
    programs = options.programs.resolve()
    for objects in options.objects:
        with new_site(programs) as site:
            measure_past(site, objects)
    for number in range(options.losses):
        with new_site(programs) as site:
            # The losses fall on different moments between two uploads.
            measure_loss(site, options.seconds + 0.4 * number)


if __name__ == "__main__":
    main()
