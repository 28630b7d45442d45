"""A pytest plugin that forks nodes from :mod:`tests.cluster.fork_server`, to save their imports.

A forked node is a child of the test's process like any other. A node gets a new interpreter if it
runs another program than the sources, or has a preloaded library or a failpoint. So do all nodes
outside pytest or Linux, or with ``TEST_FORK=0``. A server is replaced when the state that it passes
on to a node, such as a variable that an import might read, is no longer that of the test.
"""

from __future__ import annotations

import ctypes
import json
import os
import resource
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import IO, Any

from anchor.system import failpoints
from tests.cluster import fork_server

VARIABLE = "TEST_FORK"
# The nodes of a cluster come from different servers, so that their hash seeds differ. Otherwise a
# state machine that depends on the order of a set would go unnoticed.
SERVER_COUNT = 3

_MODULES = ("anchor", "tests.api.serving")
_PROGRAMS = [[sys.executable, "-m", module] for module in _MODULES]
_READ_AFTER_IMPORTS = ("ANCHOR_", "AWS_", "PATH", "PYTEST_", "TEST_", "XDG_")
_PR_SET_CHILD_SUBREAPER = 36

_lock = threading.Lock()
_servers: dict[int, _Server] = {}
_enabled = threading.Event()


def pytest_sessionstart() -> None:
    if sys.platform == "linux":
        _enabled.set()


def pytest_unconfigure() -> None:
    while _servers:
        _servers.popitem()[1].close()


def _conditions(environment: dict[str, str]) -> list[object]:
    """Return the state that a node would inherit from the server instead of from this thread."""
    return [
        {k: v for k, v in environment.items() if not k.startswith(_READ_AFTER_IMPORTS)},
        Path.cwd(),
        [Path("/proc/thread-self/ns", name).readlink() for name in ("mnt", "net")],
        os.sched_getaffinity(0),
        resource.getrlimit(resource.RLIMIT_NOFILE),
    ]


def can_fork(command: list[str], environment: dict[str, str]) -> bool:
    """Return whether the command can be a ``ForkedProcess``."""
    is_special = "LD_PRELOAD" in environment or failpoints.VARIABLE in environment
    is_wanted = _enabled.is_set() and environment.get(VARIABLE) != "0"
    return is_wanted and command[:3] in _PROGRAMS and not is_special


class ForkedProcess(subprocess.Popen[bytes]):
    """A node that writes to ``log``. Consecutive names, such as node1 to node3, differ in seed."""

    def __init__(
        self,
        name: str,
        command: list[str],
        environment: dict[str, str],
        log: IO[bytes],
        *,
        errors: IO[bytes] | None = None,
        cwd: Path | None = None,
        start_new_session: bool = False,
    ) -> None:
        number = sum(name.encode()) % SERVER_COUNT
        request = json.dumps([command, environment, str(cwd or "."), start_new_session]).encode()
        with _lock, Path(os.devnull).open("rb") as nothing:
            if number in _servers and _servers[number].conditions != _conditions(environment):
                _servers.pop(number).close()
            server = _servers.pop(number, None) or _Server(environment)
            streams = [each.fileno() for each in (nothing, log, errors or log)]
            self._forked_id = server.fork(request, streams)
            _servers[number] = server  # not after an interruption, which leaves a reply unread
        super().__init__(command)

    def _execute_child(self, *_: Any) -> None:
        """Replace the step in which ``Popen`` creates the process."""
        sys.audit("subprocess.Popen", None, self.args, None, None)
        self.pid, self._child_created = self._forked_id, True


def fork_with_pipes(
    command: list[str], environment: dict[str, str], mode: str = "rb", **options: Any
) -> subprocess.Popen[Any]:
    """Fork a process whose ``stdout`` and ``stderr`` are pipes, opened in this mode."""
    (output, their_output), (errors, their_errors) = os.pipe(), os.pipe()
    with os.fdopen(their_output, "wb") as first, os.fdopen(their_errors, "wb") as second:
        process = ForkedProcess("node1", command, environment, first, errors=second, **options)
    process.stdout, process.stderr = os.fdopen(output, mode), os.fdopen(errors, mode)
    return process


class _Server:
    def __init__(self, environment: dict[str, str]) -> None:
        self.conditions = _conditions(environment)
        self._channel, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            command = [sys.executable, "-m", fork_server.__name__]
            self._process = subprocess.Popen(
                command, env=environment, stdin=theirs, stdout=subprocess.DEVNULL
            )
        assert self._receive() == fork_server.DONE

    def fork(self, request: bytes, streams: list[int]) -> int:
        """Return the ID of a new child. Orphans are adopted only meanwhile: nobody reaps others."""
        _set_subreaper(1)
        try:
            socket.send_fds(self._channel, [request], streams)
            process_id = int(self._receive())
            assert self._receive() == fork_server.DONE
        finally:
            _set_subreaper(0)
        return process_id

    def _receive(self) -> bytes:
        reply = self._channel.recv(64)
        assert reply, f"the fork server exited with status {self._process.wait()}"
        return reply

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._channel.close()


def _set_subreaper(value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(value)):
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_CHILD_SUBREAPER) failed")
