"""The ``sync`` subcommand: keeps a file or a directory in step with the keys."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shlex
import signal
import sys
import threading
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli.commands.configure.options import (
    FORMAT_OPTION,
    ROLLOUT_OPTIONS,
    TYPED_SWITCH,
    check_prefixes,
    check_rollout,
    report_error,
    rollout_of,
)
from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option, switch
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.serve.children import EventQueue, describe_exit, exit_by_signal
from anchor.cli.terminal.errors import INFO, fail, print_line, warn_of_skipped
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK
from anchor.client import ClientError
from anchor.conventions.text import printable
from anchor.delivery.files import Destination, explained, render
from anchor.delivery.journal import Journal
from anchor.delivery.reconciler import Reconciler
from anchor.delivery.target import Change, DeliveryError, NoKeysError
from anchor.formats.writers import TYPED_FORMATS, format_of
from anchor.runner.run import Run

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.parse.subcommands import CommandLine
    from anchor.client import Client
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


# --------------------------------------------------------------------- the subcommand


def sync(client: Client, plan: RunSubcommand) -> int:
    """Write the destination once, or keep it in step until a signal arrives."""
    options = dict(plan.options)
    if not options.keys() & {"template", "format"}:
        options["format"] = _format_by_name(options["to"])
    plan = replace(plan, options=options)
    is_directory = options.get("format") == "dir"
    try:
        path = value_types.directory(options["to"]).absolute()
        with explained(path):
            journal = Journal(Destination(path, options.get("mode"), is_directory=is_directory))
        stop_signal = _reconcile(client, plan, journal)
    except DeliveryError as error:
        code = NOT_FOUND if isinstance(error, NoKeysError) else ERROR
        return fail(_subject(plan), str(error), code)
    return OK if stop_signal is None else exit_by_signal(stop_signal)


def _reconcile(client: Client, plan: RunSubcommand, journal: Journal) -> signal.Signals | None:
    """Return the signal that ended the work, if any. Raises DeliveryError and ClientError."""
    commands = Commands(plan)
    target = FileTarget(plan, journal, commands)
    prefixes = [os.fsencode(prefix) for prefix in plan.operands]
    with contextlib.closing(EventQueue()) as events:
        events.on_termination_signal(events.put)
        with journal.opened():
            rollout = rollout_of(client, plan)
            report = partial(report_error, _subject(plan))
            reconciler = FileReconciler(client, prefixes, target, report, rollout=rollout)

            def step() -> None:
                try:
                    reconciler.step()
                    events.put(OK)
                except BaseException as error:  # noqa: BLE001 - the main thread raises it
                    events.put(error)

            if "--once" in plan.switches:
                threading.Thread(target=step, daemon=True, name="reconciler").start()
            else:
                reconciler.start(events.put)
            event = events.get(None)
            commands.stop()
            reconciler.close()
    if isinstance(event, BaseException):
        raise event
    return event if isinstance(event, signal.Signals) else None


def _format_by_name(text: str) -> str | None:
    return "dir" if os.path.isdir(value_types.directory(text)) else format_of(text)  # noqa: PTH112


def _path(text: str) -> str:
    value_types.directory(text)
    return text  # with any final slash


def _mode(text: str) -> int:
    if not re.fullmatch("0?[4-7][0-7]{2}", text):
        raise ValueError("must be an octal mode that lets the owner read, such as 644")
    return int(text, 8)


def _shell_command(text: str) -> str:
    if not text.strip():
        raise ValueError("must be a shell command, such as 'app --test-config {}'")
    return text


def _check_usage(line: CommandLine) -> Iterator[str]:
    options = {name: option.value for name, option in line.flags.options.items()}
    is_typed = TYPED_SWITCH.flag in line.flags.switches
    if "to" not in options:
        yield "--to: is required; name the file or directory to write"
    elif "template" in options:
        if "format" in options or is_typed:
            yield "--template: cannot be combined with --format or --typed"
        if len({os.path.realpath(str(options[name])) for name in ("template", "to")}) == 1:
            yield "--to: would overwrite the template; name another file"
    elif isinstance(name := options["to"], str):
        kind = options.get("format", _format_by_name(name))
        if kind is None and "format" not in options:
            yield f"--to: {printable(name, 80)} has no known suffix; add --format or --template"
        elif kind and is_typed and kind not in TYPED_FORMATS:
            yield f"--typed: applies to {' and '.join(TYPED_FORMATS)}, not to {kind}"
    if "rollout" in options and "--once" in line.flags.switches:
        yield "--once: cannot be combined with --rollout, whose hosts must keep running"
    yield from check_prefixes("sync", *line.operands)
    yield from check_rollout(line)


SUBCOMMANDS = {
    "sync": Subcommand(
        sync, (1, sys.maxsize),
        "Writes the keys of one revision, by their names after the prefix, and runs COMMAND "
        "whenever the content has changed. Later prefixes override earlier ones. Each file is "
        "replaced atomically, and keeps its mode, owner and symbolic link. A directory loses the "
        "files of deleted keys, and keeps all others. The last good content stays if the cluster "
        "is unreachable, the keys have all gone, or the template or the check fails. A failed "
        "COMMAND is retried with backoff, also after a restart of sync, which keeps that record "
        "in a hidden file beside PATH. With --once, the exit code is 3 if there are no keys, and "
        "1 if the template, the check, the write or COMMAND fails.",
        options=(
            Option("to", "PATH", _path, OWN,
                   "the file or directory to write; its name gives the default format"),
            FORMAT_OPTION,
            Option("template", "FILE", value_types.directory, OWN,
                   "render this Jinja2 template, which gets 'keys', 'instances' and 'services'"),
            Option("mode", "MODE", _mode, OWN, "the octal mode of a new file (default: 600)"),
            Option("check", "COMMAND", _shell_command, OWN,
                   "a shell command that must accept new content, whose path is {}; without {}, "
                   "it checks the installed content, and the old one is put back if it fails"),
            Option("command-timeout", "TIME", value_types.milliseconds(1, 86_400_000, 1000), OWN,
                   "stop the check or COMMAND after this time, as a failure (default: 2m)"),
            *ROLLOUT_OPTIONS,
        ),
        switches=(
            TYPED_SWITCH,
            switch("once", "write once and exit"),
            switch("allow-empty", "write even if there are no keys"),
        ),
        check=_check_usage, has_prefix=True,
    ),
}  # fmt: skip
