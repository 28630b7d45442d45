"""A token that a shell command prints, and that the same command replaces after a rejection.

The command runs when the first connection is opened, and again once its token has got 401. It runs
in a thread, so it blocks no event loop, and it outlives the call that started it. All clients of a
process share its runs, so that a person logs in only once.

A JWT is replaced just before it expires, because a node logs each rejection as a warning. If the
clocks differ, the rejection still replaces it. As with a token file, the last token stays in use
while the command fails.

If the first run fails, the request fails. A later run is repeated every second until the request's
timeout. The request also fails if a node rejects the replacement within a second. No message shows
the command's standard output. On a terminal, a subcommand's first run does not count against
``--timeout``. Later runs do, and so do those of the Python clients.
"""

from __future__ import annotations

import atexit
import base64
import contextlib
import json
import math
import os
import signal
import subprocess
import threading
import time
from functools import partial
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.errors import (
    BadCredentials,
    ClientError,
    TokenCommandNotRunnable,
    TokenUnavailable,
)
from anchor.client.http.connections import NotResolved
from anchor.client.http.fork_safety import detect_fork, reset_after_fork
from anchor.client.http.token_file import ConnectionToken, check_token
from anchor.conventions.files import decode

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

LIMIT_SECONDS = 30.0
LOGIN_LIMIT_SECONDS = 300.0
"""When the command is killed: without a terminal, and with one, where a person may log in."""

PAUSE_SECONDS = 1.0
"""The pause after a failed run. A replacement that is rejected this soon is not replaced again."""

_EXPIRY_MARGIN_SECONDS = 1.0
_POLL_SECONDS = 0.01
_MAX_OUTPUT_BYTES = 1 << 16
_TERMINAL = "/dev/tty"
_NOT_RUNNABLE = {126: "is not executable", 127: "was not found"}  # POSIX sh, §2.8.2


class TokenCommand:
    """Runs the command when a token is needed, and remembers the last token; thread-safe."""

    def __init__(self, command: str) -> None:
        self._command = command
        self._token = ""
        self._failure = ""  # of the last run
        self._is_runnable = True
        self._renew_at = -math.inf  # in Unix time
        self.is_rejected = False  # whether a node has rejected the token, which has no replacement
        self._follows_rejection = False  # whether the token has replaced a rejected one
        self._finished_at = -math.inf
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Forget a running command, whose thread belongs to the parent process."""
        self._lock = threading.Lock()
        self._is_running = False

    @property
    def _needs_token(self) -> bool:
        return self.is_rejected or time.time() >= self._renew_at

    def log_in(self) -> None:
        """If there is a terminal, block for the first run, so that a prompt is under no timeout."""
        if _has_terminal():
            self._start_if_needed()
            while self._is_running:
                time.sleep(_POLL_SECONDS)

    async def refresh(self, seconds: float, sleep: Callable[[float], Awaitable[None]]) -> None:
        """Wait for a new token if one is needed. Raises NotResolved after ``seconds``."""
        deadline = clock() + seconds
        self._start_if_needed()
        while self._is_running:
            if clock() >= deadline:
                raise NotResolved("the token command did not finish in time")
            await sleep(_POLL_SECONDS)

    def current(self) -> ConnectionToken:
        """Return the token for a new connection. Raises BadCredentials if there never was one."""
        stamp = self.stamp()
        if not self._token:
            kind = TokenUnavailable if self._is_runnable else TokenCommandNotRunnable
            raise kind(self._failure)
        return ConnectionToken(self._token, self, stamp)

    def stamp(self) -> tuple[int, ...]:
        """Return a value that changes when the token is rejected, expires or is replaced."""
        return hash(self._token), self._needs_token

    def reason_to_retry(self, token: str, rejection: ClientError) -> ClientError | None:
        """Return None if the rejection of a token is final, or else the error for a timeout."""
        with self._lock:
            if token != self._token:
                return rejection
            if self._failure:
                return BadCredentials(f"{self._failure}; its last token was rejected")
            if self._follows_rejection and clock() < self._finished_at + PAUSE_SECONDS:
                return None
            self.is_rejected = True
            return rejection

    def _start_if_needed(self) -> None:
        detect_fork()
        with self._lock:
            is_paused = self._failure and clock() < self._finished_at + PAUSE_SECONDS
            if self._needs_token and not (self._is_running or is_paused):
                threading.Thread(target=self._run, name="anchor-token", daemon=True).start()
                self._is_running = True

    def _run(self) -> None:
        token = failure = ""
        is_runnable = True
        try:
            token = run_command(self._command)
        except BadCredentials as error:
            failure, is_runnable = str(error), not isinstance(error, TokenCommandNotRunnable)
        except (OSError, ValueError) as error:
            failure = f"the token command cannot be started: {error}"
        with self._lock:
            if token:
                self._token, self._renew_at = token, _renewal_time(token)
                self._follows_rejection, self.is_rejected = self.is_rejected, False
            self._is_runnable = is_runnable
            self._failure, self._finished_at, self._is_running = failure, clock(), False


_commands: dict[str, TokenCommand] = {}


def shared_command(command: str) -> TokenCommand:
    """Return the process's only ``TokenCommand`` for this text."""
    return _commands.get(command) or _commands.setdefault(command, TokenCommand(command))


def run_command(command: str) -> str:
    """Return the token that the command prints. No BadCredentials contains its output."""
    has_terminal = _has_terminal()
    limit = LOGIN_LIMIT_SECONDS if has_terminal else LIMIT_SECONDS
    with (
        open(_TERMINAL if has_terminal else os.devnull, "r+b", buffering=0) as stdin,  # noqa: PTH123 - a device
        subprocess.Popen(  # noqa: S602 - the user's own command
            command,
            shell=True,
            stdin=stdin,  # This process's own input may be a value that it has yet to read.
            stdout=subprocess.PIPE,
            env={**os.environ, "ANCHOR_TOKEN_COMMAND": ""},  # The command may be anchor itself.
            start_new_session=not has_terminal,
        ) as process,
    ):
        kill = partial(_kill, process, is_group=not has_terminal)
        atexit.register(kill)
        try:
            output = _output_of(process, limit)
        except subprocess.TimeoutExpired:
            kill()
            raise BadCredentials(f"the token command was killed after {limit:g} s") from None
        finally:
            atexit.unregister(kill)
    if reason := _NOT_RUNNABLE.get(process.returncode):
        raise TokenCommandNotRunnable(
            f"the token command failed with exit code {process.returncode}, so its program "
            f"{reason}; correct the command, or install the program"
        )
    if process.returncode:
        raise BadCredentials(f"the token command failed with exit code {process.returncode}")
    token = decode(output, "replace").strip()
    if not token:
        raise BadCredentials("the token command printed nothing")
    check_token(token, "the token command's output")
    return token


def _renewal_time(token: str) -> float:
    """Return the Unix time to replace a JWT, or infinity if only a rejection can show that."""
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        renew_at = float(claims["exp"]) - _EXPIRY_MARGIN_SECONDS
    except LookupError, OverflowError, RecursionError, TypeError, ValueError:
        return math.inf
    return renew_at if renew_at > time.time() else math.inf


def _output_of(process: subprocess.Popen[bytes], seconds: float) -> bytes:
    """Wait for the exit, and not for the end of the pipe, which a started browser may keep open."""
    if os.name != "posix" or process.stdout is None:  # A token may not fit a pipe of Windows.
        return process.communicate(timeout=seconds)[0]
    process.wait(seconds)
    os.set_blocking(process.stdout.fileno(), False)
    return process.stdout.read(_MAX_OUTPUT_BYTES) or b""


def _kill(process: subprocess.Popen[bytes], *, is_group: bool) -> None:
    if process.poll() is not None:  # also in a forked child, which does not own the process
        return
    if is_group and hasattr(os, "killpg"):
        with contextlib.suppress(OSError):
            os.killpg(process.pid, signal.SIGKILL)
    else:
        process.kill()


def _has_terminal() -> bool:
    try:
        os.close(os.open(_TERMINAL, os.O_RDWR))
    except OSError:
        return False
    return True
