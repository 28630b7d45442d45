"""A small pool of shared keys. Each is retired before its history gets too long to check."""

from __future__ import annotations

import itertools
import random
import threading
from typing import Protocol

IN_USE = 4
MAX_OPERATIONS = 300  # per key, by all clients together


class KeySource(Protocol):
    """A source of keys for clients."""

    def unique(self) -> str:
        """Return a key that no other client uses."""

    def shared(self, rng: random.Random) -> str:
        """Return a key that other clients are using too."""

    def several(self, rng: random.Random, count: int) -> list[str]:
        """Return ``count`` distinct shared keys."""


class Keys:
    """A thread-safe source of new keys under one prefix."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._lock = threading.Lock()
        self._numbers = itertools.count()
        self._in_use = [self.unique() for _ in range(IN_USE)]
        self._operations = [0] * IN_USE

    def unique(self) -> str:
        """Return a key that no other client uses."""
        return f"{self._prefix}/{next(self._numbers)}"

    def shared(self, rng: random.Random) -> str:
        """Return a key that other clients are using too."""
        return self.several(rng, 1)[0]

    def several(self, rng: random.Random, count: int) -> list[str]:
        """Return ``count`` distinct shared keys."""
        with self._lock:
            return [self._use(slot) for slot in rng.sample(range(IN_USE), count)]

    def _use(self, slot: int) -> str:
        if self._operations[slot] == MAX_OPERATIONS:
            self._in_use[slot], self._operations[slot] = self.unique(), 0
        self._operations[slot] += 1
        return self._in_use[slot]
