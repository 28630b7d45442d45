"""Single-key requests, and their conversion to history operations."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from tests.support.cluster.http_connection import Reply
from tests.support.linearizability import Kind, Operation, Outcome

METHODS = {Kind.GET: "GET", Kind.PUT: "PUT", Kind.DELETE: "DELETE"}


class KeyState(NamedTuple):
    """A key's state as a client last saw it. Zero means absent, and None means unknown."""

    etag: int = 0
    value: str | None = None  # including the padding
    revision: int | None = None  # of its last change


ABSENT = KeyState(revision=0)


class Request(NamedTuple):
    """A request for one key."""

    kind: Kind
    key: str
    value: str | None = None
    expected: int | None = None
    size_bytes: int = 0  # the value is padded with spaces to this size

    @property
    def content(self) -> str:
        """The padded value."""
        return (self.value or "").ljust(self.size_bytes)

    @property
    def encoded(self) -> tuple[str, str, bytes]:
        """Method, path and body."""
        return METHODS[self.kind], f"/kv/{self.key}", self.content.encode()

    @property
    def headers(self) -> Mapping[str, str]:
        """The conditional headers."""
        if self.expected is None:
            return {}
        if self.expected == 0:
            return {"If-None-Match": "*"}
        return {"If-Match": f'"{self.expected}"'}

    def operations(self) -> list[Operation]:
        """Return the operation, without client name or outcome."""
        kind, key, value, expected, _ = self
        return [Operation("", kind, key, 0.0, value=value, expected=expected)]

    def completed_operations(self, reply: Reply) -> list[Operation] | None:
        """Return the operation with its outcome, or None if the reply is invalid."""
        (operations,) = self.operations()
        completed = operations._replace(etag=reply.etag, revision=reply.revision)
        if reply.status == 200:
            value = self.value if self.kind is not Kind.GET else reply.body.decode().rstrip()
            return [completed._replace(outcome=Outcome.DONE, value=value)]
        if reply.status == 404 and self.kind is Kind.GET:
            return [completed._replace(outcome=Outcome.DONE)]
        if reply.status == 412 and self.expected is not None:
            return [completed._replace(outcome=Outcome.REJECTED)]
        return None

    def observed_states(self, reply: Reply) -> Mapping[str, KeyState]:
        """Return the key state that a valid reply reveals."""
        if not reply.etag:
            return {self.key: ABSENT}
        if self.kind is Kind.PUT and reply.status == 200:
            return {self.key: KeyState(reply.etag, self.content, reply.revision)}
        value = reply.body.decode() if reply.status == 200 else None
        return {self.key: KeyState(reply.etag, value)}
