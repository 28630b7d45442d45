"""``watch -- COMMAND``: runs a command at the start and after changes.

- Runs never overlap. Changes during a run trigger one more run after it.
- A failed run is reported, and the next change triggers another. Only a failure to start the first
  run is fatal.
- If changes were compacted during a long disconnection, any key may have changed, so the command
  runs again.
- The command has its own process group and no standard input. A termination signal is forwarded to
  it; after it exits, this process terminates with the same signal.
- If this process is killed, the running command and its descendants are killed too.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
from typing import TYPE_CHECKING

from anchor.cli.config.options import WATCH_CHANGED, WATCH_KEY, WATCH_REVISION
from anchor.cli.config.value_types import printable
from anchor.cli.errors import print_error
from anchor.cli.output import ERROR
from anchor.cli.process.children import describe_exit, signal_group
from anchor.cli.process.event_queue import EventQueue
from anchor.cli.process.reaper import Reaper
from anchor.client import ClientError, Compacted

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Watch

MAX_CHANGED_KEYS_BYTES = 64 << 10
"""The size limit of ANCHOR_WATCH_CHANGED; operating systems limit a variable's size."""


CHANGED = "changed"


def run_on_changes(open_watch: Callable[[], Watch], plan: RunSubcommand) -> int:
    """Run the plan's command on changes until a signal arrives. Raises ClientError."""
    # Fork the reaper first, so that it inherits no connection.
    with contextlib.closing(Reaper()) as reaper, contextlib.closing(EventQueue()) as events:
        changes = PendingChanges(open_watch(), events)
        events.on_termination_signal(events.put)
        threading.Thread(target=changes.collect, daemon=True, name="changes").start()
        stop_signal = CommandRunner(plan, changes, events, reaper).run()
    if stop_signal is None:
        return ERROR
    sys.stdout.flush()
    signal.signal(stop_signal, signal.SIG_DFL)
    os.kill(os.getpid(), stop_signal)
    return 128 + stop_signal


class PendingChanges:
    """The keys changed since the command last started. One thread collects, another takes them."""

    def __init__(self, watch: Watch, events: EventQueue) -> None:
        self._watch = watch
        self._events = events
        self._lock = threading.Lock()
        self._revision = watch.revision
        self._keys: dict[bytes, None] = {}
        self._size_bytes = MAX_CHANGED_KEYS_BYTES + 1  # at the start, any key may have changed

    def collect(self) -> None:
        """Collect changes indefinitely. A fatal error is put in the event queue."""
        try:
            while self._collect_until_compacted():
                self._watch.begin_anew()
                self._add(b"\n", self._watch.revision)
                self._events.put(CHANGED)
        except ClientError as error:
            self._events.put(error)

    def _collect_until_compacted(self) -> bool:
        """Collect changes; return True after a compaction, or False if the watch was closed."""
        try:
            for change in self._watch:
                self._add(change.key, change.revision)
                if not change.more:
                    self._events.put(CHANGED)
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
        """Return and reset the revision and the changed keys, one per line (empty: any key)."""
        with self._lock:
            names = b"\n".join(self._keys) if self._size_bytes <= MAX_CHANGED_KEYS_BYTES else b""
            self._keys, self._size_bytes = {}, 0
            return self._revision, names


class CommandRunner:
    """Runs the command, one run at a time."""

    def __init__(
        self, plan: RunSubcommand, changes: PendingChanges, events: EventQueue, reaper: Reaper
    ) -> None:
        self._reaper = reaper
        self._plan = plan
        self._changes = changes
        self._events = events
        self._process: subprocess.Popen[bytes] | None = None

    def run(self) -> signal.Signals | None:
        """Run the command whenever it is due, and return the signal that ended the loop.

        Returns None if the first run cannot start. Raises ClientError if the watch fails
        permanently.
        """
        if not self._start():
            return None
        stop_cause: signal.Signals | ClientError | None = None
        is_due = False
        while self._process is not None or stop_cause is None:
            event = self._events.get(None)
            if isinstance(event, signal.Signals | ClientError):
                stop_cause = event
                if self._process is not None and isinstance(event, signal.Signals):
                    signal_group(self._process.pid, event)
            elif event == CHANGED:
                is_due = True
            else:
                self._on_exit(report_failure=stop_cause is None)
            if is_due and self._process is None and stop_cause is None:
                is_due = False
                self._start()
        if isinstance(stop_cause, ClientError):
            raise stop_cause
        return stop_cause

    def _start(self) -> bool:
        revision, names = self._changes.take()
        key = os.fsencode(self._plan.operands[0])
        variables = {WATCH_KEY: key, WATCH_REVISION: str(revision).encode(), WATCH_CHANGED: names}
        try:
            self._process = self._reaper.start(self._plan, variables, self._events, stdin=False)
        except OSError as error:
            self._print_error(f"cannot be started: {error.strerror or error}")
            return False
        return True

    def _on_exit(self, *, report_failure: bool) -> None:
        assert self._process is not None  # noqa: S101 - it was started
        code, self._process = self._process.wait(), None
        self._reaper.unregister()
        if code and report_failure:
            self._print_error(f"{describe_exit(code)}; it will run again after the next change")

    def _print_error(self, message: str) -> None:
        name = printable(self._plan.operands[0], 80)
        print_error(f"watch {name}: {printable(self._plan.command[0], 80)} {message}")
