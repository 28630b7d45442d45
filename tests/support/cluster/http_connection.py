"""Sends one HTTP request to one node and classifies the result, without using anchor's code."""

from __future__ import annotations

import http.client
import json
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.support.cluster.processes import NodeProcess


class Sendable(Protocol):
    """A request that can encode itself for HTTP."""

    @property
    def encoded(self) -> tuple[str, str, bytes]:
        """Method, path and body."""


class Certainty(Enum):
    """What a response, or the lack of one, reveals about a request's effect."""

    DECIDED = auto()  # the response states the outcome
    NOT_APPLIED = auto()  # not applied, now or later
    IN_DOUBT = auto()


class Reply(NamedTuple):
    """The result of one attempt."""

    certainty: Certainty
    status: int = 0
    code: str = ""  # the error code, if any
    etag: int | None = None
    revision: int | None = None
    body: bytes = b""


# Error codes that guarantee that the request was not applied.
NOT_APPLIED_CODES = {
    "disk_full", "no_leader", "overloaded", "quota_exceeded", "removed", "request_timeout",
    "stopping", "timeout", "upgrade_in_progress",
}  # fmt: skip
IN_DOUBT = "commit_unknown"


class HttpConnection:
    """An HTTP connection to one node, kept until a request fails."""

    def __init__(self, node: NodeProcess, timeout_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._connection = node.connection(timeout_seconds)

    def request(self, method: str, path: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        """Send a request and wait for the response. Close the connection if there is none."""
        certainty = Certainty.NOT_APPLIED
        if self.node.token:
            headers = {"Authorization": f"Bearer {self.node.token}", **headers}
        try:
            if self._connection.sock is None:
                self._connection.connect()
            certainty = Certainty.IN_DOUBT
            self._connection.request(method, path, body, headers)
            response = self._connection.getresponse()
            content = response.read()
        except OSError, http.client.BadStatusLine, http.client.IncompleteRead:
            self.close()
            return Reply(certainty)
        etag, revision = (
            parse_number(response.headers.get(name)) for name in ("ETag", "X-Revision")
        )
        code = json.loads(content)["code"] if response.status >= 400 else ""
        return Reply(certainty_of(code), response.status, code, etag, revision, content)

    def send(self, sendable: Sendable, headers: Mapping[str, str]) -> Reply:
        """Send a request that encodes itself."""
        return self.request(*sendable.encoded, headers)

    def close(self) -> None:
        """Close the connection."""
        self.is_open = False
        self._connection.close()


def parse_number(field: str | None) -> int | None:
    """Parse a numeric header value, which may be quoted or missing."""
    return None if field is None else int(field.strip('"'))


def certainty_of(code: str) -> Certainty:
    """Classify a response by its error code, which is empty on success."""
    if code == IN_DOUBT:
        return Certainty.IN_DOUBT
    return Certainty.NOT_APPLIED if code in NOT_APPLIED_CODES else Certainty.DECIDED
