"""Serves clients that ask for single keys at the same time, without a greenlet for each.

Who asks makes an :class:`Asked`, which waits in line for what the node does for all of them, and is
told on the hub, some in each of its turns. What was read is looked up just before that.

Where somebody is alone, a greenlet has its answer sooner. Where anything is unusual, ``Serving``
knows what to say. In both cases ``False`` says that nothing was taken.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from typing import TYPE_CHECKING, Any, cast

from gevent import get_hub

from anchor.fsm import FsmError
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError, Overloaded
from anchor.system.yielding import MIN_SLEEP_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.fsm import Result
    from anchor.node.monitoring.requests import RequestStats
    from anchor.node.node import Node
    from anchor.node.requests.batched import Together

_log = logging.getLogger("anchor.node")

TOLD_AT_ONCE = 16  # what they are told may be large
_AT_ONCES_A_TURN = 4  # of the hub: then it looks at others


class Asked:
    """One request for a key: a ``replica.writes.Pending``.

    Of the methods from ``found`` on one is called, once. None may wait.
    """

    __slots__ = ("_line", "began", "deadline", "key", "writes")

    def __init__(self, key: bytes) -> None:
        self.key = key
        self.began = self.deadline = 0.0
        self.writes = False
        self._line: Line | None = None

    def wait_in(self, line: Line, timeout_seconds: float) -> None:
        """Begin to wait."""
        self._line, self.began = line, time.monotonic()
        self.deadline = self.began + timeout_seconds

    @property
    def is_waiting(self) -> bool:
        """Whether its outcome is open."""
        return self._line is not None

    def resolve(self, outcome: object) -> None:
        """Be told soon: whoever decides it has more to do. Only the first outcome counts."""
        line, self._line = self._line, None
        if line is not None:
            line.add(self, outcome)

    def found(self, record: bytes | None, revision: int) -> None:
        """It was read: its record as of a revision, None if it is not there."""
        raise NotImplementedError

    def ask_alone(self) -> None:
        """It is to be read as if there were no others."""
        raise NotImplementedError

    def done(self, result: Result) -> None:
        """It was written."""
        raise NotImplementedError

    def failed(self, error: NodeError) -> None:
        """It was not, or may not have been."""
        raise NotImplementedError

    def broke(self) -> None:
        """Nobody can tell: one of the others raised an error. This may not."""
        raise NotImplementedError


class Line:
    """Those whose outcome is known, until they are told."""

    def __init__(self, tell: Callable[[Sequence[tuple[Asked, Any]]], None]) -> None:
        """``tell`` is called with some of them at a time."""
        self._tell = tell
        self._resolved: deque[tuple[Asked, Any]] = deque()
        self._is_single = False  # whether who is told now is alone in it
        self._greenlets_answered = 0  # when it was told last
        self._told = 0  # times, in this turn
        self._next_turn: Any = get_hub().loop.timer(MIN_SLEEP_SECONDS)

    def add(self, asked: Asked, outcome: object) -> None:
        """Have somebody told soon."""
        if not self._resolved:
            get_hub().loop.run_callback(self._tell_first)
        self._resolved.append((asked, outcome))

    def is_of_one(self, greenlets_answered: int) -> bool:
        """Whether who is told now is alone, and no greenlet was answered since the last time."""
        before, self._greenlets_answered = self._greenlets_answered, greenlets_answered
        return self._is_single and before == greenlets_answered

    def _tell_first(self) -> None:
        self._is_single = len(self._resolved) == 1
        self._tell_in_turn()

    def _tell_in_turn(self) -> None:
        self._told = 0
        self._tell_some()

    def _tell_some(self) -> None:
        resolved = self._resolved
        self._told += 1
        some = [resolved[place] for place in range(min(len(resolved), TOLD_AT_ONCE))]
        try:
            self._tell(some)
        finally:
            for _ in some:
                resolved.popleft()
            if resolved and self._told < _AT_ONCES_A_TURN:
                get_hub().loop.run_callback(self._tell_some)
            elif resolved:
                self._next_turn.start(self._tell_in_turn)


def tell(asked: Asked, how: Callable[..., None], *what: object) -> Exception | None:
    """Tell one of them, whatever that raises: others wait for their turn."""
    try:
        how(*what)
    except Exception as error:  # noqa: BLE001 - see above
        _log.error("a request failed unexpectedly: %r", error, exc_info=error)
        asked.broke()
        return error
    return None


class AmongOthers:
    """All who wait like that on one node."""

    def __init__(
        self,
        node: Node,
        together: Together,
        requests: RequestStats,
        lease_covers_now: Callable[[], bool],
    ) -> None:
        self._node = node
        self._replica = node.replica
        self._together = together
        self._requests = requests
        self._lease_covers_now = lease_covers_now
        self._line = Line(self._tell)

    @property
    def serves_one(self) -> bool:
        """Whether who was answered last was alone, and others would have to be asked."""
        return self._node.serves_one and not self._node.raft.is_sole_member

    def read(
        self,
        asked: Asked,
        timeout_seconds: float,
        consistency: Consistency = Consistency.LINEARIZABLE,
    ) -> bool:
        """Have a key read, as fresh as asked."""
        if not self._together.is_usual:
            return False
        if consistency is Consistency.LINEARIZABLE:
            if self.serves_one:
                return False
        elif consistency is Consistency.STALE or self._lease_covers_now():
            self._line.add(asked, None)
            return True
        asked.wait_in(self._line, timeout_seconds)
        self._replica.read(asked, lease=consistency is Consistency.LEASE)
        if asked.is_waiting:
            self._node.wake()
        return True

    def write(self, asked: Asked, command: bytes, timeout_seconds: float) -> bool:
        """Have a command applied that writes the key."""
        if self._node.serves_one or not self._together.is_usual:
            return False
        asked.wait_in(self._line, timeout_seconds)
        asked.writes = True
        try:
            self._replica.write(command, asked.key, asked)
        except Overloaded as error:
            asked.resolve(error)
        self._node.wake()
        return True

    def _tell(self, some: Sequence[tuple[Asked, Any]]) -> None:
        now, requests = time.monotonic(), self._requests
        reads: list[Asked] = []
        for asked, outcome in some:
            if outcome is None:
                reads.append(asked)
            elif isinstance(outcome, NodeError):
                if asked.writes:
                    requests.write_failed(outcome)
                tell(asked, asked.failed, outcome)
            else:
                requests.writes.add(now - asked.began)
                tell(asked, asked.done, cast("Result", outcome))
        if reads:
            self._look_up(reads, now)
        if some[-1][0].began:  # who need not wait says nothing about who else is there
            self._node.serves_one = self._line.is_of_one(self._node.greenlets_answered)

    def _look_up(self, reads: list[Asked], now: float) -> None:
        try:
            records = self._together.get([asked.key for asked in reads])
        except NodeError as error:
            for asked in reads:
                tell(asked, asked.failed, error)
            return
        revision, durations = self._node.revision, self._requests.reads
        for asked, record in zip(reads, records, strict=True):
            if asked.began:
                durations.add(now - asked.began)
            else:
                self._requests.count_immediate_read()
            failure = tell(asked, asked.found, record, revision)
            if isinstance(failure, FsmError):  # a damaged record
                self._node.die_of(failure)
