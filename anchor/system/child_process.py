"""Calls a service in a child process, which can be killed or abandoned if its storage hangs.

A thread that is blocked on a hung mount cannot be stopped, and can keep its process from exiting
and from releasing the data directory. A child also keeps large libraries out of the node.
``child_server.py`` is the other side, and describes the messages.

``subprocess`` is not used because gevent's replacement forks, and a node may be large and has
threads. ``posix_spawn`` copies nothing and takes about 1 ms.
"""

from __future__ import annotations

import fcntl
import json
import os
import signal
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import gevent
from gevent.monkey import get_original
from gevent.os import make_nonblocking, nb_read, nb_write

from anchor.system import interpreter
from anchor.system.supervisor import HELPER_SIGNALS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

BACKGROUND_NICENESS = 10
"""A child gets 10% of a core that it shares with a busy process. At 19, it would starve on 1.4%."""
EXIT_SECONDS = 10.0  # how long a start waits for the earlier children of the same service

_POLL_SECONDS = 0.2
_READ_BYTES = 1 << 16
_PIPE_BYTES = 1 << 20  # a busy event loop refills the pipe only once per iteration

# The child closes our other descriptors and imports as we do, so it works with any kind of
# installation. It runs the script by path, because an import would load the enclosing package. Its
# own session keeps a terminal's Ctrl-C away. Linux divides CPU time between sessions first
# (autogroups, sched(7)), so the session needs a low priority too.
_PRELUDE = """
import os, runpy, sys
niceness, path, first_unused, import_setup = sys.argv[1:]
os.closerange(int(first_unused), 1 << 16)
os.setsid()
os.nice(int(niceness))
try:
    with open("/proc/self/autogroup", "w") as group:
        group.write(niceness)
except OSError:
    pass
exec(import_setup, {})
if bundle := sys.modules.get("anchor_bundle"):
    __file__, __loader__ = path, bundle.SourceLoader(__name__, path)  # for tracebacks
    exec(bundle.current.code(path))
else:
    runpy.run_path(path, run_name="__main__")
"""


# The children that were told to exit, by their service. A worker may be created many times.
_exiting: dict[ChildProcess, object] = {}


class WorkerError(Exception):
    """A call failed. ``reason`` is the same on each attempt, and ``output`` has what varies.

    ``fields`` are those of an error that the service has returned.
    """

    def __init__(self, reason: str, output: str = "", **fields: object) -> None:
        super().__init__(f"{reason}: {output}" if output else reason)
        self.reason, self.output, self.fields = reason, output, fields


class WorkerTimeoutError(WorkerError):
    """The child sent nothing for too long, and was killed."""


class WorkerBlockedError(WorkerError):
    """Earlier children are blocked in the kernel, and they must not accumulate."""


class Worker:
    """A service that ``script`` runs with ``settings``. The first call starts its process.

    Calls block the calling greenlet, and must not overlap. After one that is interrupted, the next
    gets a new process, unless ``max_blocked`` earlier ones have not exited. ``name`` is for errors.
    """

    def __init__(
        self,
        name: str,
        script: Path,
        settings: Sequence[object] = (),
        *,
        is_background: bool = False,
        max_blocked: int = 1,
    ) -> None:
        self._niceness = BACKGROUND_NICENESS if is_background else 0
        self._name = name
        self._script = script
        self._settings = _line(settings)
        self._service = script, name, self._settings
        self._max_blocked = max_blocked
        self._child: ChildProcess | None = None

    @property
    def is_running(self) -> bool:
        """Whether there is a process, as far as is known."""
        return self._child is not None and not self._child.has_exited

    def call(
        self,
        method: str,
        arguments: Sequence[object],
        seconds: float,
        *,
        content: Sequence[bytes] | None = None,
        on_report: Callable[[dict[str, Any]], object] = len,
    ) -> Any:  # noqa: ANN401 - JSON
        """Return a method's result, or raise WorkerError. Each message may take ``seconds``."""
        request: dict[str, object] = {"method": method, "arguments": arguments}
        if content is not None:
            request["content_bytes"] = sum(map(len, content))
        child = self._running_child()
        try:
            response = self._receive(child, [_line(request), *(content or ())], seconds)
            while "report" in response:
                on_report(response["report"])
                response = self._receive(child, (), seconds)
        except BaseException as error:  # the next call must not get a late response
            self.close(is_hung=isinstance(error, WorkerTimeoutError))
            raise
        if "error" in response:
            raise WorkerError(**response["error"])
        return response["result"]

    def close(self, *, is_hung: bool = False) -> None:
        """End the process, without waiting. Unless it ``is_hung``, it may clean up first."""
        if (child := self._child) is not None:
            self._child, _exiting[child] = None, self._service
            child.terminate(is_hung=is_hung)

    def wait_for_exit(self, seconds: float) -> bool:
        """Wait until fewer than ``max_blocked`` closed processes remain; return whether they do."""
        for child in [each for each in _exiting if each.has_exited]:
            del _exiting[child]
        own = [each for each, key in _exiting.items() if key == self._service]
        return len(own) < self._max_blocked or own[-1].wait_for_exit(seconds)

    def _running_child(self) -> ChildProcess:
        if self._child is None or not self.is_running:
            self.close()
            if not self.wait_for_exit(EXIT_SECONDS / self._max_blocked):
                raise WorkerBlockedError(f"the previous {self._name} process is still blocked")
            try:
                self._child = ChildProcess(self._script, self._settings, self._niceness)
            except OSError as error:
                raise WorkerError(f"cannot start a process: {error.strerror or error}") from None
        return self._child

    def _receive(
        self, child: ChildProcess, request: Sequence[bytes], seconds: float
    ) -> dict[str, Any]:
        output = ""
        with gevent.Timeout(seconds, WorkerTimeoutError("it does not respond")):
            for chunk in request:
                child.send(chunk)
            for line in child.lines:
                if line.startswith((b'{"report":', b'{"result":', b'{"error":')):
                    message: dict[str, Any] = json.loads(line)
                    return message
                output = line.decode(errors="replace").strip() or output  # such as a traceback
        reason = f"the {self._name} process exited unexpectedly"
        raise WorkerError(reason, output or "it was killed")


def _line(message: object) -> bytes:
    return json.dumps(message).encode() + b"\n"


class ChildProcess:
    """One run of a script, whose input starts with ``line``.

    The child's stdin stays open until ``terminate`` is called or this process exits. The
    constructor raises OSError if the child cannot start. Methods block the calling greenlet, not
    the event loop.
    """

    def __init__(self, path: Path, line: bytes, niceness: int) -> None:
        inherited = dict(enumerate(interpreter.bundle_descriptors(), start=3))
        python, command, environment = interpreter.invocation("-I", "-S")
        command += ["-c", _PRELUDE, str(niceness), str(path)]
        command += [str(3 + len(inherited)), interpreter.import_setup(list(inherited))]
        child_stdin, self._input = os.pipe()
        self._output, child_stdout = os.pipe()
        try:
            self._pid: int = get_original("os", "posix_spawn")(
                python,
                command,
                environment,
                file_actions=[
                    (os.POSIX_SPAWN_DUP2, child_stdin, 0),
                    (os.POSIX_SPAWN_DUP2, child_stdout, 1),
                    (os.POSIX_SPAWN_DUP2, child_stdout, 2),
                    *((os.POSIX_SPAWN_DUP2, ours, its) for its, ours in inherited.items()),
                ],
                setsigmask=HELPER_SIGNALS,
            )
        except OSError:
            self._close()
            raise
        finally:
            os.close(child_stdin)
            os.close(child_stdout)
        self._reaper = gevent.spawn(self._reap)
        make_nonblocking(self._input)  # the child may be slow to start reading
        make_nonblocking(self._output)
        with suppress(AttributeError, OSError):  # only Linux has this, and may refuse
            fcntl.fcntl(self._input, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
        self.lines = self._read_lines()  # of stdout and stderr
        self.send(line)

    @property
    def has_exited(self) -> bool:
        """Whether the exit has been noticed. Never switches greenlets."""
        return self._reaper.ready()

    def send(self, content: bytes) -> None:
        """Write to the child's stdin, and wait while the pipe is full."""
        rest = memoryview(content)
        with suppress(BrokenPipeError):  # the child's output explains why it exited
            while rest:
                rest = rest[nb_write(self._input, rest) :]

    def _read_lines(self) -> Iterator[bytes]:
        rest = b""
        while chunk := nb_read(self._output, _READ_BYTES):
            *lines, rest = (rest + chunk).split(b"\n")
            yield from lines

    def terminate(self, *, is_hung: bool = False) -> None:
        """Close the pipes and signal the child, without waiting for it to exit."""
        self._close()
        if not self.has_exited:
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL if is_hung else signal.SIGTERM)

    def wait_for_exit(self, seconds: float | None) -> bool:
        """Wait up to ``seconds`` for the exit.

        A child that is blocked in the kernel may not exit.
        """
        self._reaper.join(seconds)
        return self.has_exited

    def _close(self) -> None:
        for descriptor in (self._input, self._output):
            os.close(descriptor)

    def _reap(self) -> None:
        """Reap the child so that it does not remain a zombie."""
        wait = get_original("os", "waitpid")
        with suppress(ChildProcessError):
            while not wait(self._pid, os.WNOHANG)[0]:
                gevent.sleep(_POLL_SECONDS)
