"""Manages the lock client processes. Each has its own address, so it can be isolated.

:mod:`tests.soak.holder` is their program, and :mod:`tests.soak.fencing` checks the results.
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

from tests.cluster.processes import eventually
from tests.soak.fencing import idle, wrong_turns
from tests.soak.resource import Resource

if TYPE_CHECKING:
    import signal
    from collections.abc import Sequence
    from pathlib import Path

    from tests.cluster.processes import NodeProcess
    from tests.soak.resource import Use

HOLDERS = 4
LOCKS = ("lock1", "lock2")
PROGRAM = ("-m", "tests.soak.holder")
PATIENCE_SECONDS = 120.0  # after healing, every waiter must acquire its lock within this time


class Holder:
    """One lock client process. Each restart is a new client."""

    def __init__(self, name: str, host: str, directory: Path, resource: Resource) -> None:
        self.name = name
        self.host = host
        self.arguments: Sequence[str] = ()  # the endpoints and the lock names
        self._directory = directory
        self._resource = resource
        self._lives = 0
        self._process: subprocess.Popen[bytes] | None = None
        self._serving = threading.Thread()

    def __str__(self) -> str:
        return self.name

    @property
    def life(self) -> str:
        """The client's name, including its start count."""
        return f"{self.name}.{self._lives}"

    def start(self) -> None:
        """Start the process."""
        self._lives += 1
        shim = self._directory / "own_address.so"
        with (self._directory / f"{self.name}.log").open("ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, *PROGRAM, self.life, *self.arguments],
                env=os.environ | {"LD_PRELOAD": str(shim), "OWN_ADDRESS": self.host},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                # A separate session ignores Ctrl-C, and the SIGHUP that stopped processes get when
                # their shell exits.
                start_new_session=True,
            )
        self._serving = threading.Thread(target=self._serve, args=(self._process,), daemon=True)
        self._serving.start()

    def _serve(self, process: subprocess.Popen[bytes]) -> None:
        """Pass each line from the process to the resource, and send back the response."""
        assert process.stdin is not None
        assert process.stdout is not None
        for line in process.stdout:
            if line.endswith(b"\n"):  # otherwise the process was killed mid-line
                answer = self._resource.answer(json.loads(line))
                with suppress(BrokenPipeError):
                    os.write(process.stdin.fileno(), f"{answer}\n".encode())

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the running process."""
        assert self._process is not None
        assert self._process.poll() is None, f"{self.name} exited unexpectedly"
        self._process.send_signal(number)

    def has_ended(self) -> bool:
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
            self._serving.join()
            with process:  # closes the pipes, and waits
                pass


class Holders:
    """All lock clients and their shared resource, across rounds."""

    def __init__(
        self, directory: Path, addresses: Sequence[str], nodes: Sequence[NodeProcess]
    ) -> None:
        self.resource = Resource()
        self._nodes = nodes
        self._said: set[str] = set()
        self.all = [
            Holder(f"holder{number}", address, directory, self.resource)
            for number, address in enumerate(addresses, 1)
        ]

    @property
    def refused(self) -> list[Use]:
        """The writes of clients that had unknowingly lost their lock."""
        return [use for use in self.resource.uses if not use.is_accepted]

    def having_locks(self) -> list[Holder]:
        """Return the clients that currently believe that they hold a lock."""
        now = time.monotonic()
        names = {turn.holder for turn in self.resource.all_turns() if turn.ended > now}
        return [holder for holder in self.all if holder.life in names]

    def start(self, prefix: str) -> None:
        """Start the clients on locks with this prefix."""
        endpoints = ",".join(f"{node.host}:{node.http_port}" for node in self._nodes)
        self.resource.is_closing = False
        for holder in self.all:
            holder.arguments = (endpoints, *(f"{prefix}{name}" for name in LOCKS))
            holder.start()

    def end(self, since: float) -> None:
        """After healing, wait until each lock was acquired after ``since``, then stop all."""
        locks = self.all[0].arguments[1:]

        def have_changed_hands() -> bool:
            return not idle(self.resource.all_turns(), locks, since)

        eventually("each lock changes hands", have_changed_hands, PATIENCE_SECONDS)
        self.resource.is_closing = True
        for holder in self.all:
            eventually(f"{holder} has finished", holder.has_ended, PATIENCE_SECONDS)

    def kill(self) -> None:
        """Kill all running clients."""
        for holder in self.all:
            holder.kill()

    def complaints(self) -> list[str]:
        """Return the failures that no earlier round has reported."""
        wrong = wrong_turns(self.resource.all_turns(), self.resource.uses)
        new = [each for each in wrong if each not in self._said]
        self._said.update(new)
        return new
