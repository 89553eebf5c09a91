"""Runs commands on this machine, or on another one over ssh."""

import argparse
import os
import re
import resource
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO

LOOPBACK = "127.0.0.1"
PROGRAMS = ("ABIDE", "SERVICE", "RESTATE")
# The default parent of local data. A temporary folder may be in memory.
TARGET = Path(__file__).resolve().parents[2] / "target"
# Linux reports CPU time in hundredths of a second.
TICK_US = 10_000


class ComparisonError(Exception):
    """The comparison cannot continue."""


def positive(text: str) -> int:
    if not re.fullmatch(r"\d+(_\d+)*", text) or int(text) < 1:
        raise argparse.ArgumentTypeError("must be a positive integer")
    return int(text)


def exit_if_only_checking() -> None:
    """Ends the run of arguments.sh, which comes before the programs and libraries are installed."""
    if status := os.environ.get("VALID_ARGUMENTS_STATUS"):
        sys.exit(int(status))


def hang_up(_number: int, _frame: object) -> None:
    # Both the shell and the kernel send the signal, and the second one must not end the cleanup.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    raise KeyboardInterrupt


def run_script(main: Callable[[], None]) -> None:
    """Runs `main` so that it cleans up after a signal, and prints its error without a traceback."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # A run under nohup continues without its terminal.
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, hang_up)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        main()
    except (ComparisonError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")


class Host:
    """A machine with a scratch folder and the programs of the comparison."""

    def __init__(self, name: str | None, programs: Iterable[str] = PROGRAMS) -> None:
        """`name` is `DESTINATION[=ADDRESS]`, or `None` for this machine. `programs` are variables with commands."""
        self.address = LOOPBACK
        self.shell = ["sh", "-c"]
        self.is_remote = name is not None
        self.folder = "."
        self.programs = {program: shlex.split(os.environ[program]) for program in programs}
        if name is not None:
            destination, _, address = name.partition("=")
            # The timeouts end the command when a host stops answering.
            options = ["-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=15"]
            self.shell = [*shlex.split(os.environ.get("SSH", "ssh")), *options, "--", destination]
            try:
                self.address = socket.gethostbyname(address or destination.rpartition("@")[2])
            except OSError as error:
                raise ComparisonError(f"{name}: {error}; write DESTINATION=ADDRESS") from error

    def command(self, script: str) -> list[str]:
        # The login shell of a remote user need not be a POSIX shell.
        return [*self.shell, shlex.join(["exec", "sh", "-c", f"cd {shlex.quote(self.folder)} || exit; {script}"])]

    def run(self, script: str, stdin: IO[bytes] | int = subprocess.DEVNULL) -> str:
        ended = subprocess.run(self.command(script), stdin=stdin, capture_output=True, text=True, check=False)
        if ended.returncode != 0:
            raise ComparisonError(f"{self.address}: `{script}` failed: {ended.stderr}{ended.stdout}")
        return ended.stdout.strip()

    @contextmanager
    def prepared(self, parent: str) -> Iterator[None]:
        """Creates the scratch folder in `parent` and installs the programs. Removes the folder afterwards."""
        parent = shlex.quote(parent)
        self.folder = self.run(f'mkdir -p {parent} && cd {parent} && mktemp -d "$PWD/reference-XXXXXX"')
        try:
            self.run("command -v curl")
            for name, words in self.programs.items():
                words[0] = self.install(name, words[0])
            yield
        finally:
            self.run(f"rm -rf {shlex.quote(self.folder)}")

    def install(self, name: str, program: str) -> str:
        """Returns the path of `program` on this host."""
        path = shutil.which(program)
        if path is None:
            raise ComparisonError(f"{name}: {program} is not a program")
        if not self.is_remote:
            return os.path.abspath(path)
        copy = f"./{name.lower()}"
        with open(path, "rb") as file:
            # Without the sync, the kernel would write the copy during the first load.
            self.run(f"cat > {copy} && chmod +x {copy} && sync {copy}", file)
        return copy

    @contextmanager
    def started(self, name: str, words: list[str]) -> Iterator[Daemon]:
        """Runs a program until its shell's input closes, which also happens if this process is killed."""
        script = (
            f'ulimit -n "$(ulimit -Hn)"; {shlex.join(words)} < /dev/null > {name}.log 2>&1 & '
            "echo $!; read -r line; kill -9 $! 2> /dev/null; wait"
        )
        # A new session keeps Ctrl-C from ending the shell before it has killed the program.
        with subprocess.Popen(
            self.command(script), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        ) as shell:
            pid = shell.stdout.readline() if shell.stdout else ""
            if not pid:
                raise ComparisonError(f"{self.address}: {name} did not start")
            yield Daemon(self, name, int(pid))


@dataclass(frozen=True)
class Daemon:
    host: Host
    name: str
    pid: int

    def peak_mib(self) -> int:
        """Returns the peak memory. Raises an error with the end of the log if the program has ended."""
        line = self.host.run(f"grep -s VmHWM /proc/{self.pid}/status || true")
        if not line:
            raise self.ending()
        return int(line.split()[1]) // 1024

    def cpu_us(self) -> int:
        """Returns the user and system time since the start. Raises an error like `peak_mib`."""
        stat = self.host.run(f"cat /proc/{self.pid}/stat || true")
        if not stat:
            raise self.ending()
        user_ticks, system_ticks = stat.rpartition(")")[2].split()[11:13]
        return (int(user_ticks) + int(system_ticks)) * TICK_US

    def ending(self) -> ComparisonError:
        log = self.host.run(f"tail -n 20 {self.name}.log")
        return ComparisonError(f"{self.host.address}: {self.name} has ended:\n{log}")


def total_cpu_us(daemons: list[Daemon]) -> int:
    return sum(daemon.cpu_us() for daemon in daemons)
