"""Keeps a watch running across node and connection failures, without gaps or duplicates.

It relies on these properties of ``/watch``:

1. Each line is a change, a progress notification (all changes up to a revision were sent), or an
   error that ends the stream.
2. A transaction changes several keys in one revision, and all but its last line have ``more``. Its
   changes are delivered only once all have arrived.
3. A reconnecting client can resume at any node from the last revision that it received in full.
4. A node that is silent for longer than its progress interval is considered dead. A busy node can
   be silent for longer, so the limit doubles after each such timeout, until the next progress
   notification. The stream ends sooner if :mod:`anchor.client.core.failover` finds a better node.
5. The node that was used last is tried last, because a node can accept connections and report its
   status but send no changes.
6. Whitespace before a line is a keepalive from a node that has not yet reached our revision.

After the token file has changed, the watch opens a new stream before it closes the old one. A
mistake in the file therefore does not end a watch whose token is still valid.
"""

from __future__ import annotations

import json
import math
from collections import deque
from typing import TYPE_CHECKING, Protocol
from urllib.parse import urlencode

from anchor.client.clock import clock
from anchor.client.core.callbacks import run_callback
from anchor.client.core.retry import TimeBudget
from anchor.client.entries import Change, change_of
from anchor.client.errors import ClientError, Refused, Unreachable
from anchor.client.http.connections import Request
from anchor.client.http.responses import PARSE_ERRORS, is_transient, not_anchor, revision_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.client.core.retry import RetryingCaller
    from anchor.client.http.connections import Response, Stream

MAX_SILENCE_SECONDS = 12.0
"""The initial silence limit. A healthy node sends something at least every 5 seconds."""

TOKEN_CHECK_SECONDS = 4.0
"""The least time between two checks of the token file. An idle watch checks at each keepalive."""

_UNLIMITED = TimeBudget.start(math.inf)


class EventSource[T](Protocol):
    """An unbounded source of events: :class:`ResumingWatch` or an election's observer."""

    async def start(self) -> None:
        """Start the source. Call it once, before ``next``."""

    async def next(self) -> T | None:
        """Wait for the next event; return None after ``close``."""

    def close(self) -> None:
        """Stop the source, and wake a pending ``next``."""

    def disconnect(self) -> None:
        """Close the connection. No reader may be active."""

    def detach(self) -> Stream | None:
        """Detach the connection and return it."""


class ResumingWatch:
    """A watch that reconnects as needed. The caller must serialize calls.

    All changes up to ``revision`` have been delivered.
    """

    def __init__(
        self,
        caller: RetryingCaller,
        parameters: Mapping[str, str | bytes],
        timeouts: tuple[float, float],
        on_lost: Callable[[ClientError], object] | None,
        on_quiet: Callable[[int], object] | None,
    ) -> None:
        self.revision = 0
        self.check_chunk: Callable[[bytes], None] | None = None  # may raise, to limit the stream
        self._caller = caller
        self._parameters = dict(parameters)
        self._timeouts = timeouts  # the client's ``timeout`` and ``patience``
        self._on_lost = on_lost
        self._on_quiet = on_quiet
        self._closed = False
        self._failed = False
        self._backoff = caller.backoff(_UNLIMITED)
        self._silence_seconds = MAX_SILENCE_SECONDS
        self._stream: Stream | None = None
        self._received_at = 0.0
        self._token_checked_at = -math.inf
        self._used_endpoints: list[str] = []  # since the last line; the latest is last
        self._has_received_line = False  # on the current connection
        self._is_loss_reported = False
        self._revocation = ""  # why the last stream lost its credentials; a new request is not told
        self._partial_line: list[bytes] = []  # the start of an incomplete line
        self._incomplete: list[Change] = []  # the changes of an incomplete revision
        self._ready: deque[Change | int] = deque()  # an int is a progress notification
        self._received_revision: int | None = None  # the last revision that was received in full

    async def start(self) -> None:
        """Open the stream at ``since``, or at the current revision. Call it once, first."""
        self._response = await self._open(self._used_endpoints)
        self._received_revision = self.revision = revision_of(self._response)

    async def next(self) -> Change | None:
        """Wait for the next change; return None after ``close``. Raises Compacted or Refused."""
        try:
            while not (self._closed or self._failed):
                if not self._ready:
                    await self._read()
                elif isinstance(event := self._ready.popleft(), int):
                    self.revision = event
                    await run_callback(self._on_quiet, event)
                else:
                    if not event.more:
                        self.revision = event.revision
                    return event
        except ClientError:
            self._failed = True
            raise
        finally:
            if self._closed or self._failed:
                self.disconnect()
        return None

    async def restart(self) -> None:
        """Restart at the current revision, waiting indefinitely for the cluster."""
        self._failed = True  # until the new start revision is known
        self.disconnect()
        self._parameters.pop("since", None)
        self._received_revision = None
        self._ready.clear()
        await self._reconnect()
        if self._stream is not None:  # otherwise it was closed meanwhile
            self._received_revision = self.revision = revision_of(self._response)
            self._failed = False
        if self._closed:
            self.disconnect()

    def close(self) -> None:
        """Stop the watch. A pending ``next`` wakes up and closes the connection."""
        self._closed = True
        if (stream := self._stream) is not None:
            stream.abort()

    def disconnect(self) -> None:
        """Close the connection. No reader may be active."""
        if (stream := self.detach()) is not None:
            stream.abort()  # a forked child may share the socket
            stream.close()

    def detach(self) -> Stream | None:
        """Detach the connection and return it. The next read reconnects."""
        stream, self._stream = self._stream, None
        self._partial_line, self._incomplete = [], []
        return stream

    def _is_closed(self) -> bool:
        return self._closed

    async def _read(self) -> None:
        """Read the next chunk, or reconnect if there is no connection."""
        if self._stream is None:
            await self._reconnect()
            return
        if clock() >= self._token_checked_at + TOKEN_CHECK_SECONDS:
            await self._take_up_new_token(self._stream)
            return
        try:
            chunk = await self._stream.read_chunk(self._silence_seconds)
        except Unreachable:
            chunk = b""
            if clock() >= self._received_at + self._silence_seconds:
                self._silence_seconds *= 2
        if not chunk:
            self.disconnect()
            return
        self._received_at = clock()
        try:
            if self.check_chunk:
                self.check_chunk(chunk)
            self._process_chunk(chunk)
        except BaseException:
            self.disconnect()
            raise
        if self._ready and isinstance(self._ready[-1], int):
            await self._refresh_members()

    async def _take_up_new_token(self, old: Stream) -> None:
        """Replace the stream if its token file has changed. After a failure, keep the old one."""
        try:
            if old.has_old_token:
                self._response = await self._open(avoided=[])
                self._partial_line, self._incomplete = [], []
                old.abort()
                old.close()
        except ClientError:
            pass  # The next check tries again.
        finally:
            self._token_checked_at = clock()

    def _process_chunk(self, chunk: bytes) -> None:
        lines, end, rest = chunk.rpartition(b"\n")
        if end:
            complete = b"".join([*self._partial_line, lines])
            self._partial_line = []
            for line in complete.split(b"\n"):
                self._process_line(line)
        if self._partial_line or rest.lstrip():
            self._partial_line.append(rest)

    def _process_line(self, line: bytes) -> None:
        """Process one line. Raises Refused if it is malformed."""
        try:
            message = json.loads(line)
            if "error" in message:
                if message["error"] == "unauthenticated":
                    self._revocation = str(message.get("detail", ""))
                return  # the stream ends; reconnecting succeeds or raises the error
            self._has_received_line = True
            if "key" in message:
                self._incomplete.append(change_of(message))
                if self._incomplete[-1].more:
                    return
                self._ready.extend(self._incomplete)
                self._incomplete = []
            else:
                self._ready.append(int(message["revision"]))
                self._silence_seconds = MAX_SILENCE_SECONDS
            self._received_revision = int(message["revision"])
        except PARSE_ERRORS:
            raise not_anchor(self._response) from None

    async def _open(self, avoided: list[str]) -> Response:
        """Open a stream at any node, after the last complete revision. Raises ClientError."""
        parameters = dict(self._parameters)
        if self._received_revision is not None:
            parameters["since"] = str(self._received_revision)
        request = Request("GET", f"/watch?{urlencode(parameters)}", is_streaming=True)
        budget = TimeBudget.start(*self._timeouts)
        response = await self._caller.call(request, budget, avoided, self._is_closed)
        if response.stream is None:
            raise not_anchor(response)
        if not response.headers.get("X-Revision", "").isdecimal():
            response.stream.close()
            raise not_anchor(response)
        self._stream, self._revocation = response.stream, ""
        endpoint = response.stream.endpoint
        others = [each for each in self._used_endpoints if each != endpoint]
        self._used_endpoints = [*others, endpoint]
        self._received_at = clock()
        self._has_received_line = False
        return response

    async def _refresh_members(self) -> None:
        """Refresh the member list while the watch is idle, since it may run for months."""
        if self._stream is not None:
            budget = TimeBudget.start(*self._timeouts)
            await self._caller.refresh_members(self._stream.endpoint, budget)

    async def _reconnect(self) -> None:
        """Reconnect, retrying transient errors indefinitely."""
        if self._has_received_line:
            self._has_received_line = self._is_loss_reported = False
            self._silence_seconds = MAX_SILENCE_SECONDS
            self._backoff = self._caller.backoff(_UNLIMITED)
            del self._used_endpoints[:-1]
        else:
            await self._backoff.pause()
        while not self._closed:
            try:
                self._response = await self._open(self._used_endpoints)
            except ClientError as error:
                if self._is_closed():
                    return
                if self._revocation and isinstance(error, Refused) and error.status == 401:
                    revoked = Refused(error.code, self._revocation, error.status)
                    revoked.details = {**error.details, "revoked": True}
                    raise revoked from None
                if not is_transient(error):
                    raise
                if not self._is_loss_reported:
                    await run_callback(self._on_lost, error)
                self._is_loss_reported = True
                await self._backoff.pause()
            else:
                return
