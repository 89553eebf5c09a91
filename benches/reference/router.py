"""Forwards IPv4 packets between new TUN devices after a fixed delay. It replaces netem, which some kernels lack.

usage: router.py DELAY_US ADDRESS...

Packets for the first address leave through `tun0`, and so on. The router prints a line once the devices exist.
"""

import fcntl
import os
import select
import socket
import struct
import sys
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
PACKET_BYTES_MAX = 65_535
DESTINATION_BYTES = slice(16, 20)


class Packet(NamedTuple):
    due: float
    device: int
    content: bytes


def create_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return device


def forward(devices: dict[bytes, int], delay: float) -> None:
    queue: deque[Packet] = deque()
    while True:
        # Unlike `poll`, `select` has timeouts below a millisecond.
        timeout = max(0.0, queue[0].due - time.monotonic()) if queue else None
        readable, _, _ = select.select(devices.values(), [], [], timeout)
        for source in readable:
            content = os.read(source, PACKET_BYTES_MAX)
            if (device := devices.get(content[DESTINATION_BYTES])) is not None:
                queue.append(Packet(time.monotonic() + delay, device, content))
        while queue and queue[0].due <= time.monotonic():
            packet = queue.popleft()
            os.write(packet.device, packet.content)


def main() -> None:
    delay_us, *addresses = sys.argv[1:]
    devices = {socket.inet_aton(address): create_device(f"tun{number}") for number, address in enumerate(addresses)}
    # By default, the kernel may add 50 µs to each timeout.
    with suppress(OSError):
        Path("/proc/self/timerslack_ns").write_text("1")
    print("ready", flush=True)
    forward(devices, int(delay_us) / 1e6)


if __name__ == "__main__":
    main()
