"""Reads, or writes, that leave a front process together, and who waits for each."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.fsm import more_at

if TYPE_CHECKING:
    from anchor.replica.writes import Pending

_HEAD_BYTES = 2  # of a short command: a tag, and the size of what follows


class Requests(Protocol):
    """What leaves together."""

    count: int
    size_bytes: int

    def add(self, key: bytes, command: bytes, waiter: Pending) -> None:
        """Add one, and who waits for it."""

    def resolve(self, outcome: object) -> None:
        """Tell this to all who wait."""


class Reads:
    """Reads that leave together. Those of one key share an answer."""

    __slots__ = ("count", "waiters")

    size_bytes = 0  # next to nothing

    def __init__(self) -> None:
        self.waiters: dict[bytes, list[Pending]] = {}
        self.count = 0

    def add(self, key: bytes, _command: bytes, waiter: Pending) -> None:
        """Add one."""
        self.count += 1
        if key in self.waiters:
            self.waiters[key].append(waiter)
        else:
            self.waiters[key] = [waiter]

    def resolve(self, outcome: object) -> None:
        """Tell this to all who wait."""
        for waiters in self.waiters.values():
            for waiter in waiters:
                waiter.resolve(outcome)


class Writes:
    """Writes that leave together, in groups of which each becomes an entry of the log.

    No group writes a key twice: ``mod_index`` is the entry's index, and tells the two apart. They
    are as few as can be. But what is more than a plain write, of a session say, keeps its order.
    """

    __slots__ = ("_in_order", "_next", "commands", "count", "left", "size_bytes", "waiters")

    def __init__(self) -> None:
        self.commands: list[list[bytes]] = []
        self.waiters: list[list[Pending]] = []
        self.count = self.size_bytes = 0
        self.left = 0  # to be answered, once it has left
        self._next: dict[bytes, int] = {}  # the first group that may write a key
        self._in_order = 0  # the first that may have what keeps its order

    def add(self, key: bytes, command: bytes, waiter: Pending) -> None:
        """Add one."""
        self.count += 1
        self.size_bytes += len(command)
        place = self._next.get(key, 0)
        if len(command) != command[1] + _HEAD_BYTES and len(command) != more_at(command):
            place = self._in_order = max(place, self._in_order)
        if place == len(self.commands):
            self.commands.append([])
            self.waiters.append([])
        self._next[key] = place + 1
        self.commands[place].append(command)
        self.waiters[place].append(waiter)

    def resolve(self, outcome: object) -> None:
        """Tell this to all who wait; to who was told something before it is nothing."""
        for waiters in self.waiters:
            for waiter in waiters:
                waiter.resolve(outcome)
