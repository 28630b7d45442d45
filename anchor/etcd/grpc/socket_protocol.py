"""What whoever accepts connections does for us: it knows their number, their limits and an end."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    import socket


class Speaker(Protocol):
    """Who has something to send."""

    def flush(self) -> None:
        """Send it, without waiting."""


class Line(Protocol):
    """A connection as it is accepted. Shut down when its time is up, which its reader notices."""

    socket: socket.socket
    """Does not wait."""

    user: str
    """In the client's certificate; "" if there is none."""

    host: str
    """Where the client is."""

    def is_idle(self) -> None:
        """No call is under way: it may be closed some time."""

    def is_busy(self) -> None:
        """One is: whoever stops waits for it."""

    def flush_soon(self, speaker: Speaker) -> None:
        """Call ``flush`` at the end of this turn of the hub, together with others."""

    def send(self, payload: bytes) -> None:
        """Send all of it, to a client that has to go on reading; waits, and raises OSError."""

    def take_in(self, size_bytes: int) -> bool:
        """Wait for memory for a large request; False if there is none in time."""

    def took_in(self, size_bytes: int) -> None:
        """Give it back."""

    def is_memory_contended(self) -> bool:
        """Return whether a request of any connection waits for that memory."""


class WatchLimit(Protocol):
    """The node's count of watch streams, which all APIs share."""

    taken: int

    @property
    def limit(self) -> int:
        """The maximum number of watch streams."""
