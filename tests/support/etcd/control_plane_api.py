"""A small client for the Kubernetes API."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.support.cluster.processes import HttpsConnection
from tests.support.waiting import READY_SECONDS

Object = dict[str, Any]


class ApiError(Exception):
    """A request failed. ``code`` is the HTTP status, or 0 if there was no response."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


class Api:
    """One persistent connection to an apiserver, for one thread. Methods raise ApiError."""

    def __init__(self, port: int, ca: Path, token: str) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(ca)
        self._token = token
        self._connection = HttpsConnection(
            "127.0.0.1", port, timeout=READY_SECONDS, context=context
        )

    def close(self) -> None:
        """Close the connection. The next request opens a new one."""
        self._connection.close()

    def interrupt(self) -> None:
        """Make the request that another thread is waiting for fail."""
        if connected := self._connection.sock:
            with suppress(OSError):
                socket.socket.shutdown(connected, socket.SHUT_RDWR)

    def get(self, path: str, **query: object) -> Object:
        """Read an object or a list."""
        return json.loads(self.request("GET", f"{path}?{urlencode(query)}"))

    def create(self, path: str, body: Object) -> Object:
        """Create an object in the collection at ``path``."""
        return json.loads(self.request("POST", path, body))

    def patch(self, path: str, body: Object) -> Object:
        """Merge ``body`` into an object."""
        return json.loads(self.request("PATCH", path, body))

    def request(self, method: str, path: str, body: Object | None = None) -> bytes:
        """Send a request and return the body of its response."""
        return b"".join(self._lines(method, path, body))

    def watch(self, path: str, **query: object) -> Iterator[tuple[str, Object]]:
        """Yield the type and the object of each event, including bookmarks."""
        query |= {"watch": "true", "allowWatchBookmarks": "true"}
        try:
            for line in self._lines("GET", f"{path}?{urlencode(query)}"):
                if not line.endswith(b"\n"):
                    raise ApiError(0, f"the watch of {path} ended inside an event")
                event = json.loads(line)
                if event["type"] == "ERROR":
                    raise ApiError(event["object"]["code"], event["object"]["message"])
                yield event["type"], event["object"]
        finally:
            self.close()

    def _lines(self, method: str, path: str, body: Object | None = None) -> Iterator[bytes]:
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": media_type}
        try:
            self._connection.request(method, path, body and json.dumps(body).encode(), headers)
            with self._connection.getresponse() as response:
                if response.status >= 300:
                    raise ApiError(response.status, f"{method} {path}: {response.read().decode()}")
                yield from response
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise ApiError(0, f"{method} {path}: {error!r}") from error


def name_of(item: Object) -> str:
    """Return an object's name."""
    return item["metadata"]["name"]


def revision_of(item: Object) -> int:
    """Return the ``resourceVersion`` of an object or a list, which is a revision of the store."""
    return int(item["metadata"]["resourceVersion"])
