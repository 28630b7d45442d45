"""What only etcd's clients ask for: ranges, read or deleted in one go, and what a put replaced.

A range here is a key and those below it: nobody else makes keys there, so it is known which there
may be. What is told of the past (``prev_kv``) is a read of the revision before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.etcd import etcd_pb2 as pb
from tests.linearizability import Kind, Operation, Outcome
from tests.soak.requests import ABSENT, Request, Seen

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from google.protobuf.message import Message

    from tests.soak.asking import Reply

BELOW = ("/a", "/b")


def keys_at(key: str) -> list[str]:
    """Give all that there may be in its range, in order."""
    return [key, *(f"{key}{below}" for below in BELOW)]


def end_of(key: str) -> str:
    """Give the first key behind its range."""
    return f"{key}0"


def reads_of(
    key: str, kvs: Iterable[pb.KeyValue], revision: int, together: str
) -> list[Operation] | None:
    """Say what a range was; None if nobody may be told that."""
    found = {each.key.decode(): each for each in kvs}
    if list(found) != [each for each in keys_at(key) if each in found]:
        return None
    reads = []
    for each in keys_at(key):
        held = found.get(each)
        value, etag = (held.value.decode().rstrip(), held.mod_revision) if held else (None, None)
        read = Operation("", Kind.GET, each, 0.0, outcome=Outcome.DONE, value=value, etag=etag)
        reads.append(read._replace(revision=revision, together=together))
    return reads


class Listing(NamedTuple):
    """Reads a range."""

    key: str

    def message_of(self, *, stale: bool) -> Message:
        """How it is asked for; ``stale``: as a node has it."""
        key, end = self.key.encode(), end_of(self.key).encode()
        return pb.RangeRequest(key=key, range_end=end, serializable=stale)

    def on_announcement(self, reply: Reply) -> list[Operation] | None:
        """Write down what it was told; None if nobody may be told that."""
        if reply.code:
            return None
        answer = pb.RangeResponse.FromString(reply.body)
        if answer.count != len(answer.kvs) or answer.more:
            return None
        return reads_of(self.key, answer.kvs, answer.header.revision, "all")

    def seen(self, reply: Reply) -> Mapping[str, Seen]:
        """What the client knows now."""
        found = {
            each.key.decode(): Seen(each.mod_revision, each.value.decode(), each.mod_revision)
            for each in pb.RangeResponse.FromString(reply.body).kvs
        }
        return dict.fromkeys(keys_at(self.key), ABSENT) | found


class Clearing(NamedTuple):
    """Deletes a range, and wants to know what was there."""

    key: str
    headers: Mapping[str, str] = {}

    @property
    def message(self) -> Message:
        """How it is asked for."""
        key, end = self.key.encode(), end_of(self.key).encode()
        return pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=True)

    def on_request(self) -> list[Operation]:
        """Write down what is wanted, by nobody yet."""
        return [Operation("", Kind.DELETE, key, 0.0, together="all") for key in keys_at(self.key)]

    def on_announcement(self, reply: Reply) -> list[Operation] | None:
        """Write down what it was told, too: the keys that were there are gone."""
        if reply.code:
            return None
        answer = pb.DeleteRangeResponse.FromString(reply.body)
        revision, deleted = answer.header.revision, len(answer.prev_kvs)
        before = reads_of(self.key, answer.prev_kvs, revision - (deleted > 0), "before")
        if before is None or answer.deleted != deleted:
            return None
        gone = {read.key for read in before if read.value is not None}
        deletions = [
            each._replace(outcome=Outcome.DONE, revision=revision)
            for each in self.on_request()
            if each.key in gone
        ]
        return [*before, *deletions]

    def seen(self, _: Reply) -> Mapping[str, Seen]:
        """What the client knows now."""
        return dict.fromkeys(keys_at(self.key), ABSENT)


class Replacing(NamedTuple):
    """Puts a key, and wants to know what was there."""

    write: Request
    headers: Mapping[str, str] = {}

    @property
    def message(self) -> Message:
        """How it is asked for."""
        key, value = self.write.key.encode(), self.write.content.encode()
        return pb.PutRequest(key=key, value=value, prev_kv=True)

    def on_request(self) -> list[Operation]:
        """Write down what is wanted, by nobody yet."""
        return self.write.on_request()

    def on_announcement(self, reply: Reply) -> list[Operation] | None:
        """Write down what it was told, too."""
        if reply.code:
            return None
        answer = pb.PutResponse.FromString(reply.body)
        revision = answer.header.revision
        value, etag = None, None
        if answer.HasField("prev_kv"):
            before = answer.prev_kv
            value, etag = before.value.decode().rstrip(), before.mod_revision
            if before.key.decode() != self.write.key:
                return None
        (put,) = self.on_request()
        return [
            put._replace(outcome=Outcome.DONE, etag=revision, revision=revision),
            put._replace(
                kind=Kind.GET, outcome=Outcome.DONE, value=value, etag=etag, revision=revision - 1
            ),
        ]

    def seen(self, reply: Reply) -> Mapping[str, Seen]:
        """What the client knows now."""
        revision = pb.PutResponse.FromString(reply.body).header.revision
        return {self.write.key: Seen(revision, self.write.content, revision)}


Ranged: TypeAlias = Listing | Clearing | Replacing
