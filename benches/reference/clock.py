"""Advances a node's time of day with its calls, so that minutes at the top rate stand for hours at a lower one."""

import argparse
import glob
import math
import time
from pathlib import Path

FAKETIME_LIBRARIES = "/usr/lib/*/faketime/libfaketimeMT.so.1"


def require_faketime(parser: argparse.ArgumentParser) -> None:
    if not glob.glob(FAKETIME_LIBRARIES):
        parser.error(f"{FAKETIME_LIBRARIES} is missing: install the package faketime")


def faketime_prefix(*variables: str) -> list[str]:
    """Returns a command that changes only the time of day. Timeouts use the monotonic clock, so they keep their length."""
    return ["env", f"LD_PRELOAD={glob.glob(FAKETIME_LIBRARIES)[0]}", "FAKETIME_DONT_FAKE_MONOTONIC=1", *variables]


class PacedClock:
    """Shows a second for every `pace` calls. It never runs slower than the real clock, so it gets ahead in a pause."""

    def __init__(self, file: Path, pace: int) -> None:
        self.file = file
        self.pace = pace
        self.offset = 0.0
        # The clock's reading at the first call.
        self.origin = 0.0
        self.restart(time.time())

    def prefix(self) -> list[str]:
        """Returns the command that the node runs under. It sees each step within a second."""
        return faketime_prefix(f"FAKETIME_TIMESTAMP_FILE={self.file}", "FAKETIME_CACHE_DURATION=0")

    def now(self) -> float:
        return time.time() + self.offset

    def restart(self, reading: float) -> None:
        """Sets the clock, and counts the calls from 0 again. It may step back, so the node must not be running."""
        self.origin = reading
        self.set_offset(reading - time.time())

    def seconds_behind(self, calls: int) -> float:
        return self.origin + calls / self.pace - self.now()

    def follow(self, calls: int, seconds_max: float = math.inf) -> None:
        step = min(self.seconds_behind(calls), seconds_max)
        if step > 0:
            self.set_offset(self.offset + step)

    def set_offset(self, offset: float) -> None:
        self.offset = offset
        # The node must never read a half-written file.
        draft = self.file.with_suffix(".new")
        draft.write_text(f"{offset:+.3f}\n")
        draft.replace(self.file)
