"""Sends Raft messages to one member: the AppendEntries stream, and vote requests.

Theory of operation
===================

The *runner* greenlet owns the stream. It waits for an append, opens a stream, waits until that
breaks, backs off, and repeats. Messages do not pass through it: an item in the outbox is sent by
whoever adds it, or when the stream becomes writable. Each stream has its own outbox, because the
messages of a broken stream belong to an old replication epoch.

On a slow link one entry may block the stream for longer than an election timeout. Heartbeats are
then also sent out of band, on the connection for small RPCs, which prevents the follower from
campaigning and the leader from stepping down.

The transport's *monitor* greenlet calls :meth:`Peer.check` periodically, which is the only place
that detects silence. With an open stream only responses count, and the member is pinged before the
stream is cancelled, because acknowledgements wait for its disk and pings do not. Without a stream
any activity counts, and an idle member is pinged.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from anchor.raft.errors import InvalidMessage
from anchor.transport import channel as channels
from anchor.transport import codec
from anchor.transport.appends import Appends, overtaking
from anchor.transport.codec import Malformed
from anchor.transport.link import Lane, Link
from anchor.transport.rpc import CallFailed, Status

if TYPE_CHECKING:
    from anchor.raft.configuration import Member
    from anchor.raft.messages import (
        AppendEntries,
        AppendEntriesResponse,
        RequestVote,
        TimeoutNow,
    )
    from anchor.transport.channel import Stream
    from anchor.transport.dependencies import Parts

_LOGGER = logging.getLogger("anchor.transport")
_IDLE_SECONDS = 10.0  # a stream without appends is closed: this node is no longer the leader


class Peer:
    """Sends the core's messages to one member."""

    def __init__(
        self,
        member: Member,
        parts: Parts,
    ) -> None:
        self.id = member.id
        self.member = member
        self.link = Link(member, parts)
        self._handler = parts.handler
        self._options = parts.options
        self._closed = False
        self._outbox = Appends(self._options)
        self._stream: Stream[AppendEntries] | None = None
        self._stream_since = 0.0
        self._cut_off = False  # this node cancelled the stream, so its end is not a new failure
        # the validated header of this stream's responses
        self._accepted: codec.Header | None = None
        self._answer: AppendEntriesResponse | None = None
        self._answered_at = 0.0  # excludes responses to out-of-band heartbeats
        self._late_seconds = parts.options.silence_timeout_ms / 3000
        self._takes_heartbeats = True  # the member supports the Heartbeat RPC
        self._last_append = time.monotonic()
        self.link.on_lost.append(self._cut)

    # --- Sending ---

    def append(self, message: AppendEntries) -> None:
        """Queue an append. The runner opens a stream if there is none."""
        self._last_append = time.monotonic()
        if not self._outbox.append(message):  # the stream is closing: use the next one
            self._replace(self._outbox).append(message)
        if not message.entries and self._last_append - self._answered_at > self._late_seconds:
            self._overtake(message)

    def _overtake(self, heartbeat: AppendEntries) -> None:
        """Send a heartbeat outside the stream, if it is safe to deliver it early."""
        message = overtaking(heartbeat, self._answer)
        if message is not None and self._takes_heartbeats:
            wire = codec.encode_append(self.link.header(), message)
            timeout = self._options.vote_timeout_ms / 1000
            with suppress(CallFailed):  # the channel was just closed
                self.link.channel().call_later(channels.HEARTBEAT, wire, timeout, self._overtook)

    def _overtook(self, outcome: bytes | CallFailed) -> None:
        if isinstance(outcome, CallFailed) and outcome.status is Status.UNIMPLEMENTED:
            self._takes_heartbeats = False  # an older version

    def vote(self, message: RequestVote) -> None:
        """Request a vote. The response goes to the handler."""
        wire = codec.encode_vote(self.link.header(), message)
        timeout = self._options.vote_timeout_ms / 1000 + self.link.distance_seconds
        self.link.channel().call_later(channels.REQUEST_VOTE, wire, timeout, self._voted)

    def timeout_now(self, message: TimeoutNow) -> None:
        """Tell the member to start an election."""
        wire = codec.encode_timeout_now(self.link.header(), message)
        timeout = self._options.vote_timeout_ms / 1000
        self.link.channel().call_later(channels.TIMEOUT_NOW, wire, timeout, lambda _outcome: None)

    def _voted(self, outcome: bytes | CallFailed) -> None:
        if isinstance(outcome, CallFailed) or self._closed:
            return
        try:
            header, message = codec.decode_vote_response(outcome)
            if self.link.is_from_it(header):
                self.link.answered()
                self._handler.on_message(message)
        except (Malformed, InvalidMessage) as error:
            _LOGGER.warning("invalid vote response from %s: %s", self.id, error)

    # --- The AppendEntries stream ---

    def run(self) -> None:
        """Keep a stream open while there are appends, until closed. This is the runner greenlet."""
        self.link.ping(time.monotonic(), self._options.silence_timeout_ms / 1000)
        while not self._is_closed():
            outbox = self._outbox
            if not outbox.wait():
                self._replace(outbox)
                continue
            self._run_stream(outbox)
            if not self._is_closed():
                self._handler.on_disconnected(self.id)
                self.link.back_off()

    def _is_closed(self) -> bool:
        return self._closed

    def _run_stream(self, outbox: Appends) -> None:
        """Open a stream and wait until it ends."""
        self.link.retry.clear()
        self._cut_off = False
        self._stream_since = time.monotonic()
        self._accepted = self._answer = None
        self._takes_heartbeats = True
        try:
            encode = partial(codec.encode_append, self.link.header())
            channel = self.link.channel(Lane.LOG)
            self._stream = channel.stream(channels.APPEND_ENTRIES, outbox, encode, self._hear)
            self._wait_for_its_end(self._stream, outbox)
        except CallFailed as error:  # the channel was just closed
            self.link.failed(error.why)
        finally:
            self._stream = None
            self._replace(outbox)

    def _wait_for_its_end(self, stream: Stream[AppendEntries], outbox: Appends) -> None:
        try:
            stream.wait()
        except CallFailed as error:
            if not self._cut_off:
                self.link.refused = not error.is_breakdown
                self.link.failed(
                    f"stream rejected: {error.why}" if self.link.refused else error.why
                )
        except (Malformed, InvalidMessage) as error:
            self.link.failed(f"invalid response: {error}")
        except Exception:  # the handler failed; the next stream must still be opened
            _LOGGER.exception("failed to handle a response from %s", self.id)
            self.link.failed("its response could not be handled")
        else:
            if not outbox.closed:
                self.link.failed("it closed the stream")

    def _hear(self, wire: bytes) -> None:
        """Validate a response from the stream and pass it to the handler."""
        header, message = codec.decode_append_response(wire)
        if header != self._accepted:
            if not self.link.is_from_it(header):
                raise Malformed("the response has the wrong sender or recipient")
            self._accepted = header
            self.link.refused = False
        if not self._closed:
            self.link.answered()
            self._answer = message
            if message.match_index or not message.success:
                self._answered_at = self.link.last_answer
            self._handler.on_message(message)

    def _replace(self, outbox: Appends) -> Appends:
        """Discard this outbox, replace it if it is the current one, and return the current one."""
        outbox.close(discard=True)
        if self._outbox is outbox and not self._closed:
            self._outbox = Appends(self._options)
        return self._outbox

    @property
    def is_held_up(self) -> bool:
        """Whether the stream is blocked by flow control or a full socket."""
        return self._stream is not None and not self._stream.is_clear

    # --- Failure detection ---

    def check(self, now: float) -> None:
        """Ping the member if it is silent, and mark it as lost if it stays so."""
        self.link.survey(now)
        if self._stream is not None:
            self._check_stream(now)
        else:
            self._check_idle(now)

    def _check_stream(self, now: float) -> None:
        silence, distance = self._options.silence_timeout_ms / 1000, self.link.distance_seconds
        quiet = now - max(self.link.last_answer, self._stream_since)
        if quiet >= silence + 2 * distance:  # one round trip for the append and one for the ping
            self.link.failed(f"no response for {quiet:.1f} s")
        elif now - self._last_append > _IDLE_SECONDS:
            self._outbox.close()
        elif quiet >= silence / 3 + distance:
            self.link.ping(now, silence * 2 / 3 + distance)

    def _check_idle(self, now: float) -> None:
        silence = self._options.silence_timeout_ms / 1000 + self.link.distance_seconds
        interval = self._options.ping_interval_ms / 1000
        quiet = now - self.link.last_heard
        if self.link.connected and quiet >= interval + silence:
            self.link.failed(f"no response for {quiet:.1f} s")
        if quiet >= interval or not self.link.connected:
            self.link.ping(now, silence)

    def _cut(self) -> None:
        """Cancel the stream, because the member is lost or the transport is stopping."""
        stream = self._stream
        if stream is not None:
            self._cut_off = True
            stream.cancel()

    def retire(self) -> None:
        """Stop logging and calling the handler, ahead of ``close``. Never yields."""
        self._closed = True
        self.link.retire()

    def close(self) -> None:
        """Close the stream and the channels, which ends the runner."""
        self.retire()
        self._outbox.close(discard=True)
        self.link.close()
