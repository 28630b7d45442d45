"""The ``dashboard`` subcommand, and ``--tui``, which also starts a node or cluster.

With ``--tui``, the same command without that flag runs as a child process that logs to a file and
stops when the dashboard exits. The dashboard uses its HTTP API like any other client.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import threading
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Self

from anchor.agent.runner.command import describe_exit
from anchor.cli.commands.read_write.edit import edit_for_dashboard
from anchor.cli.options.loader import unknown_variables
from anchor.cli.options.options import CLIENT_OPTIONS, CONFIG_OPTION, DASHBOARD_OPTIONS
from anchor.cli.parse.actions import DEFAULT_ENDPOINTS, Plan, RunCluster, RunDashboard, RunNode
from anchor.cli.parse.client_commands import node_flag_errors
from anchor.cli.parse.dashboard import dashboard_plan
from anchor.cli.parse.sources import client_sources, credential_variables
from anchor.cli.parse.subcommands import LOCAL_SUBCOMMANDS, CommandLine, LocalSubcommand, Syntax
from anchor.cli.remote import installed_node
from anchor.cli.serve.children import Child
from anchor.cli.serve.local_cluster import self_command
from anchor.cli.terminal.errors import StartError
from anchor.cli.terminal.output import OK
from anchor.cli.usage.help import Help
from anchor.client import Client, ClientError
from anchor.client.http.credentials import find_credentials
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

_OPTIONS = (*CLIENT_OPTIONS, *DASHBOARD_OPTIONS)
_DETAILS = (
    "Discovers the other members through the first endpoint that responds. ? lists the keyboard "
    "shortcuts and q quits. To start nodes together with the dashboard, add --tui to a node's "
    "options or to --cluster N."
)

START_SECONDS = 15.0
"""How long to wait for the node's first response before showing the dashboard anyway."""

STOP_SECONDS = 15.0
"""Longer than the time that a local cluster gives its nodes to stop."""

LOG_LINES = 5
"""The number of log lines to print when the child exits unexpectedly."""

POLL_SECONDS = 0.1


def run(plan: RunDashboard) -> int:
    """Run the dashboard until the user quits, and return the exit code."""
    from anchor.tui import app  # noqa: PLC0415 - loads asciimatics
    from anchor.tui.live import LiveDashboard  # noqa: PLC0415 - the same
    from anchor.tui.terminal import Terminal, unsupported_reason  # noqa: PLC0415 - the same

    plan = installed_node.apply(plan)
    os.environ.update(plan.variables)
    if reason := unsupported_reason(os.environ):
        raise StartError(f"dashboard: {reason}. Use the status and members subcommands instead.")
    _, credentials = find_credentials(plan.endpoints, {})
    if credentials and credentials.token_command:  # A prompt must precede the full screen.
        credentials.token_command.log_in()
    live = LiveDashboard(plan.endpoints, save_backup, is_read_only=plan.is_read_only)
    theme = plan.theme or ("mono" if os.environ.get("NO_COLOR") else "dark")
    ascii_only = plan.ascii_only or not supports_unicode(os.environ)
    if plan.background is None:
        app.run(live, Terminal(theme, ascii_only=ascii_only), edit_for_dashboard)
        return OK
    with BackgroundProcess(plan.background, plan.arguments) as background:
        background.wait_until_responding(plan.endpoints)
        background.on_exit(live.stop)
        if isinstance(plan.background, RunNode):
            live.dashboard.hosted_node_id = plan.background.settings.node_id
        app.run(live, Terminal(theme, ascii_only=ascii_only), edit_for_dashboard)
        background.check_running()
    return OK


def supports_unicode(environ: Mapping[str, str]) -> bool:
    """Return whether the locale and terminal type indicate Unicode support."""
    if environ.get("TERM") == "linux":  # the Linux console font lacks most of the glyphs
        return False
    locales = (environ.get(name) for name in ("LC_ALL", "LC_CTYPE", "LANG"))
    _, dot, encoding = next((name for name in locales if name), "").partition(".")
    return not dot or re.match(r"utf-?8", encoding, re.IGNORECASE) is not None


def save_backup(file: str, endpoints: Sequence[str]) -> str:
    """Run ``snapshot save`` in a subprocess and return its output. Raises OSError on failure."""
    arguments = ["snapshot", "save", f"--endpoints={','.join(endpoints)}", "--", file]
    result = subprocess.run(  # noqa: S603 - our own program
        [*self_command(), *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    if result.returncode:
        raise OSError(result.stderr.strip().removeprefix("anchor: "))
    return result.stdout.strip()


class BackgroundProcess:
    """A context manager that runs a node or cluster as a child process and logs to a file."""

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
            environ["ANCHOR_LOG_FORMAT"] = "text"  # a person will read the file
        try:
            self._log.parent.mkdir(parents=True, exist_ok=True)
            self._file = self._log.open("ab")
            self._log_offset = self._file.tell()  # earlier content is from previous runs
        except OSError as error:
            raise StartError(f"{self._log}: cannot write the log: {error.strerror}.") from None
        self._exited = threading.Event()
        self._exit_callback: Callable[[], None] = lambda: None
        self._child = Child(name, [*self_command(), *arguments], environ)

    def __enter__(self) -> Self:
        _print(f"starting {self._child.name}; logging to {self._log}")
        self._child.watch(self._write_log_line, self._handle_exit)
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the child and wait for it to exit. Ctrl-C during the wait kills it."""
        try:
            if not self._exited.is_set():
                _print(f"stopping {self._child.name}")
                self._child.stop()
                self._exited.wait(STOP_SECONDS)
        finally:
            self._child.kill()
            self._child.finish_output(1.0)
            self._file.close()

    def wait_until_responding(self, endpoints: Sequence[str]) -> None:
        """Wait a limited time for the first response. Raises StartError if the child exits."""
        deadline = time.monotonic() + START_SECONDS
        with Client(endpoints, sessions=False) as client:
            while time.monotonic() < deadline and not self._exited.wait(POLL_SECONDS):
                with contextlib.suppress(ClientError):
                    client.status(endpoints[0], timeout=1.0)
                    return
        self.check_running()

    def on_exit(self, callback: Callable[[], None]) -> None:
        """Register a callback for the child's exit; it may run in another thread."""
        self._exit_callback = callback
        if self._exited.is_set():
            callback()

    def check_running(self) -> None:
        """Raise StartError with the end of the log if the child has exited."""
        if self._exited.is_set():
            self._child.finish_output(1.0)
            outcome = describe_exit(self._child.exit_code or 0)
            log = self._log.read_bytes()[self._log_offset :].decode(errors="replace")
            lines = [printable(line.removeprefix("anchor: ")) for line in log.splitlines()]
            raise StartError(
                f"{self._child.name} {outcome}; last lines of {self._log}:", *lines[-LOG_LINES:]
            )

    def _write_log_line(self, _child: Child, line: bytes) -> None:
        with contextlib.suppress(OSError, ValueError):  # a full disk must not stop the node
            self._file.write(line + b"\n")
            self._file.flush()

    def _handle_exit(self, _child: Child) -> None:
        self._exited.set()
        self._exit_callback()


def _print(line: str) -> None:
    with contextlib.suppress(OSError):  # keep going if the terminal is gone
        print(f"anchor: {line}", flush=True)


def _parse(line: CommandLine) -> Plan:
    line.problems.extend(
        f"{printable(argument, 60)}: unexpected argument; use --endpoints HOST:PORT"
        for argument in line.operands
    )
    sources = client_sources(line.flags, line.environ, _OPTIONS, line.problems)
    if line.problems:
        return line.usage_errors()
    return replace(
        dashboard_plan(sources.get("endpoints", DEFAULT_ENDPOINTS), sources),
        has_default_endpoints=sources.has_default_endpoints,
        variables=credential_variables(sources),
        warnings=tuple(unknown_variables(line.environ)),
    )


_HELP = Help(
    "dashboard",
    LOCAL_SUBCOMMANDS["dashboard"].summary,
    examples=("anchor.pyz dashboard",),
    page="monitoring",
    details=_DETAILS,
    flags=DASHBOARD_OPTIONS,
    connects=True,
)


SUBCOMMANDS = {
    "dashboard": LocalSubcommand(
        _parse,
        _HELP,
        Syntax((*CLIENT_OPTIONS, CONFIG_OPTION, *DASHBOARD_OPTIONS)),
        node_flag_errors("dashboard"),
    )
}
