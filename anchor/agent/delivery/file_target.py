"""The target of ``sync``: a file or a directory, with its check and its reload command."""

from __future__ import annotations

import contextlib
import hashlib
import re
import shlex
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from anchor.agent.delivery.decryption import PlainTexts, decrypted, publishable
from anchor.agent.delivery.exposure import exposed_files
from anchor.agent.delivery.files import explained
from anchor.agent.delivery.reconciler import Reconciler
from anchor.agent.delivery.survivor import ContentKeptError
from anchor.agent.delivery.target import CheckError, DeliveryError, NoKeysError, StoppedError
from anchor.agent.runner.command import CommandError, describe_exit
from anchor.agent.runner.supervisor import Stopped, Supervisor
from anchor.client import ClientError
from anchor.conventions.text import printable
from anchor.formats.syntax.checker import Outline, is_empty, outline_of, syntax_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.agent.delivery.files import Content
    from anchor.agent.delivery.journal import Journal
    from anchor.agent.delivery.source import Input
    from anchor.agent.runner.command import Command
    from anchor.agent.runner.supervisor import Reporter


_PLACEHOLDER = re.compile(r"""(["']?)\{\}\1""")  # with any quotes, because the path gets its own


class ReloadError(DeliveryError):
    """The content is installed, but the command has failed."""


@dataclass(kw_only=True)
class FileTarget:
    """A file or directory. The check and the command's words may be empty. See ``Target``."""

    journal: Journal
    render: Callable[[Input], Content]
    check: str
    command: Command
    timeout_seconds: float
    allows_empty: bool
    supervisor: Supervisor
    reporter: Reporter
    validates: bool = False
    """Whether an empty or malformed file is rejected. Otherwise it gets a warning."""
    syntax: str | None = None
    """The format of a single file. In a directory, each file's suffix gives it."""
    identity: Path | None = None

    def __post_init__(self) -> None:
        self._path = self.journal.destination.path
        self._plain_texts = PlainTexts()
        # What has failed for new content, and has yet to succeed for the previous content.
        self._has_check_failed = self._has_write_failed = False

    @property
    def has_content(self) -> bool:
        return self.journal.has_content

    def digest_for(self, keys: Input) -> str:
        content = self._content_for(replace(keys, is_past=True))  # without warnings
        return publishable(_digest(content), keys, self.identity)

    def _content_for(self, keys: Input) -> Content:
        if not (keys.keys or self.allows_empty or keys.may_be_empty):
            reason = f"there are no keys, so {self._path} stays as it is"
            raise NoKeysError(f"{reason}; --allow-empty would write it without any")
        return self.render(decrypted(keys, self.identity, known=self._plain_texts))

    def change_for(self, keys: Input) -> Callable[[], None] | None:
        content = self._content_for(keys)
        with explained(self._path):
            self._require_private(content, keys)
            if self.journal.is_confirmed(content):
                self.journal.confirm(content)  # A file that already held its key goes with it.
                return None
        return partial(self._apply, content, keys)

    def _require_private(self, content: Content, keys: Input) -> None:
        """Raise DeliveryError if a world-readable file would get or keep a secret."""
        destination = self.journal.destination
        if names := exposed_files(
            content, keys, self.render, destination.mode, destination.modes_of
        ):
            paths = printable(shlex.join(str(self._path / name) for name in names), 1000)
            raise DeliveryError(
                f"every user could read a decrypted secret in {paths}, so nothing is written; "
                "remove that access with chmod o-r, or allow it with --mode 644"
            )

    def revert(self) -> None:
        journal = self.journal
        with explained(self._path), contextlib.suppress(StoppedError):  # A reload remains owed.
            journal.restore()
            if self.has_content:
                if self._has_write_failed:
                    journal.rewrite()
                if self._has_check_failed:
                    self._run_check("the check", journal.read())
                if journal.is_reload_owed:
                    self._reload()
            journal.confirm()
            self._has_check_failed = self._has_write_failed = False

    def retry_reload(self) -> None:
        """Run the command for the installed content, if that is owed. Raises DeliveryError."""
        if self.journal.is_reload_owed:
            self._reload()
            with explained(self._path):
                self.journal.confirm()

    def _apply(self, content: Content, keys: Input) -> None:
        try:
            with explained(self._path):
                self._validate(content, keys)
                self._install(content)
        except StoppedError:
            raise
        except CheckError:
            self._has_check_failed = bool(self.check)
            raise
        except DeliveryError as error:
            self._has_write_failed = True
            raise CheckError(str(error)) from None
        self._has_check_failed = self._has_write_failed = False
        self._reload()
        with explained(self._path):
            self.journal.confirm(content)
        self.reporter.info(f"{self._path} is at revision {keys.revision}")

    def _install(self, content: Content) -> None:
        """Check and write the content. It does not stay installed if either fails."""
        subject = f"the new content of {self._path} was rejected: the check"
        checks_in_place = bool(self.check) and "{}" not in self.check
        if "{}" in self.check:
            self._run_check(subject, content)
        try:
            self.journal.install(content, is_final=not (checks_in_place or self.command.words))
            if checks_in_place:
                self._run_check(subject, content)
            if self.command.words:
                self.journal.owe_reload()
        except OSError, DeliveryError:
            self.journal.restore()
            raise

    def _validate(self, content: Content, keys: Input) -> None:
        """Raise CheckError, or only warn, if a file that changes is empty or malformed."""
        destination = self.journal.destination
        files = destination.files_of(content)
        for name, previous in destination.differences(files).items():
            syntax = syntax_of(name) if destination.is_directory else self.syntax
            if destination.is_directory and not (previous or syntax):
                continue  # A new file may be a marker that is meant to be empty, such as .keep.
            old, new = previous.data if previous else b"", files[name].data
            before, after = outline_of(syntax, old), outline_of(syntax, new)
            subject = f"the new content of {printable(str(self._path / name), 400)}"
            if after.error and keys.encrypted_names:  # A parser may quote a name in a secret.
                after.error = replace(after.error, message="syntax error")
            defect = _defect(new, after, may_be_empty=self.allows_empty and not keys.keys)
            mistake = after.mistake_since(before)
            if mistake and is_empty(old):  # A new host must get the file that the others run.
                self.reporter.warning(f"{subject} {mistake}")
            elif problem := defect or mistake:
                if self.validates:
                    raise CheckError(f"{subject} was rejected: it {problem}")
                if mistake or not (previous and _defect(old, before)):
                    self.reporter.warning(f"{subject} {problem}; --validate would reject it")

    def _run_check(self, subject: str, content: Content) -> None:
        """Check a copy of the content, or the installed file if the check takes no path."""
        if "{}" not in self.check:
            self._run(subject, self.command.shell(self.check), CheckError)
            return
        with self.journal.destination.candidate(content, self.journal.directory) as path:
            line = _PLACEHOLDER.sub(lambda _: shlex.quote(str(path)), self.check)
            self._run(subject, self.command.shell(line), CheckError)

    def _reload(self) -> None:
        if self.command.words:
            self._run(f"the command {self.command.name}", self.command, ReloadError)

    def _run(self, subject: str, command: Command, failure: type[DeliveryError]) -> None:
        """Run a command. Raises StoppedError, or a ``failure`` that begins with ``subject``."""
        try:
            run = self.supervisor.start(command)
        except CommandError as error:
            raise failure(f"{subject} cannot be started: {error.reason}") from None
        except Stopped:
            raise StoppedError from None
        if is_late := not run.wait(self.timeout_seconds):
            run.stop()
            run.wait()
        if self.supervisor.is_finished():
            raise StoppedError
        if is_late:
            limit = f"{self.timeout_seconds:g} s (--command-timeout)"
            raise failure(f"{subject} was stopped, because it ran for more than {limit}")
        if run.exit_code and self.supervisor.was_stopped(run):
            raise StoppedError
        if run.exit_code:
            raise failure(f"{subject} {describe_exit(run.exit_code)}")


class FileReconciler(Reconciler):
    """Also runs an owed reload while no newer content can be had. A rollout reverts instead."""

    _target: FileTarget

    def step(self) -> None:
        try:
            super().step()
        except (ClientError, DeliveryError) as error:
            if self._rollout is None and not isinstance(error, ReloadError | StoppedError):
                try:
                    with self._applying:
                        self._target.retry_reload()
                except ReloadError as failure:
                    raise DeliveryError(f"{error}; for the current content, {failure}") from None
            raise

    def _run_once(self) -> None:
        try:
            super()._run_once()
        except ContentKeptError as error:
            self._reporter.warning(str(error))
            with self._applying:
                self._target.retry_reload()


def _defect(data: bytes, outline: Outline, *, may_be_empty: bool = False) -> str | None:
    if is_empty(data) and not may_be_empty:
        return "is empty"
    error = outline.error
    return f"is not valid {error.format}: {error}" if error else None


def _digest(content: Content) -> str:
    if isinstance(content, dict):
        content = repr(sorted((name, _digest(data)) for name, data in content.items())).encode()
    return hashlib.sha256(content).hexdigest()
