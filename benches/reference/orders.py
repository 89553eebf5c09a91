"""Changes orders of 4 KB with 64 callers and idempotency keys, and writes tables and plots.

`reference.sh orders` compares Abide with Restate's best number of partitions. `orders.sh` runs native handlers, and
compares them with the program in the variable BASELINE if that is set.

Each load gets a new cluster. `orders.sh bursts` measures the cost of
retained results, and has its own --help. benches/README.md lists the variables that name existing builds.

loads:
  closed  each caller calls again after its response
  open    a fixed rate: 80 % of Restate's in `closed`, or half of the native program's
  backup  service: Abide with an encrypted continuous backup, beside Restate's `closed`
  flow    native: three steps that change an integer beside 200 KB
  large   native: like `closed`, with ten times the orders and a memory cap
"""

import argparse
import os
import sys
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path

import results
from hosts import (
    PROGRAMS,
    TARGET,
    ComparisonError,
    Host,
    exit_if_only_checking,
    positive,
    run_script,
)
from measures import MINUTE, last_rate, plot, table
from memory_cap import MemoryCap
from servers import (
    ABIDE,
    ABIDE_WITH_BACKUP,
    ClusterNode,
    Server,
    add_partitions_argument,
    native,
    restate,
)
from windows import Load, Run

LARGE_FACTOR = 10
FLOW_ORDERS = 100
FLOW_LINES = 1_000


@dataclass(frozen=True)
class Contest:
    command: str
    programs: list[str]
    servers: list[Server]
    loads: list[str]
    # The open loop runs at this share of the closed loop of Restate, or else of the last server.
    open_share: float
    # Restate runs before the other servers.
    has_restate: bool


def contest_of(kind: str) -> Contest:
    if kind == "service":
        return Contest("reference.sh orders", list(PROGRAMS), [ABIDE], ["closed", "open", "backup"], 0.8, has_restate=True)
    names = ({"BASELINE": "baseline"} if os.environ.get("BASELINE") else {}) | {"SHOP": "Abide"}
    servers = [native(name, program) for program, name in names.items()]
    return Contest("orders.sh", list(names), servers, ["closed", "open", "flow", "large"], 0.5, has_restate=False)


def parse_arguments(contest: Contest, words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog=contest.command, description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--loads", nargs="+", choices=contest.loads, default=contest.loads, help="default: all")
    parser.add_argument("--nodes", type=int, choices=(1, 3), help="measure only this cluster size")
    parser.add_argument("--seconds", type=positive, default=600, help="length of each load (default: 600)")
    parser.add_argument("--window", type=positive, default=10, help="seconds per sample (default: 10)")
    parser.add_argument("--orders", type=positive, default=200_000, help="number of orders (default: 200000)")
    parser.add_argument("--no-fill", action="store_true", help="create each order at its first call, during the load")
    parser.add_argument("--rate", type=positive, help="calls per second of `open`")
    parser.add_argument("--scratch", default=str(TARGET), help="parent of the data (default: target)")
    parser.add_argument("--out", type=Path, default=TARGET / "orders", help="parent of the results (default: target/orders)")
    if "large" in contest.loads:
        parser.add_argument("--cap-mib", type=positive, default=1_024, help="per node in `large` (default: 1024)")
        parser.add_argument("--emulate-cap", action="store_true", help="evict cached files instead of using systemd")
    if contest.has_restate:
        add_partitions_argument(parser)
    arguments = parser.parse_args(words)
    if arguments.seconds % arguments.window or MINUTE % arguments.window:
        parser.error(f"--window ({arguments.window}) must divide both --seconds ({arguments.seconds}) and {MINUTE}")
    if "open" in arguments.loads and "closed" not in arguments.loads and arguments.rate is None:
        parser.error("`open` needs `closed` or --rate")
    if "backup" in arguments.loads and "closed" not in arguments.loads:
        parser.error("`backup` needs `closed`")
    if arguments.rate and "open" not in arguments.loads:
        parser.error("--rate needs the load `open`")
    return arguments


def merit(run: Run) -> tuple[bool, float]:
    """Prefers a run without errors, and then the highest last rate. An open loop has a fixed rate, so its p99 decides."""
    return run.total.errors == 0, last_rate(run) if run.load.rate is None else -run.total.p99_ms


@dataclass
class Series:
    """The loads of one cluster size."""

    contest: Contest
    arguments: argparse.Namespace
    nodes: list[ClusterNode]
    # The runs of each load, by server.
    runs: dict[str, dict[str, Run]] = field(default_factory=dict)
    # The setting that has won an earlier load.
    best_restate: Server | None = None

    def load(self, name: str) -> Load:
        given = self.arguments
        closed = Load(given.orders, given.seconds, given.window, fills=not given.no_fill)
        if name == "open":
            pacemaker = self.best_restate or self.contest.servers[-1]
            rate = given.rate or self.contest.open_share * last_rate(self.runs["closed"][pacemaker.name])
            return replace(closed, rate=max(1, round(rate)))
        if name == "flow":
            return Load(FLOW_ORDERS, given.seconds, given.window, "ship", FLOW_LINES)
        return replace(closed, orders=LARGE_FACTOR * given.orders) if name == "large" else closed

    def apply(self, server: Server, load: Load, cap: MemoryCap | None, stem: Path) -> Run:
        print(f"{server.name}: {load}, cluster of {len(self.nodes)}", file=sys.stderr)
        run = Run(load)
        with (
            server.cluster(self.nodes, cap.prefix() if cap else []) as daemons,
            cap.enforced(self.nodes, daemons) if cap else nullcontext(),
        ):
            run.apply(self.nodes, daemons, Path(f"{stem}-{server.file_name}.jsonl"))
        return run

    def apply_to_restate(self, load: Load, stem: Path) -> dict[str, Run]:
        """Returns the run of the best setting. Only the first load tries all of them."""
        candidates = [self.best_restate] if self.best_restate else map(restate, self.arguments.partitions)
        runs = {server: self.apply(server, load, None, stem) for server in candidates}
        best = self.best_restate = max(runs, key=lambda server: merit(runs[server]))
        return {best.name: runs[best]}

    def measure(self, name: str, cap: MemoryCap | None, stem: Path) -> str:
        """Applies a load to each server. Writes files whose names begin with `stem`, and returns a table."""
        load = self.load(name)
        title = f"{load}, cluster of {len(self.nodes)}" + (f", {cap}" if cap else "")
        if name == "flow":
            title = f"Flows on {title}"
        runs = self.runs[name] = {}
        if name == "backup" and self.best_restate:
            runs[self.best_restate.name] = self.runs["closed"][self.best_restate.name]
        elif self.contest.has_restate:
            runs |= self.apply_to_restate(load, stem)
        for server in [ABIDE_WITH_BACKUP] if name == "backup" else self.contest.servers:
            runs[server.name] = self.apply(server, load, cap, stem)
        plot(stem.with_suffix(".svg"), title, runs)
        further_rows = {}
        if name == "large" and (closed := self.runs.get("closed")):
            percentages = [100 * last_rate(runs[server]) / max(1, last_rate(closed[server])) for server in runs]
            further_rows[f"last rate, % of that with {self.arguments.orders:,} orders"] = percentages
        return f"### {title}\n\n{table(runs, further_rows)}"


def main() -> None:
    kind, *words = sys.argv[1:]
    contest = contest_of(kind)
    arguments = parse_arguments(contest, words)
    exit_if_only_checking()
    host = Host(None, contest.programs)
    caps = {"large": MemoryCap(arguments.cap_mib, arguments.emulate_cap)} if "large" in arguments.loads else {}
    for cap in caps.values():
        cap.check(host)
    sizes = [arguments.nodes] if arguments.nodes else [1, 3]
    faults = []
    with host.prepared(arguments.scratch):
        out = results.create_folder(arguments.out)
        for size in sizes:
            series = Series(contest, arguments, [ClusterNode(host, number) for number in range(size)])
            for name in sorted(set(arguments.loads), key=contest.loads.index):
                stem = out / f"{kind}-{name}-{size}"
                text = series.measure(name, caps.get(name), stem)
                stem.with_suffix(".md").write_text(text)
                print(text, flush=True)
                faults += [f"{stem.name}: {server}" for server, run in series.runs[name].items() if run.total.errors]
    print(f"Tables, plots and samples are in {out}", flush=True)
    if faults:
        raise ComparisonError("calls failed, or the server could not keep the rate, in:\n" + "\n".join(faults))


if __name__ == "__main__":
    run_script(main)
