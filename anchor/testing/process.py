"""The owner's end of a supervised process; ``supervisor.py`` is the other end."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import threading
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.client.http.fork_safety import reset_after_fork
from anchor.testing import probe
from anchor.testing.errors import ServerError
from anchor.testing.server import interpreter

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_SUPERVISOR = str(Path(__file__).absolute().with_name("supervisor.py"))

RESPONSE_SECONDS = 30.0  # the slowest request stops a node, which may take 10 s


class State(NamedTuple):
    """A node's process. ``ending`` says how the last one ended."""

    pid: int | None = None
    is_paused: bool = False
    is_restarting: bool = False
    ending: str = "was not started"
    log: str = ""


class SupervisedProcess:
    """Starts a supervisor and sends it requests; thread-safe.

    The supervisor removes ``temporary_directory``, which is "" for a durable node.
    """

    def __init__(self, name: str, environment: Mapping[str, str], temporary_directory: str) -> None:
        self._name = name
        self._lock = threading.RLock()  # a signal handler may close the node during a request
        self._number = 0
        self._received = b""
        self._channel, theirs = socket.socketpair()
        self._channel.settimeout(RESPONSE_SECONDS)
        arguments = [str(os.getpid()), name, temporary_directory]
        with theirs:
            self._supervisor = subprocess.Popen(  # noqa: S603 - our own script
                [interpreter(), "-I", "-S", _SUPERVISOR, *arguments],
                env=environment,
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL if temporary_directory else None,
                start_new_session=True,  # Ctrl-C is for the owner, which may still need the node
            )
        reset_after_fork(self)

    def forked(self) -> None:
        """Leave the supervisor to the parent process."""
        self._channel.close()
        self._supervisor.returncode = 0  # it is no child of this process

    def request(self, action: str, command: Sequence[str] = ()) -> State:
        """Execute an action of ``Supervisor.execute``, and return the resulting state."""
        try:
            return self._exchange(action, command)
        except TimeoutError:
            waited = f"the request {action!r} for {RESPONSE_SECONDS:g} s"
            raise ServerError(f"the supervisor of {self._name} has ignored {waited}") from None
        except ConnectionError:
            raise ServerError(
                f"the supervisor of {self._name} has exited; create a new Node"
            ) from None

    def _exchange(self, action: str, command: Sequence[str]) -> State:
        with self._lock:
            number = self._number = self._number + 1
            self._channel.sendall(json.dumps([number, action, command]).encode() + b"\n")
            while self._channel.fileno() >= 0 and (data := self._channel.recv(1 << 17)):
                *lines, self._received = (self._received + data).split(b"\n")
                for answered, state in map(json.loads, lines):
                    if answered == number:  # otherwise it belongs to an interrupted request
                        return State(**state)
        raise ConnectionError

    def close(self) -> None:
        """End the supervisor, which stops the node first. One that does not end is killed."""
        with contextlib.suppress(OSError):
            self._channel.shutdown(socket.SHUT_RDWR)
        if all(self._supervisor.poll() is None for _ in probe.attempts(RESPONSE_SECONDS)):
            self._supervisor.kill()
            self._supervisor.wait()
        with self._lock:
            self._channel.close()
