"""Decides when a call stops retrying, and with which error."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.core.backoff import OVERLOAD_SECONDS, Backoff, Delays
from anchor.client.errors import ClientError, CommitUnknown, Refused, Unreachable
from anchor.client.http.connections import (
    Request,
    RetrySafety,
)
from anchor.client.http.responses import (
    SessionLost,
    TryAgain,
    is_overload,
    may_be_stalled,
    more_informative,
)
from anchor.conventions.effects import Effect

if TYPE_CHECKING:
    import random
    from collections.abc import Awaitable, Callable


# With several endpoints, an attempt gets this fraction of the remaining time, or the minimum.
ATTEMPT_FRACTION = 0.6
MIN_ATTEMPT_SECONDS = 0.2

# A write that has had no effect is retried only if the remaining time is at least RETRY_MARGIN
# times the last attempt's duration and RESERVE_FRACTION of the timeout. Otherwise the deadline
# would probably interrupt it and turn a certain failure into an unknown outcome.
RETRY_MARGIN = 1.5
RESERVE_FRACTION = 0.2

KEY_RETRY_SECONDS = 300.0
"""How long a write is retried with its idempotency key. The cluster retains keys twice as long."""


@dataclass(frozen=True, slots=True)
class TimeBudget:
    """The time limits of one call, on the client's clock."""

    started_at: float
    deadline: float
    connect_deadline: float
    """The deadline that applies while no endpoint accepts a connection."""
    urgent_at: float = math.inf
    """From then on the call retries quickly and ignores Retry-After, to save a lock."""
    renew_at: float = math.inf
    """The deadline that applies under overload, because the caller must then renew a session."""

    @classmethod
    def start(cls, seconds: float, connect_seconds: float = math.inf) -> TimeBudget:
        now = clock()
        return cls(now, now + seconds, now + min(seconds, connect_seconds))

    @property
    def remaining(self) -> float:
        """Seconds until the deadline; at least 1 ms, so that every call makes one attempt."""
        return max(0.001, self.deadline - clock())

    @property
    def allows_write(self) -> bool:
        """Whether enough time remains to start a write."""
        return self.remaining >= RESERVE_FRACTION * (self.deadline - self.started_at)


class Attempts:
    """The state of one call's attempts. It decides when the call fails, and with which error."""

    def __init__(
        self, request: Request, budget: TimeBudget, is_canceled: Callable[[], bool]
    ) -> None:
        self.excluded: set[str] = set()  # endpoints that would repeat their error
        self.responded: list[str] = []  # in this round
        self.is_resolving = False  # whether this round has left a DNS lookup running
        self.has_paused = False  # in this round, because of overload
        self.is_first = True  # until an attempt has failed
        self.budget = budget
        self._overload_delays: Delays | None = None
        self._request = request
        self._is_canceled = is_canceled
        self._last_error: ClientError | None = None
        self._deadline = budget.connect_deadline
        self._key_expires_at = math.inf  # when the idempotency key may expire
        self._is_outcome_unknown = False
        self._effect = Effect.NONE  # of earlier attempts, such as an import that stopped partway
        self._needed_seconds = 0.0  # the seconds that another attempt needs

    def record_failure(
        self, failure: TryAgain | Refused | SessionLost, endpoint: str, started_at: float
    ) -> None:
        """Record a failed attempt. Raises the call's final error if it must not be retried."""
        self.is_first = False
        if isinstance(failure, TryAgain):
            self._record_retry(failure, endpoint, started_at)
        elif isinstance(failure, Refused) and failure.effect is Effect.APPLIED:
            raise failure  # This settles any earlier attempt.
        elif not self._is_outcome_unknown:
            raise self._error(failure) if isinstance(failure, Refused) else failure
        elif isinstance(failure, SessionLost):
            # No later response can tell whether the earlier attempt was applied.
            raise self._unknown(failure.error) from None
        else:
            self._last_error = failure
        # The connect deadline applies only between rounds, so that every endpoint gets an attempt.
        self._check(self.budget.deadline)

    def record_pause(self, error: ClientError) -> None:
        """Record that an endpoint is left out because of Retry-After."""
        if self._last_error is None or isinstance(self._last_error, Unreachable):
            self._last_error = error
        self._deadline = self.budget.deadline

    async def await_capacity(
        self, failure: Exception, rng: random.Random, sleep: Callable[[float], Awaitable[None]]
    ) -> None:
        """Pause after a report of overload. Raises the final error if no time remains."""
        if not (isinstance(failure, TryAgain) and is_overload(failure.error)):
            return
        budget = self.budget
        if self._request.is_renewal or clock() >= budget.urgent_at:
            return
        if self._overload_delays is None:
            self._overload_delays = Delays(*OVERLOAD_SECONDS, rng)
            if may_be_stalled(failure.error):
                return
        deadline = min(budget.deadline, budget.renew_at)
        seconds = min(
            self._overload_delays.next(),
            ATTEMPT_FRACTION * (budget.deadline - budget.started_at),  # allows one more attempt
            min(deadline, budget.urgent_at) - clock(),
        )
        await sleep(max(0.0, seconds))
        self.has_paused = True
        self._check(deadline)

    async def await_next_round(self, backoff: Backoff) -> None:
        """Back off. Raises the final error if no time remains for another round."""
        has_awaited_lookup = self.is_resolving and not self.responded
        if not (self.has_paused or has_awaited_lookup):
            await backoff.pause()
        self._check(self.budget.deadline if self.is_resolving else self._deadline)
        self.is_resolving = self.has_paused = False
        self.responded.clear()

    def _check(self, deadline: float) -> None:
        deadline = min(deadline, self._key_expires_at)
        needed_seconds = 0.0 if self._is_outcome_unknown else self._needed_seconds
        is_over = clock() + needed_seconds >= deadline or self._is_canceled()
        if self._last_error is not None and is_over:
            raise self._error(self._last_error) from None

    def end_round(self) -> None:
        """Raise the final error if every endpoint that responded would repeat its error."""
        is_final = self.excluded and self.excluded.issuperset(self.responded)
        if is_final and not self.is_resolving and self._last_error is not None:
            raise self._error(self._last_error)

    def _record_retry(self, retry: TryAgain, endpoint: str, started_at: float) -> None:
        self._last_error = more_informative(self._last_error, retry.error)
        if self._effect is not Effect.PARTIAL and retry.error.effect is not Effect.NONE:
            self._effect = retry.error.effect
        if retry.connected:
            self._deadline = self.budget.deadline
        if retry.outcome_unknown:
            self._mark_outcome_unknown(retry.error, started_at)
        elif self._request.retry_safety is not RetrySafety.SAFE and retry.connected:
            duration = clock() - started_at
            timeout = self.budget.deadline - self.budget.started_at
            needed = max(RETRY_MARGIN * duration, RESERVE_FRACTION * timeout)
            self._needed_seconds = max(self._needed_seconds, needed)
        if retry.skip_endpoint and not self._is_outcome_unknown:
            self.excluded.add(endpoint)

    def _mark_outcome_unknown(self, error: ClientError, started_at: float) -> None:
        if self._request.retry_safety is RetrySafety.UNSAFE:
            raise self._unknown(error) from None
        self._is_outcome_unknown = True
        self.excluded.clear()
        if "Idempotency-Key" in self._request.headers:
            self._key_expires_at = min(self._key_expires_at, started_at + KEY_RETRY_SECONDS)

    def _error(self, last: ClientError) -> ClientError:
        if self._is_outcome_unknown:
            return self._unknown(last)
        is_understated = last.effect is Effect.NONE and self._effect is not Effect.NONE
        return last.with_effect(self._effect) if is_understated else last

    def _unknown(self, last: ClientError) -> CommitUnknown:
        if isinstance(last, CommitUnknown):
            error = last
        elif isinstance(last, Unreachable):
            error = CommitUnknown(last.reason)
        else:
            code = f"{last.code}: " if isinstance(last, Refused) else ""
            error = CommitUnknown(
                f"an earlier attempt got no result, and then: {code}{last.reason}"
            )
        return error.with_effect(Effect.PARTIAL) if self._effect is Effect.PARTIAL else error
