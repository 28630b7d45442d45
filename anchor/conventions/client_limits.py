"""The rule by which clients share a limit: on sessions, on connections or on watches.

Below the limit, every client is admitted. Beyond it lies a reserve of an eighth of the limit, which
is open only to clients that hold little: less than an eighth of the reserve. A client that leaks is
therefore stopped at the limit, and the others continue.

A client is a user, or else an address. The state machine applies the rule too, so this module is
pure, and a change to :func:`admits` needs a new protocol version.
"""

from __future__ import annotations

from typing import NamedTuple

NEARLY_REACHED = 0.8  # of a limit; from here on, the log, doctor and the alert name it


def client_name(user: str | None, address: str | None) -> str:
    """Return the name under which a client is counted and reported. ``address`` has no port."""
    return f"user {user}" if user else address or "unknown"


def reserve(limit: int) -> int:
    """Return the size of the reserve beyond a limit."""
    return limit // 8


def small_share(limit: int, reserved: int | None = None) -> int:
    """Return how many a client may hold with the help of the reserve."""
    return max(1, (reserve(limit) if reserved is None else reserved) // 8)


def admits(limit: int, used: int, held: int, reserved: int | None = None) -> bool:
    """Return whether a client that holds ``held`` of the ``used`` ones may take one more.

    ``reserved`` replaces the size of the reserve, if the host has no room for all of it.
    """
    reserved = reserve(limit) if reserved is None else reserved
    return used < limit or (used < limit + reserved and held < small_share(limit, reserved))


class LimitUse(NamedTuple):
    """The use of one limit. ``client`` holds the most, namely ``held``; it is "" if none is used.

    ``name`` is a plural noun in snake case, such as ``sessions``.
    """

    name: str
    limit: int
    used: int
    client: str
    held: int

    @property
    def is_nearly_reached(self) -> bool:
        """Whether an operator should be warned."""
        return self.used > 0 and self.used >= NEARLY_REACHED * self.limit

    def __str__(self) -> str:
        return (
            f"{self.used:,} of {self.limit:,} {self.name.replace('_', ' ')} are in use, "
            f"and {self.client} holds {self.held:,} of them"
        )


class ClientCounts:
    """Counts what each client holds of one limit."""

    def __init__(self) -> None:
        self.used = 0
        self._held: dict[str, int] = {}

    def held_by(self, client: str) -> int:
        """Return how many the client holds."""
        return self._held.get(client, 0)

    def admits(self, limit: int, client: str) -> bool:
        """Return whether the client may take one more."""
        return admits(limit, self.used, self.held_by(client))

    def add(self, client: str, count: int = 1) -> None:
        """Count what the client has taken, or with a negative ``count``, released."""
        self.used += count
        if held := self.held_by(client) + count:
            self._held[client] = held
        else:
            self._held.pop(client, None)

    def remove(self, client: str, count: int = 1) -> None:
        """Count what the client has released."""
        self.add(client, -count)

    def largest(self) -> str:
        """Return the client that holds the most, or "". The name decides a tie."""
        return max(zip(self._held.values(), self._held, strict=True), default=(0, ""))[1]

    def use(self, name: str, limit: int) -> LimitUse:
        """Return the report on this limit."""
        client = self.largest()
        return LimitUse(name, limit, self.used, client, self.held_by(client))
