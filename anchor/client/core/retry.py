"""Retries a request across endpoints, under one deadline, until it has a final response.

Reads and deduplicated writes (:class:`~anchor.client.connections.RetrySafety`) are retried after
any failure, by these rules:

- While there are other endpoints, one gets at most ATTEMPT_FRACTION of the remaining time. An
  endpoint that also fails a liveness check is abandoned after 1.5 s.
- A status from a node that has no leader, has no cluster yet or is in the wrong cluster is returned
  only if no other node has a better one.
- Once a write's outcome is unknown, only a response to that write resolves it. Another node's
  error, such as "no leader" or "too large", says nothing about the earlier attempt.

Any other write is retried only if it certainly had no effect.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from anchor.client.clock import clock
from anchor.client.connections import Broken, NotHTTP, NotSent, Request, Resending
from anchor.client.core.responses import SessionLost, TryAgain, json_object, judge, more_telling
from anchor.client.errors import ClientError, CommitUnknown, Refused, Unreachable
from anchor.frozen import frozen

if TYPE_CHECKING:
    import random
    from collections.abc import Awaitable, Callable, Sequence

    from anchor.client.connections import Answer, Connections
    from anchor.client.endpoints import Endpoints

BACKOFF_SECONDS = 0.05
BACKOFF_SECONDS_MAX = 1.0

CONNECT_SECONDS = 1.5
"""The connect timeout when there are other endpoints to try."""

# With several endpoints, an attempt gets this fraction of the remaining time, or the minimum.
SHARE = 0.6
SHARE_SECONDS_MIN = 0.2

# A write that has had no effect is retried only if the remaining time is at least RETRY_MARGIN
# times the last attempt's duration and RESERVE_FRACTION of the timeout. Otherwise the deadline
# would probably interrupt it and turn a certain failure into an unknown outcome.
MARGIN = 1.5
RESERVE = 0.2

KEY_SECONDS = 300.0
"""How long a write is retried with its idempotency key. The cluster retains keys twice as long."""

# Member discovery: its timeout, and its minimum interval normally and while requests are failing.
ASK_SECONDS = 0.5
ASK_AGAIN_SECONDS = 60.0
ASK_AGAIN_IN_NEED_SECONDS = 5.0

STATUS = Request("GET", "/status")

MEMBERS = Request("GET", "/members")
"""The fallback for a user who lacks the permission to read ``/status``."""

_OF_MEMBERS = (STATUS.path, MEMBERS.path)

_OF_CLIENTS = ("/kv/", "/txn", "/watch")


@frozen
class Span:
    """The time limits of one call, on the client's clock."""

    began: float
    deadline: float
    patience_ends: float
    """The deadline that applies while no endpoint accepts a connection."""

    @classmethod
    def of(cls, seconds: float, patience_seconds: float) -> Span:
        now = clock()
        return cls(now, now + seconds, now + min(seconds, patience_seconds))

    @property
    def left(self) -> float:
        """Seconds until the deadline; at least 1 ms, so that every call makes one attempt."""
        return max(0.001, self.deadline - clock())

    @property
    def suffices(self) -> bool:
        """Whether enough time remains to start a write."""
        return self.left >= RESERVE * (self.deadline - self.began)


class Backoff:
    """Exponential backoff with full jitter: sleeps a random time up to a doubling bound."""

    def __init__(
        self, rng: random.Random, sleep: Callable[[float], Awaitable[None]], until: float
    ) -> None:
        self._rng = rng
        self._sleep = sleep
        self._until = until
        self._bound = BACKOFF_SECONDS

    async def pause(self) -> None:
        """Sleep for the next delay, but not past the deadline."""
        seconds = self._rng.uniform(0, self._bound)
        self._bound = min(BACKOFF_SECONDS_MAX, 2 * self._bound)
        await self._sleep(min(seconds, max(0.0, self._until - clock())))


class Caller(Protocol):
    """The part of ``RetryingCaller`` that sessions and locks need."""

    async def call(self, request: Request, span: Span) -> Answer:
        """Retry until there is a final response. Raises SessionLost or ClientError."""


class Calls:
    """Sends requests with retries. ``discovers_members`` is for long-lived clients."""

    def __init__(
        self,
        endpoints: Endpoints,
        connections: Connections,
        rng: random.Random,
        sleep: Callable[[float], Awaitable[None]],
        *,
        looks_around: bool,
    ) -> None:
        self._endpoints = endpoints
        self._connections = connections
        self._rng = rng
        self._sleep = sleep
        self._looks_around = looks_around
        self._tells_members = STATUS

    def backoff(self, span: Span) -> Backoff:
        """Return a new backoff for a call."""
        return Backoff(self._rng, self._sleep, span.deadline)

    async def call(self, request: Request, span: Span, last: Sequence[str] = ()) -> Answer:
        """Retry until there is a final response or the deadline passes.

        The endpoints in ``last`` are tried last. Raises SessionLost or ClientError; the request had
        no effect unless the error is CommitUnknown.
        """
        if request.resending is not Resending.HARMLESS and not span.suffices:
            raise Unreachable("too little time is left to start the write")
        tries = _Tries(request, span)
        backoff = self.backoff(span)
        while True:
            tried: set[str] = set()
            poor: dict[int, tuple[str, Answer]] = {}  # fallback statuses, by deficiency
            while endpoint := self._endpoints.next(tried | tries.barred, last):
                tried.add(endpoint)
                began = clock()
                try:
                    answer = await self._try(endpoint, request, tries)
                except (TryAgain, Refused, SessionLost) as turn:
                    tries.go_on_after(turn, endpoint, began)
                else:
                    if request.path == STATUS.path and (lack := _lack(json_object(answer))):
                        poor.setdefault(lack, (endpoint, answer))
                        continue
                    await self._settled(endpoint, answer, request, span)
                    return answer
            if poor:
                endpoint, answer = poor[min(poor)]
                await self._settled(endpoint, answer, request, span)
                return answer
            tries.end_round()
            if tries.answered:
                await self._look_around(tries.answered[-1], ASK_AGAIN_IN_NEED_SECONDS, span)
            await backoff.pause()
            tries.check_time()
            tries.answered.clear()

    async def ask(self, endpoint: str, request: Request, seconds: float) -> Answer:
        """Send one attempt. Raises NotSent, ConnectionBroken and what ``check_response`` raises."""
        answer = judge(
            request, await self._connections.exchange(endpoint, request, seconds, seconds)
        )
        if request.path in _OF_MEMBERS:
            self._endpoints.learn(endpoint, json_object(answer))
        return answer

    async def _ask_for_members(self, endpoint: str, seconds: float) -> None:
        """Fetch an endpoint's identity and member list, and record them."""
        try:
            await self.ask(endpoint, self._tells_members, seconds)
        except Refused as refused:
            if refused.code != "forbidden" or self._tells_members is MEMBERS:
                raise
            self._tells_members = MEMBERS  # avoid further denials, which the node logs
            await self.ask(endpoint, MEMBERS, seconds)

    async def see_that_it_works(self, endpoint: str) -> None:
        """Raise ConnectionBroken unless the endpoint responds, as even a busy node does."""
        try:
            await self._ask_for_members(endpoint, ASK_SECONDS)
        except (NotSent, Broken):
            raise Broken(f"{endpoint} does not respond") from None
        except (TryAgain, ClientError):
            return  # an error response still shows that it is alive

    async def _try(self, endpoint: str, request: Request, tries: _Tries) -> Answer:
        try:
            await self._confirm(endpoint, min(SHARE * tries.span.left, ASK_SECONDS))
            limit = tries.span.left
            connect_limit = max(CONNECT_SECONDS, tries.span.patience_ends - clock())
            when_silent = None
            if len(self._endpoints.all()) > 1:
                connect_limit = CONNECT_SECONDS
                if request.resending is not Resending.UNSAFE:
                    limit = max(SHARE * limit, min(SHARE_SECONDS_MIN, limit))
                    when_silent = partial(self.see_that_it_works, endpoint)
            answer = await self._connections.exchange(
                endpoint, request, limit, connect_limit, when_silent
            )
        except NotSent as error:
            raise TryAgain(Unreachable(str(error)), connected=False) from None
        except Broken as error:
            # A port that does not serve HTTP counts as unreachable: waiting would not help.
            connected = not isinstance(error, NotHTTP)
            fate_open = request.resending is not Resending.HARMLESS
            unreachable = Unreachable(str(error))
            raise TryAgain(unreachable, connected=connected, fate_open=fate_open) from None
        tries.answered.append(endpoint)
        if request.path.startswith("/kv/"):
            self._endpoints.heard(answer)
        return judge(request, answer)

    async def _confirm(self, endpoint: str, seconds: float) -> None:
        """Verify that a discovered endpoint is the member that the other nodes reported."""
        if not self._endpoints.is_to_be_confirmed(endpoint):
            return
        try:
            await self._ask_for_members(endpoint, seconds)
        except (Broken, TryAgain, ClientError) as error:
            raise NotSent(f"{endpoint} could not be identified: {error}") from None
        if self._endpoints.is_to_be_confirmed(endpoint):
            raise NotSent(f"{endpoint} is not the member that the cluster advertised")

    async def _settled(self, endpoint: str, answer: Answer, request: Request, span: Span) -> None:
        self._endpoints.answered(endpoint)
        if request.path == STATUS.path:
            self._endpoints.told_at = clock()
            self._endpoints.learn(endpoint, json_object(answer))
        elif request.is_endless or (self._looks_around and request.path.startswith(_OF_CLIENTS)):
            try:
                await self.keep_up(endpoint, span)
            except BaseException:  # an interrupted caller never gets the response
                if answer.rest is not None:
                    answer.rest.close()
                raise

    async def keep_up(self, endpoint: str, span: Span) -> None:
        """Refresh the member list from an endpoint, at most once a minute."""
        await self._look_around(endpoint, ASK_AGAIN_SECONDS, span)

    async def _look_around(self, endpoint: str, not_within_seconds: float, span: Span) -> None:
        """Refresh the member list from an endpoint, unless that was done recently."""
        now = clock()
        if now < self._endpoints.told_at + not_within_seconds:
            return
        self._endpoints.told_at = now
        try:
            await self._ask_for_members(endpoint, min(span.left, ASK_SECONDS))
        except (NotSent, Broken, TryAgain, ClientError):
            return  # discovery is best-effort


def _lack(status: dict[str, Any]) -> int:
    """Rank a status: 0 is complete, 1 has no leader, 2 is from the wrong cluster."""
    return 2 if status.get("wrong_cluster") else int(not status.get("leader_id"))


class _Tries:
    """The state of one call's attempts. It decides when the call fails, and with which error."""

    def __init__(self, request: Request, span: Span) -> None:
        self.barred: set[str] = set()  # endpoints that would repeat their error
        self.answered: list[str] = []  # in this round
        self.span = span
        self._request = request
        self._last: ClientError | None = None
        self._ends = span.patience_ends
        self._forgotten_at = math.inf  # when the idempotency key may expire
        self._fate_is_open = False
        self._needs = 0.0  # the seconds that another attempt needs

    def go_on_after(
        self, turn: TryAgain | Refused | SessionLost, endpoint: str, began: float
    ) -> None:
        """Record a failed attempt. Raises the call's final error if it must not be retried."""
        if isinstance(turn, TryAgain):
            self._note(turn, endpoint, began)
        elif not self._fate_is_open:
            raise turn
        elif isinstance(turn, SessionLost):
            # No later response can tell whether the earlier attempt was applied.
            raise self._unknown(turn.error) from None
        else:
            self._last = turn
        # The connect deadline applies only between rounds, so that every endpoint gets an attempt.
        self._check(self.span.deadline)

    def check_time(self) -> None:
        """Raise the final error if no time remains for another round."""
        self._check(self._ends)

    def _check(self, ends: float) -> None:
        ends = min(ends, self._forgotten_at)
        needs = 0.0 if self._fate_is_open else self._needs
        if self._last is not None and clock() + needs >= ends:
            raise self._error(self._last) from None

    def end_round(self) -> None:
        """Raise the final error if every endpoint that responded would repeat its error."""
        settled = self.barred and self.barred.issuperset(self.answered)
        if settled and self._last is not None:
            raise self._error(self._last)

    def _note(self, again: TryAgain, endpoint: str, began: float) -> None:
        self._last = more_telling(self._last, again.error)
        if again.connected:
            self._ends = self.span.deadline
        if again.fate_open:
            self._open_fate(again.error, began)
        elif self._request.resending is not Resending.HARMLESS and again.connected:
            took = clock() - began
            whole = self.span.deadline - self.span.began
            self._needs = max(self._needs, MARGIN * took, RESERVE * whole)
        if again.elsewhere and not self._fate_is_open:
            self.barred.add(endpoint)

    def _open_fate(self, error: ClientError, began: float) -> None:
        if self._request.resending is Resending.UNSAFE:
            raise self._unknown(error) from None
        self._fate_is_open = True
        self.barred.clear()
        if "Idempotency-Key" in self._request.headers:
            self._forgotten_at = min(self._forgotten_at, began + KEY_SECONDS)

    def _error(self, last: ClientError) -> ClientError:
        return self._unknown(last) if self._fate_is_open else last

    def _unknown(self, last: ClientError) -> CommitUnknown:
        if isinstance(last, CommitUnknown):
            return last
        what = "the write" if isinstance(last, Unreachable) else "an earlier attempt"
        return CommitUnknown(f"{last}; {what} may have happened")
