"""Gives each run its own folder, so that it cannot replace the results of another."""

import sys
import time
from pathlib import Path


def create_folder(parent: Path) -> Path:
    """Creates a folder in `parent` whose name is the time in UTC, and prints its path."""
    parent.mkdir(parents=True, exist_ok=True)
    while True:
        folder = parent / time.strftime("%Y-%m-%d-%H%M%S", time.gmtime())
        try:
            folder.mkdir()
        except FileExistsError:
            time.sleep(1)
            continue
        print(f"The results go to {folder}", file=sys.stderr)
        return folder
