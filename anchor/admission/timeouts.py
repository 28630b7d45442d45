"""Learns from a flow's lost requests how long its clients wait. Time is an argument.

A request is *lost* if it waited until its deadline was near, or until its client left. A refusal on
arrival is no loss: it shows what the node predicted, and not what waiting would have done.

A gRPC call usually states its timeout. An HTTP request does not, so the age at which the last
client left is the flow's *observed timeout*. Programs with different timeouts may share a flow,
though. So if one request outlasts that timeout, the flow's losses say nothing about its next one.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from anchor.admission.limit import TICK_SECONDS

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

    @property
    def timeout(self) -> float:
        """How long the flow's clients wait, in seconds."""
        return min(self.stated_timeout, self.observed_timeout, MAX_WAIT_SECONDS)

    @property
    def is_heavy(self) -> bool:
        """Whether the flow keeps losing requests, and none of its clients waits for longer."""
        return self.last_at > self.conclusive_after

    def add(self, now: float, *, has_expired: bool) -> None:
        """Record a loss. Isolated ones, such as an application's cancellations, prove nothing."""
        grace = 2 * TOLERANCE_SECONDS  # in which other requests can outlast a client that has left
        if not self.is_heavy and now - self.last_at > grace:
            delay = TICK_SECONDS if has_expired else grace
            self.conclusive_after = max(self.conclusive_after, now + delay)
        self.last_at = now

    def note_waiting(self, waited_seconds: float, now: float) -> None:
        """Record that a client is still there after this wait."""
        if waited_seconds >= self.observed_timeout + TOLERANCE_SECONDS:
            self.conclusive_after = now + EVIDENCE_SECONDS

    def queue_seconds(self, max_wait_seconds: float, now: float) -> float:
        """Return how long the queue of a heavy flow may be.

        After a loss, it keeps a second margin. As in CUBIC (RFC 9438), it then grows ever faster.
        So either a request is lost again, or the queue takes all requests and the refusals end.
        """
        safe = max(max_wait_seconds / 3, max_wait_seconds - RESPONSE_SECONDS)
        return safe * (1 + (2 * (now - self.last_at) / EVIDENCE_SECONDS) ** 3)
