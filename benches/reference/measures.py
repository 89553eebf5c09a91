"""Turns runs of the same load into a table and a plot."""

from pathlib import Path

from plots import Curve, draw
from windows import Run, Window, per_call, rate

MINUTE = 60


def last_windows(run: Run) -> list[Window]:
    """Returns the last minute, or the second half of a run of less than two."""
    return run.windows[-max(1, min(MINUTE // run.load.window, len(run.windows) // 2)) :]


def last_rate(run: Run) -> float:
    return rate(last_windows(run))


def measures(run: Run) -> dict[str, float]:
    last = last_windows(run)
    span = f"{len(last) * run.load.window} s"
    return {
        f"calls a second, first {span}": rate(run.windows[: len(last)]),
        f"calls a second, last {span}": rate(last),
        "p50, ms": run.total.p50_ms,
        "p99, ms": run.total.p99_ms,
        "p99.9, ms": run.total.p999_ms,
        "failed or unsent calls": run.total.errors,
        "CPU per call, µs": per_call(run.windows, "cpu_us"),
        "bytes to disk per call": per_call(run.windows, "disk_bytes"),
        f"bytes to disk per call, last {span}": per_call(last, "disk_bytes"),
        "bytes passed to `write` per call": per_call(run.windows, "write_call_bytes"),
        "folders at the end, MiB": sum(node.folder_mib for node in last[-1].after),
        "peak memory of a node, MiB": max(node.peak_mib for node in last[-1].after),
    }


def table(runs: dict[str, Run], further_rows: dict[str, list[float]]) -> str:
    """Returns Markdown with a column per run. With two runs, the last column divides the second by the first."""
    columns = [measures(run) for run in runs.values()]
    rows = {name: [column[name] for column in columns] for name in columns[0]} | further_rows
    head = ["measure", *runs, *(["ratio"] if len(runs) > 1 else [])]
    lines = [head, ["---"] * len(head)]
    for name, values in rows.items():
        digits = 1 if name.endswith(", ms") else 0
        ratios = [f"{value / values[0]:.2f}" if values[0] else "" for value in values[1:]]
        lines.append([name, *(f"{value:,.{digits}f}" for value in values), *ratios])
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


def plot(path: Path, title: str, runs: dict[str, Run]) -> None:
    rates, latencies = [], []
    for name, run in runs.items():
        seconds = [window.period.end for window in run.windows]
        rates.append(Curve(name, seconds, [rate([window]) for window in run.windows]))
        latencies.append(Curve(name, seconds, [window.period.p99_ms for window in run.windows]))
    draw(path, title, {"calls a second": rates, "p99, ms": latencies})
