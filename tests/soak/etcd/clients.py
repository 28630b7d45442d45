"""Clients that read and write through the etcd API and record a history.

They send the same requests for the same keys as the native clients. The API has no deduplication,
so each write is sent once. Their histories use revisions, which :mod:`.etags` must convert before
the check.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from tests.soak.etcd.ranges import (
    CHILD_SUFFIXES,
    EtcdOnlyRequest,
    PutWithPrevious,
    RangeDelete,
    RangeRead,
)
from tests.soak.etcd.translation import reply_of, request_of
from tests.soak.workloads.clients import Client, Style
from tests.soak.workloads.requests import Request
from tests.soak.workloads.transactions import Transaction, transaction_of
from tests.support.cluster.http_connection import Certainty, Reply
from tests.support.linearizability import Kind

if TYPE_CHECKING:
    import random
    from collections.abc import Mapping, Sequence

    from tests.soak.workloads.clients import Write
    from tests.soak.workloads.keys import Keys
    from tests.support.cluster.etcd_connections import EtcdApi
    from tests.support.cluster.processes import NodeProcess
    from tests.support.linearizability import Operation

RANGE_RATIO = 0.3  # of reads: a key and its children
STALE_RATIO = 0.3  # of reads: serializable
CHILD_KEY_RATIO = 0.2  # of keys: a child key, which only these clients write
RANGE_DELETE_RATIO = 0.05  # of writes: range deletes
PREV_KV_RATIO = 0.2  # of unconditional puts: with prev_kv

STALE = {"X-Consistency": "stale"}


class TranslatingConnection:
    """A connection that translates native requests to the etcd API."""

    def __init__(self, api: EtcdApi, node: NodeProcess, timeout_seconds: float) -> None:
        self.node = node
        self._connection = api.connect(node, timeout_seconds)

    @property
    def is_open(self) -> bool:
        """False once the connection has been closed."""
        return self._connection.is_open

    def send(
        self, sendable: Request | Transaction | EtcdOnlyRequest, headers: Mapping[str, str]
    ) -> Reply:
        """Send a request and return the response in native form."""
        return reply_of(
            sendable, self._connection.call(request_of(sendable, stale=headers == STALE))
        )

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


class KeysWithChildren:
    """A key pool that adds child keys to the shared keys."""

    def __init__(self, keys: Keys) -> None:
        self.unique = keys.unique
        self._keys = keys

    def shared(self, rng: random.Random) -> str:
        """Return a shared key or one of its children."""
        return self.several(rng, 1)[0]

    def several(self, rng: random.Random, count: int) -> list[str]:
        """Return ``count`` distinct keys."""
        return [
            key + rng.choice(CHILD_SUFFIXES) if rng.random() < CHILD_KEY_RATIO else key
            for key in self._keys.several(rng, count)
        ]


class EtcdClient(Client):
    """An etcd client. ``stale`` has its serializable reads, which may be arbitrarily old."""

    def __init__(
        self,
        name: str,
        nodes: Sequence[NodeProcess],
        keys: Keys,
        api: EtcdApi,
        consistencies: Sequence[str],
    ) -> None:
        self.stale: list[Operation] = []
        self._parent_keys = keys

        def connect(node: NodeProcess, timeout_seconds: float) -> TranslatingConnection:
            return TranslatingConnection(api, node, timeout_seconds)

        super().__init__(name, nodes, KeysWithChildren(keys), Style.PLAIN, consistencies, connect)

    def _read(self, key: str) -> None:
        rng = self._rng
        read: Request | RangeRead = Request(Kind.GET, key)
        if rng.random() < RANGE_RATIO:
            read = RangeRead(self._parent_keys.shared(rng))
        is_stale = rng.random() < STALE_RATIO
        consistency = "stale" if is_stale else rng.choice(self._consistencies)
        began = time.monotonic()
        reply = self._send(read, {"X-Consistency": consistency})
        if reply.certainty is not Certainty.DECIDED:
            return
        operations = None if reply.code else read.completed_operations(reply)
        if operations is None:
            self._report(f"{read} ({consistency})", reply)
        elif is_stale:
            ended = time.monotonic()
            stamped = self._stamped(operations, began, ended)
            self.stale += [operation._replace(began=0.0) for operation in stamped]
        else:
            self._known |= read.observed_states(reply)
            self._record(operations, began, time.monotonic())

    def _choose_write(self) -> Write:
        rng = self._rng
        if rng.random() < RANGE_DELETE_RATIO:
            return RangeDelete(self._parent_keys.shared(rng))
        write = super()._choose_write()
        if not isinstance(write, Request):
            return write
        if write.expected is not None:
            return transaction_of([write], self._known, rng)
        if write.kind is Kind.PUT and rng.random() < PREV_KV_RATIO:
            return PutWithPrevious(write)
        return write
