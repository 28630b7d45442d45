"""Learns from a flow's lost requests how long its clients wait. Time is an argument.

A request is *lost* if it waited until its deadline was near, or until its client left. A refusal on
arrival is no loss: it shows what the node predicted, and not what waiting would have done.

A gRPC call usually states its timeout. An HTTP request does not, so the age at which the last
client left is the flow's *observed timeout*. Programs with different timeouts may share a flow,
though. So if one request outlasts that timeout, only clients that leave even later count.

Suppose that clients leave after 1 s. A request whose turn comes between 0.6 and 1.2 s is then
deferred until 1.2 s. If its client is still there, it runs, and its flow is not refused on arrival
for 5 s. If all clients leave, the flow may queue for only 0.2 s. That allowance grows until a few
requests repeat the test, about every 4 s. If the clients of one flow have different timeouts, the
longest one counts, so refusals begin about 5 s later and more requests time out.

The node learns only from losses, so the first timeouts of an overload over HTTP are not prevented.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from anchor.admission.limit import TARGET_SECONDS, TICK_SECONDS

MAX_WAIT_SECONDS = 30.0
RESPONSE_SECONDS = 0.4  # the part of a client's timeout that is left for running its request
TOLERANCE_SECONDS = 0.2  # the error of an observed timeout
EVIDENCE_SECONDS = 5.0  # for how long an observation counts


def max_wait(timeout_seconds: float) -> float:
    """Return how long a request may wait, if its response is to arrive within the timeout."""
    if timeout_seconds < 2 * RESPONSE_SECONDS:
        return timeout_seconds / 2
    return timeout_seconds - RESPONSE_SECONDS


@dataclass(slots=True)
class Losses:
    """The recent losses of one flow."""

    last_at: float = -math.inf
    conclusive_after: float = -math.inf
    stated_timeout: float = math.inf
    observed_timeout: float = math.inf
    longest_wait: float = 0.0  # of a client that outlasted an observed timeout

    @property
    def timeout(self) -> float:
        """How long the flow's clients wait, in seconds."""
        return min(self.stated_timeout, self.observed_timeout, MAX_WAIT_SECONDS)

    @property
    def is_heavy(self) -> bool:
        """Whether the flow keeps losing requests, and none of its clients waits for longer."""
        return self.last_at > self.conclusive_after

    def is_recent(self, now: float) -> bool:
        """Return whether the losses still count. The next one takes a whole timeout to show."""
        return now < self.last_at + EVIDENCE_SECONDS + self.timeout

    def note_expired(self, now: float) -> None:
        """Record that a request has waited for as long as it may."""
        self._add(now, TICK_SECONDS)

    def note_left(self, waited_seconds: float, now: float) -> None:
        """Record that a client has left after this wait, unless others have waited for longer."""
        if waited_seconds + TOLERANCE_SECONDS > self.longest_wait:
            self.observed_timeout = max(waited_seconds, self.longest_wait)
            self._add(now, 2 * TOLERANCE_SECONDS)  # so that other requests can outlast it

    def _add(self, now: float, grace_seconds: float) -> None:
        # An isolated loss, such as an application's cancellation, proves nothing.
        if not self.is_heavy and now - self.last_at > 2 * TOLERANCE_SECONDS:
            self.conclusive_after = max(self.conclusive_after, now + grace_seconds)
        self.last_at = now

    def note_waiting(self, waited_seconds: float, now: float) -> None:
        """Record that a client is still there after this wait."""
        if waited_seconds >= self.observed_timeout + TOLERANCE_SECONDS:
            self.conclusive_after = now + EVIDENCE_SECONDS
            self.longest_wait = max(self.longest_wait, waited_seconds)

    def queue_seconds(self, max_wait_seconds: float, now: float) -> float:
        """Return how long the queue of a heavy flow may be.

        It is safely short after a loss. As in CUBIC (RFC 9438), it then grows ever faster. So
        either a request is lost again, or the queue takes all requests and the refusals end.
        """
        third = max_wait_seconds / 3
        if self.observed_timeout < self.stated_timeout:
            safe = min(third, TARGET_SECONDS)  # A long queue makes HTTP clients open connections.
        else:
            safe = max(third, max_wait_seconds - RESPONSE_SECONDS)
        return safe + third * (2 * (now - self.last_at) / EVIDENCE_SECONDS) ** 3
