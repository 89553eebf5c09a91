"""Compares a new node with one that retains many results, while they expire at the rate of new ones.

The first run fills the folder `aged-RESULTS`, and later runs copy it. If the variable BASELINE names the `bench-shop` of
another build, compares new clusters of both builds instead.
"""

import argparse
import json
import os
import shlex
import shutil
import statistics
import sys
import time
import urllib.error
import urllib.request
from dataclasses import asdict, dataclass
from pathlib import Path

from bursts import BURST_SECONDS, Shop, alternate, ratio_table
from clock import faketime_prefix, require_faketime
from hosts import (
    TARGET,
    ComparisonError,
    Host,
    exit_if_only_checking,
    positive,
    run_script,
)
from servers import FIRST_PORT, READY_SECONDS_MAX, ClusterNode

ROUNDS = 12
# Rounds before each measurement. They fill the caches, and finish the merges that the start has caused.
WARM_ROUNDS = 3
KILLS = 3
# Time for the old node to start, and for the young one to create its orders.
START_SECONDS = 90
# The retention of the results of `change`. Those of the batches stay longer.
DAY_SECONDS = 86_400


@dataclass(frozen=True)
class Filling:
    """The file beside a filled folder."""

    # The Unix time of the first result.
    begun: float
    results: int


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="orders.sh bursts", description=__doc__)
    parser.add_argument("--results", type=positive, default=20_000_000, help="without BASELINE: retained results (default: 20000000)")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="with BASELINE: the size of both clusters")
    parser.add_argument("--scratch", type=Path, default=TARGET, help="parent of the data (default: target)")
    arguments = parser.parse_args()
    if arguments.nodes > 1 and not os.environ.get("BASELINE"):
        parser.error("--nodes 3 needs BASELINE")
    if arguments.nodes > 1 and FIRST_PORT:
        parser.error("--nodes 3 needs more than ten ports: unset FIRST_PORT")
    if not os.environ.get("BASELINE"):
        require_faketime(parser)
    return arguments


def status(node: ClusterNode, path: str, body: bytes | None = None, key: str = "") -> int | None:
    """Returns `None` if the node does not listen."""
    headers = {"content-type": "application/json"} | ({"idempotency-key": key} if key else {})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(f"http://{node.ingress}/{path}", body, headers), timeout=60) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return None


def await_answer(node: ClusterNode, key: str = "") -> None:
    deadline = time.monotonic() + READY_SECONDS_MAX
    while status(node, "Order/probe/change", b"1", key) != 200:
        if time.monotonic() > deadline:
            raise ComparisonError(f"{node.ingress} does not answer")
        time.sleep(0.01)


def is_retained(node: ClusterNode, key: str) -> bool:
    return status(node, f"restate/invocation/Order/probe/change/{key}/output") == 200


def fill(shop: Shop, folder: Path, results: int) -> None:
    """The oldest results come in the rhythm of the measurement, so they will also expire in it."""
    print(f"Filling {folder} with {results:,} results", file=sys.stderr)
    node = shop.nodes[0]
    with shop.started():
        shop.create_orders()
        begun = time.time()
        await_answer(node, "first")
        count = 0
        for _ in range(WARM_ROUNDS + ROUNDS):
            count += shop.change()
            if count < results:
                count += shop.leave_results()
            else:
                time.sleep(BURST_SECONDS)
        while count < results:
            count += shop.leave_results()
            print(f"{count:,} results", file=sys.stderr)
    shutil.rmtree(folder, ignore_errors=True)
    shutil.move(node.data, folder)
    folder.with_suffix(".json").write_text(json.dumps(asdict(Filling(begun, count))))


def restart_ms(shop: Shop) -> float:
    """Returns the time from the start of a killed node to its first answer."""
    begun = time.monotonic()
    with shop.started():
        await_answer(shop.nodes[0])
        elapsed = time.monotonic() - begun
        shop.change()
    return 1_000 * elapsed


def compare_ages(host: Host, scratch: Path, results: int) -> str:
    young, old = shops = [Shop([ClusterNode(host, number)]) for number in range(2)]
    folder = scratch / f"aged-{results}"
    if not folder.with_suffix(".json").exists():
        fill(old, folder, results)
    filling = Filling(**json.loads(folder.with_suffix(".json").read_text()))
    host.run(f"cp -R {shlex.quote(str(folder.resolve()))} {shlex.quote(old.nodes[0].data)} && sync")
    # Both nodes pay for the library that moves the clock.
    first_expiry = time.time() + START_SECONDS
    offset = filling.begun + DAY_SECONDS - first_expiry
    young.prefix = old.prefix = faketime_prefix(f"FAKETIME={offset:+.2f}")
    with young.started(), old.started():
        young.create_orders()
        await_answer(old.nodes[0], "new")
        if not is_retained(old.nodes[0], "first"):
            raise ComparisonError(f"the nodes took over {START_SECONDS} s to start")
        # The young node has the first burst, and the results must expire in those of the old one.
        time.sleep(max(0, first_expiry - BURST_SECONDS - time.time()))
        alternate(shops, WARM_ROUNDS)
        rows = alternate(shops, ROUNDS)
        if is_retained(old.nodes[0], "first") or not is_retained(old.nodes[0], "new"):
            raise ComparisonError("the old node has not removed exactly its expired results")
    restarts = [[restart_ms(shop) for shop in shops] for _ in range(KILLS)]
    rows["from a kill to the first answer, ms"] = [statistics.median(times) for times in zip(*restarts, strict=True)]
    return ratio_table(["new node", f"{filling.results:,} results"], rows)


def compare_builds(host: Host, size: int) -> str:
    nodes = [ClusterNode(host, number) for number in range(2 * size)]
    baseline, own = shops = [Shop(nodes[:size], "BASELINE"), Shop(nodes[size:])]
    with baseline.started(), own.started():
        for shop in shops:
            shop.create_orders()
        alternate(shops, WARM_ROUNDS)
        return ratio_table(["baseline", "Abide"], alternate(shops, ROUNDS))


def main() -> None:
    arguments = parse_arguments()
    exit_if_only_checking()
    has_baseline = bool(os.environ.get("BASELINE"))
    host = Host(None, ["SHOP", "BASELINE"] if has_baseline else ["SHOP"])
    with host.prepared(str(arguments.scratch)):
        print(compare_builds(host, arguments.nodes) if has_baseline else compare_ages(host, arguments.scratch, arguments.results))


if __name__ == "__main__":
    run_script(main)
