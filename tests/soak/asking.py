"""Sends one HTTP request to one node and classifies the result, without using anchor's code."""

from __future__ import annotations

import http.client
import json
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.cluster.processes import NodeProcess


class Sendable(Protocol):
    """A request that can encode itself for HTTP."""

    @property
    def sent(self) -> tuple[str, str, bytes]:
        """Method, path and body."""


class Fate(Enum):
    """What a response, or the lack of one, reveals about a request's effect."""

    DECIDED = auto()  # the response states the outcome
    NOTHING_DONE = auto()  # not applied, now or later
    IN_DOUBT = auto()


class Reply(NamedTuple):
    """The result of one attempt."""

    fate: Fate
    status: int = 0
    code: str = ""  # the error code, if any
    etag: int | None = None
    revision: int | None = None
    body: bytes = b""


# Error codes that guarantee that the request was not applied.
HARMLESS = {
    "disk_full", "no_leader", "overloaded", "quota_exceeded", "removed", "request_timeout",
    "stopping", "timeout", "upgrade_in_progress",
}  # fmt: skip
IN_DOUBT = "commit_unknown"


class Line:
    """An HTTP connection to one node, kept until a request fails."""

    def __init__(self, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._connection = node.connection(patience_seconds)

    def ask(self, method: str, path: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        """Send a request and wait for the response. Close the connection if there is none."""
        fate = Fate.NOTHING_DONE
        if self.node.token:
            headers = {"Authorization": f"Bearer {self.node.token}", **headers}
        try:
            if self._connection.sock is None:
                self._connection.connect()
            fate = Fate.IN_DOUBT
            self._connection.request(method, path, body, headers)
            response = self._connection.getresponse()
            said = response.read()
        except (OSError, http.client.BadStatusLine, http.client.IncompleteRead):
            self.close()
            return Reply(fate)
        etag, revision = (number_in(response.headers.get(name)) for name in ("ETag", "X-Revision"))
        code = json.loads(said)["code"] if response.status >= 400 else ""
        return Reply(fate_of(code), response.status, code, etag, revision, said)

    def run(self, asked: Sendable, headers: Mapping[str, str]) -> Reply:
        """Send a request that encodes itself."""
        return self.ask(*asked.sent, headers)

    def close(self) -> None:
        """Close the connection."""
        self.is_open = False
        self._connection.close()


def number_in(field: str | None) -> int | None:
    """Parse a numeric header value, which may be quoted or missing."""
    return None if field is None else int(field.strip('"'))


def fate_of(code: str) -> Fate:
    """Classify a response by its error code, which is empty on success."""
    if code == IN_DOUBT:
        return Fate.IN_DOUBT
    return Fate.NOTHING_DONE if code in HARMLESS else Fate.DECIDED
