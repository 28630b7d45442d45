"""Manages the lock client processes. Each has its own address, so it can be isolated.

:mod:`.lock_holder` is their program, and :mod:`tests.soak.checks.fencing` checks the results.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from tests.soak.checks.fencing import check_locks, check_progress
from tests.soak.workloads.fenced_resource import Resource
from tests.support.waiting import eventually

if TYPE_CHECKING:
    import signal
    from collections.abc import Sequence
    from pathlib import Path

    from tests.soak.workloads.fenced_resource import ResourceWrite
    from tests.support.cluster.processes import NodeProcess

HOLDERS = 4
LOCKS = ("lock1", "lock2")
PROGRAM = ("-m", "tests.soak.workloads.lock_holder")
TIMEOUT_SECONDS = 120.0  # after healing, every waiter must acquire its lock within this time


class Holder:
    """One lock client process. Each restart is a new client."""

    def __init__(self, name: str, host: str, directory: Path, resource: Resource) -> None:
        self.name = name
        self.host = host
        self.arguments: Sequence[str] = ()  # the endpoints and the lock names
        self._directory = directory
        self._resource = resource
        self._start_count = 0
        self._process: subprocess.Popen[bytes] | None = None
        self._server_thread = threading.Thread()

    def __str__(self) -> str:
        return self.name

    @property
    def instance_name(self) -> str:
        """The client's name, including its start count."""
        return f"{self.name}.{self._start_count}"

    def start(self) -> None:
        """Start the process."""
        self._start_count += 1
        shim = self._directory / "own_address.so"
        with (self._directory / f"{self.name}.log").open("ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, *PROGRAM, self.instance_name, *self.arguments],
                env=os.environ | {"LD_PRELOAD": str(shim), "OWN_ADDRESS": self.host},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                # A separate session ignores Ctrl-C, and the SIGHUP that stopped processes get when
                # their shell exits.
                start_new_session=True,
            )
        self._server_thread = threading.Thread(
            target=self._serve, args=(self._process,), daemon=True
        )
        self._server_thread.start()

    def _serve(self, process: subprocess.Popen[bytes]) -> None:
        """Pass each line from the process to the resource, and send back the response."""
        assert process.stdin is not None
        assert process.stdout is not None
        for line in process.stdout:
            if line.endswith(b"\n"):  # otherwise the process was killed mid-line
                response = self._resource.handle(json.loads(line))
                with suppress(BrokenPipeError):
                    os.write(process.stdin.fileno(), f"{response}\n".encode())

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the running process."""
        assert self._process is not None
        assert self._process.poll() is None, f"{self.name} exited unexpectedly"
        self._process.send_signal(number)

    def has_exited(self) -> bool:
        """Return whether the process has exited cleanly. Fail if it exited with an error."""
        assert self._process is not None
        code = self._process.poll()
        assert not code, f"{self.name} exited with {code}; see its log"
        return code == 0

    def kill(self) -> None:
        """Kill the process if it is running, and process its remaining output."""
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            self._server_thread.join()
            with process:  # closes the pipes, and waits
                pass


class Holders:
    """All lock clients and their shared resource, across rounds."""

    def __init__(
        self, directory: Path, addresses: Sequence[str], nodes: Sequence[NodeProcess]
    ) -> None:
        self.resource = Resource()
        self._nodes = nodes
        self._reported: set[str] = set()
        self.all = [
            Holder(f"holder{number}", address, directory, self.resource)
            for number, address in enumerate(addresses, 1)
        ]

    @property
    def fenced_writes(self) -> list[ResourceWrite]:
        """The writes of clients that had unknowingly lost their lock."""
        return [write for write in self.resource.writes if not write.is_accepted]

    def current_holders(self) -> list[Holder]:
        """Return the clients that currently believe that they hold a lock."""
        now = time.monotonic()
        names = {
            acquisition.holder
            for acquisition in self.resource.all_acquisitions()
            if acquisition.ended > now
        }
        return [holder for holder in self.all if holder.instance_name in names]

    def start(self, prefix: str) -> None:
        """Start the clients on locks with this prefix."""
        endpoints = ",".join(f"{node.host}:{node.http_port}" for node in self._nodes)
        self.resource.is_closing = False
        for holder in self.all:
            holder.arguments = (endpoints, *(f"{prefix}{name}" for name in LOCKS))
            holder.start()

    def stop(self, since: float) -> None:
        """After healing, wait until each lock was acquired after ``since``, then stop all."""
        locks = self.all[0].arguments[1:]

        def have_changed_hands() -> bool:
            return not check_progress(self.resource.all_acquisitions(), locks, since)

        eventually("each lock changes hands", have_changed_hands, TIMEOUT_SECONDS)
        self.resource.is_closing = True
        for holder in self.all:
            eventually(f"{holder} has finished", holder.has_exited, TIMEOUT_SECONDS)

    def kill(self) -> None:
        """Kill all running clients."""
        for holder in self.all:
            holder.kill()

    def new_failures(self) -> list[str]:
        """Return the failures that no earlier round has reported."""
        failures = check_locks(self.resource.all_acquisitions(), self.resource.writes)
        new = [each for each in failures if each not in self._reported]
        self._reported.update(new)
        return new
