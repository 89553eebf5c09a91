"""Runs one service behind Restate's server and then behind Abide, and prints a table.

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
from loads import Figures, Workload, fill, workloads
from servers import ABIDE, RESTATE, ClusterNode, Server

HOSTS = 3


@dataclass(frozen=True)
class ServerRun:
    figures: dict[Workload, Figures]
    peak_mib: int


@dataclass(frozen=True)
class Comparison:
    nodes: int
    restate: ServerRun
    abide: ServerRun


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="reference.sh", description=__doc__)
    parser.add_argument("hosts", nargs="*", metavar="DESTINATION[=ADDRESS]", help="for ssh, and the address to bind")
    parser.add_argument("--seconds", type=int, default=5, help="length of each load (default: 5)")
    parser.add_argument("--connections", type=int, default=255, help="callers of the wide loads (default: 255)")
    parser.add_argument("--nodes", type=int, choices=(1, HOSTS), help="measure only this cluster size")
    parser.add_argument("--scratch", help="parent of the data (default: `target` here, the login folder on hosts)")
    arguments = parser.parse_args()
    if len(arguments.hosts) not in (0, HOSTS):
        parser.error("name three hosts or none")
    if arguments.seconds < 1 or arguments.connections < HOSTS:
        parser.error("--seconds is at least 1, and --connections at least 3")
    if shutil.which("wrk") is None:
        parser.error("wrk is not installed")
    return arguments


def measure(server: Server, nodes: list[ClusterNode], arguments: argparse.Namespace) -> ServerRun:
    print(f"{server.name}, cluster of {len(nodes)}", file=sys.stderr)
    ingresses = [node.ingress for node in nodes]
    figures = {}
    with server.cluster(nodes) as daemons:
        fill(ingresses)
        for load in workloads(arguments.connections):
            figures[load] = load.measure(ingresses, arguments.seconds)
            print(f"  {load.name}, {load.connections}: {figures[load]}", file=sys.stderr)
        return ServerRun(figures, max(daemon.peak_mib() for daemon in daemons))


def report(comparisons: list[Comparison]) -> None:
    """Prints the table. Raises an error afterwards if a row is invalid."""
    faults = []
    print("\n| load | callers | nodes | Restate /s | Abide /s | ratio | Restate p50 ms | Abide p50 ms | ratio |")
    print("|---" * 9 + "|")
    for comparison in comparisons:
        for load, theirs in comparison.restate.figures.items():
            ours = comparison.abide.figures[load]
            label = f"| {load.name} | {load.connections:,} | {comparison.nodes} |"
            if any(figures.failed > 0 or figures.rate == 0 for figures in (theirs, ours)):
                faults.append(f"{label} Restate: {theirs}, Abide: {ours}")
                continue
            rates = f"{theirs.rate:,.0f} | {ours.rate:,.0f} | {ours.rate / theirs.rate:.1f}"
            latencies = f"{theirs.p50_ms:.1f} | {ours.p50_ms:.1f} | {ours.p50_ms / theirs.p50_ms:.2f}"
            print(f"{label} {rates} | {latencies} |")
    print("\n| nodes | largest node of Restate, peak MiB | of Abide |\n|---|---|---|")
    for comparison in comparisons:
        print(f"| {comparison.nodes} | {comparison.restate.peak_mib} | {comparison.abide.peak_mib} |")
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
            comparisons.append(Comparison(size, measure(RESTATE, nodes, arguments), measure(ABIDE, nodes, arguments)))
        report(comparisons)


if __name__ == "__main__":
    run_script(main)
