"""What the committed log says of revisions and of the past, worked out anew by a plain model.

Which commands took effect is what the state machines say: their digests show that they agree on it,
and the history of all clients that it is right. What the keys were then at each revision is the
model's, and every node has to tell the same: now, when it is asked for the past, and to whoever
follows its changes.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING

from anchor.fsm import Compact, Result, Status, Transaction, Write
from anchor.fsm.commands import named_write
from anchor.fsm.encoding.commands import decode_batch
from tests.fsm.model import Model
from tests.linearizability.revisions import Point
from tests.raft.invariants import require
from tests.simulation.ending import Endings, without_place

if TYPE_CHECKING:
    import random
    from collections.abc import Sequence

    from anchor.fsm import AppliedEntry, BatchOutcome, StateMachine

LOOKS_BACK = 0.1  # of all moments at which a node has applied something

_TOOK_EFFECT = (Status.DONE, Status.IMPOSSIBLE)  # the latter at least looked at the keys


class Chronicle:
    """The history of one world. Whoever is first to apply an entry has it written down."""

    def __init__(self, chance: random.Random) -> None:
        self.model = Model()
        self.endings = Endings(self.model)
        self._chance = chance
        self._revisions = [0]  # after each entry
        self._compacted: list[tuple[int, int]] = []  # after some, in order

    def applied(
        self, entries: Sequence[AppliedEntry], outcomes: Sequence[BatchOutcome | None]
    ) -> None:
        """A node has applied these: write down what is new."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            if entry.index == len(self._revisions):
                self.model.index = entry.index
                self.endings.see_term(entry.term)
                if outcome is not None:
                    self._do(entry, outcome)
                self._revisions.append(self.model.revision)

    def _do(self, entry: AppliedEntry, outcome: BatchOutcome) -> None:
        batch = decode_batch(entry.payload)
        if batch.revisions_by_clock:
            self.model.begin(batch.revisions_by_clock)
        self.endings.limits_grace |= batch.limits_grace
        self.endings.pass_time(batch.clock_ms)
        self.model.is_written |= bool(batch.origin)
        if outcome.replayed:
            return
        commands = [*map(named_write, batch.writes), *batch.others]
        for command, result in zip(commands, outcome.results, strict=True):
            self.endings.see(command, result)
            if isinstance(command, Write) and result.status is Status.IMPOSSIBLE:
                continue  # what its key was to end with is not there
            if not isinstance(result, Result) or result.replayed:
                continue
            if not self.model.revision:
                require(isinstance(command, Write), "too early for that", command)
                if result.status is Status.DONE:
                    self.model.write_uncounted([command])
            elif isinstance(command, Write | Transaction) and result.status in _TOOK_EFFECT:
                expected = self.model.do(command)
                require(result == expected, "not what it does", entry.index, result, expected)
            elif isinstance(command, Compact):
                self.model.do(command)

    def start(self) -> Point:
        """Give what there was when changes began to be counted."""
        first = min(self.model.states, default=1)
        keys = self.model.states.get(first, {})
        held = {key.decode(): (each.value.decode(), each.mod_index) for key, each in keys.items()}
        return Point(first, held, frozenset())

    def values_at(self, revision: int) -> dict[str, str]:
        """Give what the keys held."""
        keys = self.model.states.get(revision, {})
        return {key.decode(): each.value.decode() for key, each in keys.items()}

    def check(self, node_id: str, machine: StateMachine) -> None:
        """A node has applied something: it is to be as all others are at this entry."""
        index, revision, compacted = machine.applied_index, machine.revision, machine.compacted
        known = self._revisions[index]
        require(revision == known, "revisions differ", node_id, index, revision, known)
        place = bisect_left(self._compacted, (index, 0))
        if self._compacted[place : place + 1] != [(index, compacted)]:
            self._compacted.insert(place, (index, compacted))
            near = self._compacted[max(0, place - 1) : place + 2]
            is_ordered = [at for at, _ in near] == sorted({at for at, _ in near})
            is_ordered &= near == sorted(near, key=lambda each: each[1])
            require(is_ordered, "what is forgotten differs, or comes back", node_id, *near)
        if revision and self._chance.random() < LOOKS_BACK:
            self._look_back(node_id, machine)

    def _look_back(self, node_id: str, machine: StateMachine) -> None:
        """Ask a node for a key as it was at any revision that is not forgotten."""
        revision = self._chance.randint(machine.compacted, machine.revision)
        key = self._chance.choice([*self.model.keys, b"k0"])
        found, was = machine.get_as_of(key, revision), self.model.states[revision].get(key)
        is_same = without_place(found) == without_place(was)
        require(is_same, "not what it was", node_id, revision, key, found, was)
