"""Decides whether a curve has stopped rising."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from statistics import mean, median, quantiles

WINDOWS_MIN = 12


def high_level(values: Sequence[float]) -> float:
    """Returns the 90th percentile. It follows the tops of a sawtooth, and ignores a short peak."""
    return quantiles(values, n=10, method="inclusive")[-1]


@dataclass(frozen=True)
class Verdict:
    middle: float
    last: float
    limit: float

    @property
    def is_plateau(self) -> bool:
        return self.last <= self.limit


@dataclass(frozen=True)
class Tolerance:
    level: Callable[[Sequence[float]], float]
    share: float
    # A rise by this amount is allowed even if it exceeds `share`.
    amount: float = 0

    def judge(self, values: Sequence[float]) -> Verdict:
        """Compares the last third with the middle third. Caches and logs may fill during the first."""
        if len(values) < WINDOWS_MIN:
            raise ValueError(f"a verdict needs at least {WINDOWS_MIN} windows")
        third = len(values) // 3
        middle = self.level(values[-2 * third : -third])
        return Verdict(middle, self.level(values[-third:]), middle + max(middle * self.share, self.amount))


MEMORY = Tolerance(high_level, share=0.05)
# The journals of the two stores fill and empty at different periods, so the tops of their sum vary.
FOLDER = Tolerance(mean, share=0.1)
OPEN_FILES = Tolerance(mean, share=0.05, amount=5)
P99 = Tolerance(median, share=0.25, amount=1)
# The median misses a collapse in the last sixth of a run.
P99_TOPS = Tolerance(high_level, share=1, amount=10)
