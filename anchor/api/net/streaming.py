"""Answers without an end: the connection is taken over from Gunicorn and Falcon.

They keep much in memory for as long as an answer is under way. So once they have settled what the
answer begins with, they let go of the request, and what remains costs little more than a connection
on which nothing is asked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.api.net.connections import Connection


class Endless(Protocol):
    """What goes on after the head of the answer."""

    chunked: bool

    def serve(self, connection: Connection) -> None:
        """Send the rest, until there is nobody to send it to."""

    def close(self) -> None:
        """Let go of everything: called in any case."""


class TakenOver:
    """What Falcon is given for a body, and nobody iterates over."""

    def __init__(self, endless: Endless) -> None:
        self.endless = endless

    def __iter__(self) -> Iterator[bytes]:
        """Give nothing: a server that knows nothing of this sends an empty answer."""
        return iter(())

    def close(self) -> None:
        """Let go of it, as nobody took it over."""
        self.endless.close()


def head_of(
    status: str, headers: list[tuple[str, str]], date_line: bytes, *, chunked: bool
) -> bytes:
    """Write the head of such an answer."""
    framing = b"Transfer-Encoding: chunked\r\n" if chunked else b""
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers).encode("latin-1")
    return b"HTTP/1.1 %b\r\n%b%b%bConnection: close\r\n\r\n" % (
        status.encode("latin-1"),
        date_line,
        lines,
        framing,
    )
