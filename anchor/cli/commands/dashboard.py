"""The verb ``dashboard``, and ``--tui``: a node or a cluster with the dashboard in front.

What runs behind it is a child with a log in a file: it is the same command without ``--tui``, and
ends with the dashboard. The dashboard speaks HTTP to it, as to any other.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import threading
import time
from typing import TYPE_CHECKING, Self

from anchor.cli.config.value_types import printable
from anchor.cli.local_cluster import node_command
from anchor.cli.parse import RunCluster, RunNode
from anchor.cli.preflight import StartError
from anchor.cli.process.children import Child, describe_exit
from anchor.client import Client, ClientError
from anchor.tui import app
from anchor.tui.live import LiveDashboard
from anchor.tui.terminal import Terminal, why_not

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from types import TracebackType

    from anchor.cli.parse import RunDashboard

OK, ERROR = 0, 1

FIRST_ANSWER_SECONDS = 15.0
"""So long the dashboard lets a node start before it shows, whatever there is to see."""

STOP_SECONDS = 15.0
"""Longer than a cluster gives its nodes."""

LOG_LINES = 5
"""Of the end of a log, to say why a node ended."""

POLL_SECONDS = 0.1


def run(plan: RunDashboard) -> int:
    """Show it until it is left, and return the exit code."""
    if why := why_not(os.environ):
        raise StartError(f"dashboard: {why}. Try the verbs status and members.")
    live = LiveDashboard(plan.endpoints, save_backup, is_read_only=plan.is_read_only)
    if plan.behind is None:
        _show(plan, live)
        return OK
    with Behind(plan.behind, plan.arguments) as behind:
        behind.await_answer(plan.endpoints)
        behind.when_ended(live.leave)
        if isinstance(plan.behind, RunNode):
            live.dashboard.stops = plan.behind.settings.node_id
        _show(plan, live)
        behind.check()
    return OK


def _show(plan: RunDashboard, live: LiveDashboard) -> None:
    theme = plan.theme or ("mono" if os.environ.get("NO_COLOR") else "dark")
    ascii_only = plan.ascii_only or not speaks_unicode(os.environ)
    app.run(live, Terminal(theme, ascii_only=ascii_only))


def speaks_unicode(environ: Mapping[str, str]) -> bool:
    """Whether the terminal has more than ASCII, as far as the environment tells."""
    if environ.get("TERM") == "linux":  # a console: its font lacks most of what we draw
        return False
    named = (environ.get(name) for name in ("LC_ALL", "LC_CTYPE", "LANG"))
    _, dot, encoding = next((name for name in named if name), "").partition(".")
    return not dot or re.match(r"utf-?8", encoding, re.IGNORECASE) is not None


def save_backup(file: str, endpoints: Sequence[str]) -> str:
    """Have another process save a backup, and say what it says; raises OSError if it fails."""
    arguments = ["snapshot", "save", f"--endpoints={','.join(endpoints)}", "--", file]
    done = subprocess.run(  # noqa: S603 - our own program
        [*node_command(), *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    if done.returncode:
        raise OSError(done.stderr.strip().removeprefix("anchor: "))
    return done.stdout.strip()


class Behind:
    """A node or a cluster that runs for as long as this context, and logs to a file."""

    def __init__(self, plan: RunNode | RunCluster, arguments: Sequence[str]) -> None:
        if isinstance(plan, RunCluster):
            name, self._log = "the cluster", plan.directory / "cluster.log"
            log_format = plan.nodes[0].log_format
        else:
            name = plan.settings.node_id
            self._log = plan.settings.directory.with_name(f"{name}.log")
            log_format = plan.settings.log_format
        environ = {**os.environ, "ANCHOR_TUI": "no"}
        if log_format == "auto":
            environ["ANCHOR_LOG_FORMAT"] = "text"  # a person will read it
        try:
            self._log.parent.mkdir(parents=True, exist_ok=True)
            self._file = self._log.open("ab")
            self._began_at = self._file.tell()  # before that it is of earlier runs
        except OSError as error:
            raise StartError(f"{self._log}: cannot be written: {error.strerror}.") from None
        self._ended = threading.Event()
        self._then: Callable[[], None] = _nothing
        self._child = Child(name, [*node_command(), *arguments], environ)

    def __enter__(self) -> Self:
        _say(f"{self._child.name} starts, its log is {self._log}")
        self._child.watch(self._note, self._end)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Stop it, and wait until it has; a Ctrl-C meanwhile kills it."""
        try:
            if not self._ended.is_set():
                _say(f"stops {self._child.name}")
                self._child.stop()
                self._ended.wait(STOP_SECONDS)
        finally:
            self._child.kill()
            self._child.finish_output(1.0)
            self._file.close()

    def await_answer(self, endpoints: Sequence[str]) -> None:
        """Wait until a node answers, for a while; raises StartError if it ends instead."""
        deadline = time.monotonic() + FIRST_ANSWER_SECONDS
        with Client(endpoints, sessions=False) as client:
            while time.monotonic() < deadline and not self._ended.wait(POLL_SECONDS):
                with contextlib.suppress(ClientError):
                    client.status(endpoints[0], timeout=1.0)
                    return
        self.check()

    def when_ended(self, then: Callable[[], None]) -> None:
        """Have a function called when it ends, from a thread."""
        self._then = then
        if self._ended.is_set():
            then()

    def check(self) -> None:
        """Raise StartError with the end of the log if it has ended by itself."""
        if self._ended.is_set():
            self._child.finish_output(1.0)
            how = describe_exit(self._child.exit_code or 0)
            log = self._log.read_bytes()[self._began_at :].decode(errors="replace")
            said = [printable(line.removeprefix("anchor: ")) for line in log.splitlines()]
            raise StartError(
                f"{self._child.name} {how}; the end of {self._log}:", *said[-LOG_LINES:]
            )

    def _note(self, _child: Child, line: bytes) -> None:
        with contextlib.suppress(OSError, ValueError):  # a full disk stops no node
            self._file.write(line + b"\n")
            self._file.flush()

    def _end(self, _child: Child) -> None:
        self._ended.set()
        self._then()


def _say(line: str) -> None:
    with contextlib.suppress(OSError):  # the terminal may be gone: that is no reason to do less
        print(f"anchor: {line}", flush=True)


def _nothing() -> None:
    """Do nothing: nobody wants to know yet."""
