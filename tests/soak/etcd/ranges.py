"""Requests that only the etcd API has: range reads, range deletes, and puts with ``prev_kv``.

A range is a key and its fixed set of children, so all its possible keys are known. A ``prev_kv``
result is recorded as a read at the previous revision.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.etcd import etcd_pb2 as pb
from tests.soak.workloads.requests import ABSENT, KeyState, Request
from tests.support.linearizability import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from google.protobuf.message import Message

    from tests.support.cluster.http_connection import Reply

CHILD_SUFFIXES = ("/a", "/b")


def keys_in_range(key: str) -> list[str]:
    """Return all possible keys of a key's range, in order."""
    return [key, *(f"{key}{suffix}" for suffix in CHILD_SUFFIXES)]


def range_end_of(key: str) -> str:
    """Return the exclusive end of a key's range."""
    return f"{key}0"


def reads_of(
    key: str, kvs: Iterable[pb.KeyValue], revision: int, together: str
) -> list[Operation] | None:
    """Convert a range result to reads. Return None if it has unexpected or unordered keys."""
    by_key = {each.key.decode(): each for each in kvs}
    if list(by_key) != [each for each in keys_in_range(key) if each in by_key]:
        return None
    reads = []
    for each in keys_in_range(key):
        stored = by_key.get(each)
        value, etag = (
            (stored.value.decode().rstrip(), stored.mod_revision) if stored else (None, None)
        )
        read = Operation("", Kind.GET, each, 0.0, outcome=Outcome.DONE, value=value, etag=etag)
        reads.append(read._replace(revision=revision, transaction=together))
    return reads


class RangeRead(NamedTuple):
    """A range read."""

    key: str

    def message_of(self, *, stale: bool) -> Message:
        """Return the etcd request, which is serializable if ``stale``."""
        key, end = self.key.encode(), range_end_of(self.key).encode()
        return pb.RangeRequest(key=key, range_end=end, serializable=stale)

    def completed_operations(self, reply: Reply) -> list[Operation] | None:
        """Return the reads, or None if the reply is invalid."""
        if reply.code:
            return None
        response = pb.RangeResponse.FromString(reply.body)
        if response.count != len(response.kvs) or response.more:
            return None
        return reads_of(self.key, response.kvs, response.header.revision, "all")

    def observed_states(self, reply: Reply) -> Mapping[str, KeyState]:
        """Return the key states that the reply reveals."""
        by_key = {
            each.key.decode(): KeyState(each.mod_revision, each.value.decode(), each.mod_revision)
            for each in pb.RangeResponse.FromString(reply.body).kvs
        }
        return dict.fromkeys(keys_in_range(self.key), ABSENT) | by_key


class RangeDelete(NamedTuple):
    """A range delete with ``prev_kv``."""

    key: str
    headers: Mapping[str, str] = {}

    @property
    def message(self) -> Message:
        """The etcd request."""
        key, end = self.key.encode(), range_end_of(self.key).encode()
        return pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=True)

    def operations(self) -> list[Operation]:
        """Return a delete for every possible key, without client name or outcome."""
        return [
            Operation("", Kind.DELETE, key, 0.0, transaction="all")
            for key in keys_in_range(self.key)
        ]

    def completed_operations(self, reply: Reply) -> list[Operation] | None:
        """Return reads of the previous values and deletes of the keys that existed."""
        if reply.code:
            return None
        response = pb.DeleteRangeResponse.FromString(reply.body)
        revision, deleted = response.header.revision, len(response.prev_kvs)
        before = reads_of(self.key, response.prev_kvs, revision - (deleted > 0), "before")
        if before is None or response.deleted != deleted:
            return None
        deleted_keys = {read.key for read in before if read.value is not None}
        deletions = [
            each._replace(outcome=Outcome.DONE, revision=revision)
            for each in self.operations()
            if each.key in deleted_keys
        ]
        return [*before, *deletions]

    def observed_states(self, _: Reply) -> Mapping[str, KeyState]:
        """Return the key states after the delete."""
        return dict.fromkeys(keys_in_range(self.key), ABSENT)


class PutWithPrevious(NamedTuple):
    """A put with ``prev_kv``."""

    write: Request
    headers: Mapping[str, str] = {}

    @property
    def message(self) -> Message:
        """The etcd request."""
        key, value = self.write.key.encode(), self.write.content.encode()
        return pb.PutRequest(key=key, value=value, prev_kv=True)

    def operations(self) -> list[Operation]:
        """Return the put, without client name or outcome."""
        return self.write.operations()

    def completed_operations(self, reply: Reply) -> list[Operation] | None:
        """Return the put and a read of the previous value, or None if the reply is invalid."""
        if reply.code:
            return None
        response = pb.PutResponse.FromString(reply.body)
        revision = response.header.revision
        value, etag = None, None
        if response.HasField("prev_kv"):
            before = response.prev_kv
            value, etag = before.value.decode().rstrip(), before.mod_revision
            if before.key.decode() != self.write.key:
                return None
        (put,) = self.operations()
        return [
            put._replace(outcome=Outcome.DONE, etag=revision, revision=revision),
            put._replace(
                kind=Kind.GET, outcome=Outcome.DONE, value=value, etag=etag, revision=revision - 1
            ),
        ]

    def observed_states(self, reply: Reply) -> Mapping[str, KeyState]:
        """Return the key's state after the put."""
        revision = pb.PutResponse.FromString(reply.body).header.revision
        return {self.write.key: KeyState(revision, self.write.content, revision)}


EtcdOnlyRequest = RangeRead | RangeDelete | PutWithPrevious
