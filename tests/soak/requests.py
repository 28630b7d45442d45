"""What a client asks of one key, and how it writes down what it was told."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from tests.linearizability import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.soak.asking import Reply

METHODS = {Kind.GET: "GET", Kind.PUT: "PUT", Kind.DELETE: "DELETE"}


class Seen(NamedTuple):
    """What a client knows of a key; all is 0 of one that is not there, None is not known."""

    etag: int = 0
    value: str | None = None  # as it was sent, with the spaces at its end
    revision: int | None = None  # that of its last change


ABSENT = Seen(revision=0)


class Request(NamedTuple):
    """What is asked for, on one key."""

    kind: Kind
    key: str
    value: str | None = None
    expected: int | None = None
    size_bytes: int = 0  # of the value as it is sent, at least: spaces at its end mean nothing

    @property
    def content(self) -> str:
        """The value as it is sent."""
        return (self.value or "").ljust(self.size_bytes)

    @property
    def sent(self) -> tuple[str, str, bytes]:
        """Method, path and body."""
        return METHODS[self.kind], f"/kv/{self.key}", self.content.encode()

    @property
    def headers(self) -> Mapping[str, str]:
        """What it is to be done on."""
        if self.expected is None:
            return {}
        if self.expected == 0:
            return {"If-None-Match": "*"}
        return {"If-Match": f'"{self.expected}"'}

    def on_request(self) -> list[Operation]:
        """Write down what is wanted, by nobody yet."""
        kind, key, value, expected, _ = self
        return [Operation("", kind, key, 0.0, value=value, expected=expected)]

    def on_announcement(self, reply: Reply) -> list[Operation] | None:
        """Write down what it was told, too; None if nobody may be told that."""
        (asked,) = self.on_request()
        answered = asked._replace(etag=reply.etag, revision=reply.revision)
        if reply.status == 200:
            value = self.value if self.kind is not Kind.GET else reply.body.decode().rstrip()
            return [answered._replace(outcome=Outcome.DONE, value=value)]
        if reply.status == 404 and self.kind is Kind.GET:
            return [answered._replace(outcome=Outcome.DONE)]
        if reply.status == 412 and self.expected is not None:
            return [answered._replace(outcome=Outcome.REFUSED)]
        return None

    def seen(self, reply: Reply) -> Mapping[str, Seen]:
        """What the client knows now, if it was told what it may be told."""
        if not reply.etag:
            return {self.key: ABSENT}
        if self.kind is Kind.PUT and reply.status == 200:
            return {self.key: Seen(reply.etag, self.content, reply.revision)}
        value = reply.body.decode() if reply.status == 200 else None
        return {self.key: Seen(reply.etag, value)}
