"""Draws curves over time."""

from dataclasses import dataclass
from pathlib import Path

LINE_STYLES = ("solid", "dashed", "dotted")
SECONDS_AXIS_MAX = 180


@dataclass(frozen=True)
class Curve:
    name: str
    seconds: list[float]
    values: list[float]


def draw(path: Path, title: str, panels: dict[str, list[Curve]]) -> None:
    """Writes an SVG file with the `panels` below each other. Each key labels an axis."""
    # The lints and the check of arguments run without Matplotlib.
    from matplotlib import figure, rcParams  # type: ignore[import-not-found, unused-ignore]

    # Text stays text, and equal figures give equal files.
    rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "abide"})
    end = max(curve.seconds[-1] for curves in panels.values() for curve in curves)
    unit, unit_seconds = ("seconds", 1) if end <= SECONDS_AXIS_MAX else ("minutes", 60)
    page = figure.Figure(figsize=(8, 0.6 + 2 * len(panels)), layout="constrained")
    page.suptitle(title)
    rows = page.subplots(len(panels), sharex=True)
    for axes, (label, curves) in zip(rows, panels.items(), strict=True):
        for curve, style in zip(curves, LINE_STYLES, strict=False):
            times = [second / unit_seconds for second in curve.seconds]
            marker = "o" if len(times) == 1 else ""
            axes.plot(times, curve.values, label=curve.name, linestyle=style, marker=marker, clip_on=False)
        top = 1.1 * max(max(curve.values) for curve in curves)
        axes.set(ylabel=label, xlim=(0, end / unit_seconds), ylim=(0, top or 1))
        axes.spines[["top", "right"]].set_visible(False)
        axes.grid(alpha=0.3)
        axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    rows[-1].set_xlabel(unit)
    page.savefig(path, metadata={"Date": None, "Title": title})
