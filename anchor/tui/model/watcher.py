"""Following keys: a thread hears from a node which of them change, as it happens (``GET /watch``).

It passes on which, and no more: what they are now is read by who shows them, when it suits him. So
nothing is lost where so much happens that it is better not to listen to all of it: then any key may
have changed, and one look settles it.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import threading
import time
from contextlib import closing
from typing import TYPE_CHECKING, Any, Protocol
from urllib.parse import urlencode

from anchor.client.core.responses import NONSENSE
from anchor.client.entries import bytes_of
from anchor.frozen import frozen
from anchor.settings import split_address

if TYPE_CHECKING:
    from collections.abc import Iterator

WAKE_SECONDS = 0.25
"""What follows other changes sooner is taken in with whatever comes next."""

LINES_MAX, BYTES_MAX = 300, 256 << 10
"""Who is told more than this within a second stops listening for"""

DEAF_SECONDS = 2.0

SILENCE_SECONDS = 15.0
"""A node says every 5 s that nothing happened; one that does not is not where we think."""

RETRY_SECONDS = 1.0
NO_WATCH_SECONDS = 60.0
"""How long a node is left alone that cannot be followed, or not yet."""


@frozen
class Changed:
    """These keys below a prefix changed; None: any of them may have, and nobody knows which.

    ``revision`` is the one that was told, 0 if none was.
    """

    prefix: bytes
    keys: tuple[bytes, ...] | None
    revision: int = 0


class Tell(Protocol):
    """Takes news from any thread; what does not wake the one who draws waits until he looks."""

    def __call__(self, news: Changed, /, *, wakes: bool = True) -> None: ...


class Follower:
    """Follows all that begins with a prefix, at one endpoint, until it is stopped.

    ``since`` is the revision up to which all is known; None: from now on.
    """

    def __init__(self, endpoint: str, prefix: bytes, tell: Tell, since: int | None = None) -> None:
        self.endpoint = endpoint
        self.prefix = prefix
        self.since = since
        self._tell = tell
        self._woke_at = 0.0
        self._ended = threading.Event()
        self._socket: socket.socket | None = None
        threading.Thread(target=self._run, daemon=True, name=f"{endpoint} follower").start()

    def stop(self) -> None:
        """Follow no more. Nothing is waited for."""
        self._ended.set()
        if self._socket is not None:
            with contextlib.suppress(OSError):  # it has ended already
                self._socket.shutdown(socket.SHUT_RDWR)

    def _run(self) -> None:
        while not self._ended.is_set():
            pause_seconds = RETRY_SECONDS
            try:
                pause_seconds = self._listen()
            except TimeoutError:
                self.since = None  # perhaps it waits for a revision that another store had
            except (OSError, http.client.HTTPException, *NONSENSE):
                pass  # it broke, or is no node of ours: go on from where we were
            self._ended.wait(pause_seconds)

    def _listen(self) -> float:
        """Hear what the node has to tell; returns for how many seconds to leave it alone then."""
        host, port = split_address(self.endpoint)
        with closing(http.client.HTTPConnection(host, port, timeout=SILENCE_SECONDS)) as connection:
            connection.connect()
            self._socket = connection.sock
            if self._ended.is_set():
                return 0.0
            asked = {"prefix": self.prefix, "since": self.since}
            query = urlencode({name: value for name, value in asked.items() if value is not None})
            connection.request("GET", f"/watch?{query}")
            answer = connection.getresponse()
            if answer.status == http.client.NOT_FOUND:
                return NO_WATCH_SECONDS
            if answer.status != http.client.OK:
                return self._refused(json.loads(answer.read(1 << 16)).get("code"))
            if self.since is None:
                self.since = int(answer.headers["X-Revision"])
                # Nobody heard what happened until now.
                self._say(Changed(self.prefix, None, self.since))
            for line in _lines_of(answer):
                told = json.loads(line)
                if "error" in told:
                    return self._refused(told["error"])
                self._take(told)
        self.since = None
        self._say(Changed(self.prefix, None))
        return DEAF_SECONDS

    def _take(self, told: dict[str, Any]) -> None:
        revision = int(told["revision"])
        if "more" not in told:  # else more follows of the same revision
            self.since = revision
        if "key" not in told:
            self._tell(Changed(self.prefix, (), revision), wakes=False)
            return
        keys = (bytes_of(told["key"], told.get("key_encoding", "utf-8")),)
        self._say(Changed(self.prefix, keys, revision))

    def _say(self, news: Changed) -> None:
        now = time.monotonic()
        wakes = now >= self._woke_at + WAKE_SECONDS
        if wakes:
            self._woke_at = now
        self._tell(news, wakes=wakes)

    def _refused(self, code: object) -> float:
        if code == "compacted" and self.since is not None:
            self.since = None
            return 0.0
        return NO_WATCH_SECONDS if code == "upgrade_in_progress" else RETRY_SECONDS


def _lines_of(answer: http.client.HTTPResponse) -> Iterator[bytes]:
    """Give line after line, until it is too much; raises OSError if the node sends no more.

    White space comes from a node that has yet to get to where we are: that is no news either.
    """
    second_ends_at, lines, size_bytes = 0.0, 0, 0
    while lines < LINES_MAX and size_bytes < BYTES_MAX:
        if answer.length != 0 and answer.peek(1)[:1].isspace():
            raise TimeoutError
        line = answer.readline(BYTES_MAX)
        if not line.endswith(b"\n"):
            if len(line) >= BYTES_MAX:  # http.client may give some more than was asked for
                return
            raise ConnectionError
        now = time.monotonic()
        if now >= second_ends_at:
            second_ends_at, lines, size_bytes = now + 1.0, 0, 0
        lines += 1
        size_bytes += len(line)
        yield line


class Following:
    """Has one follower at a time, or none."""

    def __init__(self, tell: Tell) -> None:
        self._tell = tell
        self._follower: Follower | None = None

    def follow(self, endpoint: str, prefix: bytes) -> None:
        """Follow what begins with this, there, and nothing else."""
        before = self._follower
        if before is not None:
            if (before.endpoint, before.prefix) == (endpoint, prefix):
                return
            before.stop()
        since = before.since if before is not None and before.prefix == prefix else None
        self._follower = Follower(endpoint, prefix, self._tell, since)

    def stop(self) -> None:
        """Follow nothing."""
        if self._follower is not None:
            self._follower.stop()
            self._follower = None
