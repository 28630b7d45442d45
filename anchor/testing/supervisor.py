"""The process between an application and its node. It runs as a script, without this package.

The application, its *owner*, cannot clean up after ``kill -9``. Nor can it rely on the kernel's
parent-death signal, which fires when the *thread* that started the node ends, and removes no files.
So the owner starts this process in a session of its own, and this process starts the node:

- It executes the owner's requests, which are JSON lines on standard input, a socket. Each response
  describes the node's state.
- It restarts a crashed node with exponential backoff, once the owner has asked for that.
- It keeps the end of the node's log, and forwards a durable node's log to standard error.
- When the owner closes the socket or dies, it stops a durable node gracefully, or kills a temporary
  node and removes its directory. It also checks its parent's ID, because a child that the owner
  forked may keep the socket open.

The node leads a process group, so that signals reach all its processes. If the supervisor itself is
killed, Linux kills the node.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time

LOG_BYTES = 64 << 10
STOP_SECONDS = 10.0  # a node needs at most 5 s
OWNER_POLL_SECONDS = 0.25
MIN_BACKOFF_SECONDS = 0.1
MAX_BACKOFF_SECONDS = 10.0
STABLE_SECONDS = 30.0  # a node that ran this long restarts with the minimum backoff

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_libc = ctypes.CDLL(None) if sys.platform == "linux" else None


class Log:
    """The last ``LOG_BYTES`` of a node's output, across restarts."""

    def __init__(self, *, forwards: bool) -> None:
        self._forwards = forwards
        self._tail = b""
        self._lock = threading.Lock()

    def copy_from(self, pipe: int) -> None:
        """Record a pipe's data until its end, then close it."""
        while data := os.read(pipe, LOG_BYTES):
            self.write(data)
        os.close(pipe)

    def write(self, data: bytes) -> None:
        with self._lock:
            self._tail = (self._tail + data)[-LOG_BYTES:]
        with contextlib.suppress(OSError):  # the owner's standard error may be closed
            while self._forwards and data:
                data = data[os.write(2, data) :]

    def clear(self) -> None:
        with self._lock:
            self._tail = b""

    def text(self) -> str:
        return self._tail.decode(errors="replace")


class Supervisor:
    """Starts, signals and restarts one node."""

    def __init__(self, name: str, log: Log) -> None:
        self._name = name
        self._log = log
        self._command: list[str] = []
        self._process: subprocess.Popen[bytes] | None = None
        self._reader = threading.Thread()
        self._ending = ""  # how the last process ended
        self._is_paused = False
        self._restarts = False
        self._restart_at: float | None = None
        self._started_at = 0.0
        self._backoff_seconds = MIN_BACKOFF_SECONDS

    def execute(self, action: str, command: list[str]) -> dict[str, object]:
        """Execute a request of the owner, and return the node's state."""
        self.poll()
        if action == "start" and self._process is None:
            self._command = command
            self._spawn()
        elif action == "supervise":
            self._restarts = True
        elif action in {"stop", "kill"}:
            self.stop(STOP_SECONDS if action == "stop" else 0.0)
        elif action in {"pause", "resume"} and self._process is not None:
            self._is_paused = action == "pause"
            _signal_group(self._process.pid, signal.SIGSTOP if self._is_paused else signal.SIGCONT)
        elif action == "clear_log":
            self._log.clear()
        return {
            "pid": None if self._process is None else self._process.pid,
            "is_paused": self._is_paused,
            "is_restarting": self._restart_at is not None,
            "ending": self._ending,
            "log": self._log.text() if action in {"log", "stop", "kill"} else "",
        }

    def poll(self) -> float:
        """Handle an exit or a restart that is due; return the seconds until the next poll."""
        if self._process is not None and self._process.poll() is not None:
            has_crashed = self._process.returncode != 0
            self._reap(self._process)
            self._report_exit(restarts=has_crashed and self._restarts)
        if self._restart_at is not None and time.monotonic() >= self._restart_at:
            self._spawn()
        if self._restart_at is None:
            return OWNER_POLL_SECONDS
        return max(0.0, min(OWNER_POLL_SECONDS, self._restart_at - time.monotonic()))

    def stop(self, grace_seconds: float) -> None:
        """Let the node shut down for this long, then kill it."""
        self._restarts, self._restart_at = False, None
        self._backoff_seconds = MIN_BACKOFF_SECONDS
        if self._process is None:
            return
        if grace_seconds:
            _signal_group(self._process.pid, signal.SIGCONT)
            self._process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(grace_seconds)
        self._reap(self._process)

    def _spawn(self) -> None:
        self._restart_at, self._started_at = None, time.monotonic()
        supervisor = os.getpid()

        def die_with_supervisor() -> None:
            _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() != supervisor:
                os._exit(1)

        pipe, output = os.pipe()
        try:
            self._process = subprocess.Popen(  # noqa: S603 - the owner's command
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
                preexec_fn=die_with_supervisor,  # noqa: PLW1509 - it takes no lock
            )
        except OSError as error:
            self._ending = f"could not run {self._command[0]}: {error.strerror}"
            self._report_exit(restarts=self._restarts)
        finally:
            os.close(output)
        self._reader = threading.Thread(target=self._log.copy_from, args=(pipe,), daemon=True)
        self._reader.start()

    def _reap(self, process: subprocess.Popen[bytes]) -> None:
        """Kill what remains of the node, and wait until its ports and files are released."""
        _signal_group(process.pid, signal.SIGKILL)
        code = process.wait()
        with contextlib.suppress(ChildProcessError):
            while True:
                os.waitpid(-process.pid, 0)  # as a subreaper, this process inherits the worker
        self._reader.join(1.0)
        self._process, self._is_paused = None, False
        self._ending = f"exited with status {code}" if code >= 0 else f"got signal {-code}"

    def _report_exit(self, *, restarts: bool) -> None:
        message = f"anchor: {self._name} {self._ending}"
        if restarts:
            if time.monotonic() - self._started_at >= STABLE_SECONDS:
                self._backoff_seconds = MIN_BACKOFF_SECONDS
            message += f"; restarting it in {self._backoff_seconds:g} s"
            self._restart_at = time.monotonic() + self._backoff_seconds
            self._backoff_seconds = min(2 * self._backoff_seconds, MAX_BACKOFF_SECONDS)
        self._log.write(f"{message}\n".encode(errors="replace"))


def _prctl(option: int, value: int) -> None:
    if _libc is not None:
        _libc.prctl(option, ctypes.c_ulong(value))


def _signal_group(group: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(group, number)


def _serve(supervisor: Supervisor, owner: int) -> None:
    """Execute requests until the owner is gone or a signal asks this process to stop."""
    signals, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup)
    for number in (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    with socket.socket(fileno=0) as channel, contextlib.suppress(ConnectionError):
        channel.setblocking(True)
        received = b""
        while os.getppid() == owner:
            readable = select.select([0, signals], [], [], supervisor.poll())[0]
            if signals in readable and set(os.read(signals, 256)) - {signal.SIGCHLD}:
                return
            if 0 not in readable:
                continue
            if not (data := channel.recv(1 << 16)):
                return
            *lines, received = (received + data).split(b"\n")
            for line in lines:
                number, action, command = json.loads(line)
                response = [number, supervisor.execute(action, command)]
                channel.sendall(json.dumps(response).encode() + b"\n")


def main(owner: str, name: str, temporary_directory: str) -> None:
    """Supervise a node for the process ``owner``. The directory is empty for a durable node."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    supervisor = Supervisor(name, Log(forwards=not temporary_directory))
    try:
        _serve(supervisor, int(owner))
    finally:
        supervisor.stop(0.0 if temporary_directory else STOP_SECONDS)
        if temporary_directory:
            import shutil  # noqa: PLC0415 - it would delay the node's start

            shutil.rmtree(temporary_directory, ignore_errors=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
