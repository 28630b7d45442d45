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
import subprocess
import sys
import threading
from typing import TYPE_CHECKING

from anchor.cli.config.options import WATCH_CHANGED, WATCH_KEY, WATCH_REVISION
from anchor.cli.config.value_types import printable
from anchor.cli.errors import complain
from anchor.cli.output import ERROR
from anchor.cli.process.children import Mailbox, describe_exit
from anchor.cli.process.reaper import Guard
from anchor.client import ClientError, Compacted

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse import RunVerb
    from anchor.client import Watch

NAMES_BYTES_MAX = 64 << 10
"""The size limit of ANCHOR_WATCH_CHANGED; operating systems limit a variable's size."""

_ENDING = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)

CHANGED, ENDED = "changed", "ended"


def react(open_watch: Callable[[], Watch], plan: RunVerb) -> int:
    """Run the plan's command on changes until a signal arrives. Raises ClientError."""
    # Fork the reaper first, so that it inherits no connection.
    with contextlib.closing(Guard()) as guard, contextlib.closing(Mailbox()) as mailbox:
        changes = Changes(open_watch(), mailbox)
        mailbox.listen_to_signals()
        for number in _ENDING:
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda got, _frame: mailbox.put(signal.Signals(got)))
        threading.Thread(target=changes.gather, daemon=True, name="changes").start()
        ended_by = Reactions(plan, changes, mailbox, guard).run()
    if ended_by is None:
        return ERROR
    sys.stdout.flush()
    signal.signal(ended_by, signal.SIG_DFL)
    os.kill(os.getpid(), ended_by)
    return 128 + ended_by


class Changes:
    """The keys changed since the command last started. One thread collects, another takes them."""

    def __init__(self, watch: Watch, mailbox: Mailbox) -> None:
        self._watch = watch
        self._mailbox = mailbox
        self._lock = threading.Lock()
        self._revision = watch.revision
        self._keys: dict[bytes, None] = {}
        self._size_bytes = NAMES_BYTES_MAX + 1  # at the start, any key may have changed

    def gather(self) -> None:
        """Collect changes indefinitely. A fatal error is put in the event queue."""
        try:
            while self._misses_some():
                self._watch.begin_anew()
                self._add(b"\n", self._watch.revision)
                self._mailbox.put(CHANGED)
        except ClientError as error:
            self._mailbox.put(error)

    def _misses_some(self) -> bool:
        """Collect changes; return True after a compaction, or False if the watch was closed."""
        try:
            for change in self._watch:
                self._add(change.key, change.revision)
                if not change.more:
                    self._mailbox.put(CHANGED)
        except Compacted:
            return True
        else:
            return False

    def _add(self, key: bytes, revision: int) -> None:
        with self._lock:
            self._revision = revision
            if key in self._keys:
                return
            can_be_named = not {0, 10} & set(key)  # NUL and newline cannot be listed
            self._size_bytes += len(key) + 1 if can_be_named else NAMES_BYTES_MAX + 1
            if self._size_bytes <= NAMES_BYTES_MAX:
                self._keys[key] = None

    def take(self) -> tuple[int, bytes]:
        """Return and reset the revision and the changed keys, one per line (empty: any key)."""
        with self._lock:
            names = b"\n".join(self._keys) if self._size_bytes <= NAMES_BYTES_MAX else b""
            self._keys, self._size_bytes = {}, 0
            return self._revision, names


class Reactions:
    """Runs the command, one run at a time."""

    def __init__(self, plan: RunVerb, changes: Changes, mailbox: Mailbox, guard: Guard) -> None:
        self._guard = guard
        self._plan = plan
        self._changes = changes
        self._mailbox = mailbox
        self._process: subprocess.Popen[bytes] | None = None

    def run(self) -> signal.Signals | None:
        """Run the command whenever it is due, and return the signal that ended the loop.

        Returns None if the first run cannot start. Raises ClientError if the watch fails
        permanently.
        """
        if not self._start():
            return None
        ends: signal.Signals | ClientError | None = None
        is_due = False
        while self._process is not None or ends is None:
            event = self._mailbox.get(None)
            if isinstance(event, signal.Signals | ClientError):
                ends = event
                self._pass_on(event)
            elif event == CHANGED:
                is_due = True
            else:
                self._ended(is_told=ends is None)
            if is_due and self._process is None and ends is None:
                is_due = False
                self._start()
        if isinstance(ends, ClientError):
            raise ends
        return ends

    def _start(self) -> bool:
        revision, names = self._changes.take()
        environment = {
            **os.environb,
            b"ANCHOR_ENDPOINTS": ",".join(self._plan.endpoints).encode(),
            WATCH_KEY.encode(): os.fsencode(self._plan.operands[0]),
            WATCH_REVISION.encode(): str(revision).encode(),
            WATCH_CHANGED.encode(): names,
        }
        try:
            process = subprocess.Popen(  # noqa: S603 - the user's command
                self._plan.command,
                env=environment,
                stdin=subprocess.DEVNULL,
                process_group=0,
                preexec_fn=self._guard.watch_me,  # noqa: PLW1509 - it takes no lock
            )
        except OSError as error:
            self._guard.rest()
            self._complain(f"cannot be started: {error.strerror or error}")
            return False
        self._process = process
        threading.Thread(target=self._await_end, args=(process,), daemon=True).start()
        return True

    def _await_end(self, process: subprocess.Popen[bytes]) -> None:
        process.wait()
        self._mailbox.put(ENDED)

    def _ended(self, *, is_told: bool) -> None:
        assert self._process is not None  # noqa: S101 - it was started
        code, self._process = self._process.wait(), None
        self._guard.rest()
        if code and is_told:
            self._complain(f"{describe_exit(code)}; it will run again after the next change")

    def _pass_on(self, event: signal.Signals | ClientError) -> None:
        """Forward a termination signal to the running command."""
        if self._process is not None and isinstance(event, signal.Signals):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, event)

    def _complain(self, what: str) -> None:
        name = printable(self._plan.operands[0], 80)
        complain(f"watch {name}: {printable(self._plan.command[0], 80)} {what}")
