"""The ``watch`` subcommand: prints one line per change, or runs a command.

With ``-- COMMAND``, the command runs at the start and after changes:

- Runs never overlap. Changes during a run trigger one more run after it.
- A failed run is reported, and the next change triggers another. Only a failure to start the first
  run is fatal.
- If changes were compacted during a long disconnection, any key may have changed, so the command
  runs again.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import threading
from typing import TYPE_CHECKING, Any

from anchor.agent.runner.command import CommandError, describe_exit, exit_by_signal
from anchor.agent.runner.supervisor import JOB, Stopped, Supervisor
from anchor.cli.commands.read_write.keys import check_read, suggest_prefix
from anchor.cli.commands.running import StderrReporter, command_of
from anchor.cli.options.options import PREFIX_SWITCH, WATCH_CHANGED, WATCH_KEY, WATCH_REVISION
from anchor.cli.parse.subcommands import Subcommand, always
from anchor.cli.remote.history import point_option
from anchor.cli.terminal.errors import fail, print_error
from anchor.cli.terminal.output import ERROR, OK, write
from anchor.client import Change, Client, ClientError, Compacted, Watch
from anchor.conventions.json_fields import bytes_field, metadata_fields
from anchor.conventions.text import is_encrypted, printable

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.conventions.points import Point

SINCE_OPTION = point_option("since", "start after this point in history (default: now)")

MAX_CHANGED_KEYS_BYTES = 64 << 10
"""The size limit of ANCHOR_WATCH_CHANGED; operating systems limit a variable's size."""


_MAX_VALUE_CHARACTERS = 200


def watch(client: Client, plan: RunSubcommand) -> int:
    """Watch for changes until interrupted."""
    if plan.command:
        # The command runs at the start, which covers all earlier changes, so --since is unused.
        return _run_on_changes(client, plan)
    if "--prefix" not in plan.switches:
        suggest_prefix(client, plan)
    is_terminal = sys.stdout.isatty()
    format_change = _format_text if is_terminal else _format_json
    on_quiet = None if is_terminal else _print_progress
    try:
        with _open_watch(client, plan, _start_revision(client, plan), on_quiet) as changes:
            for change in changes:
                write(format_change(change).encode() + b"\n")
    except Compacted as compacted:
        oldest = compacted.oldest_revision
        reason = f"changes up to revision {oldest} were compacted; read the current state and"
        return fail(f"watch {plan.operands[0]}", f"{reason} resume with --since {oldest}", ERROR)
    return OK


def _start_revision(client: Client, plan: RunSubcommand) -> int | None:
    """Resolve ``--since`` as ``log`` does, for which a young cluster's history is complete."""
    since: Point | None = plan.options.get("since")
    if since is None or since.revision:
        return None if since is None else since.revision
    return client.log(os.fsencode(plan.operands[0]), since=since, readable=True).from_revision


def _open_watch(
    client: Client,
    plan: RunSubcommand,
    since: int | None,
    on_quiet: Callable[[int], None] | None = None,
) -> Watch:
    """Open the watch that the plan describes."""
    name = plan.operands[0]

    def report_disconnect(error: ClientError) -> None:
        print_error(f"watch {printable(name, 80)}: {printable(str(error), 300)}; retrying")

    key = os.fsencode(name)
    if "--prefix" in plan.switches:
        return client.watch(prefix=key, since=since, on_lost=report_disconnect, on_quiet=on_quiet)
    return client.watch(key=key, since=since, on_lost=report_disconnect, on_quiet=on_quiet)


def _print_progress(revision: int) -> None:
    """Print a progress line: all changes up to ``revision`` were printed."""
    write(b'{"revision":%d}\n' % revision)


def _change_type(change: Change) -> str:
    if change.entry is not None:
        return "put"
    return "expire" if change.expired else "delete"


def _format_text(change: Change) -> str:
    """Format a change for a terminal."""
    key = printable(os.fsdecode(change.key))
    if change.value is None:
        return f"{change.revision}  {_change_type(change)}  {key}"
    if is_encrypted(change.value):
        return f"{change.revision}  put     {key}  (encrypted)"
    value = printable(os.fsdecode(change.value[: 4 * _MAX_VALUE_CHARACTERS]), _MAX_VALUE_CHARACTERS)
    return f"{change.revision}  put     {key}  {value}"


def _format_json(change: Change) -> str:
    """Format a change as JSON, as ``GET /watch`` does."""
    fields: dict[str, Any] = {"revision": change.revision, "type": _change_type(change)}
    fields |= bytes_field("key", "key_encoding", change.key)
    if (entry := change.entry) is not None:
        fields |= bytes_field("value", "encoding", entry.value) | metadata_fields(entry)
    if change.more:
        fields["more"] = True
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))


def _run_on_changes(client: Client, plan: RunSubcommand) -> int:
    """Run the plan's command on changes until a signal arrives. Raises ClientError."""
    reporter, command = StderrReporter(f"watch {printable(plan.operands[0], 80)}"), command_of(plan)
    supervisor, key = Supervisor(JOB, reporter), os.fsencode(plan.operands[0])
    with contextlib.suppress(Stopped):
        with supervisor.interruptible():
            if "--prefix" not in plan.switches:
                suggest_prefix(client, plan)
            changes = PendingChanges(_open_watch(client, plan, None))
        threading.Thread(target=changes.collect, daemon=True, name="changes").start()
        while True:
            with supervisor.interruptible():
                revision, names = changes.take()
            variables = {WATCH_KEY: key, WATCH_REVISION: b"%d" % revision, WATCH_CHANGED: names}
            try:
                run = supervisor.start(command.with_variables(variables))
            except CommandError as error:
                reporter.error(f"{command.name} cannot be started: {error.reason}")
                if supervisor.run is None:
                    return ERROR
                continue
            run.wait()
            if run.exit_code and not run.is_stopping:
                failure = f"{command.name} {describe_exit(run.exit_code)}"
                reporter.error(failure, "it will run again after the next change")
    return exit_by_signal(supervisor.stop_signal)


class PendingChanges:
    """The keys changed since the command last started. One thread collects, another takes them."""

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._due = threading.Event()
        self._due.set()
        self._error: ClientError | None = None
        self._lock = threading.Lock()
        self._revision = watch.revision
        self._keys: dict[bytes, None] = {}
        self._size_bytes = MAX_CHANGED_KEYS_BYTES + 1  # at the start, any key may have changed

    def collect(self) -> None:
        """Collect changes indefinitely. ``take`` raises a fatal error."""
        try:
            while self._collect_until_compacted():
                self._watch.restart()
                self._add(b"\n", self._watch.revision)
                self._due.set()
        except ClientError as error:
            self._error = error
            self._due.set()

    def _collect_until_compacted(self) -> bool:
        """Collect changes; return True after a compaction, or False if the watch was closed."""
        try:
            for change in self._watch:
                self._add(change.key, change.revision)
                if not change.more:
                    self._due.set()
        except Compacted:
            return True
        return False

    def _add(self, key: bytes, revision: int) -> None:
        with self._lock:
            self._revision = revision
            if key in self._keys:
                return
            is_listable = not {0, 10} & set(key)  # NUL and newline cannot be listed
            self._size_bytes += len(key) + 1 if is_listable else MAX_CHANGED_KEYS_BYTES + 1
            if self._size_bytes <= MAX_CHANGED_KEYS_BYTES:
                self._keys[key] = None

    def take(self) -> tuple[int, bytes]:
        """Wait for changes. Return their revision, and their keys in lines (empty: any key)."""
        self._due.wait()
        with self._lock:
            self._due.clear()
            if self._error is not None:
                raise self._error
            names = b"\n".join(self._keys) if self._size_bytes <= MAX_CHANGED_KEYS_BYTES else b""
            self._keys, self._size_bytes = {}, 0
            return self._revision, names


SUBCOMMANDS = {
    "watch": Subcommand(
        watch, (1, 1),
        "Prints one line per change: text on a terminal, otherwise JSON. While nothing changes, "
        'JSON output has a progress line {"revision": N} every few seconds, which means that all '
        "changes up to N were printed; --since N resumes from there. With COMMAND, watch prints "
        "nothing and runs the command at the start and after changes. Runs never overlap: changes "
        "during a run trigger one more run. A failed run is not repeated until the next change. "
        "The command inherits the endpoints and credentials. "
        "ANCHOR_WATCH_CHANGED lists the changed keys, one per "
        "line, and is empty if any key may have changed. ANCHOR_WATCH_REVISION is the revision of "
        "those changes. watch reconnects after failures and runs until it is stopped.",
        examples=(
            "anchor.pyz watch app/ --prefix",
            "anchor.pyz watch app/ --prefix -- ./reload.sh",
        ),
        page="keys",
        options=(SINCE_OPTION,), switches=(PREFIX_SWITCH,), check=check_read, runs_long=always,
    ),
}  # fmt: skip
