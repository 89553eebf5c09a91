"""Starts a cluster of either server, with a copy of the service on each host."""

import argparse
import json
import os
import re
import secrets
import shlex
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial

from hosts import LOOPBACK, ComparisonError, Daemon, Host, positive

# The variable selects ten consecutive ports, so that several runs can share a machine.
try:
    FIRST_PORT = int(os.environ.get("FIRST_PORT", "0"))
except ValueError:
    raise SystemExit(f"FIRST_PORT: {os.environ['FIRST_PORT']!r} is not a port") from None
INGRESS_PORT = FIRST_PORT or 18080
ADMIN_PORT = FIRST_PORT + 3 if FIRST_PORT else 19070
PEER_PORT = FIRST_PORT + 6 if FIRST_PORT else 15122
SERVICE_PORT = FIRST_PORT + 9 if FIRST_PORT else 19082
READY_SECONDS_MAX = 180
# Time in which a new cluster of Restate spreads its replicas and leaders.
RESTATE_SPREAD_SECONDS = 20
# Restate's default is 24, but fewer can be faster on few cores. Abide always runs with its default of 8.
RESTATE_PARTITIONS = (4, 8, 24)
BACKUP_WINDOW = "7d"


class ClusterNode:
    """The addresses of a node. Each node has its own ports, so that nodes can share a host."""

    def __init__(self, host: Host, number: int) -> None:
        self.host = host
        self.number = number
        self.data = f"{host.folder}/data-{number + 1}"
        self.ingress = f"{host.address}:{INGRESS_PORT + number}"
        self.peer = f"{host.address}:{PEER_PORT + number}"
        self.admin = f"{LOOPBACK}:{ADMIN_PORT + number}"

    def request(self, url: str, body: object = None, method: str = "POST") -> str:
        """Sends a request from the node's host, and repeats it until it succeeds."""
        words = ["curl", "--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "10", f"http://{url}"]
        words += ["--retry", str(READY_SECONDS_MAX), "--retry-max-time", str(READY_SECONDS_MAX)]
        words += ["--retry-delay", "1", "--retry-all-errors"]
        if body is not None:
            words += ["--request", method, "--header", "content-type: application/json", "--data", json.dumps(body)]
        return self.host.run(shlex.join(words))


def restate_command(node: ClusterNode, nodes: list[ClusterNode], partitions: int) -> list[str]:
    return [
        "env",
        "DO_NOT_TRACK=1",
        "RESTATE_DISABLE_TELEMETRY=true",
        # A write needs a majority, as in Abide.
        f"RESTATE_DEFAULT_REPLICATION={len(nodes) // 2 + 1}",
        f"RESTATE_METADATA_CLIENT__ADDRESSES={json.dumps([f'http://{other.peer}' for other in nodes])}",
        f"RESTATE_INGRESS__BIND_ADDRESS={node.ingress}",
        f"RESTATE_ADMIN__BIND_ADDRESS={node.admin}",
        *node.host.programs["RESTATE"],
        "--listen-mode=tcp",
        f"--default-num-partitions={partitions}",
        f"--node-name=n{node.number + 1}",
        f"--base-dir={node.data}",
        f"--bind-address={node.peer}",
        f"--advertised-address=http://{node.peer}",
        f"--auto-provision={json.dumps(node.number == 0)}",
    ]


def abide_command(node: ClusterNode, nodes: list[ClusterNode], program: str = "ABIDE") -> list[str]:
    return [
        *node.host.programs[program],
        f"--data={node.data}",
        f"--ingress={node.ingress}",
        f"--admin={node.admin}",
        f"--peer={node.peer}",
        "--peer.allow_plain_remote=true",
        "--deployments.loopback=true",
        *([f"--join={nodes[0].peer}"] if node is not nodes[0] else []),
    ]


def settle_restate(nodes: list[ClusterNode]) -> None:
    time.sleep(RESTATE_SPREAD_SECONDS if len(nodes) > 1 else 2)


def gauges(page: str, name: str) -> list[float]:
    return [float(value) for value in re.findall(rf"^{name}(?:{{.*}})? (\S+)$", page, re.MULTILINE)]


def settle_abide(nodes: list[ClusterNode]) -> None:
    """Waits until every node votes in every partition, and the leaders are spread and have stopped moving."""
    for node in nodes:
        node.request(f"{node.ingress}/restate/ready")
    deadline = time.monotonic() + READY_SECONDS_MAX
    earlier: list[float] = []
    while time.monotonic() < deadline:
        pages = [node.request(f"{node.admin}/metrics") for node in nodes]
        led = [sum(gauges(page, "abide_partition_leader")) for page in pages]
        is_replicated = all(voters == len(nodes) for voters in gauges(pages[0], "abide_partition_voters"))
        if is_replicated and led == earlier and max(led) <= 2 * min(led):
            return
        earlier = led
        time.sleep(2)
    raise ComparisonError(f"the cluster has not settled; its nodes lead {earlier} partitions")


def register_service(nodes: list[ClusterNode]) -> None:
    nodes[0].request(f"{nodes[0].admin}/deployments", {"uri": f"http://{LOOPBACK}:{SERVICE_PORT}"})
    for node in nodes:
        node.request(f"{node.ingress}/Parcel/ship", "a lamp")


@contextmanager
def running_service(host: Host) -> Iterator[Daemon]:
    with host.started("service", ["env", f"BIND_IP={LOOPBACK}", f"PORT={SERVICE_PORT}", *host.programs["SERVICE"]]) as daemon:
        yield daemon


def backup_folder(host: Host) -> str:
    return f"{host.folder}/backup"


@contextmanager
def continuous_backup(host: Host) -> Iterator[list[str]]:
    """Yields the flags of an encrypted continuous backup, for nodes on `host`. Removes the backup afterwards."""
    host.run(f"umask 077 && echo {secrets.token_hex(32)} > backup.key")
    try:
        yield [f"--snapshot.to={backup_folder(host)}", f"--snapshot.key={host.folder}/backup.key", f"--snapshot.window={BACKUP_WINDOW}"]
    finally:
        host.run(f"rm -rf {shlex.quote(backup_folder(host))}")


def check_backup(nodes: list[ClusterNode]) -> None:
    """A backup that fails costs little, and no call reveals it."""
    metrics = "\n".join(node.request(f"{node.admin}/metrics") for node in nodes)
    if not any(gauges(metrics, "abide_backup_uploaded_bytes_total")):
        raise ComparisonError("the nodes have uploaded no log")
    for name in ("abide_backup_gaps_total", "abide_snapshot_failures_total"):
        if any(gauges(metrics, name)):
            raise ComparisonError(f"the backup is incomplete: {name} is above 0")


@dataclass(frozen=True)
class Server:
    name: str
    command: Callable[[ClusterNode, list[ClusterNode]], list[str]]
    settle: Callable[[list[ClusterNode]], None]
    # A native program has its own handlers.
    has_service: bool = True
    # Only for Abide, and only if all nodes share a host.
    has_backup: bool = False

    @property
    def file_name(self) -> str:
        return re.sub(r"\W+", "-", self.name.lower())

    @contextmanager
    def cluster(self, nodes: list[ClusterNode], prefix: Sequence[str] = ()) -> Iterator[list[Daemon]]:
        """Yields the server's processes once every node serves. Each node runs under the command `prefix`."""
        with ExitStack() as stack:
            services = []
            for host in {node.host for node in nodes if self.has_service}:
                services.append(stack.enter_context(running_service(host)))
            flags = stack.enter_context(continuous_backup(nodes[0].host)) if self.has_backup else []
            servers = []
            for node in nodes:
                stack.callback(node.host.run, f"rm -rf {shlex.quote(node.data)}")
                started = node.host.started(f"{self.file_name}-{node.number + 1}", [*prefix, *self.command(node, nodes), *flags])
                servers.append(stack.enter_context(started))
            # A program whose port is taken ends at once. The load must not reach the port's owner.
            time.sleep(2)
            for daemon in services + servers:
                daemon.peak_mib()
            if self.has_service:
                register_service(nodes)
            self.settle(nodes)
            yield servers
            if self.has_backup:
                check_backup(nodes)


def native(name: str, program: str) -> Server:
    """Returns the server whose command is in the variable `program`."""
    return Server(name, lambda node, nodes: abide_command(node, nodes, program), settle_abide, has_service=False)


def restate(partitions: int) -> Server:
    return Server(f"Restate with {partitions} partitions", partial(restate_command, partitions=partitions), settle_restate)


def add_partitions_argument(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--partitions",
        type=positive,
        nargs="+",
        default=RESTATE_PARTITIONS,
        metavar="N",
        help="Restate runs with each of these numbers, and its best result counts (default: 4 8 24)",
    )


ABIDE = Server("Abide", abide_command, settle_abide)
ABIDE_WITH_BACKUP = Server("Abide with backups", abide_command, settle_abide, has_backup=True)
