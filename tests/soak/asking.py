"""One request to one node, and what its answer means for who asked. No code of anchor's own."""

from __future__ import annotations

import http.client
import json
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.cluster.processes import NodeProcess


class Sendable(Protocol):
    """Knows its words in HTTP."""

    @property
    def sent(self) -> tuple[str, str, bytes]:
        """Method, path and body."""


class Fate(Enum):
    """What became of a request, as far as its answer, or the lack of one, tells."""

    DECIDED = auto()  # the answer says it
    NOTHING_DONE = auto()  # nor will anything be done
    IN_DOUBT = auto()


class Reply(NamedTuple):
    """What came back."""

    fate: Fate
    status: int = 0
    code: str = ""  # of an error
    etag: int | None = None
    revision: int | None = None
    body: bytes = b""


# Each of them promises that nothing was done.
HARMLESS = {
    "disk_full", "no_leader", "overloaded", "quota_exceeded", "removed", "request_timeout",
    "stopping", "timeout", "upgrade_in_progress",
}  # fmt: skip
IN_DOUBT = "commit_unknown"


class Line:
    """A connection to one node, kept for as long as it answers."""

    def __init__(self, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._connection = node.connection(patience_seconds)

    def ask(self, method: str, path: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        """Send a request and wait for the answer; without one the line is closed."""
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
        """Ask for what can say itself how it is sent."""
        return self.ask(*asked.sent, headers)

    def close(self) -> None:
        """Hang up."""
        self.is_open = False
        self._connection.close()


def number_in(field: str | None) -> int | None:
    """Read a field of a head; None if it is not there."""
    return None if field is None else int(field.strip('"'))


def fate_of(code: str) -> Fate:
    """What an answer with this code, or none, says."""
    if code == IN_DOUBT:
        return Fate.IN_DOUBT
    return Fate.NOTHING_DONE if code in HARMLESS else Fate.DECIDED
