"""A thread that watches a key prefix (``GET /watch``) and reports which keys have changed.

It passes on only the key names; the view reads the values when it needs them. If there are too many
changes, the thread stops watching for a while and reports that any key may have changed. One reload
then brings the view up to date.
"""

from __future__ import annotations

import http.client
import json
import threading
import time
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from anchor.client import Client, ClientError
from anchor.client.clock import clock
from anchor.client.connections import NotSent, Request
from anchor.client.core.backoff import Delays
from anchor.client.core.responses import PARSE_ERRORS
from anchor.client.entries import bytes_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.client.sync_io import TimedSocket

    ChangeCallback = Callable[..., None]  # ``UiQueue.put``

WAKE_SECONDS = 0.25
"""Changes wake the UI thread at most this often. Others wait for its next iteration."""

MAX_LINES, MAX_BYTES = 300, 256 << 10
"""If more than this arrives within a second, the watch pauses for ``PAUSE_SECONDS``."""

PAUSE_SECONDS = 2.0

READ_TIMEOUT_SECONDS = 15.0
"""A node sends progress every 5 s. After this long without any, the watch starts afresh."""

RETRY_SECONDS = 1.0
NO_WATCH_SECONDS = 60.0
"""The retry delay for a node that does not support watches, or not yet."""


@dataclass(frozen=True, slots=True)
class KeysChanged:
    """Keys under a prefix have changed. ``keys`` is None if any of them may have."""

    prefix: bytes
    keys: tuple[bytes, ...] | None


class WatchThread:
    """Watches one prefix on one endpoint until it is stopped.

    It reports the changes after revision ``since``, or from now on if that is None.
    """

    def __init__(
        self, endpoint: str, prefix: bytes, callback: ChangeCallback, since: int | None = None
    ) -> None:
        self.endpoint = endpoint
        self.prefix = prefix
        self.since = since
        self._callback = callback
        self._woke_at = 0.0
        self._delays = Delays(RETRY_SECONDS, 4 * RETRY_SECONDS)
        self._stopped = threading.Event()
        self._socket: TimedSocket | None = None
        threading.Thread(target=self._run, daemon=True, name=f"{endpoint} watch").start()

    def stop(self) -> None:
        """Stop the watch without waiting for its thread."""
        self._stopped.set()
        if self._socket is not None:
            self._socket.abort()

    def _run(self) -> None:
        while not self._stopped.is_set():
            pause_seconds = None
            try:
                pause_seconds = self._read_stream()
            except TimeoutError:
                self.since = None  # the revision may be from a cluster that was replaced
            except (OSError, NotSent, ClientError, http.client.HTTPException, *PARSE_ERRORS):
                pass  # a broken connection, or not an anchor node; resume later
            self._stopped.wait(self._delays.next() if pause_seconds is None else pause_seconds)

    def _read_stream(self) -> float:
        """Read one watch stream, and return the seconds to wait before the next."""
        with Client([self.endpoint], sessions=False) as client:  # finds the CA and the credentials
            connection = client.connect(client.endpoints[0], READ_TIMEOUT_SECONDS)
        with closing(connection):
            self._socket = connection.timed
            if self._stopped.is_set():
                return 0.0
            parameters = {"prefix": self.prefix, "since": self.since}
            query = urlencode(
                {name: value for name, value in parameters.items() if value is not None}
            )
            connection.send_request(Request("GET", f"/watch?{query}"), _read_deadline())
            response = connection.getresponse()
            if response.status == http.client.NOT_FOUND:
                return NO_WATCH_SECONDS
            if response.status == http.client.FORBIDDEN:
                connection.close()
                return self._poll()
            if response.status != http.client.OK:
                return self._retry_delay(json.loads(response.read(1 << 16)).get("code"))
            self._delays.reset()
            if self.since is None:
                self.since = int(response.headers["X-Revision"])
                # Earlier changes were not observed.
                self._notify(KeysChanged(self.prefix, None))
            for line in _limited_lines(response):
                connection.timed.deadline = _read_deadline()
                event = json.loads(line)
                if "error" in event:
                    return self._retry_delay(event["error"])
                self._on_event(event)
        self.since = None
        self._notify(KeysChanged(self.prefix, None))
        return PAUSE_SECONDS

    def _poll(self) -> float:
        """Have the view reload for a while, because the user may not watch the whole prefix."""
        self.since = None
        for _ in range(round(NO_WATCH_SECONDS / PAUSE_SECONDS)):
            if self._stopped.wait(PAUSE_SECONDS):
                break
            self._notify(KeysChanged(self.prefix, None))
        return 0.0

    def _on_event(self, event: dict[str, Any]) -> None:
        if "more" not in event:  # otherwise the revision is incomplete
            self.since = int(event["revision"])
        if "key" in event:
            keys = (bytes_of(event["key"], event.get("key_encoding", "utf-8")),)
            self._notify(KeysChanged(self.prefix, keys))

    def _notify(self, change: KeysChanged) -> None:
        now = time.monotonic()
        wakes = now >= self._woke_at + WAKE_SECONDS
        if wakes:
            self._woke_at = now
        self._callback(change, wakes=wakes)

    def _retry_delay(self, code: object) -> float:
        if code == "compacted" and self.since is not None:
            self.since = None
            return 0.0
        return NO_WATCH_SECONDS if code == "upgrade_in_progress" else self._delays.next()


def _read_deadline() -> float:
    return clock() + READ_TIMEOUT_SECONDS


def _limited_lines(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """Yield lines until the rate limit is exceeded; raises OSError if the stream ends.

    Whitespace means that the node has not reached the start revision, and counts as a timeout.
    """
    second_ends_at, lines, size_bytes = 0.0, 0, 0
    while lines < MAX_LINES and size_bytes < MAX_BYTES:
        if response.length != 0 and response.peek(1)[:1].isspace():
            raise TimeoutError
        line = response.readline(MAX_BYTES)
        if not line.endswith(b"\n"):
            if len(line) >= MAX_BYTES:  # http.client may return more than was requested
                return
            raise ConnectionError
        now = time.monotonic()
        if now >= second_ends_at:
            second_ends_at, lines, size_bytes = now + 1.0, 0, 0
        lines += 1
        size_bytes += len(line)
        yield line


class KeyWatch:
    """Manages the dashboard's single watch."""

    def __init__(self, callback: ChangeCallback) -> None:
        self._callback = callback
        self._thread: WatchThread | None = None

    def watch(self, endpoint: str, prefix: bytes) -> None:
        """Watch this prefix on this endpoint, replacing any other watch."""
        previous = self._thread
        if previous is not None:
            if (previous.endpoint, previous.prefix) == (endpoint, prefix):
                return
            previous.stop()
        since = previous.since if previous is not None and previous.prefix == prefix else None
        self._thread = WatchThread(endpoint, prefix, self._callback, since)

    def stop(self) -> None:
        """Stop watching."""
        if self._thread is not None:
            self._thread.stop()
            self._thread = None
