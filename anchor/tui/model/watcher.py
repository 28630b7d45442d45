"""A thread that watches a key prefix (``GET /watch``) and reports which keys have changed.

It passes on only the key names; the view reads the values when it needs them. If there are too many
changes, the thread stops watching for a while and reports that any key may have changed. One reload
then brings the view up to date.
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
"""Changes wake the UI thread at most this often. Others wait for its next iteration."""

LINES_MAX, BYTES_MAX = 300, 256 << 10
"""If more than this arrives within a second, the watch pauses for ``PAUSE_SECONDS``."""

DEAF_SECONDS = 2.0

SILENCE_SECONDS = 15.0
"""A node sends progress every 5 s. After this long without any, the watch starts afresh."""

RETRY_SECONDS = 1.0
NO_WATCH_SECONDS = 60.0
"""The retry delay for a node that does not support watches, or not yet."""


@frozen
class Changed:
    """Keys under a prefix have changed. ``keys`` is None if any of them may have.

    ``revision`` is the revision that the node reported, or 0.
    """

    prefix: bytes
    keys: tuple[bytes, ...] | None
    revision: int = 0


class Tell(Protocol):
    """A thread-safe callback for changes. With ``wakes=False``, the UI thread is not woken."""

    def __call__(self, news: Changed, /, *, wakes: bool = True) -> None: ...


class Follower:
    """Watches one prefix on one endpoint until it is stopped.

    It reports the changes after revision ``since``, or from now on if that is None.
    """

    def __init__(self, endpoint: str, prefix: bytes, tell: Tell, since: int | None = None) -> None:
        self.endpoint = endpoint
        self.prefix = prefix
        self.since = since
        self._tell = tell
        self._woke_at = 0.0
        self._ended = threading.Event()
        self._socket: socket.socket | None = None
        threading.Thread(target=self._run, daemon=True, name=f"{endpoint} watch").start()

    def stop(self) -> None:
        """Stop the watch without waiting for its thread."""
        self._ended.set()
        if self._socket is not None:
            with contextlib.suppress(OSError):  # already closed
                self._socket.shutdown(socket.SHUT_RDWR)

    def _run(self) -> None:
        while not self._ended.is_set():
            pause_seconds = RETRY_SECONDS
            try:
                pause_seconds = self._listen()
            except TimeoutError:
                self.since = None  # the revision may be from a cluster that was replaced
            except (OSError, http.client.HTTPException, *NONSENSE):
                pass  # a broken connection, or not an anchor node; resume later
            self._ended.wait(pause_seconds)

    def _listen(self) -> float:
        """Read one watch stream, and return the seconds to wait before the next."""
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
                # Earlier changes were not observed.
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
        if "more" not in told:  # otherwise the revision is incomplete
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
    """Yield lines until the rate limit is exceeded; raises OSError if the stream ends.

    Whitespace means that the node has not reached the start revision, and counts as a timeout.
    """
    second_ends_at, lines, size_bytes = 0.0, 0, 0
    while lines < LINES_MAX and size_bytes < BYTES_MAX:
        if answer.length != 0 and answer.peek(1)[:1].isspace():
            raise TimeoutError
        line = answer.readline(BYTES_MAX)
        if not line.endswith(b"\n"):
            if len(line) >= BYTES_MAX:  # http.client may return more than was requested
                return
            raise ConnectionError
        now = time.monotonic()
        if now >= second_ends_at:
            second_ends_at, lines, size_bytes = now + 1.0, 0, 0
        lines += 1
        size_bytes += len(line)
        yield line


class Following:
    """Manages the dashboard's single watch."""

    def __init__(self, tell: Tell) -> None:
        self._tell = tell
        self._follower: Follower | None = None

    def follow(self, endpoint: str, prefix: bytes) -> None:
        """Watch this prefix on this endpoint, replacing any other watch."""
        before = self._follower
        if before is not None:
            if (before.endpoint, before.prefix) == (endpoint, prefix):
                return
            before.stop()
        since = before.since if before is not None and before.prefix == prefix else None
        self._follower = Follower(endpoint, prefix, self._tell, since)

    def stop(self) -> None:
        """Stop watching."""
        if self._follower is not None:
            self._follower.stop()
            self._follower = None
