"""Marks the writes of one run of a command, prints the ``undo`` for them, and finds them again.

A range of revisions cannot name a command's writes: other clients write between its batches, and a
lost response hides the revision of the last one. Every batch therefore carries the run's random ID
into the history, and ``undo FIRST-LAST --run=ID`` selects by it.
"""

from __future__ import annotations

import hashlib
import os
import pickle
import signal
import tempfile
import threading
from contextlib import contextmanager, suppress
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Self

from anchor.cli.planned_writes.plan import MEMORY_BYTES, PlanFileError
from anchor.cli.remote.shell_commands import command_line, uses_token_variable
from anchor.cli.terminal.errors import print_error, print_note
from anchor.client import ClientError, Refused
from anchor.client.entries import Difference
from anchor.conventions.effects import Effect
from anchor.conventions.messages import MAX_MESSAGE_BYTES, RUN_ID_DIGITS, with_run

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, Entry, HistoryChange

_GRACE_SECONDS = 3.0
"""How long a signal waits for the response to the batch in flight."""
_LAST_REVISION_SECONDS = 1.0


def run_of(change: HistoryChange) -> str:
    """Return the ID of the run that made a change, or ""."""
    return change.run or _derived_id(change.message)


def _derived_id(message: str) -> str:
    """Return the hash that serves as the ID if a message leaves no room for one, or else ""."""
    if len(with_run(message, "0" * RUN_ID_DIGITS).encode()) <= MAX_MESSAGE_BYTES:
        return ""
    return hashlib.sha256(message.encode()).hexdigest()[:RUN_ID_DIGITS]


class UndoableRun:
    """A context in which a command writes batches. Its exit prints the ``undo``, however it ends.

    Each batch is sent within :meth:`sending`, with ``message``. All keys start with ``prefix``.
    """

    def __init__(
        self, client: Client, request: RunSubcommand, message: str | None, prefix: bytes = b""
    ) -> None:
        message = message or ""
        self._derived_id = _derived_id(message)
        self.id = self._derived_id or os.urandom(RUN_ID_DIGITS // 2).hex()
        self.message = message if self._derived_id else with_run(message, self.id)
        self.first = self.last = 0  # of the revisions that responses have reported
        self.purpose = "take it back"  # introduces the printed command
        self._client = client
        self._request = request
        self._prefix = prefix
        self._before: int | None = None
        self._count = 0
        self._has_unreported = False  # whether there may be other revisions than those
        self._is_in_doubt = False  # whether a batch may still be applied
        self._signals = _Signals()

    def __enter__(self) -> Self:
        self._signals.install()
        return self

    def __exit__(self, *_: object) -> None:
        self._signals.is_deferring = True
        try:
            self._print_undo()
        finally:
            self._signals.restore()

    def begin(self, revision: int | None = None) -> None:
        """Note a revision that precedes all writes, by default the node's. Raises ClientError."""
        with suppress(Refused):  # the node keeps no history, or will reject the write too
            self._before = revision or self._client.revision_at("now", consistency="stale")

    @contextmanager
    def sending(self, *, reports_revision: bool = True) -> Iterator[None]:
        """Send one batch in this context, and :meth:`record` its revision if it reports one."""
        self._is_in_doubt = True
        with self._signals.deferred():
            try:
                yield
            except ClientError as error:
                self._is_in_doubt = error.effect is not Effect.NONE
                if self._count:
                    error.with_effect(Effect.PARTIAL)
                raise
            self._has_unreported |= not reports_revision
            self._is_in_doubt = False

    def record(self, revision: int) -> None:
        """Note the revision of a batch that changed keys."""
        self.first, self.last, self._count = self.first or revision, revision, self._count + 1

    def _print_undo(self) -> None:
        if words := self._selection():
            if self._derived_id and f"--run={self.id}" in words:
                print_error(
                    "warning: the message leaves no room for the run's ID, so this undo also takes "
                    "back other changes in its range that have the same message"
                )
            words += {"--include-coordination"} & self._request.switches
            token = " with the same ANCHOR_TOKEN" if uses_token_variable(self._request) else ""
            command = command_line(self._request, "undo", *words)
            print_note(f"to {self.purpose}{token}, run: {command}")

    def _selection(self) -> list[str]:
        """Return the arguments of ``undo`` that select this run's writes, if it may have any."""
        if self._before is None and not self.first:
            return []
        is_known = not (self._is_in_doubt or self._has_unreported)
        first = self.first or (self._before or 0) + 1
        last = self.last if is_known else self._last_possible_revision()
        if last is not None and last < first:
            return []
        words = [str(first) if first == last else f"{first}-{last or 'now'}"]
        prefix = "".join(takewhile(str.isprintable, os.fsdecode(self._prefix))).rstrip("*")
        if prefix and first != last:  # spares undo the changes to other keys
            words.append(f"--prefix={prefix}")
        if not is_known or self.last - self.first >= self._count:
            words.append(f"--run={self.id}")
        return words

    def _last_possible_revision(self) -> int | None:
        if not self._is_in_doubt:
            with suppress(ClientError):
                timeout = min(self._client.timeout, _LAST_REVISION_SECONDS)
                return self._client.revision_at("now", timeout=timeout)
        return None


class _Signals:
    """Turns the signals that end a command into KeyboardInterrupt, after the batch in flight.

    Otherwise the node could apply that batch after the user has run the ``undo``. A second signal
    does not wait.
    """

    def __init__(self) -> None:
        self.is_deferring = False
        self._received = 0
        self._handlers: dict[int, Any] = {}
        self._timer: threading.Timer | None = None

    def install(self) -> None:
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
                    self._handlers[number] = signal.signal(number, self._handle)

    def restore(self) -> None:
        """Restore the handlers, and let a signal other than SIGINT have its usual effect."""
        self._cancel_timer()
        for number, handler in self._handlers.items():
            signal.signal(number, handler)
        if self._received not in {0, signal.SIGINT}:
            signal.raise_signal(self._received)

    @contextmanager
    def deferred(self) -> Iterator[None]:
        self.is_deferring = True
        try:
            yield
        finally:
            self.is_deferring = False
            self._cancel_timer()
            if self._received:  # also if the batch has failed meanwhile
                raise KeyboardInterrupt

    def _handle(self, number: int, _frame: object) -> None:
        is_first, self._received = not self._received, number
        if not (is_first and self.is_deferring):
            raise KeyboardInterrupt
        arguments = threading.get_ident(), number
        self._timer = threading.Timer(_GRACE_SECONDS, signal.pthread_kill, arguments)
        self._timer.start()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()


class RunChanges:
    """What one run did to each key, read from the history. Only the keys are in memory.

    If another client changed a key between two of the run's writes, the earlier state is that
    client's, because the key would be in it without the run.
    """

    def __init__(self, run_id: str) -> None:
        self.revisions: dict[bytes, int] = {}
        """The revision of the run's last change to each key."""
        self.first_overwrite = 0
        """The first revision in which another client changed one of those keys, if any."""
        self._id = run_id
        self._file = tempfile.SpooledTemporaryFile(MEMORY_BYTES)  # noqa: SIM115 - see close
        self._offsets: dict[bytes, int] = {}
        self._overwritten: set[bytes] = set()

    def close(self) -> None:
        """Delete the temporary file."""
        with suppress(OSError):  # a failed write was already reported
            self._file.close()

    def read(self, log: Iterable[HistoryChange]) -> Iterator[Difference]:
        """Yield the keys whose value or expiry the run changed, in order. Raises PlanFileError."""
        for change in log:
            self._add(change)
        for key in sorted(self._offsets):
            old, new = self._states(key)
            if (old and (old.value, old.expires)) != (new and (new.value, new.expires)):
                yield Difference(key, old, new)

    def _add(self, change: HistoryChange) -> None:
        key = change.key
        if run_of(change) != self._id:
            if key in self.revisions:
                self._overwritten.add(key)
                self.first_overwrite = self.first_overwrite or change.revision
            return
        continues = key in self.revisions and key not in self._overwritten
        old = self._states(key)[0] if continues else change.previous
        self._overwritten.discard(key)
        self.revisions[key] = change.revision
        try:
            self._offsets[key] = self._file.seek(0, os.SEEK_END)
            pickle.dump((old, change.entry), self._file)
            self._file.flush()
        except OSError as error:
            raise PlanFileError(error) from None

    def _states(self, key: bytes) -> tuple[Entry | None, Entry | None]:
        self._file.seek(self._offsets[key])
        old, new = pickle.load(self._file)  # noqa: S301 - written by this process
        return old, new
