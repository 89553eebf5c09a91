"""Runs one service behind Restate's server and then behind Abide, and prints a table.

Restate runs once for each number of partitions, and each row has its best rate. In the last row of a cluster, Abide
also saves an encrypted continuous backup. That row needs a shared folder, so it is omitted on three hosts.

Without hosts, all nodes run on this machine. With three, the programs are copied there over ssh, and this machine
generates the load. The nodes use neither tokens nor TLS, so the hosts need a private network. The variable SSH
replaces the command `ssh`. For long loads on larger objects, see `reference.sh orders --help`.
For Kafka subscriptions, see `reference.sh kafka --help`.
"""

import argparse
import shutil
import sys
from contextlib import ExitStack
from dataclasses import dataclass

from hosts import TARGET, ComparisonError, Host, exit_if_only_checking, run_script
from loads import Figures, Workload, fill, state_workload, workloads
from servers import (
    ABIDE,
    ABIDE_WITH_BACKUP,
    ClusterNode,
    Server,
    add_partitions_argument,
    restate,
)

HOSTS = 3


@dataclass(frozen=True)
class ServerRun:
    figures: dict[Workload, Figures]
    peak_mib: int


@dataclass(frozen=True)
class Comparison:
    nodes: int
    # By the number of partitions.
    restate: dict[int, ServerRun]
    abide: ServerRun
    abide_with_backup: ServerRun | None

    def best_partitions(self, load: Workload) -> int:
        """Returns the setting with Restate's highest rate. One without failed calls comes first."""
        candidates = {partitions: run.figures[load] for partitions, run in self.restate.items()}
        return max(candidates, key=lambda partitions: (candidates[partitions].is_valid, candidates[partitions].rate))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="reference.sh", description=__doc__)
    parser.add_argument("hosts", nargs="*", metavar="DESTINATION[=ADDRESS]", help="for ssh, and the address to bind")
    parser.add_argument("--seconds", type=int, default=5, help="length of each load (default: 5)")
    parser.add_argument("--connections", type=int, default=255, help="callers of the wide loads (default: 255)")
    parser.add_argument("--nodes", type=int, choices=(1, HOSTS), help="measure only this cluster size")
    parser.add_argument("--scratch", help="parent of the data (default: `target` here, the login folder on hosts)")
    add_partitions_argument(parser)
    arguments = parser.parse_args()
    if len(arguments.hosts) not in (0, HOSTS):
        parser.error("name three hosts or none")
    if arguments.seconds < 1 or arguments.connections < HOSTS:
        parser.error("--seconds is at least 1, and --connections at least 3")
    if shutil.which("wrk") is None:
        parser.error("wrk is not installed")
    return arguments


def measure(server: Server, nodes: list[ClusterNode], loads: list[Workload], seconds: int) -> ServerRun:
    print(f"{server.name}, cluster of {len(nodes)}", file=sys.stderr)
    ingresses = [node.ingress for node in nodes]
    figures = {}
    with server.cluster(nodes) as daemons:
        fill(ingresses)
        for load in loads:
            figures[load] = load.measure(ingresses, daemons, seconds)
            print(f"  {load.name}, {load.connections}: {figures[load]}", file=sys.stderr)
        return ServerRun(figures, max(daemon.peak_mib() for daemon in daemons))


def compare(nodes: list[ClusterNode], arguments: argparse.Namespace) -> Comparison:
    loads = workloads(arguments.connections)
    theirs = {count: measure(restate(count), nodes, loads, arguments.seconds) for count in arguments.partitions}
    ours = measure(ABIDE, nodes, loads, arguments.seconds)
    if arguments.hosts:
        return Comparison(len(nodes), theirs, ours, None)
    with_backup = measure(ABIDE_WITH_BACKUP, nodes, [state_workload(arguments.connections)], arguments.seconds)
    return Comparison(len(nodes), theirs, ours, with_backup)


def print_rows(comparison: Comparison, run: ServerRun, suffix: str = "") -> list[str]:
    """Prints each load of Abide's `run` beside Restate's best. Returns the invalid rows instead of printing them."""
    faults = []
    for load, ours in run.figures.items():
        partitions = comparison.best_partitions(load)
        theirs = comparison.restate[partitions].figures[load]
        label = f"| {load.name}{suffix} | {load.connections:,} | {comparison.nodes} | {partitions} |"
        if not (theirs.is_valid and ours.is_valid):
            faults.append(f"{label} Restate: {theirs}, Abide: {ours}")
            continue
        rates = f"{theirs.rate:,.0f} | {ours.rate:,.0f} | {ours.rate / theirs.rate:.1f}"
        costs = f"{theirs.cpu_us:,.0f} | {ours.cpu_us:,.0f} | {ours.cpu_us / max(1, theirs.cpu_us):.2f}"
        latencies = f"{theirs.p50_ms:.1f} | {ours.p50_ms:.1f} | {ours.p50_ms / theirs.p50_ms:.2f}"
        print(f"{label} {rates} | {costs} | {latencies} |")
    return faults


def report(comparisons: list[Comparison]) -> None:
    """Prints the tables. Raises an error afterwards if a row is invalid."""
    faults = []
    head = ["load", "callers", "nodes", "Restate's best partitions"]
    for unit in ("/s", "CPU µs", "p50 ms"):
        head += [f"Restate {unit}", f"Abide {unit}", "ratio"]
    print(f"\n| {' | '.join(head)} |\n" + "|---" * len(head) + "|")
    for comparison in comparisons:
        faults += print_rows(comparison, comparison.abide)
        if comparison.abide_with_backup:
            faults += print_rows(comparison, comparison.abide_with_backup, ", Abide with backups")

    print("\n| nodes | server | peak MiB of its largest node |\n|---|---|---|")
    for comparison in comparisons:
        for partitions, run in comparison.restate.items():
            print(f"| {comparison.nodes} | {restate(partitions).name} | {run.peak_mib} |")
        print(f"| {comparison.nodes} | {ABIDE.name} | {comparison.abide.peak_mib} |")
    if faults:
        raise ComparisonError("calls failed, or none finished, in these rows:\n" + "\n".join(faults))


def main() -> None:
    arguments = parse_arguments()
    exit_if_only_checking()
    hosts = [Host(name) for name in arguments.hosts] or [Host(None)]
    folder = arguments.scratch or ("." if arguments.hosts else str(TARGET))
    comparisons = []
    with ExitStack() as stack:
        for host in hosts:
            stack.enter_context(host.prepared(folder))
            print(f"{host.address}: {host.run('nproc')} processors", flush=True)
        for size in [arguments.nodes] if arguments.nodes else [1, HOSTS]:
            nodes = [ClusterNode(hosts[number % len(hosts)], number) for number in range(size)]
            comparisons.append(compare(nodes, arguments))
        report(comparisons)


if __name__ == "__main__":
    run_script(main)
