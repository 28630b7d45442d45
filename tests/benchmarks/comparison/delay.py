"""Delays the packets between members, where ``tc netem`` may be unavailable.

The members route their packets for each other through this process's network namespace, which
forwards them to a TUN device. A thread reads each packet there, and writes it back when it is due.
The stores need no configuration for this, and the clients' packets stay on the bridge. A TCP relay
would not do: it accepts connections and acknowledges data without delay.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import select
import socket
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import permutations
from pathlib import Path
from statistics import median

from tests.support.kubernetes.network import BRIDGE, NAMESPACES, NODE_ADDRESS

_TUNSETIFF, _TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
_CLOSED_PORT = 9
_PROBE_SECONDS = 0.2


class Delay:
    """The delaying link of a private ``Network``. It lasts until the process exits."""

    def __init__(self, round_trip_ms: float = 0) -> None:
        self.round_trip_ms = round_trip_ms
        self._tunnel = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self._tunnel, _TUNSETIFF, struct.pack("16sH22x", b"wan", _TUN_WITHOUT_HEADER))
        Path("/proc/sys/net/ipv4/conf/wan/rp_filter").write_text("2")
        _ip("link set wan up")
        _ip("address add 10.245.0.1/32 dev wan")
        _ip("route add default dev wan table 9")
        _ip(f"rule add iif {BRIDGE} table 9")
        threading.Thread(target=self._forward, daemon=True).start()

    def add(self, hosts: Mapping[str, str]) -> None:
        """Delay the packets between these addresses, which are given by their namespaces."""
        for namespace, other in permutations(hosts, 2):
            _ip(f"-n {namespace} route add {hosts[other]} via {NODE_ADDRESS}")

    def calibrate(self, host: str, namespace: str) -> None:
        """Shorten the delay by what forwarding and timers add on this path, about 0.3 ms."""
        self.round_trip_ms -= measure_round_trip_ms(host, namespace) - self.round_trip_ms

    def _forward(self) -> None:
        _prioritize_thread()
        packets: deque[tuple[float, bytes]] = deque()
        while True:
            timeout = max(0, packets[0][0] - time.monotonic()) if packets else None
            # poll and epoll would round the timeout up to milliseconds.
            if select.select([self._tunnel], [], [], timeout)[0]:
                due = time.monotonic() + self.round_trip_ms / 2000
                packets.append((due, os.read(self._tunnel, 1 << 16)))
            while packets and packets[0][0] <= time.monotonic():
                os.write(self._tunnel, packets.popleft()[1])


def measure_round_trip_ms(host: str, namespace: str | None = None) -> float:
    """Return the median time until a host rejects a connection from a namespace, or from here."""

    def probe() -> float:
        _prioritize_thread()
        if namespace:
            with (NAMESPACES / namespace).open() as file:
                if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0):
                    raise OSError(ctypes.get_errno(), f"cannot enter the namespace {namespace}")
        times: list[float] = []
        while sum(times) < _PROBE_SECONDS and len(times) < 100:
            with socket.socket() as connection:
                began = time.monotonic()
                with suppress(ConnectionRefusedError):
                    connection.connect((host, _CLOSED_PORT))
                times.append(time.monotonic() - began)
        return 1000 * median(times)

    with ThreadPoolExecutor(1) as pool:  # Only this thread changes its namespace.
        return pool.submit(probe).result()


def _prioritize_thread() -> None:
    """Let this thread preempt the members if possible, so that their load adds no delay."""
    with suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))


def _ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)
