"""Reads one Kafka topic into one service, behind Restate's server and then behind Abide, and prints the rates.

The topic is filled first. The time runs from the creation of a subscription until every key has its full total.
The broker, the service and the nodes all run on this machine.
"""

import argparse
import http.client
import json
import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from hosts import (
    LOOPBACK,
    TARGET,
    ComparisonError,
    Host,
    exit_if_only_checking,
    run_script,
    total_cpu_us,
)
from servers import (
    ABIDE,
    READY_SECONDS_MAX,
    SERVICE_PORT,
    ClusterNode,
    Server,
    add_partitions_argument,
    restate,
)

LIBRARIES = Path(__file__).resolve().parents[2] / "tests/e2e/services/kafka/target/dependency"
BROKER = f"{LOOPBACK}:{SERVICE_PORT + 1}"
CONTROLLER = f"{LOOPBACK}:{SERVICE_PORT + 2}"
TOPIC = "amounts"
READ_SECONDS_MAX = 1800
# Both handlers add their argument to a total, and return it.
SINKS = {"Points/add": "a turn in Abide", "Cashback/spend": "a flow in both"}
BROKER_SETTINGS = f"""
process.roles=broker,controller
node.id=1
log.dirs=kafka-data
controller.quorum.voters=1@{CONTROLLER}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{BROKER},CONTROLLER://{CONTROLLER}
num.partitions=8
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
"""


@dataclass(frozen=True)
class Reading:
    records_per_second: float
    # The CPU time of all nodes per record.
    cpu_us: float


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="reference.sh kafka", description=__doc__)
    parser.add_argument("--records", type=int, default=102_400, help="a multiple of --keys (default: 102400)")
    parser.add_argument("--keys", type=int, default=256, help="number of objects (default: 256)")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="cluster size (default: 1)")
    parser.add_argument("--scratch", default=str(TARGET), help="parent of the data (default: `target`)")
    add_partitions_argument(parser)
    arguments = parser.parse_args()
    if arguments.keys < 1 or arguments.records < 1 or arguments.records % arguments.keys != 0:
        parser.error("--records must be a positive multiple of --keys")
    return arguments


@contextmanager
def broker(host: Host) -> Iterator[None]:
    Path(host.folder, "kafka.properties").write_text(BROKER_SETTINGS)
    java = ["java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "--class-path", f"{LIBRARIES}/*"]
    storage = ["format", "--config", "kafka.properties", "--cluster-id", "a2Fma2Etb2YtdGhlLXRlcw"]
    host.run(shlex.join([*java, "kafka.tools.StorageTool", *storage]))
    with host.started("kafka", [*java, "kafka.Kafka", "kafka.properties"]):
        yield


def fill(records: int, keys: int) -> None:
    settings = {"bootstrap.servers": BROKER, "queue.buffering.max.messages": records, "log_level": 0}
    # The lints and the check of arguments run without this library.
    from confluent_kafka import Producer  # type: ignore[import-not-found, unused-ignore]

    producer = Producer({**settings, "enable.idempotence": True})
    for number in range(records):
        producer.produce(TOPIC, key=f"k{number % keys}", value="1")
    if producer.flush(READY_SECONDS_MAX) > 0:
        raise ComparisonError("Kafka has not taken all records")


def await_totals(node: ClusterNode, sink: str, keys: int, expected: int) -> None:
    service, handler = sink.split("/")
    deadline = time.monotonic() + READ_SECONDS_MAX
    with closing(http.client.HTTPConnection(node.ingress, timeout=READ_SECONDS_MAX)) as connection:
        for key in range(keys):
            while True:
                connection.request("POST", f"/{service}/k{key}/{handler}", "0", {"content-type": "application/json"})
                total = json.load(connection.getresponse())
                if total == expected:
                    break
                if not isinstance(total, int) or total > expected or time.monotonic() > deadline:
                    raise ComparisonError(f"{sink} of k{key} has {total} instead of {expected}")
                time.sleep(0.05)


def measure(server: Server, nodes: list[ClusterNode], records: int, keys: int) -> dict[str, Reading]:
    """Returns the figures of each sink."""
    first = nodes[0]
    readings = {}
    for sink in SINKS:
        with server.cluster(nodes) as daemons:
            first.request(f"{first.admin}/kafka-clusters", {"name": "main", "properties": {"bootstrap.servers": BROKER}})
            options = {"auto.offset.reset": "earliest"}
            subscription = {"source": f"kafka://main/{TOPIC}", "sink": f"service://{sink}", "options": options}
            before_us = total_cpu_us(daemons)
            begun = time.monotonic()
            first.request(f"{first.admin}/subscriptions", subscription)
            await_totals(first, sink, keys, records // keys)
            rate = records / (time.monotonic() - begun)
            readings[sink] = Reading(rate, (total_cpu_us(daemons) - before_us) / records)
        print(f"{server.name}, {sink}: {rate:,.0f} records/s", file=sys.stderr)
    return readings


def main() -> None:
    arguments = parse_arguments()
    exit_if_only_checking()
    host = Host(None)
    with host.prepared(arguments.scratch), broker(host):
        fill(arguments.records, arguments.keys)
        nodes = [ClusterNode(host, number) for number in range(arguments.nodes)]
        by_partitions = {count: measure(restate(count), nodes, arguments.records, arguments.keys) for count in arguments.partitions}
        abide = measure(ABIDE, nodes, arguments.records, arguments.keys)
    print(f"\n{arguments.records:,} records for {arguments.keys:,} keys, cluster of {arguments.nodes}\n")
    print("| handler | Restate's best partitions | Restate /s | Abide /s | ratio | Restate CPU µs | Abide CPU µs |")
    print("|---" * 7 + "|")
    for sink, form in SINKS.items():
        _, best = max((readings[sink].records_per_second, count) for count, readings in by_partitions.items())
        theirs, ours = by_partitions[best][sink], abide[sink]
        rates = f"{theirs.records_per_second:,.0f} | {ours.records_per_second:,.0f}"
        ratio = ours.records_per_second / theirs.records_per_second
        print(f"| `{sink}`, {form} | {best} | {rates} | {ratio:.1f} | {theirs.cpu_us:,.0f} | {ours.cpu_us:,.0f} |")


if __name__ == "__main__":
    run_script(main)
