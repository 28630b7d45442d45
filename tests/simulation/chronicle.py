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
from anchor.fsm.commands import write_from_fields
from anchor.fsm.encoding.commands import decode_batch
from tests.fsm.model import Model
from tests.linearizability.revisions import Point
from tests.raft.invariants import require
from tests.simulation.ending import ExpiryModel, without_queue_position

if TYPE_CHECKING:
    import random
    from collections.abc import Sequence

    from anchor.fsm import AppliedEntry, BatchOutcome, StateMachine

HISTORICAL_READ_PROBABILITY = 0.1  # of all moments at which a node has applied something

_TOOK_EFFECT = (Status.DONE, Status.ABORTED)  # the latter at least looked at the keys


class Reference:
    """The history of one world. Whoever is first to apply an entry has it written down."""

    def __init__(self, chance: random.Random) -> None:
        self.model = Model()
        self.expiry = ExpiryModel(self.model)
        self._chance = chance
        self._revisions = [0]  # after each entry
        self._compacted: list[tuple[int, int]] = []  # after some, in order

    def record_applied(
        self, entries: Sequence[AppliedEntry], outcomes: Sequence[BatchOutcome | None]
    ) -> None:
        """A node has applied these: write down what is new."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            if entry.index == len(self._revisions):
                self.model.index = entry.index
                self.expiry.observe_term(entry.term)
                if outcome is not None:
                    self._apply_batch(entry, outcome)
                self._revisions.append(self.model.revision)

    def _apply_batch(self, entry: AppliedEntry, outcome: BatchOutcome) -> None:
        batch = decode_batch(entry.payload)
        if batch.revisions_by_clock:
            self.model.begin(batch.revisions_by_clock)
        self.expiry.limits_grace |= batch.limits_grace
        self.expiry.advance_clock(batch.clock_ms)
        self.model.is_written |= bool(batch.origin)
        if outcome.replayed:
            return
        commands = [*map(write_from_fields, batch.writes), *batch.others]
        for command, result in zip(commands, outcome.results, strict=True):
            self.expiry.observe(command, result)
            if isinstance(command, Write) and result.status is Status.ABORTED:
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

    def initial_state(self) -> Point:
        """Give what there was when changes began to be counted."""
        first = min(self.model.states, default=1)
        keys = self.model.states.get(first, {})
        values = {key.decode(): (each.value.decode(), each.mod_index) for key, each in keys.items()}
        return Point(first, values, frozenset())

    def values_at(self, revision: int) -> dict[str, str]:
        """Give what the keys held."""
        keys = self.model.states.get(revision, {})
        return {key.decode(): each.value.decode() for key, each in keys.items()}

    def check(self, node_id: str, machine: StateMachine) -> None:
        """A node has applied something: it is to be as all others are at this entry."""
        index, revision, compacted = machine.applied_index, machine.revision, machine.compacted
        expected = self._revisions[index]
        require(revision == expected, "revisions differ", node_id, index, revision, expected)
        position = bisect_left(self._compacted, (index, 0))
        if self._compacted[position : position + 1] != [(index, compacted)]:
            self._compacted.insert(position, (index, compacted))
            neighbors = self._compacted[max(0, position - 1) : position + 2]
            is_ordered = [at for at, _ in neighbors] == sorted({at for at, _ in neighbors})
            is_ordered &= neighbors == sorted(neighbors, key=lambda each: each[1])
            require(is_ordered, "what is forgotten differs, or comes back", node_id, *neighbors)
        if revision and self._chance.random() < HISTORICAL_READ_PROBABILITY:
            self._check_historical_read(node_id, machine)

    def _check_historical_read(self, node_id: str, machine: StateMachine) -> None:
        """Ask a node for a key as it was at any revision that is not forgotten."""
        revision = self._chance.randint(machine.compacted, machine.revision)
        key = self._chance.choice([*self.model.keys, b"k0"])
        actual, expected = machine.get_as_of(key, revision), self.model.states[revision].get(key)
        is_same = without_queue_position(actual) == without_queue_position(expected)
        require(is_same, "not what it was", node_id, revision, key, actual, expected)
