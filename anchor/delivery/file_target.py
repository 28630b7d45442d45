"""The target of ``sync``: a file or a directory, with its check and its reload command."""

from __future__ import annotations

import hashlib
import re
import shlex
import threading
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli.commands.configure.options import (
    TYPED_SWITCH,
)
from anchor.cli.serve.children import describe_exit
from anchor.cli.terminal.errors import INFO, print_line, warn_of_skipped
from anchor.client import ClientError
from anchor.conventions.text import printable
from anchor.delivery.files import explained, render
from anchor.delivery.journal import Journal
from anchor.delivery.reconciler import Reconciler
from anchor.delivery.target import Change, DeliveryError, NoKeysError
from anchor.runner.run import Run

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.delivery.files import Content
    from anchor.delivery.source import Input

COMMAND_SECONDS = 120.0

_PLACEHOLDER = re.compile(r"""(["']?)\{\}\1""")  # with any quotes, because the path gets its own


class ReloadError(DeliveryError):
    """The content is installed, but the command has failed."""


class ExitError(DeliveryError):
    """The check or the command has run to its end, and has failed."""


class Commands:
    """Runs the check and the command, one at a time. They may leave daemons behind."""

    def __init__(self, plan: RunSubcommand) -> None:
        self._plan = plan
        self._seconds = plan.seconds("command-timeout") or COMMAND_SECONDS
        self._woken = threading.Event()
        self._is_stopped = False

    def run(self, subject: str, command: tuple[str, ...]) -> None:
        """Raise DeliveryError, which begins with ``subject``, unless the command succeeds."""
        exited = threading.Event()

        def on_exit(_event: str) -> None:
            exited.set()
            self._woken.set()

        self._woken.clear()
        if self._is_stopped:
            raise DeliveryError(f"{subject} did not run, because sync was stopped")
        try:
            run = Run(replace(self._plan, command=command), {}, on_exit, keeps_daemons=True)
        except OSError as error:
            raise DeliveryError(f"{subject} cannot be started: {error.strerror}") from None
        with run:
            self._woken.wait(self._seconds)
            if not exited.is_set():
                run.stop()
                exited.wait()
                if self._is_stopped:
                    raise DeliveryError(f"{subject} was interrupted, because sync was stopped")
                limit = f"{self._seconds:g} s (--command-timeout)"
                raise DeliveryError(f"{subject} was stopped, because it ran for more than {limit}")
        if run.exit_code:
            raise ExitError(f"{subject} {describe_exit(run.exit_code)}")

    def stop(self) -> None:
        """End the running command, and start no other. Any thread may call this."""
        self._is_stopped = True
        self._woken.set()


class FileTarget:
    """A file or directory with its check and its command. See ``Target``."""

    def __init__(self, plan: RunSubcommand, journal: Journal, commands: Commands) -> None:
        self._plan = plan
        self._render = _renderer(plan)
        self._journal = journal
        self._commands = commands
        self._path = journal.destination.path
        self._check: str = plan.options.get("check", "")
        self._rejected: dict[str, str] = {}  # why the newest content failed in place, by its digest

    @property
    def has_content(self) -> bool:
        return self._journal.has_content

    def change_for(self, keys: Input) -> Change | None:
        if not keys.keys and "--allow-empty" not in self._plan.switches:
            reason = f"there are no keys, so {self._path} stays as it is"
            raise NoKeysError(f"{reason}; --allow-empty would write it without any")
        content = self._render(keys)
        digest = _digest(content)
        if digest in self._rejected:
            raise DeliveryError(self._rejected[digest])
        self._rejected.clear()
        with explained(self._path):
            if self._journal.is_confirmed(content):
                self._journal.confirm(content)  # A file that already held its key goes with it.
                return None
        return Change(digest, partial(self._apply, content, keys.revision))

    def revert(self) -> None:
        with explained(self._path):
            self._journal.restore()
            if self._journal.is_reload_owed and self.has_content:
                self._reload()
            self._journal.confirm()

    def retry_reload(self) -> None:
        """Run the command for the installed content, if that is owed. Raises DeliveryError."""
        if self._journal.is_reload_owed:
            self._reload()
            with explained(self._path):
                self._journal.confirm()

    def _apply(self, content: Content, revision: int) -> None:
        journal = self._journal
        checks_in_place = bool(self._check) and "{}" not in self._check
        with explained(self._path):
            if "{}" in self._check:
                with journal.destination.candidate(content, journal.directory) as path:
                    self._run_check(_PLACEHOLDER.sub(lambda _: shlex.quote(str(path)), self._check))
            try:
                journal.install(content, is_final=not (checks_in_place or self._plan.command))
                if checks_in_place:
                    self._run_check(self._check)
                if self._plan.command:
                    journal.owe_reload()
            except (OSError, DeliveryError) as error:
                journal.restore()
                # Each retry would show the bad content to readers. A rollout has its own record.
                if isinstance(error, ExitError) and "rollout" not in self._plan.options:
                    advice = "change the keys, or restart sync to try again"
                    self._rejected[_digest(content)] = reason = f"{error}; {advice}"
                    raise DeliveryError(reason) from None
                raise
            self._reload()
            journal.confirm(content)
        print_line(f"{_subject(self._plan)}: {self._path} is at revision {revision}", INFO)

    def _run_check(self, line: str) -> None:
        subject = f"the new content of {self._path} was rejected: the check"
        self._commands.run(subject, ("/bin/sh", "-c", line))

    def _reload(self) -> None:
        if command := self._plan.command:
            try:
                self._commands.run(f"the command {printable(command[0], 80)}", command)
            except DeliveryError as error:
                raise ReloadError(str(error)) from None


class FileReconciler(Reconciler):
    """Also runs an owed reload while no newer content can be had. A rollout reverts instead."""

    _target: FileTarget

    def step(self) -> None:
        try:
            super().step()
        except (ClientError, DeliveryError) as error:
            if self._rollout is None and not isinstance(error, ReloadError):
                try:
                    with self._applying:
                        self._target.retry_reload()
                except DeliveryError as failure:
                    raise DeliveryError(f"{error}; for the current content, {failure}") from None
            raise


def _digest(content: Content) -> str:
    if isinstance(content, dict):
        content = repr(sorted((name, _digest(data)) for name, data in content.items())).encode()
    return hashlib.sha256(content).hexdigest()


def _renderer(plan: RunSubcommand) -> Callable[[Input], Content]:
    if "template" in plan.options:
        from anchor.delivery.templates.template import Template  # noqa: PLC0415 - it loads Jinja2

        allows_empty = "--allow-empty" in plan.switches
        return Template(plan.options["template"], warn_of_skipped, allows_empty=allows_empty).render
    return partial(render, plan.options["format"], typed=TYPED_SWITCH.flag in plan.switches)


def _subject(plan: RunSubcommand) -> str:
    return f"sync {printable(' '.join(plan.operands), 80)}"
