"""Limits the memory of each node, including the pages of its files that the kernel caches."""

import os
import random
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event

from hosts import ComparisonError, Daemon, Host
from servers import ClusterNode
from windows import MIB

EVICTION_PAUSE_SECONDS = 0.5


@dataclass(frozen=True)
class MemoryCap:
    mib: int
    # Evicts files from the page cache instead of using a cgroup.
    is_emulated: bool

    def __str__(self) -> str:
        return f"{'an emulated' if self.is_emulated else 'a'} cap of {self.mib:,} MiB"

    def prefix(self) -> list[str]:
        """Returns the command that a node runs under."""
        if self.is_emulated:
            return []
        manager = "--system" if os.geteuid() == 0 else "--user"
        return ["systemd-run", manager, "--scope", "--quiet", f"-pMemoryMax={self.mib}M", "-pMemorySwapMax=0"]

    def check(self, host: Host) -> None:
        """Raises an error unless the cap works. systemd ignores it if the user lacks the memory controller."""
        if self.is_emulated:
            host.run("command -v fincore")
            return
        read_limit = 'cat "/sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)/memory.max"'
        limit = host.run(f"{' '.join(self.prefix())} sh -c '{read_limit}' 2>&1 || true")
        if limit != str(self.mib * MIB):
            raise ComparisonError(f"systemd cannot cap memory here; pass --emulate-cap or omit `large`:\n{limit}")

    @contextmanager
    def enforced(self, nodes: list[ClusterNode], daemons: list[Daemon]) -> Iterator[None]:
        stop = Event()

        def emulate() -> None:
            while self.is_emulated and not stop.wait(EVICTION_PAUSE_SECONDS):
                for node, daemon in zip(nodes, daemons, strict=True):
                    self.evict(node, daemon)

        with ThreadPoolExecutor() as pool:
            emulation = pool.submit(emulate)
            try:
                yield
            finally:
                stop.set()
            emulation.result()

    def evict(self, node: ClusterNode, daemon: Daemon) -> None:
        """Drops random files from the page cache until the node and its cached pages fit."""
        resident = re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{daemon.pid}/status").read_text())
        free_bytes = self.mib * MIB - (int(resident[1]) * 1024 if resident else 0)
        if free_bytes < 0:
            raise ComparisonError(f"{daemon.name} has exceeded {self}")
        command = ["find", ".", "-type", "f", "-exec", "fincore", "-bn", "-oRES,FILE", "{}", "+"]
        # The command fails if the node removes a file meanwhile.
        files = subprocess.run(command, cwd=node.data, capture_output=True, text=True, check=False).stdout.splitlines()
        random.shuffle(files)
        for cached_bytes, name in map(str.split, files):
            if int(cached_bytes) <= free_bytes:
                free_bytes -= int(cached_bytes)
                continue
            with suppress(FileNotFoundError), Path(node.data, name).open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
