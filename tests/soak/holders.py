"""Those who take locks, each on a host of its own as nodes are: it can be stopped, and cut off.

What they do is in :mod:`tests.soak.holder`, and what must not come of it in
:mod:`tests.soak.fencing`.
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
PATIENCE_SECONDS = 120.0  # in peace: whoever waits has the lock by then


class Holder:
    """One of them. Each time it is started it is somebody else."""

    def __init__(self, name: str, host: str, directory: Path, resource: Resource) -> None:
        self.name = name
        self.host = host
        self.arguments: Sequence[str] = ()  # where the nodes are, and the locks to take
        self._directory = directory
        self._resource = resource
        self._lives = 0
        self._process: subprocess.Popen[bytes] | None = None
        self._serving = threading.Thread()

    def __str__(self) -> str:
        return self.name

    @property
    def life(self) -> str:
        """Its name since it was started last."""
        return f"{self.name}.{self._lives}"

    def start(self) -> None:
        """Let it take locks."""
        self._lives += 1
        shim = self._directory / "own_address.so"
        with (self._directory / f"{self.name}.log").open("ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, *PROGRAM, self.life, *self.arguments],
                env=os.environ | {"LD_PRELOAD": str(shim), "OWN_ADDRESS": self.host},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                # Ctrl-C is not for it. And a shell that ends would end who is stopped in its group.
                start_new_session=True,
            )
        self._serving = threading.Thread(target=self._serve, args=(self._process,), daemon=True)
        self._serving.start()

    def _serve(self, process: subprocess.Popen[bytes]) -> None:
        """Let the resource answer whatever it says, line by line."""
        assert process.stdin is not None
        assert process.stdout is not None
        for line in process.stdout:
            if line.endswith(b"\n"):  # else it was killed while it said that
                answer = self._resource.answer(json.loads(line))
                with suppress(BrokenPipeError):
                    os.write(process.stdin.fileno(), f"{answer}\n".encode())

    def send(self, number: signal.Signals) -> None:
        """Stop it where it is, let it go on, or end it."""
        assert self._process is not None
        assert self._process.poll() is None, f"{self.name} has ended by itself"
        self._process.send_signal(number)

    def has_ended(self) -> bool:
        """Whether it did so by itself, as it was told to."""
        assert self._process is not None
        code = self._process.poll()
        assert not code, f"{self.name} has ended with {code}; its log says why"
        return code == 0

    def kill(self) -> None:
        """Kill -9, if it is there, and hear the last that it has said."""
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            self._serving.join()
            with process:  # closes the pipes, and waits
                pass


class Holders:
    """All of them, round after round, and what they do to one resource."""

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
        """Writes of those who had the lock no longer, and did not know."""
        return [use for use in self.resource.uses if not use.is_accepted]

    def having_locks(self) -> list[Holder]:
        """Give those who have one now, as far as they know."""
        now = time.monotonic()
        names = {turn.holder for turn in self.resource.all_turns() if turn.ended > now}
        return [holder for holder in self.all if holder.life in names]

    def start(self, prefix: str) -> None:
        """Let them take locks whose names begin so."""
        endpoints = ",".join(f"{node.host}:{node.http_port}" for node in self._nodes)
        self.resource.is_closing = False
        for holder in self.all:
            holder.arguments = (endpoints, *(f"{prefix}{name}" for name in LOCKS))
            holder.start()

    def end(self, since: float) -> None:
        """See each lock change hands after that moment, and let all finish; nothing is broken."""
        locks = self.all[0].arguments[1:]

        def have_changed_hands() -> bool:
            return not idle(self.resource.all_turns(), locks, since)

        eventually("each lock changes hands", have_changed_hands, PATIENCE_SECONDS)
        self.resource.is_closing = True
        for holder in self.all:
            eventually(f"{holder} had its turn", holder.has_ended, PATIENCE_SECONDS)

    def kill(self) -> None:
        """Kill -9 whoever is there."""
        for holder in self.all:
            holder.kill()

    def complaints(self) -> list[str]:
        """Say what must not be, of all that has happened yet; each in the round that it was in."""
        wrong = wrong_turns(self.resource.all_turns(), self.resource.uses)
        new = [each for each in wrong if each not in self._said]
        self._said.update(new)
        return new
