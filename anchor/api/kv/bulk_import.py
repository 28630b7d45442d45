"""``POST /kv``: imports many keys from NDJSON in bounded memory.

Lines are applied in order, in log entries of up to :data:`ENTRY_LINES`. One entry is committed
while the next is filled, and the next is proposed only after the previous one is applied. An import
therefore always stops between two entries, and the response can report where. A key may repeat
within an entry: intermediate states are invisible and no line gets an ETag, so no ETag identifies
two values.

Resending applied lines is harmless unless another client has written those keys since, because each
line sets a state rather than modifying one.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from gevent.lock import BoundedSemaphore

from anchor.api.http.responses import Problem, json_answer
from anchor.api.http.revision_header import check_history, revision_line
from anchor.api.kv.ndjson import Lines
from anchor.api.kv.single_key import as_problem
from anchor.api.kv.ttl import why_not
from anchor.fsm import ends_of_write
from anchor.replica.errors import CommitUnknown, NotAllDone
from anchor.system.context_spawn import spawn_on_behalf
from anchor.system.yielding import Turns

if TYPE_CHECKING:
    from collections.abc import Callable

    import gevent

    from anchor.api.http.responses import Answer
    from anchor.api.limits import Limits
    from anchor.api.store import Store

ENTRY_LINES = 2000
ENTRY_BYTES = 512 << 10
LOADS_MAX = 16
"""The limit on concurrent imports, each of which buffers the lines that it has read ahead."""

_PIECE_BYTES = 64 << 10


class Loads:
    """Runs the imports of this node and limits their number."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._limits = limits
        self._count = 0
        # Only one import commits at a time: more would be no faster and would delay other clients.
        self._turn = BoundedSemaphore()

    def __call__(self, read: Callable[[int], bytes]) -> Answer:
        """Import all lines that ``read`` returns and respond with counts; raises Problem."""
        if self._count >= LOADS_MAX:
            detail = f"{LOADS_MAX} imports are already running; nothing was done"
            raise Problem(503, "overloaded", detail, retryable=True)
        self._count += 1
        try:
            return Load(self._store, self._limits, self._turn).run(read)
        finally:
            self._count -= 1


class Load:
    """One import request."""

    def __init__(self, store: Store, limits: Limits, turn: BoundedSemaphore) -> None:
        self._store = store
        self._turn = turn
        self._timeout = limits.request_timeout
        self._lines = Lines(limits)
        # The batch being filled for the next entry.
        self._commands: list[bytes] = []
        self._numbers: list[int] = []  # the line number of each command
        self._size_bytes = 0
        # The batch being committed, and its last line number.
        self._committing: gevent.Greenlet[..., Problem | None] | None = None
        self._committing_to = 0
        self._lines_done = 0
        self._lines_unknown = 0
        self._refused_line = 0  # a line whose key could not be attached to its session
        self._revision = 0  # of the last applied batch

    def run(self, read: Callable[[int], bytes]) -> Answer:
        """Apply all lines before the first invalid one. A Problem reports how many were applied."""
        stopped: Problem | None = None
        for act in (partial(self._take_all, read), self._hand_over, self._settle):
            try:
                act()
            except Problem as problem:
                stopped = stopped or problem
        if stopped is not None:
            if self._lines_done:  # "nothing was done" applies only to the rejected batch
                after = f"nothing after line {self._lines_done} was done"
                stopped.args = (str(stopped).replace("nothing was done", after),)
            stopped.more = {"lines_done": self._lines_done, "lines_unknown": self._lines_unknown}
            raise stopped
        answer = json_answer({"lines_done": self._lines.count, "deleted": self._lines.deleted})
        revision = self._revision or self._store.revision
        return answer._replace(headers=answer.headers + revision_line(revision))

    def _take_all(self, read: Callable[[int], bytes]) -> None:
        rest = b""
        turns = Turns()
        while piece := read(_PIECE_BYTES):
            block, end, behind = piece.rpartition(b"\n")
            if end:
                self._take(b"".join((rest, block, end)))
                rest = behind
            else:
                rest += piece
            if len(rest) > self._lines.max_line_bytes:
                raise self._lines.too_long()
            turns.take_turns()
        if rest:
            self._take(rest + b"\n")

    def _take(self, block: bytes) -> None:
        """Add complete lines to the batch, and submit the batch whenever it is full."""
        for command in self._lines.read(block):
            if len(self._commands) == ENTRY_LINES or self._size_bytes + len(command) > ENTRY_BYTES:
                self._hand_over(but_for=1)
            self._commands.append(command)
            self._numbers.append(self._lines.count)
            self._size_bytes += len(command)

    def _hand_over(self, *, but_for: int = 0) -> None:
        """Start committing the batch, which covers all lines read except the last ``exclude``."""
        self._settle()
        if not self._commands:
            return
        self._committing = spawn_on_behalf(self._commit, self._commands, self._numbers)
        self._committing_to = self._lines.count - but_for
        self._commands, self._numbers, self._size_bytes = [], [], 0

    def _commit(self, commands: list[bytes], numbers: list[int]) -> Problem | None:
        """Commit a batch. Errors are returned, because nothing may be waiting to catch them yet."""
        try:
            if self._lines.some_end:
                check_history(self._store, self._timeout)
            with self._turn:
                self._revision = self._store.write_all(commands, self._timeout)
        except NotAllDone as error:
            self._refused_line = number = numbers[error.place]
            problem = why_not(error.why, ends_of_write(commands[error.place]), self._store)
            return Problem(problem.status, problem.code, f"line {number}: {problem}")
        except Exception as error:  # noqa: BLE001 - every error becomes a response
            return as_problem(error)
        return None

    def _settle(self) -> None:
        """Wait for the batch being committed; raises Problem if it failed."""
        if self._committing is None:
            return
        problem, self._committing = self._committing.get(), None
        if problem is None:
            self._lines_done = self._committing_to
            return
        if self._refused_line:
            self._lines_done = self._refused_line - 1
        if self._refused_line or problem.code == CommitUnknown.code:
            self._lines_unknown = self._committing_to - self._lines_done
        self._commands = []  # nothing after a failed batch is applied
        raise problem
