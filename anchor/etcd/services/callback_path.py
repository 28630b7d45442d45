"""Reads and writes of single keys, without a greenlet for each.

Most of what etcd's clients ask is one key as it is now, or a new value for one. Where several ask
at a time, the node does that for all of them (:mod:`anchor.node.requests.callbacks`). Whatever says more
is left to a greenlet.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from gevent import get_hub
from google.protobuf.message import DecodeError

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code, server_error
from anchor.etcd.responses.key_values import to_key_value
from anchor.fsm import decode_value, encode_put
from anchor.node.requests.callbacks import Asked

if TYPE_CHECKING:
    from anchor.etcd.errors import EtcdError
    from anchor.etcd.store import Store
    from anchor.fsm import Result
    from anchor.node import NodeError
    from anchor.node.requests.callbacks import AmongOthers

_KEY_TAG = pb.RangeRequest.KEY_FIELD_NUMBER << 3 | 2
_HEAD_BYTES = 2  # of a short key: its tag, and its size
_SHORT = 0x80
_LARGE_BYTES = 8 << 10
_ONE = pb.RangeResponse(count=1).SerializeToString()


class Asker(Protocol):
    """Who is to have an answer. No method may wait, and one of them is called, once."""

    def answer(self, answer: bytes) -> None:
        """Take a response, as it goes over the wire."""

    def refuse(self, error: EtcdError) -> None:
        """There is none."""

    def ask_alone(self, request: bytes) -> None:
        """Ask this as if there were no others: its answer is a large one."""


class SingleKeys:
    """Takes such calls, for a node whose callers are not judged."""

    def __init__(
        self, store: Store, others: AmongOthers, timeout_seconds: float, max_value_bytes: int
    ) -> None:
        self._store = store
        self._member = ServiceContext(store, timeout_seconds)
        self._timeout = timeout_seconds
        self._max_value_bytes = min(max_value_bytes, _LARGE_BYTES)
        self._others = others
        self._head = b""  # of all answers to reads, while the state is as it was
        self._head_of = (0, 0)

    def range(self, request: bytes, asker: Asker) -> bool:
        """Take a ``RangeRequest``, if it says a short key and nothing else."""
        size = len(request) - _HEAD_BYTES
        return (
            0 < size < _SHORT
            and request[0] == _KEY_TAG
            and request[1] == size
            and self._store.revision > 0
            and self._others.read(_Call(self, asker, request[_HEAD_BYTES:]), self._timeout)
        )

    def put(self, request: bytes, asker: Asker) -> bool:
        """Take a ``PutRequest``, if it says a short key, a value that is not large, and no more."""
        if not _HEAD_BYTES < len(request) < self._max_value_bytes or request[1] >= _SHORT:
            return False
        try:
            put = pb.PutRequest.FromString(request)
        except DecodeError:
            return False
        command = encode_put(put.key, put.value)
        # What a command says is written as requests are: so there is nothing besides.
        if not (put.key and put.value and command.endswith(request) and self._store.revision):
            return False
        return self._others.write(_Call(self, asker, put.key), command, self._timeout)

    def answer_to_read(self, key: bytes, record: bytes | None, revision: int) -> bytes:
        """Write the ``RangeResponse``: a message is the sum of its parts."""
        now = revision, self._store.term
        if now != self._head_of:
            self._head_of = now
            header = self._member.header(revision)
            self._head = pb.RangeResponse(header=header).SerializeToString()
        if record is None:
            return self._head
        kvs = (to_key_value(key, decode_value(record)),)
        return self._head + pb.RangeResponse(kvs=kvs).SerializeToString() + _ONE

    def answer_to_write(self, revision: int) -> bytes:
        """Write the ``PutResponse``."""
        return pb.PutResponse(header=self._member.header(revision)).SerializeToString()


class _Call(Asked):
    """One of them, while it waits."""

    __slots__ = ("_asker", "_single_keys")

    def __init__(self, single_keys: SingleKeys, asker: Asker, key: bytes) -> None:
        super().__init__(key)
        self._single_keys = single_keys
        self._asker = asker

    def found(self, record: bytes | None, revision: int) -> None:
        if record is None or len(record) < _LARGE_BYTES:
            self._asker.answer(self._single_keys.answer_to_read(self.key, record, revision))
        else:
            self.ask_alone()

    def ask_alone(self) -> None:  # what is here is as fresh as asked by now
        request = pb.RangeRequest(key=self.key, serializable=True).SerializeToString()
        get_hub().loop.run_callback(self._asker.ask_alone, request)

    def done(self, result: Result) -> None:
        self._asker.answer(self._single_keys.answer_to_write(result.revision))

    def failed(self, error: NodeError) -> None:
        self._asker.refuse(to_etcd_error(error))

    def broke(self) -> None:
        self._asker.refuse(server_error(Code.UNAVAILABLE, "request timed out"))
