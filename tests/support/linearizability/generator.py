"""Generates linearizable histories from a seed."""

from __future__ import annotations

import heapq
import random
from itertools import count
from typing import NamedTuple

from tests.support.linearizability.history import Kind, Operation, Outcome

TIMEOUT = 5.0  # the client timeout; responses take up to 2.0


class Request(NamedTuple):
    """A request in flight. Requests take effect in their sort order."""

    applied_at: float
    number: int  # unique tie-breaker
    responded_at: float
    client: int
    operation: Operation


def generate_history(
    seed: int, operations: int, *, keys: int = 1, clients: int = 8, lost: float = 0.02
) -> list[Operation]:
    """Generate a history with ``clients`` concurrent clients per key.

    ``lost`` is the probability that a request gets no response.
    """
    rng = random.Random(seed)
    history: list[Operation] = []
    for key in range(keys):
        target_count = operations * (key + 1) // keys
        history += KeyWorkload(rng, f"key{key}", clients, lost).history(target_count - len(history))
    return history


class Register:
    """One key of a correct store."""

    def __init__(self) -> None:
        self.value: str | None = None
        self.etag = 0  # 0 if the key is absent
        self._index = 0  # the log index of the last request

    def apply(self, operation: Operation) -> Operation:
        """Apply an operation and return it with its result."""
        self._index += 1
        done = operation._replace(outcome=Outcome.DONE)
        if operation.kind is Kind.GET:
            return done._replace(value=self.value, etag=self.etag or None)
        if operation.expected not in {None, self.etag}:
            return done._replace(outcome=Outcome.REJECTED, etag=self.etag or None)
        self.value, self.etag = operation.value, 0 if operation.value is None else self._index
        return done._replace(etag=self.etag or None)


class KeyWorkload:
    """Simulates concurrent clients of one key."""

    def __init__(self, rng: random.Random, key: str, clients: int, lost: float) -> None:
        self._rng = rng
        self._key = key
        self._lost = lost
        self._register = Register()
        self._numbers = count()
        self._rename_counts = [0] * clients
        self._known = [0] * clients  # the last ETag that each client saw
        self._in_flight: list[Request] = []
        self._recorded: list[Operation] = []

    def history(self, operations: int) -> list[Operation]:
        """Run until this many operations are recorded, and return them."""
        for client in range(len(self._known)):
            self._start_request(client, self._rng.random())
        while len(self._recorded) < operations:
            request = heapq.heappop(self._in_flight)
            completed = self._register.apply(request.operation)
            if request.operation.outcome is not Outcome.UNKNOWN:
                self._recorded.append(completed._replace(ended=request.responded_at))
                self._known[request.client] = completed.etag or 0
                self._start_request(request.client, request.responded_at + self._rng.random())
        return self._recorded[:operations]

    def _start_request(self, client: int, now: float) -> None:
        """Send requests until one of them will get a response."""
        rng = self._rng
        while rng.random() < self._lost:
            operation = self._draw(client, now)
            if operation.kind is not Kind.GET:
                self._recorded.append(operation)
                self._rename_counts[client] += 1
                if rng.random() < 0.5:
                    self._send(now + 2 * TIMEOUT * rng.random(), now, client, operation)
            now += TIMEOUT
        applied_at = now + rng.random()
        operation = self._draw(client, now)._replace(outcome=Outcome.DONE)
        self._send(applied_at, applied_at + rng.random(), client, operation)

    def _send(
        self, applied_at: float, responded_at: float, client: int, operation: Operation
    ) -> None:
        request = Request(applied_at, next(self._numbers), responded_at, client, operation)
        heapq.heappush(self._in_flight, request)

    def _draw(self, client: int, now: float) -> Operation:
        kind = self._rng.choices(list(Kind), (50, 40, 10))[0]
        name = f"client{client}" + "'" * self._rename_counts[client]
        expected = self._known[client] if self._rng.random() < 0.3 else None
        if kind is Kind.GET:
            return Operation(name, kind, self._key, now)
        value = f"v{next(self._numbers)}" if kind is Kind.PUT else None
        return Operation(name, kind, self._key, now, value=value, expected=expected)
