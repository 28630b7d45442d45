"""The way to one member: its channels, and whether the member lives.

States: ``unknown`` → ``connected`` ⇄ ``lost``; ``LinkLog`` says so. Answers count: what comes on
our stream, to our votes, to our pings. What the member says by itself counts as long as none of
our attempts failed; after that it is a sign that trying again at once is worth while.

Over a slow link an answer may take longer than any timeout, behind much else. So while there is a
stream, everything counts that its connections hear, and that a full pipe moves: silence is when
nothing does. And what is large goes by :class:`Lane`, or a ping would wait behind it.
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

_KICK_SECONDS = 0.25  # how often a sign of life may cut a back-off short
_REFUSED_BACKOFF_SECONDS = 0.25  # who refuses us is up, and may soon know better
_FRESH_SECONDS = 10.0  # for so long a measured time is news
_SURVEY_SECONDS = 10.0  # how often who is not pinged anyway is asked, and how long that may take
_FIRST_SURVEY_SECONDS = 1.0  # the same, until that is done
_MEASUREMENTS_MIN = 3
_MEASUREMENTS = 8  # of which the shortest tells the distance: others waited for something
_RENEW_AFTER = 2  # failures in a row on one channel
MISSED_ROUNDS = 3  # of looking round, and this process was paused


class Lane(Enum):
    """The kinds of traffic that have a connection each, so that none waits for another."""

    CALLS = "calls"  # small ones, such as votes and pings
    LOG = "log"  # appends, or what is forwarded to a leader
    SNAPSHOT = "snapshot"


class Link:
    """The connections to one member, and whether it lives."""

    def __init__(self, member: Member, parts: Parts) -> None:
        self.member = member
        self.connected = False
        self.refused = False  # it answers, but will not have our stream
        self.retry = Event()  # set: wait no longer before the next attempt
        self.last_heard = time.monotonic()
        self.last_answer = 0.0
        self.last_met: float | None = None  # when it spoke itself: it, and not who is at its place
        self._speaks_from = ""  # the host that its own connections come from
        self._round_trip_seconds = 0.0  # of the last ping that was answered
        self._round_trips: deque[float] = deque(maxlen=_MEASUREMENTS)
        self._next_survey = 0.0
        self.election_timeout_ms = 0  # the member's own; 0: it has not said
        self._was_heard = False
        self.on_lost: list[Callable[[], None]] = []  # what else to end when it is lost
        self._admission = parts.admission
        self._options = parts.options
        self._encryption = parts.encryption
        self._rng = parts.rng
        self._closed = False
        self._log = LinkLog(member.id, member.address)
        self._failures = 0
        self._channels: dict[Lane, Channel] = {}
        self._retired: list[Channel] = []  # each until its last call has ended
        self._channel_failures = 0
        self._last_kick = 0.0
        self._pinging: Channel | None = None  # over which a ping is under way
        self._pinged_at = 0.0
        self._next_ping = 0.0
        self._looked_round = self.last_heard
        self._forgiven = 0.0

    # --- the channels ------------------------------------------------------------------------

    def header(self) -> codec.Header:
        """Build the header for messages to it; the cluster id may have become known."""
        local, member = self._admission, self.member
        return codec.header(
            local.cluster_id, local.member_id, local.incarnation, member.id, member.incarnation
        )

    def is_from_it(self, header: codec.Header) -> bool:
        """Whether an answer comes from this member and is for us."""
        local = self._admission
        return (
            header.sender == self.member.id
            and header.recipient == local.member_id
            and header.cluster_id == local.cluster_id
            and self.member.incarnation in {0, header.sender_incarnation}
            and header.recipient_incarnation in {0, local.incarnation}
        )

    def channel(self, lane: Lane = Lane.CALLS) -> Channel:
        """Give the channel for this; all are new after two failures in a row.

        After a partition the old connections sit in TCP's own back-off. What was asked over them
        may still be answered.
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
        """Give the host that it speaks from, if it does so now.

        Who was started at another address has the same name, and for some seconds that leads to
        the old one. If it had to wait for that, it could be the one that a new leader needs.

        Each fourth time its name alone has to do: what lies between two networks has one address
        for all behind it, and may answer there itself.
        """
        patience_ms = self._options.silence_timeout_ms + self._options.ping_interval_ms
        speaks = self.last_met is not None and time.monotonic() - self.last_met < patience_ms / 1000
        return self._speaks_from if speaks and self._failures % 4 != 3 else ""

    def _close_retired(self) -> None:
        """Close those on which nothing is under way any more."""
        for channel in [each for each in self._retired if each.is_idle]:
            self._retired.remove(channel)
            channel.close()

    @property
    def is_closed(self) -> bool:
        """Whether the member was taken off the list, or the transport stops."""
        return self._closed

    def retire(self) -> None:
        """Log and call nothing any more, and open nothing; ``close`` follows. Never switches."""
        self._closed = True

    def close(self) -> None:
        """End the channel and all that goes over it."""
        self._closed = True
        self.retry.set()
        self._end_dependents()
        for channel in [*self._channels.values(), *self._retired]:
            channel.close()

    def quiet_seconds(self) -> float | None:
        """For how long nothing was heard of it; None if nothing ever was."""
        return time.monotonic() - self.last_heard if self._was_heard else None

    def round_trip_seconds(self) -> float | None:
        """How long the answer to a ping took; None if there was none of late."""
        is_fresh = time.monotonic() - self._pinged_at < _FRESH_SECONDS
        return self._round_trip_seconds if is_fresh and self._round_trip_seconds else None

    @property
    def distance_seconds(self) -> float:
        """How long it takes there and back if nothing is in the way; 0 if that is not known."""
        return min(self._round_trips, default=0.0)

    @property
    def is_surveyed(self) -> bool:
        """Whether it was measured often enough to tell a distance from a moment's delay."""
        return len(self._round_trips) >= _MEASUREMENTS_MIN

    # --- what happened -----------------------------------------------------------------------

    def answered(self) -> None:
        """Note that it answered."""
        self.last_met = self.last_heard = self.last_answer = time.monotonic()
        if self._failures or not self.connected:
            self._failures = self._channel_failures = 0
            self._mark_connected()
            self.retry.set()

    def spoke(self, host: str = "") -> None:
        """Note that it sent something by itself: it lives, so the next attempt need not wait.

        ``host`` is where from, if that may be news.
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
        """Note a failed attempt or a broken stream: it is lost."""
        self._failures += 1
        self._channel_failures += 1
        if self._closed:
            return
        self.connected = False
        self._log.failed(reason)
        self._end_dependents()

    def back_off(self) -> None:
        """Wait before the next attempt: capped exponential, full jitter; none after success."""
        if self._failures and not self._closed:
            cap = self._backoff_cap_seconds()
            self.retry.wait(self._rng.uniform(0.0, cap))
        self.retry.clear()

    def look_round(self, now: float) -> None:
        """Start judging anew if nobody looked round for long: it was we who did not listen."""
        if self._overslept(now):
            self.last_heard = self.last_answer = self._forgiven = now
        self._looked_round = now
        self._look_for_signs(now)
        self._close_retired()

    def _look_for_signs(self, now: float) -> None:
        """See whether its connections have heard or moved anything: slow is not silent."""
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

    # --- the ping ----------------------------------------------------------------------------

    def ping(self, now: float, timeout_seconds: float) -> None:
        """Ask whether it lives, unless that was asked already or is not due again."""
        if now < self._next_ping:
            return
        with suppress(CallFailed):  # we were closed a moment ago
            channel = self.channel()
            if channel is self._pinging:
                return
            self._pinging, self._pinged_at = channel, now
            pinged = partial(self._pinged, channel)
            channel.call_later(channels.IDENTIFY, self._question(), timeout_seconds, pinged)

    def _pinged(self, channel: Channel, outcome: bytes | CallFailed) -> None:
        if channel is not self._pinging:
            return  # it is retired, and another one was asked
        self._pinging = None
        if self._closed or (isinstance(outcome, CallFailed) and outcome.is_cancelled):
            return
        now = time.monotonic()
        if isinstance(outcome, CallFailed) and outcome.why == TOO_LATE:
            self._look_for_signs(now)
            if self._slept_meanwhile(now) or self.last_answer > self._pinged_at:
                return  # that says nothing about it: the next round asks again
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
        """Learn now and then what a ping would tell, however long the answer takes.

        Whoever answers on a stream all the time is not pinged, and whoever is further away than we
        wait for a ping would never tell how far.
        """
        if now < self._next_survey:
            return
        self._next_survey = now + _FIRST_SURVEY_SECONDS
        with suppress(CallFailed):  # we were closed a moment ago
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
        """Check an answer to a ping: empty if it is from the member we mean, else what is wrong."""
        if isinstance(outcome, CallFailed):
            return outcome.why
        try:
            it = codec.decode_identification(outcome)
        except Malformed as error:
            return str(error)
        if it.member_id != self.member.id:
            return f"{it.member_id[:64]!r} answers there"
        if self.member.incarnation not in {0, it.incarnation}:
            return "its data directory was made anew: remove it and let it join again"
        # During the bootstrap, a node knows the members a moment before it has the cluster id.
        if self._admission.cluster_id and it.cluster_id not in {"", self._admission.cluster_id}:
            return f"it belongs to another cluster, {it.cluster_id[:64]!r}"
        self.last_met = time.monotonic()
        self._round_trips.append(seconds)
        pause_seconds = _SURVEY_SECONDS if self.is_surveyed else _FIRST_SURVEY_SECONDS
        self._next_survey = time.monotonic() + pause_seconds
        self.election_timeout_ms = it.election_timeout_ms
        return ""
