"""The target of ``sync``: a file or a directory, with its check and its reload command."""

from __future__ import annotations

import hashlib
import re
import shlex
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from anchor.client import ClientError
from anchor.delivery.files import explained
from anchor.delivery.reconciler import Reconciler
from anchor.delivery.target import Change, DeliveryError, NoKeysError
from anchor.runner.command import CommandError, describe_exit
from anchor.runner.supervisor import Stopped, Supervisor

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.delivery.files import Content
    from anchor.delivery.journal import Journal
    from anchor.delivery.source import Input
    from anchor.runner.command import Command
    from anchor.runner.supervisor import Reporter


_PLACEHOLDER = re.compile(r"""(["']?)\{\}\1""")  # with any quotes, because the path gets its own


class ReloadError(DeliveryError):
    """The content is installed, but the command has failed."""


class ExitError(DeliveryError):
    """The check or the command has run to its end, and has failed."""


@dataclass(kw_only=True)
class FileTarget:
    """A file or directory. The check and the command's words may be empty. See ``Target``."""

    journal: Journal
    render: Callable[[Input], Content]
    check: str
    command: Command
    timeout_seconds: float
    allows_empty: bool
    is_in_rollout: bool
    supervisor: Supervisor
    reporter: Reporter

    def __post_init__(self) -> None:
        self._path = self.journal.destination.path
        self._rejected: dict[str, str] = {}  # why the newest content failed in place, by its digest

    @property
    def has_content(self) -> bool:
        return self.journal.has_content

    def digest_for(self, keys: Input) -> str:
        return _digest(self._content_for(keys))

    def _content_for(self, keys: Input) -> Content:
        if not keys.keys and not self.allows_empty:
            reason = f"there are no keys, so {self._path} stays as it is"
            raise NoKeysError(f"{reason}; --allow-empty would write it without any")
        return self.render(keys)

    def change_for(self, keys: Input) -> Change | None:
        content = self._content_for(keys)
        digest = _digest(content)
        if digest in self._rejected:
            raise DeliveryError(self._rejected[digest])
        self._rejected.clear()
        with explained(self._path):
            if self.journal.is_confirmed(content):
                self.journal.confirm(content)  # A file that already held its key goes with it.
                return None
        return Change(digest, partial(self._apply, content, keys.revision))

    def revert(self) -> None:
        with explained(self._path):
            self.journal.restore()
            if self.journal.is_reload_owed and self.has_content:
                self._reload()
            self.journal.confirm()

    def retry_reload(self) -> None:
        """Run the command for the installed content, if that is owed. Raises DeliveryError."""
        if self.journal.is_reload_owed:
            self._reload()
            with explained(self._path):
                self.journal.confirm()

    def _apply(self, content: Content, revision: int) -> None:
        journal = self.journal
        checks_in_place = bool(self.check) and "{}" not in self.check
        with explained(self._path):
            if "{}" in self.check:
                with journal.destination.candidate(content, journal.directory) as path:
                    self._run_check(_PLACEHOLDER.sub(lambda _: shlex.quote(str(path)), self.check))
            try:
                journal.install(content, is_final=not (checks_in_place or self.command.words))
                if checks_in_place:
                    self._run_check(self.check)
                if self.command.words:
                    journal.owe_reload()
            except (OSError, DeliveryError) as error:
                journal.restore()
                # Each retry would show the bad content to readers. A rollout has its own record.
                if isinstance(error, ExitError) and not self.is_in_rollout:
                    advice = "change the keys, or restart sync to try again"
                    self._rejected[_digest(content)] = reason = f"{error}; {advice}"
                    raise DeliveryError(reason) from None
                raise
            self._reload()
            journal.confirm(content)
        self.reporter.info(f"{self._path} is at revision {revision}")

    def _run_check(self, line: str) -> None:
        subject = f"the new content of {self._path} was rejected: the check"
        self._run(subject, self.command.shell(line))

    def _reload(self) -> None:
        if self.command.words:
            try:
                self._run(f"the command {self.command.name}", self.command)
            except DeliveryError as error:
                raise ReloadError(str(error)) from None

    def _run(self, subject: str, command: Command) -> None:
        """Raise DeliveryError, which begins with ``subject``, unless the command succeeds."""
        try:
            run = self.supervisor.start(command)
        except CommandError as error:
            raise DeliveryError(f"{subject} cannot be started: {error.reason}") from None
        except Stopped:
            raise DeliveryError(f"{subject} did not run, because sync was stopped") from None
        if not run.wait(self.timeout_seconds):
            run.stop()
            run.wait()
            limit = f"{self.timeout_seconds:g} s (--command-timeout)"
            raise DeliveryError(f"{subject} was stopped, because it ran for more than {limit}")
        if run.is_stopping:
            raise DeliveryError(f"{subject} was interrupted, because sync was stopped")
        if run.exit_code:
            raise ExitError(f"{subject} {describe_exit(run.exit_code)}")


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
