"""The channels to one member, and the failure detector for that member.

A link goes from unknown to connected and then alternates between lost and connected; ``LinkLog``
logs the changes. Any response (to an append, a vote or a ping) marks it connected. A request from
the member does so only if no attempt has failed; otherwise it ends the backoff.

On a slow link a response may queue for longer than any timeout. While a stream is open, any
received byte and any progress of a full send buffer therefore count as activity. Large messages use
their own connections (:class:`TrafficClass`), so that pings do not wait behind them.
"""

from __future__ import annotations

import time
from collections import deque
from contextlib import suppress
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING

from gevent.event import Event

from anchor.transport import channel as channels
from anchor.transport import codec
from anchor.transport.channel import Channel
from anchor.transport.codec import Malformed
from anchor.transport.link_log import LinkLog
from anchor.transport.rpc import CallFailed
from anchor.transport.rpc.status import TOO_LATE, closed

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.raft.configuration import Member
    from anchor.transport.dependencies import Parts

_KICK_SECONDS = 0.25  # minimum interval between backoffs that a member's request ends early
_REFUSED_BACKOFF_SECONDS = 0.25  # a member that rejects the stream is up and may soon accept it
_FRESH_SECONDS = 10.0  # how long a round-trip sample is reported
_SURVEY_SECONDS = 10.0  # interval and timeout of the probes that measure round-trip time
_FIRST_SURVEY_SECONDS = 1.0  # the interval until there are enough samples
_MEASUREMENTS_MIN = 3
_MEASUREMENTS = 8  # the smallest sample is the base round-trip time; the others include queueing
_RENEW_AFTER = 2  # consecutive failures after which all connections are replaced
MISSED_ROUNDS = 3  # this many missed polls mean that this process was paused


class Lane(Enum):
    """Each class has its own connection, which avoids head-of-line blocking."""

    CALLS = "calls"  # small RPCs, such as votes and pings
    LOG = "log"  # appends, or requests forwarded to the leader
    SNAPSHOT = "snapshot"


class Link:
    """The channels to one member, and whether the member is reachable."""

    def __init__(self, member: Member, parts: Parts) -> None:
        self.member = member
        self.connected = False
        self.refused = False  # the member is reachable but rejects the stream
        self.retry = Event()  # set to end the backoff early
        self.last_heard = time.monotonic()
        self.last_answer = 0.0
        self.last_met: float | None = None  # last authenticated contact with the member itself
        self._speaks_from = ""  # the source host of the member's own connections
        self._round_trip_seconds = 0.0  # of the last successful ping
        self._round_trips: deque[float] = deque(maxlen=_MEASUREMENTS)
        self._next_survey = 0.0
        self.election_timeout_ms = 0  # the member's setting; 0 if it has not reported one
        self._was_heard = False
        self.on_lost: list[Callable[[], None]] = []  # callbacks that cancel streams
        self._admission = parts.admission
        self._options = parts.options
        self._encryption = parts.encryption
        self._rng = parts.rng
        self._closed = False
        self._log = LinkLog(member.id, member.address)
        self._failures = 0
        self._channels: dict[Lane, Channel] = {}
        self._retired: list[Channel] = []  # replaced channels, kept until their last call ends
        self._channel_failures = 0
        self._last_kick = 0.0
        self._pinging: Channel | None = None  # the channel with a ping in flight
        self._pinged_at = 0.0
        self._next_ping = 0.0
        self._looked_round = self.last_heard
        self._forgiven = 0.0

    # --- Channels ---

    def header(self) -> codec.Header:
        """Build the header for messages to the member, with the current cluster ID."""
        local, member = self._admission, self.member
        return codec.header(
            local.cluster_id, local.member_id, local.incarnation, member.id, member.incarnation
        )

    def is_from_it(self, header: codec.Header) -> bool:
        """Return whether a response is from this member and addressed to this node."""
        local = self._admission
        return (
            header.sender == self.member.id
            and header.recipient == local.member_id
            and header.cluster_id == local.cluster_id
            and self.member.incarnation in {0, header.sender_incarnation}
            and header.recipient_incarnation in {0, local.incarnation}
        )

    def channel(self, lane: Lane = Lane.CALLS) -> Channel:
        """Return the channel for a traffic class. Two consecutive failures replace all channels.

        After a partition, the old connections are stuck in TCP's retransmission backoff. They stay
        open because their calls may still complete.
        """
        if self._closed:
            raise closed()
        if self._channel_failures >= _RENEW_AFTER:
            self._channel_failures = 0
            self._retired += self._channels.values()
            self._channels.clear()
        channel = self._channels.get(lane)
        if channel is None:
            channel = Channel(
                self.member.address,
                self._options.max_message_bytes,
                self._encryption,
                self.member.id,
                self._met_at,
            )
            self._channels[lane] = channel
        return channel

    def _met_at(self) -> str:
        """Return the member's source host as an alternative to dial, or "" if it is not recent.

        After a member restarts at a new address, DNS returns the old one for some seconds, during
        which a new leader may need that member for its quorum.

        Every fourth attempt uses only the name, because the source host may be a NAT gateway that
        accepts connections on this port itself.
        """
        patience_ms = self._options.silence_timeout_ms + self._options.ping_interval_ms
        speaks = self.last_met is not None and time.monotonic() - self.last_met < patience_ms / 1000
        return self._speaks_from if speaks and self._failures % 4 != 3 else ""

    def _close_retired(self) -> None:
        """Close the replaced channels that have no calls left."""
        for channel in [each for each in self._retired if each.is_idle]:
            self._retired.remove(channel)
            channel.close()

    @property
    def is_closed(self) -> bool:
        """Whether the member was removed or the transport is stopping."""
        return self._closed

    def retire(self) -> None:
        """Stop logging and opening channels, ahead of ``close``. Never yields."""
        self._closed = True

    def close(self) -> None:
        """Close all channels and cancel their streams."""
        self._closed = True
        self.retry.set()
        self._end_dependents()
        for channel in [*self._channels.values(), *self._retired]:
            channel.close()

    def quiet_seconds(self) -> float | None:
        """Return the time since the last activity, or None if the link was never connected."""
        return time.monotonic() - self.last_heard if self._was_heard else None

    def round_trip_seconds(self) -> float | None:
        """Return the round-trip time of the last ping, or None if there is no recent one."""
        is_fresh = time.monotonic() - self._pinged_at < _FRESH_SECONDS
        return self._round_trip_seconds if is_fresh and self._round_trip_seconds else None

    @property
    def distance_seconds(self) -> float:
        """The smallest recent round-trip time, or 0 if there is no sample."""
        return min(self._round_trips, default=0.0)

    @property
    def is_surveyed(self) -> bool:
        """Whether there are enough samples to tell network latency from a passing delay."""
        return len(self._round_trips) >= _MEASUREMENTS_MIN

    # --- Events ---

    def answered(self) -> None:
        """Record a response from the member."""
        self.last_met = self.last_heard = self.last_answer = time.monotonic()
        if self._failures or not self.connected:
            self._failures = self._channel_failures = 0
            self._mark_connected()
            self.retry.set()

    def spoke(self, host: str = "") -> None:
        """Record a request from the member. It is alive, so a pending backoff ends.

        ``host`` is the source host, or empty if that is unchanged.
        """
        self._speaks_from = host or self._speaks_from
        now = self.last_met = self.last_heard = time.monotonic()
        if not self._failures:
            if not self.connected:
                self._mark_connected()
        elif now - self._last_kick > _KICK_SECONDS:
            self._last_kick = now
            self._channel_failures = _RENEW_AFTER
            self._next_ping = 0.0
            self.retry.set()

    def failed(self, reason: str) -> None:
        """Record a failed attempt or a broken stream, and mark the member as lost."""
        self._failures += 1
        self._channel_failures += 1
        if self._closed:
            return
        self.connected = False
        self._log.failed(reason)
        self._end_dependents()

    def back_off(self) -> None:
        """Wait before the next attempt if the last one failed: capped exponential, full jitter."""
        if self._failures and not self._closed:
            cap = self._backoff_cap_seconds()
            self.retry.wait(self._rng.uniform(0.0, cap))
        self.retry.clear()

    def look_round(self, now: float) -> None:
        """Update the activity times. If this process was paused, do not count that as silence."""
        if self._overslept(now):
            self.last_heard = self.last_answer = self._forgiven = now
        self._looked_round = now
        self._look_for_signs(now)
        self._close_retired()

    def _look_for_signs(self, now: float) -> None:
        """Count received or acknowledged bytes as activity, so that a slow link is not lost."""
        for channel in self._channels.values():
            self.last_answer = max(self.last_answer, channel.last_sign_of_life(now))
        self.last_heard = max(self.last_heard, self.last_answer)

    def _overslept(self, now: float) -> bool:
        return now - self._looked_round > MISSED_ROUNDS * self._options.round_seconds

    def _backoff_cap_seconds(self) -> float:
        options = self._options
        doubled_ms = options.backoff_min_ms << min(self._failures, 16)
        cap = min(options.backoff_max_ms, doubled_ms) / 1000
        return min(cap, _REFUSED_BACKOFF_SECONDS) if self.refused else cap

    def _mark_connected(self) -> None:
        if not self.connected and not self._closed:
            self.connected = self._was_heard = True
            self._log.connected()

    def _end_dependents(self) -> None:
        for end in list(self.on_lost):
            end()

    # --- Pings ---

    def ping(self, now: float, timeout_seconds: float) -> None:
        """Ping the member, unless a ping is in flight or the next one is not due."""
        if now < self._next_ping:
            return
        with suppress(CallFailed):  # the link was just closed
            channel = self.channel()
            if channel is self._pinging:
                return
            self._pinging, self._pinged_at = channel, now
            pinged = partial(self._pinged, channel)
            channel.call_later(channels.IDENTIFY, self._question(), timeout_seconds, pinged)

    def _pinged(self, channel: Channel, outcome: bytes | CallFailed) -> None:
        if channel is not self._pinging:
            return  # the channel was replaced, and a newer ping is in flight
        self._pinging = None
        if self._closed or (isinstance(outcome, CallFailed) and outcome.is_cancelled):
            return
        now = time.monotonic()
        if isinstance(outcome, CallFailed) and outcome.why == TOO_LATE:
            self._look_for_signs(now)
            if self._slept_meanwhile(now) or self.last_answer > self._pinged_at:
                return  # the timeout is inconclusive; the next poll pings again
        reason = self._learn_from(outcome, now - self._pinged_at)
        if reason:
            self.failed(reason)
            self._next_ping = now + self._rng.uniform(0.0, self._backoff_cap_seconds())
            return
        self._round_trip_seconds = now - self._pinged_at
        self._next_ping = now + self._options.silence_timeout_ms / 3000
        self.last_heard = self.last_answer = now
        if not self.refused:
            self.answered()

    def _slept_meanwhile(self, now: float) -> bool:
        return self._overslept(now) or self._forgiven > self._pinged_at

    def survey(self, now: float) -> None:
        """Measure the round-trip time periodically, with a long timeout.

        Pings are not enough: a member with a busy stream is never pinged, and a ping to a distant
        member times out before it yields a sample.
        """
        if now < self._next_survey:
            return
        self._next_survey = now + _FIRST_SURVEY_SECONDS
        with suppress(CallFailed):  # the link was just closed
            self.channel().call_later(
                channels.IDENTIFY,
                self._question(),
                _SURVEY_SECONDS,
                lambda outcome: self._surveyed(outcome, time.monotonic() - now),
            )

    def _surveyed(self, outcome: bytes | CallFailed, seconds: float) -> None:
        if not self._closed:
            self._learn_from(outcome, seconds)

    def _question(self) -> bytes:
        local = self._admission
        return codec.encode_identify(local.cluster_id, local.member_id, local.incarnation)

    def _learn_from(self, outcome: bytes | CallFailed, seconds: float) -> str:
        """Validate a ping response and record its sample. Return an error message, or ""."""
        if isinstance(outcome, CallFailed):
            return outcome.why
        try:
            it = codec.decode_identification(outcome)
        except Malformed as error:
            return str(error)
        if it.member_id != self.member.id:
            return f"{it.member_id[:64]!r} responds at this address"
        if self.member.incarnation not in {0, it.incarnation}:
            return "its data directory was recreated: remove the member and join it again"
        # During the bootstrap, a node knows the members a moment before it has the cluster id.
        if self._admission.cluster_id and it.cluster_id not in {"", self._admission.cluster_id}:
            return f"it belongs to another cluster, {it.cluster_id[:64]!r}"
        self.last_met = time.monotonic()
        self._round_trips.append(seconds)
        pause_seconds = _SURVEY_SECONDS if self.is_surveyed else _FIRST_SURVEY_SECONDS
        self._next_survey = time.monotonic() + pause_seconds
        self.election_timeout_ms = it.election_timeout_ms
        return ""
