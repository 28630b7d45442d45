"""Runs a command at the start and after changes, as the verb ``watch`` is told to.

- One runs at a time. Whatever changes meanwhile makes one more run, once it has ended.
- A run that fails is told of, and the next change makes another one. Only a command that cannot
  even be started the first time ends it all.
- Whoever follows may miss changes, after a long time away: then anything may have changed, and the
  command runs again.
- It has a process group of its own, and nothing to read. A signal that is to end this program goes
  to the command; when that has ended, so does this program, by the same signal.
- If this program is killed, the running command is killed too, with everything that it started.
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
"""Of changed keys: a system takes only so much in a variable."""

_ENDING = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)

CHANGED, ENDED = "changed", "ended"


def react(open_watch: Callable[[], Watch], plan: RunVerb) -> int:
    """Run the plan's command until a signal ends it; raises a ClientError."""
    # The guard is forked first, so that it inherits no connection.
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
    """What changed since the command was started last: gathered by a thread, taken by another."""

    def __init__(self, watch: Watch, mailbox: Mailbox) -> None:
        self._watch = watch
        self._mailbox = mailbox
        self._lock = threading.Lock()
        self._revision = watch.revision
        self._keys: dict[bytes, None] = {}
        self._size_bytes = NAMES_BYTES_MAX + 1  # at the start nobody knows what changed

    def gather(self) -> None:
        """Follow for ever; what ends that is left in the mailbox."""
        try:
            while self._misses_some():
                self._watch.begin_anew()
                self._add(b"\n", self._watch.revision)
                self._mailbox.put(CHANGED)
        except ClientError as error:
            self._mailbox.put(error)

    def _misses_some(self) -> bool:
        """Follow until changes are forgotten, or the watch is closed."""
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
            can_be_named = not {0, 10} & set(key)  # neither in a variable nor in a line
            self._size_bytes += len(key) + 1 if can_be_named else NAMES_BYTES_MAX + 1
            if self._size_bytes <= NAMES_BYTES_MAX:
                self._keys[key] = None

    def take(self) -> tuple[int, bytes]:
        """Give the revision, and the changed keys, one a line; nothing if any may have changed."""
        with self._lock:
            names = b"\n".join(self._keys) if self._size_bytes <= NAMES_BYTES_MAX else b""
            self._keys, self._size_bytes = {}, 0
            return self._revision, names


class Reactions:
    """The runs of a command, one after the other."""

    def __init__(self, plan: RunVerb, changes: Changes, mailbox: Mailbox, guard: Guard) -> None:
        self._guard = guard
        self._plan = plan
        self._changes = changes
        self._mailbox = mailbox
        self._process: subprocess.Popen[bytes] | None = None

    def run(self) -> signal.Signals | None:
        """Run it whenever it has to; give the signal that ended that, None if it cannot be run.

        Raises a ClientError once no changes can be followed any more.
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
            process = subprocess.Popen(  # noqa: S603 - what the user wants to be run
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
            self._complain(f"{describe_exit(code)}; runs again after the next change")

    def _pass_on(self, event: signal.Signals | ClientError) -> None:
        """Let the command end as this program shall."""
        if self._process is not None and isinstance(event, signal.Signals):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, event)

    def _complain(self, what: str) -> None:
        name = printable(self._plan.operands[0], 80)
        complain(f"watch {name}: {printable(self._plan.command[0], 80)} {what}")
