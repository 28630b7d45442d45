"""The channels to one member, and the failure detector for that member.

A link goes from unknown to connected and then alternates between lost and connected; ``LinkLog``
logs the changes. Any response (to an append, a vote or a ping) marks it connected. A request from
the member does so only if no attempt has failed; otherwise it ends the backoff. It does not show
that this node reaches the member, so both ends send their own pings. The response to a ping lists
the members that its sender has lost, from which a node learns that a path works only one way.

On a slow link a response may queue for longer than any timeout. While a stream is open, any
received byte and any progress of a full send buffer therefore count as activity. Large messages use
their own connections (:class:`TrafficClass`), so that pings do not wait behind them. The connection
for the log is dialed in advance, so that a failover needs no new connection.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from gevent.event import Event

from anchor.http2.grpc_framing import STOPPING, TIMED_OUT, CallFailed, channel_closed
from anchor.transport import codec
from anchor.transport.codec import Malformed
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel
from anchor.transport.outgoing.channel_set import ChannelSet, TrafficClass
from anchor.transport.peer_auth import JOIN_SECONDS, NO_CLUSTER

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.raft.configuration import Member
    from anchor.transport.dependencies import TransportDependencies
    from anchor.transport.rpc.dialing import Endpoint

# minimum interval between backoffs that a member's request ends early
_BACKOFF_RESET_SECONDS = 0.25
_DIAL_ROUND_TRIPS = 4  # added to that, so that a dial and a ping can finish
_REJECTED_BACKOFF_SECONDS = 0.25  # a member that rejects the stream is up and may soon accept it
_RTT_MAX_AGE_SECONDS = 10.0  # how long a round-trip sample is reported
_RTT_PROBE_SECONDS = 10.0  # interval and timeout of the probes that measure round-trip time
_INITIAL_RTT_PROBE_SECONDS = 1.0  # the interval until there are enough samples
_BURST_SECONDS, _BURST_RTT_PROBE_SECONDS = 1.5, 0.1  # the length and the interval of a burst
_MIN_RTT_SAMPLES = 3
_MAX_RTT_SAMPLES = 8  # the smallest sample is the base round-trip time; the others include queueing
_RECONNECT_AFTER_FAILURES = 2  # consecutive failures after which all connections are replaced
MAX_MISSED_POLLS = 3  # this many missed polls mean that this process was paused


class Link:
    """The channels to one member, and whether the member is reachable."""

    def __init__(self, member: Member, dependencies: TransportDependencies) -> None:
        self.member = member
        self.connected = False
        self.is_rejected = False  # the member is reachable but rejects the stream
        self.retry = Event()  # set to end the backoff early
        self.last_activity_at = time.monotonic()
        self.last_response_at = 0.0
        self._last_request_at = self.last_activity_at
        self.forwarded_at = 0.0  # when this node last forwarded a request to the member
        self.lost_members: tuple[str, ...] = ()  # according to the member
        self.is_one_way = False  # the member responds, but its own requests do not arrive
        # last authenticated contact with the member itself
        self.last_contact_at: float | None = None
        self.endpoint: Endpoint | None = None  # where the member last responded to a ping
        self._source_host = ""  # the source host of the member's own connections
        self._round_trip_seconds = 0.0  # of the last successful ping
        self.latency_seconds = 0.0  # of the last ping or probe, including any queueing
        self._rtt_samples: deque[float] = deque(maxlen=_MAX_RTT_SAMPLES)
        self._next_rtt_probe = self._burst_until = 0.0
        self.election_timeout_ms = 0  # the member's setting; 0 if it has not reported one
        self._was_connected = False
        self.on_lost: list[Callable[[], None]] = []  # callbacks that cancel streams
        self._authenticator = dependencies.authenticator
        self._options = dependencies.options
        self._tls = dependencies.tls
        self._rng = dependencies.rng
        self._closed = False
        self._log = LinkLog(member.id, member.address)
        self._failures = 0  # since the last response
        self.total_failures = 0
        self._channels = ChannelSet(self.new_channel)
        self._channel_failures = 0
        self._next_backoff_reset = 0.0
        self._ping_channel: Channel | None = None  # the channel with a ping in flight
        self._pinged_at = 0.0
        self._next_ping = 0.0
        self._polled_at = self.last_activity_at
        self._resumed_at = 0.0

    def header(self) -> codec.Header:
        """Build the header for messages to the member, with the current cluster ID."""
        return self._authenticator.header_to(self.member.id, self.member.incarnation)

    def is_from_member(self, header: codec.Header) -> bool:
        """Return whether a response is from this member and addressed to this node."""
        local = self._authenticator
        return (
            header.sender == self.member.id
            and header.recipient == local.member_id
            and header.cluster_id == local.cluster_id
            and self.member.incarnation in {0, header.sender_incarnation}
            and header.recipient_incarnation in {0, local.incarnation}
        )

    def channel(self, traffic_class: TrafficClass = TrafficClass.CALLS) -> Channel:
        """Return the channel of a traffic class. Two consecutive failures replace all channels."""
        if self._closed:
            raise channel_closed()
        if self._channel_failures >= _RECONNECT_AFTER_FAILURES:
            self._channel_failures = 0
            self._channels.replace()
        return self._channels.get(traffic_class)

    def new_channel(self) -> Channel:
        """Return a separate channel to the member, which the caller must close."""
        return Channel(
            self.member.address,
            self._options.max_message_bytes,
            self._tls,
            self.member.id,
            self._last_seen_host,
        )

    def delivery(self, traffic_class: TrafficClass) -> tuple[int, int]:
        """Return the acknowledged and the unacknowledged bytes of a traffic class's connection."""
        channel = self._channels.current.get(traffic_class)
        return (0, 0) if channel is None else channel.delivery()

    def reconnect(self, traffic_class: TrafficClass) -> None:
        """Fail the calls of a traffic class. The next one gets a new connection."""
        if channel := self._channels.current.pop(traffic_class, None):
            channel.close()

    def _last_seen_host(self) -> str:
        """Return the member's source host as an alternative to dial, or "" if it is not recent.

        After a member restarts at a new address, DNS returns the old one for some seconds, during
        which a new leader may need that member for its quorum.

        Every fourth attempt uses only the name, because the source host may be a NAT gateway that
        accepts connections on this port itself.
        """
        max_age_ms = self._options.silence_timeout_ms + self._options.ping_interval_ms
        is_recent = (
            self.last_contact_at is not None
            and time.monotonic() - self.last_contact_at < max_age_ms / 1000
        )
        return self._source_host if is_recent and self._failures % 4 != 3 else ""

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
        self._notify_lost()
        self._channels.close()

    def silent_seconds(self) -> float | None:
        """Return the time since the last activity, or None if the link was never connected."""
        return time.monotonic() - self.last_activity_at if self._was_connected else None

    def round_trip_seconds(self) -> float | None:
        """Return the round-trip time of the last ping, or None if there is no recent one."""
        is_fresh = time.monotonic() - self._pinged_at < _RTT_MAX_AGE_SECONDS
        return self._round_trip_seconds if is_fresh and self._round_trip_seconds else None

    @property
    def min_rtt_seconds(self) -> float:
        """The smallest recent round-trip time, or 0 if there is no sample."""
        return min(self._rtt_samples, default=0.0)

    @property
    def has_rtt_estimate(self) -> bool:
        """Whether there are enough samples to tell network latency from a passing delay."""
        return len(self._rtt_samples) >= _MIN_RTT_SAMPLES

    def on_response(self) -> None:
        """Record a response from the member."""
        self.last_contact_at = self.last_activity_at = self.last_response_at = time.monotonic()
        if self._failures or not self.connected:
            self._failures = self._channel_failures = 0
            self._mark_connected()
            self.retry.set()

    def on_request(self, host: str = "") -> None:
        """Record a request from the member. It is alive, so a pending backoff ends.

        ``host`` is the source host, or empty if that is unchanged.
        """
        self._source_host = host or self._source_host
        now = self.last_contact_at = self.last_activity_at = time.monotonic()
        self._last_request_at, self.is_one_way = now, False
        if not self._failures:
            if not self.connected:
                self._mark_connected()
        elif now > self._next_backoff_reset:
            dial_seconds = _DIAL_ROUND_TRIPS * self.min_rtt_seconds
            self._next_backoff_reset = now + _BACKOFF_RESET_SECONDS + dial_seconds
            self._channel_failures = _RECONNECT_AFTER_FAILURES
            self._next_ping = 0.0
            self.retry.set()

    def lacks_requests(self, now: float) -> bool:
        """Return whether the member's own ping is overdue. A pause of this process is excluded."""
        limit = self._options.ping_interval_ms / 1000 + 2 * self._options.poll_interval_seconds
        return now - max(self._last_request_at, self._resumed_at) > limit

    def on_failure(self, reason: str) -> None:
        """Record a failed attempt or a broken stream, and mark the member as lost."""
        self._failures += 1
        self.total_failures += 1
        self._channel_failures += 1
        if self._closed:
            return
        if self.connected:
            self._next_rtt_probe = 0.0  # The response may only be late.
        self.connected = self.is_one_way = False
        self._log.failed(reason)
        self._notify_lost()

    def back_off(self) -> None:
        """Wait before the next attempt if the last one failed: capped exponential, full jitter."""
        if self._failures and not self._closed:
            cap = self._backoff_cap_seconds()
            self.retry.wait(self._rng.uniform(0.0, cap))
        self.retry.clear()

    def poll(self, now: float) -> None:
        """Update when the peer was last active, and close retired connections that are done.

        A pause of this process does not count as silence of the peer.
        """
        if self._was_paused(now):
            self.last_activity_at = self.last_response_at = self._resumed_at = now
        self._polled_at = now
        self._update_activity(now)
        self._channels.close_unused()

    def _update_activity(self, now: float) -> None:
        """Count received or acknowledged bytes as activity, so that a slow link is not lost."""
        for channel in self._channels.current.values():
            self.last_response_at = max(self.last_response_at, channel.last_activity(now))
        self.last_activity_at = max(self.last_activity_at, self.last_response_at)

    def _was_paused(self, now: float) -> bool:
        return now - self._polled_at > MAX_MISSED_POLLS * self._options.poll_interval_seconds

    def _backoff_cap_seconds(self) -> float:
        options = self._options
        doubled_ms = options.backoff_min_ms << min(self._failures, 16)
        cap = min(options.backoff_max_ms, doubled_ms) / 1000
        return min(cap, _REJECTED_BACKOFF_SECONDS) if self.is_rejected else cap

    def _mark_connected(self) -> None:
        if not self.connected and not self._closed:
            self.connected = self._was_connected = True
            self._last_request_at = time.monotonic()  # The member gets time to reconnect too.
            self._log.connected()

    def _notify_lost(self) -> None:
        for callback in list(self.on_lost):
            callback()

    def ping(self, now: float, timeout_seconds: float) -> None:
        """Ping the member, unless a ping is in flight or the next one is not due."""
        if now < self._next_ping:
            return
        with suppress(CallFailed):  # the link was just closed
            channel = self.channel()
            if channel is self._ping_channel:
                return
            self._ping_channel, self._pinged_at = channel, now
            # On a busy link, the response queues behind other messages.
            is_quiet = now - self.last_activity_at >= self._options.silence_timeout_ms / 3000
            on_result = partial(self._on_ping_result, channel, is_sample=is_quiet)
            channel.call_async(
                channels.IDENTIFY,
                self._authenticator.identify_request(),
                timeout_seconds,
                on_result,
            )

    def _on_ping_result(
        self, channel: Channel, result: bytes | CallFailed, *, is_sample: bool
    ) -> None:
        if channel is not self._ping_channel:
            return  # the channel was replaced, and a newer ping is in flight
        self._ping_channel = None
        if self._closed or (isinstance(result, CallFailed) and result.is_cancelled):
            return
        now = time.monotonic()
        if isinstance(result, CallFailed) and result.reason == TIMED_OUT:
            self._update_activity(now)
            if self._was_paused_during_ping(now) or self.last_response_at > self._pinged_at:
                return  # the timeout is inconclusive; the next poll pings again
        reason = self._record_identification(result, now - self._pinged_at)
        if reason:
            self.on_failure(reason)
            self._next_ping = now + self._rng.uniform(0.0, self._backoff_cap_seconds())
            return
        self._round_trip_seconds = now - self._pinged_at
        if is_sample or not self.has_rtt_estimate:
            self._add_rtt_sample(self._round_trip_seconds)
        self._next_ping = now + self._options.silence_timeout_ms / 3000

    def _was_paused_during_ping(self, now: float) -> bool:
        return self._was_paused(now) or self._resumed_at > self._pinged_at

    def probe_rtt(self, now: float) -> None:
        """Measure the round-trip time periodically, with a long timeout.

        Pings are not enough: those on a busy link yield no sample, and a ping to a distant member
        times out first.
        """
        if now < self._next_rtt_probe:
            return
        self._next_rtt_probe = now + _INITIAL_RTT_PROBE_SECONDS
        with suppress(CallFailed):  # the link was just closed
            self.channel().call_async(
                channels.IDENTIFY,
                self._authenticator.identify_request(),
                _RTT_PROBE_SECONDS,
                lambda result: self._on_rtt_probe_result(result, time.monotonic() - now),
            )

    def start_rtt_burst(self) -> None:
        """Take several samples soon, in case all the present ones include a delay that is over."""
        self._next_rtt_probe, self._burst_until = 0.0, time.monotonic() + _BURST_SECONDS

    def _on_rtt_probe_result(self, result: bytes | CallFailed, seconds: float) -> None:
        if not self._closed and not self._record_identification(result, seconds):
            self._add_rtt_sample(seconds)

    def _record_identification(self, result: bytes | CallFailed, seconds: float) -> str:
        """Validate and record the response to a ping. Return an error message, or ""."""
        if isinstance(result, CallFailed):
            return result.reason
        try:
            identity = codec.decode_identification(result)
        except Malformed as error:
            return str(error)
        if identity.member_id != self.member.id:
            return f"{identity.member_id[:64]!r} responds at this address"
        if self.member.incarnation not in {0, identity.incarnation}:
            return "its data directory was recreated: start it with --replace"
        # During the bootstrap, a node knows the members a moment before it has the cluster id.
        if self._authenticator.cluster_id and identity.cluster_id not in {
            "",
            self._authenticator.cluster_id,
        }:
            return f"it belongs to another cluster, {identity.cluster_id[:64]!r}"
        now = time.monotonic()
        self.last_contact_at = self.last_activity_at = self.last_response_at = now
        if not self.is_rejected:
            self.on_response()
        if channel := self._channels.current.get(TrafficClass.CALLS):
            self.endpoint = channel.endpoint or self.endpoint
        self._channels.get(TrafficClass.LOG).dial()
        self.latency_seconds = seconds
        self.election_timeout_ms = identity.election_timeout_ms
        self.lost_members = identity.lost_members
        has_lost_this_node = self._authenticator.member_id in identity.lost_members
        self.is_one_way = has_lost_this_node and self.lacks_requests(now - seconds)
        return ""

    def _add_rtt_sample(self, seconds: float) -> None:
        self._rtt_samples.append(seconds)
        interval_seconds = (
            _RTT_PROBE_SECONDS if self.has_rtt_estimate else _INITIAL_RTT_PROBE_SECONDS
        )
        if time.monotonic() < self._burst_until:
            interval_seconds = _BURST_RTT_PROBE_SECONDS
        self._next_rtt_probe = time.monotonic() + interval_seconds


_LOGGER = logging.getLogger("anchor.transport")
_LOG_INTERVAL_SECONDS = 10.0  # minimum interval between lines about the same outage
_MAX_REASONS = 16
_NO_DIGITS = {ord(digit): None for digit in "0123456789"}


class LinkLog:
    """Decides which changes of a connection are worth a line, and at which level.

    Each failure reason is logged once per outage, even if two reasons alternate. Two reasons are
    expected for a while and are not warnings: the member is stopping, or it is still joining.
    """

    def __init__(
        self, member_id: str, address: str, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._id = member_id
        self._peer = f"{member_id} at {address}"
        self._clock = clock
        self._is_connected = False  # according to the last line logged
        # reasons logged in this outage, without their digits
        self._logged_reasons: set[str] = set()
        self._logged_at = 0.0
        self._joining_since: float | None = None

    def connected(self) -> None:
        level = logging.DEBUG if self._is_connected else logging.INFO
        _LOGGER.log(level, "connected to %s", self._peer)
        self._is_connected = True
        self._logged_reasons.clear()
        self._joining_since = None

    def failed(self, reason: str) -> None:
        """Record a failed attempt or a broken connection."""
        now = self._clock()
        overdue = False
        if not reason.endswith(NO_CLUSTER):
            self._joining_since = None
        elif not (overdue := self._is_overdue(now)):
            return
        if self._is_connected:
            self._log_failure(now, reason, logging.WARNING, "lost %s: %s")
        elif self._should_log(now, reason):
            level = logging.WARNING if overdue else logging.INFO
            self._log_failure(now, reason, level, "cannot reach %s: %s")

    def _is_overdue(self, now: float) -> bool:
        """Return whether the member has been joining for unusually long."""
        if self._joining_since is None:
            self._joining_since = now
            _LOGGER.debug("%s is %s", self._peer, NO_CLUSTER)
        return now - self._joining_since > JOIN_SECONDS

    def _should_log(self, now: float, reason: str) -> bool:
        if not self._logged_reasons:
            return True
        return (
            reason.translate(_NO_DIGITS) not in self._logged_reasons
            and len(self._logged_reasons) < _MAX_REASONS
            and now > self._logged_at + _LOG_INTERVAL_SECONDS
        )

    def _log_failure(self, now: float, reason: str, level: int, template: str) -> None:
        self._is_connected = False
        self._logged_reasons.add(reason.translate(_NO_DIGITS))
        self._logged_at = now
        if reason == STOPPING:
            _LOGGER.info("%s is stopping", self._id)
        else:
            _LOGGER.log(level, template, self._peer, reason)
