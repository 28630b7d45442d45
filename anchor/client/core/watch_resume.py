"""Follows changes through whatever happens to nodes and connections.

The rules of ``/watch``, of which this makes one sequence without a gap or a repeat:

1. A line is a change, or says that all up to a revision has been sent, or why no more will be.
2. A transaction changes several keys in one revision: each line but its last says that there is
   ``more``. They are given out once all of them are here, so none has to be taken back.
3. Who comes back names the last revision that was here whole, to any node.
4. A node that says nothing for longer than it would if it were well has gone. Busy ones may be
   silent for longer, so after each such end the next one gets more time.
5. Whoever has told us last is the last to be asked for more: a node may accept each connection, and
   even say how it is, and tell nothing.
6. White space before a line is a sign of life, of a node that has yet to get to where we are.
"""

from __future__ import annotations

import json
import math
from collections import deque
from typing import TYPE_CHECKING, Protocol, TypeVar
from urllib.parse import urlencode

from anchor.client.clock import clock
from anchor.client.connections import Request
from anchor.client.core.responses import NONSENSE, may_pass, not_anchor, revision_of
from anchor.client.core.retry import Span
from anchor.client.entries import Change, change_of
from anchor.client.errors import ClientError, Unreachable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.client.connections import Answer, Stream
    from anchor.client.core.retry import Calls

SILENCE_SECONDS_MAX = 12.0
"""A node says something every 5 seconds."""

_FOR_EVER = Span.of(math.inf, math.inf)


T_co = TypeVar("T_co", covariant=True)


class Followed(Protocol[T_co]):
    """What goes on without end, one thing after the other; :class:`Following` is one."""

    async def begin(self) -> None:
        """Begin. Once, and first."""

    async def next(self) -> T_co | None:
        """Wait for what comes next; None if it was closed."""

    def close(self) -> None:
        """End it, also for whoever waits."""

    def let_go(self) -> None:
        """Close the connection; not while somebody reads."""

    def leave(self) -> Stream | None:
        """Give the connection away."""


class Following:
    """What a watch does, one thing at a time: whoever calls sees to that.

    ``revision``: all changes up to there have been given out.
    """

    def __init__(
        self,
        calls: Calls,
        asked: Mapping[str, str | bytes],
        seconds: tuple[float, float],
        on_lost: Callable[[ClientError], None] | None,
        on_quiet: Callable[[int], None] | None,
    ) -> None:
        self.revision = 0
        self._calls = calls
        self._asked = asked
        self._seconds = seconds  # the timeout and the patience of a call
        self._on_lost = on_lost
        self._on_quiet = on_quiet
        self._closed = False
        self._failed = False
        self._backoff = calls.backoff(_FOR_EVER)
        self._silence_seconds = SILENCE_SECONDS_MAX
        self._stream: Stream | None = None
        self._heard_at = 0.0
        self._told_by: list[str] = []  # or was to be, since a line came: the latest node last
        self._was_heard = False  # since it was opened
        self._is_loss_told = False
        self._unread: list[bytes] = []  # the beginning of a line
        self._incomplete: list[Change] = []  # of a revision of which there is more
        self._ready: deque[Change | int] = deque()  # a number: there was nothing up to there
        self._seen: int | None = None  # up to there everything is here

    async def begin(self) -> None:
        """Have a node tell what changes from now on, or what was asked for. Once, and first."""
        self._answer = await self._open()
        self._seen = self.revision = revision_of(self._answer)

    async def next(self) -> Change | None:
        """Wait for the next change; None if it was closed. Raises Compacted or Refused."""
        try:
            while not (self._closed or self._failed):
                if not self._ready:
                    await self._read_on()
                elif (change := self._give_out()) is not None:
                    return change
        except ClientError:
            self._failed = True
            raise
        finally:
            if self._closed or self._failed:
                self.let_go()
        return None

    async def begin_anew(self) -> None:
        """Go on with what changes from now on, however long the cluster is away."""
        self._failed = True  # until it is known from where on
        self.let_go()
        self._asked = {name: each for name, each in self._asked.items() if name != "since"}
        self._seen = None
        self._ready.clear()
        await self._come_back()
        if self._stream is not None:  # else it was closed meanwhile
            self._seen = self.revision = revision_of(self._answer)
            self._failed = False
        if self._closed:
            self.let_go()

    def close(self) -> None:
        """End it, also for whoever waits for the next change: who does then has it let go."""
        self._closed = True
        if (stream := self._stream) is not None:
            stream.cut()

    def let_go(self) -> None:
        """Close the connection; not while somebody reads."""
        if (stream := self.leave()) is not None:
            stream.cut()  # a child process may have it too
            stream.close()

    def leave(self) -> Stream | None:
        """Give the connection away: what comes next, another one will tell."""
        stream, self._stream = self._stream, None
        self._unread, self._incomplete = [], []
        return stream

    def _give_out(self) -> Change | None:
        found = self._ready.popleft()
        if isinstance(found, int):
            self.revision = found
            if self._on_quiet is not None:
                self._on_quiet(found)
            return None
        if not found.more:
            self.revision = found.revision
        return found

    # ----------------------------------------------------------------- lines

    async def _read_on(self) -> None:
        """Wait for more; if this node has gone, from another one."""
        if self._stream is None:
            await self._come_back()
            return
        try:
            piece = await self._stream.more(self._silence_seconds)
        except Unreachable:
            piece = b""
            if clock() >= self._heard_at + self._silence_seconds:
                self._silence_seconds *= 2
        if not piece:
            self.let_go()
            return
        self._heard_at = clock()
        try:
            self._take_piece(piece)
        except BaseException:
            self.let_go()
            raise
        if self._ready and isinstance(self._ready[-1], int):
            await self._keep_up()

    def _take_piece(self, piece: bytes) -> None:
        lines, end, rest = piece.rpartition(b"\n")
        if end:
            whole = b"".join([*self._unread, lines])
            self._unread = []
            for line in whole.split(b"\n"):
                self._take(line)
        if self._unread or rest.lstrip():
            self._unread.append(rest)

    def _take(self, line: bytes) -> None:
        """Take in a line; raises Refused if it makes no sense."""
        try:
            told = json.loads(line)
            if "error" in told:
                return  # it ends here: another node may go on, or will say why not
            self._was_heard = True
            if "key" in told:
                self._incomplete.append(change_of(told))
                if self._incomplete[-1].more:
                    return
                self._ready.extend(self._incomplete)
                self._incomplete = []
            else:
                self._ready.append(int(told["revision"]))
            self._seen = int(told["revision"])
        except NONSENSE:
            raise not_anchor(self._answer) from None

    # ----------------------------------------------------------------- connections

    async def _open(self) -> Answer:
        """Have any node tell what comes behind what is here. Raises a ClientError."""
        asked = dict(self._asked)
        if self._seen is not None:
            asked["since"] = str(self._seen)
        request = Request("GET", f"/watch?{urlencode(asked)}", is_endless=True)
        answer = await self._calls.call(request, Span.of(*self._seconds), self._told_by)
        if answer.rest is None:
            raise not_anchor(answer)
        if not answer.headers.get("X-Revision", "").isdecimal():
            answer.rest.close()
            raise not_anchor(answer)
        self._stream = answer.rest
        endpoint = answer.rest.endpoint
        self._told_by = [*(each for each in self._told_by if each != endpoint), endpoint]
        self._heard_at = clock()
        self._was_heard = False
        return answer

    async def _keep_up(self) -> None:
        """Know who else is there, now and then while it is quiet: this may go on for months."""
        if self._stream is not None:
            await self._calls.keep_up(self._stream.endpoint, Span.of(*self._seconds))

    async def _come_back(self) -> None:
        """Go on, however long the cluster is away; raises what waiting would not change."""
        if self._was_heard:
            self._was_heard = self._is_loss_told = False
            self._silence_seconds = SILENCE_SECONDS_MAX
            self._backoff = self._calls.backoff(_FOR_EVER)
            del self._told_by[:-1]
        else:
            await self._backoff.pause()
        while not self._closed:
            try:
                self._answer = await self._open()
            except ClientError as error:
                if not may_pass(error):
                    raise
                if self._on_lost is not None and not self._is_loss_told:
                    self._on_lost(error)
                self._is_loss_told = True
                await self._backoff.pause()
            else:
                return
