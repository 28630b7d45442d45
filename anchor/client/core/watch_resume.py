"""Keeps a watch running across node and connection failures, without gaps or duplicates.

It relies on these properties of ``/watch``:

1. Each line is a change, a progress notification (all changes up to a revision were sent), or an
   error that ends the stream.
2. A transaction changes several keys in one revision, and all but its last line have ``more``. Its
   changes are delivered only once all have arrived.
3. A reconnecting client can resume at any node from the last revision that it received in full.
4. A node that is silent for longer than its progress interval is considered dead. A busy node can
   be silent for longer, so the limit doubles after each such timeout.
5. The node that was used last is tried last, because a node can accept connections and report its
   status but send no changes.
6. Whitespace before a line is a keepalive from a node that has not yet reached our revision.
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
"""The initial silence limit. A healthy node sends something every 5 seconds."""

_FOR_EVER = Span.of(math.inf, math.inf)


T_co = TypeVar("T_co", covariant=True)


class Followed(Protocol[T_co]):
    """An unbounded source of events: :class:`ResumingWatch` or an election's observer."""

    async def begin(self) -> None:
        """Start the source. Call it once, before ``next``."""

    async def next(self) -> T_co | None:
        """Wait for the next event; return None after ``close``."""

    def close(self) -> None:
        """Stop the source, and wake a pending ``next``."""

    def let_go(self) -> None:
        """Close the connection. No reader may be active."""

    def leave(self) -> Stream | None:
        """Detach the connection and return it."""


class Following:
    """A watch that reconnects as needed. The caller must serialize calls.

    All changes up to ``revision`` have been delivered.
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
        self._seconds = seconds  # the client's ``timeout`` and ``patience``
        self._on_lost = on_lost
        self._on_quiet = on_quiet
        self._closed = False
        self._failed = False
        self._backoff = calls.backoff(_FOR_EVER)
        self._silence_seconds = SILENCE_SECONDS_MAX
        self._stream: Stream | None = None
        self._heard_at = 0.0
        self._told_by: list[str] = []  # endpoints used since the last line; the latest is last
        self._was_heard = False  # on the current connection
        self._is_loss_told = False
        self._unread: list[bytes] = []  # the start of an incomplete line
        self._incomplete: list[Change] = []  # the changes of an incomplete revision
        self._ready: deque[Change | int] = deque()  # an int is a progress notification
        self._seen: int | None = None  # the last revision that was received in full

    async def begin(self) -> None:
        """Open the stream at ``since``, or at the current revision. Call it once, first."""
        self._answer = await self._open()
        self._seen = self.revision = revision_of(self._answer)

    async def next(self) -> Change | None:
        """Wait for the next change; return None after ``close``. Raises Compacted or Refused."""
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
        """Restart at the current revision, waiting indefinitely for the cluster."""
        self._failed = True  # until the new start revision is known
        self.let_go()
        self._asked = {name: each for name, each in self._asked.items() if name != "since"}
        self._seen = None
        self._ready.clear()
        await self._come_back()
        if self._stream is not None:  # otherwise it was closed meanwhile
            self._seen = self.revision = revision_of(self._answer)
            self._failed = False
        if self._closed:
            self.let_go()

    def close(self) -> None:
        """Stop the watch. A pending ``next`` wakes up and closes the connection."""
        self._closed = True
        if (stream := self._stream) is not None:
            stream.cut()

    def let_go(self) -> None:
        """Close the connection. No reader may be active."""
        if (stream := self.leave()) is not None:
            stream.cut()  # a forked child may share the socket
            stream.close()

    def leave(self) -> Stream | None:
        """Detach the connection and return it. The next read reconnects."""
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

    # ----------------------------------------------------------------- reading

    async def _read_on(self) -> None:
        """Read the next chunk, or reconnect if there is no connection."""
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
        """Process one line. Raises Refused if it is malformed."""
        try:
            told = json.loads(line)
            if "error" in told:
                return  # the stream ends; reconnecting succeeds or raises the error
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

    # ----------------------------------------------------------------- connecting

    async def _open(self) -> Answer:
        """Open a stream at any node, after the last complete revision. Raises ClientError."""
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
        """Refresh the member list while the watch is idle, since it may run for months."""
        if self._stream is not None:
            await self._calls.keep_up(self._stream.endpoint, Span.of(*self._seconds))

    async def _come_back(self) -> None:
        """Reconnect, retrying transient errors indefinitely."""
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
