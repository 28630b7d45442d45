"""Clients that read and write through the etcd API and record a history.

They send the same requests for the same keys as the native clients. The API has no deduplication,
so each write is sent once. Their histories use revisions, which :mod:`.etags` must convert before
the check.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from tests.linearizability import Kind
from tests.soak.asking import Fate, Reply
from tests.soak.clients import Client, Style
from tests.soak.etcd.ranges import BELOW, Clearing, Listing, Ranged, Replacing
from tests.soak.etcd.wording import reply_of, request_of
from tests.soak.requests import Request
from tests.soak.transactions import Transaction, transaction_of

if TYPE_CHECKING:
    import random
    from collections.abc import Mapping, Sequence

    from tests.cluster.processes import NodeProcess
    from tests.linearizability import Operation
    from tests.soak.clients import Write
    from tests.soak.etcd.lines import Door
    from tests.soak.keys import Keys

RANGES_SHARE = 0.3  # of reads: a key and its children
STALE_SHARE = 0.3  # of reads: serializable
BELOW_SHARE = 0.2  # of keys: a child key, which only these clients write
CLEARING_SHARE = 0.05  # of writes: range deletes
REPLACING_SHARE = 0.2  # of unconditional puts: with prev_kv

STALE = {"X-Consistency": "stale"}


class Interpreter:
    """A connection that translates native requests to the etcd API."""

    def __init__(self, door: Door, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self._line = door.line(node, patience_seconds)

    @property
    def is_open(self) -> bool:
        """False once the connection has been closed."""
        return self._line.is_open

    def run(self, asked: Request | Transaction | Ranged, headers: Mapping[str, str]) -> Reply:
        """Send a request and return the response in native form."""
        return reply_of(asked, self._line.report(request_of(asked, stale=headers == STALE)))

    def close(self) -> None:
        """Close the connection."""
        self._line.close()


class Branches:
    """A key pool that adds child keys to the shared keys."""

    def __init__(self, keys: Keys) -> None:
        self.own = keys.own
        self._keys = keys

    def shared(self, chance: random.Random) -> str:
        """Return a shared key or one of its children."""
        return self.several(chance, 1)[0]

    def several(self, chance: random.Random, count: int) -> list[str]:
        """Return ``count`` distinct keys."""
        return [
            key + chance.choice(BELOW) if chance.random() < BELOW_SHARE else key
            for key in self._keys.several(chance, count)
        ]


class EtcdClient(Client):
    """An etcd client. ``stale`` has its serializable reads, which may be arbitrarily old."""

    def __init__(
        self,
        name: str,
        nodes: Sequence[NodeProcess],
        keys: Keys,
        door: Door,
        consistencies: Sequence[str],
    ) -> None:
        self.stale: list[Operation] = []
        self._trunks = keys

        def line(node: NodeProcess, patience_seconds: float) -> Interpreter:
            return Interpreter(door, node, patience_seconds)

        super().__init__(name, nodes, Branches(keys), Style.PLAIN, consistencies, line)

    def _read(self, key: str) -> None:
        chance = self._chance
        read: Request | Listing = Request(Kind.GET, key)
        if chance.random() < RANGES_SHARE:
            read = Listing(self._trunks.shared(chance))
        is_stale = chance.random() < STALE_SHARE
        consistency = "stale" if is_stale else chance.choice(self._consistencies)
        began = time.monotonic()
        reply = self._send(read, {"X-Consistency": consistency})
        if reply.fate is not Fate.DECIDED:
            return
        told = None if reply.code else read.on_announcement(reply)
        if told is None:
            self._complain(f"{read} ({consistency})", reply)
        elif is_stale:
            ended = time.monotonic()
            signed = self._signed(told, began, ended)
            self.stale += [operation._replace(began=0.0) for operation in signed]
        else:
            self._known |= read.seen(reply)
            self._record(told, began, time.monotonic())

    def _choose_write(self) -> Write:
        chance = self._chance
        if chance.random() < CLEARING_SHARE:
            return Clearing(self._trunks.shared(chance))
        write = super()._choose_write()
        if not isinstance(write, Request):
            return write
        if write.expected is not None:
            return transaction_of([write], self._known, chance)
        if write.kind is Kind.PUT and chance.random() < REPLACING_SHARE:
            return Replacing(write)
        return write
