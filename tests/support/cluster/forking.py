"""A pytest plugin that forks nodes and subcommands from a fork server, to save their imports.

``Popen`` and ``run`` stand in for those of ``subprocess``. They fork ``python -m anchor`` if it
runs the checkout or a release, and the result is a child of the test's process like any other. A
process gets a new interpreter if it has a terminal, a preloaded library, a failpoint or an unusual
option of ``Popen``. So do all processes outside pytest or Linux, or with ``TEST_FORK=0``. A test of
the interpreter's own start or shutdown must use ``subprocess``.

A server is replaced when the state that it passes on, such as a variable that an import might read,
is no longer that of the test.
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
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from anchor.system import failpoints
from tests.support.cluster import fork_server

VARIABLE = "TEST_FORK"
# The nodes of a cluster come from different servers, so that their hash seeds differ. Otherwise a
# state machine that depends on the order of a set would go unnoticed.
SERVER_COUNT = 3

_MODULES = ("anchor", "tests.support.api.serving")
_PROGRAMS = [[sys.executable, "-m", module] for module in _MODULES]
_READ_AFTER_IMPORTS = (
    "ANCHOR_", "AWS_", "EDITOR", "PATH", "PYTEST_", "TEST_", "TMPDIR", "VISUAL", "XDG_",
)  # fmt: skip
_SUPPORTED_OPTIONS = {"cwd", "env", "start_new_session", "stderr", "stdin", "stdout", "text"}
_ROOT = Path(__file__).resolve().parents[3]
_PR_SET_CHILD_SUBREAPER = 36

_lock = threading.Lock()
_servers: dict[tuple[Path, str, int], _Server] = {}
_enabled = threading.Event()


def pytest_sessionstart() -> None:
    if sys.platform == "linux":
        _enabled.set()


def pytest_unconfigure() -> None:
    while _servers:
        _servers.popitem()[1].close()


class Popen(subprocess.Popen[Any]):
    """A process that is forked if possible. Consecutive names of nodes differ in hash seed."""

    def __init__(self, command: Sequence[Any], *, name: str = "node1", **options: Any) -> None:
        self.is_forked = False
        self._name, self._options = name, options
        super().__init__(command, **options)

    def _execute_child(self, *arguments: Any) -> None:
        """Replace the step in which ``subprocess.Popen`` creates the process."""
        pipes = arguments[10:16]  # both ends for each standard stream, or -1 if it is inherited
        ends = pipes[0], pipes[3], pipes[5]
        streams = [number if end == -1 else end for number, end in enumerate(ends)]
        is_supported = self._options.keys() <= _SUPPORTED_OPTIONS and _enabled.is_set()
        if is_supported and not any(map(os.isatty, streams)) and (pid := self._fork(streams)):
            self.pid, self._child_created, self.is_forked = pid, True, True
            self._close_pipe_fds(*pipes)
            sys.audit("subprocess.Popen", None, self.args, None, None)
        else:
            super()._execute_child(*arguments)

    def _fork(self, streams: list[int]) -> int | None:
        """Return the ID of the forked process, or None if it needs a new interpreter."""
        command, given = [*map(os.fsdecode, self.args)], self._options.get("env")
        environment = {
            k: os.fsdecode(v) for k, v in (os.environ if given is None else given).items()
        }
        directory = Path(self._options.get("cwd") or ".").absolute()
        sources = _sources(directory, environment)
        is_special = "LD_PRELOAD" in environment or failpoints.VARIABLE in environment
        is_wanted = environment.get(VARIABLE) != "0" and command[:3] in _PROGRAMS
        if sources is None or is_special or not is_wanted:
            return None
        conditions = _conditions(sources, environment)
        is_subcommand = "".join(command[3:4])[:1].isalpha()
        if is_subcommand and conditions != _conditions(sources, os.environ):
            return None  # replacing the server would take longer
        if sources != _ROOT:
            key = sources, fork_server.RELEASE, 0
        elif is_subcommand:
            key = sources, fork_server.SUBCOMMAND, 0
        else:
            key = sources, fork_server.NODE, sum(self._name.encode()) % SERVER_COUNT
        request = {
            "command": command,
            "environment": environment,
            "directory": str(directory),
            "umask": int(Path("/proc/self/status").read_text().split("Umask:")[1].split()[0], 8),
            "is_new_session": self._options.get("start_new_session"),
        }
        with _lock:
            if key in _servers and _servers[key].conditions != conditions:
                _servers.pop(key).close()
            server = _servers.pop(key, None) or _Server(*key[:2], environment)
            process_id = server.fork(json.dumps(request).encode(), streams)
            _servers[key] = server  # not after an interruption, which leaves a reply unread
        return process_id


def run(
    command: Sequence[Any],
    *,
    input: str | bytes | None = None,  # noqa: A002 - as in ``subprocess.run``
    capture_output: bool = False,
    timeout: float | None = None,
    check: bool = False,
    **options: Any,
) -> subprocess.CompletedProcess[Any]:
    """Do what ``subprocess.run`` does, with a process that is forked if possible."""
    if input is not None:
        options["stdin"] = subprocess.PIPE
    if capture_output:
        options |= {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with Popen(command, **options) as process:
        try:
            output, errors = process.communicate(input, timeout)
        finally:
            process.kill()
    result = subprocess.CompletedProcess(command, process.returncode, output, errors)
    if check:
        result.check_returncode()
    return result


def _sources(directory: Path, environment: Mapping[str, str]) -> Path | None:
    """Return where Python would find anchor, if that is the checkout or a release."""
    has_package = (directory / "anchor" / "__main__.py").exists()
    found = directory if has_package else Path(environment.get("PYTHONPATH", ""))
    return found if found == _ROOT or found.parent == _ROOT / ".cache" else None


def _conditions(sources: Path, environment: Mapping[str, str]) -> list[object]:
    """Return the state that a process would inherit from the server instead of from this thread."""
    variables = {(k, v) for k, v in environment.items() if not k.startswith(_READ_AFTER_IMPORTS)}
    return [
        variables - {("PYTHONPATH", str(sources))},
        [Path("/proc/thread-self/ns", name).readlink() for name in ("mnt", "net")],
        os.sched_getaffinity(0),
        resource.getrlimit(resource.RLIMIT_NOFILE),
    ]


class _Server:
    def __init__(self, sources: Path, kind: str, environment: dict[str, str]) -> None:
        self.conditions = _conditions(sources, environment)
        self._channel, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            command = [sys.executable, "-P", fork_server.__file__, sources, kind]
            self._process = subprocess.Popen(
                command, cwd=sources, env=environment, stdin=theirs, stdout=subprocess.DEVNULL
            )
        assert self._receive() == fork_server.DONE

    def fork(self, request: bytes, streams: list[int]) -> int:
        """Return the ID of a new child. Orphans are adopted only meanwhile: nobody reaps others."""
        _set_subreaper(1)
        try:
            socket.send_fds(self._channel, [request], streams)
            (process_id,) = {self._receive(), self._receive()} - {fork_server.DONE}  # in any order
        finally:
            _set_subreaper(0)
        return int(process_id)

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
