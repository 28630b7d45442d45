"""Generates linearizable histories from a seed."""

from __future__ import annotations

import heapq
import random
from itertools import count
from typing import NamedTuple

from tests.linearizability.history import Kind, Operation, Outcome

PATIENCE = 5.0  # the client timeout; responses take up to 2.0


class Request(NamedTuple):
    """A request in flight. Requests take effect in their sort order."""

    happens: float
    number: int  # unique tie-breaker
    answered: float
    client: int
    asked: Operation


def made_history(
    seed: int, operations: int, *, keys: int = 1, clients: int = 8, lost: float = 0.02
) -> list[Operation]:
    """Generate a history with ``clients`` concurrent clients per key.

    ``lost`` is the probability that a request gets no response.
    """
    chance = random.Random(seed)
    history: list[Operation] = []
    for key in range(keys):
        enough = operations * (key + 1) // keys
        history += Meeting(chance, f"key{key}", clients, lost).history(enough - len(history))
    return history


class Register:
    """One key of a correct store."""

    def __init__(self) -> None:
        self.value: str | None = None
        self.etag = 0  # 0 if the key is absent
        self._index = 0  # the log index of the last request

    def do(self, asked: Operation) -> Operation:
        """Apply an operation and return it with its result."""
        self._index += 1
        done = asked._replace(outcome=Outcome.DONE)
        if asked.kind is Kind.GET:
            return done._replace(value=self.value, etag=self.etag or None)
        if asked.expected not in {None, self.etag}:
            return done._replace(outcome=Outcome.REFUSED, etag=self.etag or None)
        self.value, self.etag = asked.value, 0 if asked.value is None else self._index
        return done._replace(etag=self.etag or None)


class Meeting:
    """Simulates concurrent clients of one key."""

    def __init__(self, chance: random.Random, key: str, clients: int, lost: float) -> None:
        self._chance = chance
        self._key = key
        self._lost = lost
        self._register = Register()
        self._numbers = count()
        self._renamed = [0] * clients
        self._known = [0] * clients  # the last ETag that each client saw
        self._under_way: list[Request] = []
        self._recorded: list[Operation] = []

    def history(self, operations: int) -> list[Operation]:
        """Run until this many operations are recorded, and return them."""
        for client in range(len(self._known)):
            self._ask(client, self._chance.random())
        while len(self._recorded) < operations:
            request = heapq.heappop(self._under_way)
            answer = self._register.do(request.asked)
            if request.asked.outcome is not Outcome.UNKNOWN:
                self._recorded.append(answer._replace(ended=request.answered))
                self._known[request.client] = answer.etag or 0
                self._ask(request.client, request.answered + self._chance.random())
        return self._recorded[:operations]

    def _ask(self, client: int, now: float) -> None:
        """Send requests until one of them will get a response."""
        chance = self._chance
        while chance.random() < self._lost:
            asked = self._draw(client, now)
            if asked.kind is not Kind.GET:
                self._recorded.append(asked)
                self._renamed[client] += 1
                if chance.random() < 0.5:
                    self._send(now + 2 * PATIENCE * chance.random(), now, client, asked)
            now += PATIENCE
        happens = now + chance.random()
        asked = self._draw(client, now)._replace(outcome=Outcome.DONE)
        self._send(happens, happens + chance.random(), client, asked)

    def _send(self, happens: float, answered: float, client: int, asked: Operation) -> None:
        request = Request(happens, next(self._numbers), answered, client, asked)
        heapq.heappush(self._under_way, request)

    def _draw(self, client: int, now: float) -> Operation:
        kind = self._chance.choices(list(Kind), (50, 40, 10))[0]
        name = f"client{client}" + "'" * self._renamed[client]
        expected = self._known[client] if self._chance.random() < 0.3 else None
        if kind is Kind.GET:
            return Operation(name, kind, self._key, now)
        value = f"v{next(self._numbers)}" if kind is Kind.PUT else None
        return Operation(name, kind, self._key, now, value=value, expected=expected)
