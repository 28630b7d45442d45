"""Clients that follow changes, and what a node does for each of them.

A watcher moves from node to node, reads slowly, and is cut off in the midst of a line. Whatever
happens, it has to be told of each change once, in order, of those of one revision together, as the
:class:`~tests.simulation.chronicle.Chronicle` has them; or that what it asks for is forgotten.
"""

from __future__ import annotations

import json
from collections import deque
from typing import TYPE_CHECKING, Any

from anchor.api.kv.watch_format import ChangeFormat, fields_of
from anchor.fsm import KEY_PREFIX
from anchor.node.watch.fan_out import Scope
from anchor.replica.errors import Compacted, NodeError
from tests.raft.invariants import require
from tests.simulation.network import CLOSE_MS

if TYPE_CHECKING:
    import random

    from anchor.fsm import KeyValue
    from tests.simulation.cluster import Cluster
    from tests.simulation.node import Node
    from tests.simulation.plan import Plan

STAYS_MS = 1500.0  # with one node, as a rule
AGAIN_MS = 200.0  # after a node has ended it, at most
AT_LAST_MS = 400.0  # once all is healed, whoever does not tell everything by then is no help
PACES_MS = (CLOSE_MS, 30.0, 300.0)
UNREAD_BYTES = 1000  # more than that, and a node waits until the client has read them


class Telling:
    """What :mod:`anchor.api.kv.watch` does on a greenlet of its own for each client."""

    def __init__(self, node: Node, watcher: Watcher, scope: Scope, form: ChangeFormat) -> None:
        self.revision = watcher.revision
        self.unread: deque[bytes] = deque()
        self._node = node
        self._life = node.lives
        self._watcher = watcher
        self._scope = scope
        self._form = form
        self._is_told = False
        self._is_over = False
        node.do(self._begin)

    @property
    def is_connected(self) -> bool:
        """Whether there is anybody at the other end."""
        return self._node.up and self._node.lives == self._life and not self._is_over

    @property
    def has_told_all(self) -> bool:
        """Whether the client has been told all that the node knows."""
        is_told = self._is_told and self.revision == self._node.replica.machine.revision
        return self.is_connected and is_told and not self.unread

    def hang_up(self) -> None:
        """The client has gone."""
        if self.is_connected:
            self._is_over = True
            self._node.after(0.0, self._leave)

    def _leave(self) -> None:
        self._node.watches.leave(self, self._scope, self._form)
        self._node.watches.forget(self._rouse)

    def has_read(self) -> None:
        """The client has read something: perhaps there is room for more."""
        if not self._is_told and self.is_connected and not self._is_full:
            self._node.do(self.go_on)

    def _begin(self) -> None:
        """Refuse who asks for what is forgotten, also if it happens to be in memory still."""
        oldest = self._node.replica.machine.compacted
        if self.revision < oldest:
            self._finish(Compacted(oldest))
        else:
            self.go_on()

    def _finish(self, why: NodeError) -> None:
        self._is_told = False
        self._is_over = True
        self._send(self._form.ended(why))

    def go_on(self) -> None:
        """Tell from the history what is not told yet, as far as the client reads it."""
        if self._is_told or self._is_over:
            return
        watches, machine = self._node.watches, self._node.replica.machine
        try:
            watches.check()
            if machine.revision < self.revision:  # it was further on another node
                watches.call_at(self.revision, self._rouse)
                return
            while not self._is_full:
                if watches.follow(self, self._scope, self._form, self.revision):
                    self._is_told = True
                    return
                changes, self.revision = watches.changes_after(self.revision, self._scope)
                if changes:
                    self._send(b"".join(self._form.changes(changes)))
        except NodeError as error:
            self._finish(error)

    def _rouse(self) -> None:
        self._node.after(0.0, self.go_on)

    @property
    def _is_full(self) -> bool:
        return sum(map(len, self.unread)) > UNREAD_BYTES

    def _send(self, payload: bytes) -> None:
        self.unread.append(payload)
        if len(self.unread) == 1:
            self._watcher.will_read(self)

    # ----------------------------------------------------------------- as a Follower

    def take(self, payload: bytes, revision: int) -> bool:
        """Send it; no more until the client has read it if that is too much."""
        self.revision = revision
        self._send(payload)
        self._is_told = not self._is_full and not self._is_over
        return self._is_told

    def fall_behind(self, revision: int) -> None:
        """Read on from there."""
        self.revision = revision
        self._is_told = False
        self._rouse()

    def end(self, why: NodeError) -> None:
        """Tell no more."""
        self._finish(why)


class Watcher:
    """One client that follows some keys."""

    def __init__(self, cluster: Cluster, chance: random.Random, plan: Plan) -> None:
        self.revision = 1  # all changes up to there are known
        self._cluster = cluster
        self._chance = chance
        self._pace_ms = chance.choice(PACES_MS)  # it takes so long to read something
        all_keys = "" if plan.tenants else "k"
        key = chance.choice([all_keys, *plan.key_names])
        is_prefix = key == all_keys or chance.random() < 0.5
        self._scope = Scope(KEY_PREFIX + key.encode(), is_prefix=is_prefix)
        self._form = ChangeFormat(previous=chance.random() < 0.5, chunked=False)
        self._place = 0  # in the chronicle: what is before it was told
        self._parts: list[dict[str, Any]] = []  # of a revision, which are not all yet
        self._telling: Telling | None = None
        self._stopping = False
        self._after(0.0)

    def _after(self, delay_ms: float) -> None:
        self._cluster.agenda.after(delay_ms, self._move, self._telling)

    def stop(self) -> None:
        """All is healed: get to know everything, and stay."""
        self._stopping = True
        self._pace_ms = CLOSE_MS
        self._after(0.0)

    @property
    def knows_all(self) -> bool:
        """Whether it has been told all that the leader knows."""
        leader = self._cluster.leader()
        return (
            leader is not None
            and self._telling is not None
            and self._telling.has_told_all
            and self._telling.revision == leader.replica.machine.revision
        )

    def check(self) -> None:
        """It knows all there is: so there was nothing but what it was told."""
        if self._telling is not None:
            self._know(self._telling.revision)

    # ----------------------------------------------------------------- going elsewhere

    def _move(self, telling: Telling | None) -> None:
        """Follow another node, unless that was done meanwhile."""
        if telling is not self._telling or (self._stopping and self.knows_all):
            return
        self._hang_up()
        node = self._chance.choice(list(self._cluster.nodes.values()))
        if node.up:
            self._begin(node)
        stays_ms = AT_LAST_MS if self._stopping else 2 * STAYS_MS * self._chance.random()
        self._after(stays_ms)

    def _begin(self, node: Node) -> None:
        self._cluster.trace.count("watch")
        self._telling = Telling(node, self, self._scope, self._form)

    def _hang_up(self) -> None:
        """Of what is on its way, a part arrives; it may end anywhere."""
        telling, self._telling = self._telling, None
        if telling is not None:
            telling.hang_up()
            rest = b"".join(telling.unread)
            self._hear(rest[: self._chance.randint(0, len(rest))])
        self._parts.clear()

    # ----------------------------------------------------------------- being told

    def will_read(self, telling: Telling) -> None:
        """Something is there to be read."""
        delay_ms = self._pace_ms * (0.5 + self._chance.random())
        self._cluster.agenda.after(delay_ms, self._read, telling)

    def _read(self, telling: Telling) -> None:
        if telling is self._telling and telling.unread:
            is_over = self._hear(telling.unread.popleft())
            if telling.unread:
                self.will_read(telling)
            elif is_over:
                self._after(AGAIN_MS * self._chance.random())
            telling.has_read()

    def _hear(self, payload: bytes) -> bool:
        """Take in what was told; whether that is the end."""
        for line in payload.split(b"\n")[:-1]:
            document = json.loads(line)
            if "error" in document:
                self._cluster.trace.count(f"watch ended: {document['error']}")
                if document["error"] == "compacted":
                    self._skip_to(document["oldest_revision"])
                return True
            if "key" in document:
                self._parts.append(document)
            if "more" not in document:
                self._know(document["revision"])
        return False

    def _skip_to(self, revision: int) -> None:
        """What was before is forgotten; only who needs that may be told so."""
        require(revision > self.revision, "nothing is forgotten", revision, self.revision)
        self.revision = revision
        changes = self._cluster.chronicle.model.changes
        while self._place < len(changes) and changes[self._place][0] <= revision:
            self._place += 1

    def _know(self, revision: int) -> None:
        """All up to there has been told: compare it with what has happened."""
        told, self._parts = self._parts, []
        happened = []
        changes = self._cluster.chronicle.model.changes
        while self._place < len(changes) and changes[self._place][0] <= revision:
            at, key, after, before = changes[self._place]
            self._place += 1
            if self._scope.has(KEY_PREFIX + key):
                happened.append(self._document(at, key, after, before))
        for document in happened[:-1]:
            document["more"] = True
        require(told == happened, "a watch is wrong", self.revision, revision, told, happened)
        self.revision = revision

    def _document(
        self, revision: int, key: bytes, after: KeyValue | None, before: KeyValue | None
    ) -> dict[str, Any]:
        """Say of a change what has to be told."""
        kind = "put"
        if after is None:
            has_ended = revision in self._cluster.chronicle.model.ended
            kind = "expire" if has_ended else "delete"
        document: dict[str, Any] = {"revision": revision, "type": kind, "key": key.decode()}
        if after is not None:
            document |= fields_of(after)
        if self._form.previous and before is not None:
            document["previous"] = fields_of(before)
        return document
