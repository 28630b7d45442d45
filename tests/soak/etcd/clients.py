"""Clients that read and write keys through etcd's door, and record what they saw.

They are as the others, and want the same of the same keys. Nothing numbers their writes, so each is
sent once. What they know keys by are revisions: :mod:`.numbering` has to come before the judge.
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

RANGES_SHARE = 0.3  # of reads: of a key and those below it
STALE_SHARE = 0.3  # of reads: as a node has it
BELOW_SHARE = 0.2  # of keys: one below another, where only these clients write
CLEARING_SHARE = 0.05  # of writes
REPLACING_SHARE = 0.2  # of plain puts: they want to know what was there before

STALE = {"X-Consistency": "stale"}


class Interpreter:
    """A line to one node, on which the wishes of all clients are said in etcd's words."""

    def __init__(self, door: Door, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self._line = door.line(node, patience_seconds)

    @property
    def is_open(self) -> bool:
        """Whether the node has answered so far."""
        return self._line.is_open

    def run(self, asked: Request | Transaction | Ranged, headers: Mapping[str, str]) -> Reply:
        """Ask, and give the answer as the others get it."""
        return reply_of(asked, self._line.report(request_of(asked, stale=headers == STALE)))

    def close(self) -> None:
        """Hang up."""
        self._line.close()


class Branches:
    """The keys that all use, and some below them."""

    def __init__(self, keys: Keys) -> None:
        self.own = keys.own
        self._keys = keys

    def shared(self, chance: random.Random) -> str:
        """One that others use now."""
        return self.several(chance, 1)[0]

    def several(self, chance: random.Random, count: int) -> list[str]:
        """So many, all different."""
        return [
            key + chance.choice(BELOW) if chance.random() < BELOW_SHARE else key
            for key in self._keys.several(chance, count)
        ]


class EtcdClient(Client):
    """One client. ``stale`` is what nodes told it as they had it: it was so once, and no more."""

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
