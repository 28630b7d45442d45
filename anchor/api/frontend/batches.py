"""The batches of reads and writes that a frontend sends, with the requests that wait for them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.fsm import write_options_offset

if TYPE_CHECKING:
    from anchor.replica.writes import Pending

_HEADER_BYTES = 2  # of a short command: its tag and its length


class Batch(Protocol):
    """Requests that are sent in one message."""

    count: int
    size_bytes: int

    def add(self, key: bytes, command: bytes, waiter: Pending, author: bytes) -> None:
        """Add a request."""

    def resolve(self, outcome: object) -> None:
        """Complete all requests with this outcome."""


class ReadBatch:
    """A batch of reads. Reads of the same key share one lookup."""

    __slots__ = ("count", "waiters")

    size_bytes = 0  # negligible

    def __init__(self) -> None:
        self.waiters: dict[bytes, list[Pending]] = {}
        self.count = 0

    def add(self, key: bytes, _command: bytes, waiter: Pending, _author: bytes) -> None:
        """Add a read."""
        self.count += 1
        if key in self.waiters:
            self.waiters[key].append(waiter)
        else:
            self.waiters[key] = [waiter]

    def resolve(self, outcome: object) -> None:
        """Complete all reads with this outcome."""
        for waiters in self.waiters.values():
            for waiter in waiters:
                waiter.resolve(outcome)


class WriteBatch:
    """A batch of writes, in as few groups as possible. Each group becomes one log entry.

    No group writes a key twice, because ``mod_index`` is the entry's index and must differ between
    the two writes. Writes with options (a precondition, session sequence, idempotency key or TTL)
    keep their order.
    """

    __slots__ = (
        "_next_group",
        "_ordered_group",
        "authors",
        "commands",
        "count",
        "remaining",
        "size_bytes",
        "waiters",
    )

    def __init__(self) -> None:
        self.commands: list[list[bytes]] = []
        self.authors: list[list[bytes]] = []
        self.waiters: list[list[Pending]] = []
        self.count = self.size_bytes = 0
        self.remaining = 0  # writes without an outcome, once the batch is sent
        self._next_group: dict[bytes, int] = {}  # the first group that may write each key
        self._ordered_group = 0  # the first group that may take a write that keeps its order

    def add(self, key: bytes, command: bytes, waiter: Pending, author: bytes = b"") -> None:
        """Add a write."""
        self.count += 1
        self.size_bytes += len(command) + len(author)
        group = self._next_group.get(key, 0)
        if len(command) != command[1] + _HEADER_BYTES and len(command) != write_options_offset(
            command
        ):
            group = self._ordered_group = max(group, self._ordered_group)
        if group == len(self.commands):
            self.commands.append([])
            self.authors.append([])
            self.waiters.append([])
        self._next_group[key] = group + 1
        self.commands[group].append(command)
        self.authors[group].append(author)
        self.waiters[group].append(waiter)

    def resolve(self, outcome: object) -> None:
        """Complete all writes that have no outcome yet with this one."""
        for waiters in self.waiters:
            for waiter in waiters:
                waiter.resolve(outcome)
