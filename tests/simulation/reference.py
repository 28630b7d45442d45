"""Recomputes revisions and MVCC history from the committed log with a reference model.

The state machines decide which commands took effect: their digests show that they agree, and the
linearizability check shows that they are right. The model computes the keys at each revision. Every
node must match it in current reads, historical reads and watch events.
"""

from __future__ import annotations

import random
from bisect import bisect_left
from collections.abc import Sequence

from anchor.fsm import (
    AppliedEntry,
    BatchOutcome,
    Compact,
    Result,
    StateMachine,
    Status,
    Transaction,
    Write,
)
from anchor.fsm.commands import write_from_fields
from anchor.fsm.encoding.batches import decode_batch
from tests.simulation.stamps import StampModel
from tests.simulation.workloads.ttl import ExpiryModel, without_queue_position
from tests.support.fsm.model import Model
from tests.support.linearizability.revisions import State
from tests.support.raft.invariants import require

HISTORICAL_READ_PROBABILITY = (
    0.1  # probability of checking a historical read after a node applies entries
)

_TOOK_EFFECT = (Status.DONE, Status.ABORTED)  # IMPOSSIBLE has at least read the keys


class Reference:
    """The expected history of one run. An entry is recorded when the first node applies it."""

    def __init__(self, rng: random.Random) -> None:
        self.model = Model()
        self.expiry = ExpiryModel(self.model)
        self.stamps = StampModel(self.model)
        self._rng = rng
        self._revisions = [0]  # the revision after each entry
        self._compacted: list[tuple[int, int]] = []  # (index, compacted revision), sorted by index

    def record_applied(
        self, entries: Sequence[AppliedEntry], outcomes: Sequence[BatchOutcome | None]
    ) -> None:
        """Record the entries that no node has applied before."""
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
            self.model.enable_revisions(batch.revisions_by_clock)
        self.model.choose_etag(is_unique=batch.unique_etags)
        self.expiry.limits_grace |= batch.limits_grace
        self.stamps.begin(batch)
        self.expiry.advance_clock(batch.clock_ms)
        self.stamps.record_expiries()
        self.model.has_writes |= bool(batch.origin)
        if outcome.replayed:
            return
        commands = [*map(write_from_fields, batch.writes), *batch.others]
        for position, (command, result) in enumerate(zip(commands, outcome.results, strict=True)):
            self._apply_command(entry, command, result)
            self.stamps.record_command(position, command)

    def _apply_command(self, entry, command, result):
        self.expiry.observe(command, result)
        if isinstance(command, Write) and result.status is Status.ABORTED:
            return  # the session that the key was to be attached to does not exist
        if not isinstance(result, Result) or result.replayed:
            return
        if not self.model.revision:
            require(isinstance(command, Write), "command needs revisions", command)
            if result.status is Status.DONE:
                self.model.write_without_revisions([command])
        elif isinstance(command, Write | Transaction) and result.status in _TOOK_EFFECT:
            expected = self.model.execute(command)
            require(
                result == expected,
                "result differs from the model",
                entry.index,
                result,
                expected,
            )
        elif isinstance(command, Compact):
            self.model.execute(command)

    def initial_state(self) -> State:
        """Return the state at the first revision."""
        first = min(self.model.states, default=1)
        keys = self.model.states.get(first, {})
        values = {key.decode(): (each.value.decode(), each.mod_index) for key, each in keys.items()}
        return State(first, values, frozenset())

    def values_at(self, revision: int) -> dict[str, str]:
        """Return the values of all keys at a revision."""
        keys = self.model.states.get(revision, {})
        return {key.decode(): each.value.decode() for key, each in keys.items()}

    def check(self, node_id: str, machine: StateMachine) -> None:
        """Check a node's state machine against the model and the other nodes at its index."""
        index, revision, compacted = machine.applied_index, machine.revision, machine.compacted
        expected = self._revisions[index]
        require(revision == expected, "revisions differ", node_id, index, revision, expected)
        position = bisect_left(self._compacted, (index, 0))
        if self._compacted[position : position + 1] != [(index, compacted)]:
            self._compacted.insert(position, (index, compacted))
            neighbors = self._compacted[max(0, position - 1) : position + 2]
            is_ordered = [at for at, _ in neighbors] == sorted({at for at, _ in neighbors})
            is_ordered &= neighbors == sorted(neighbors, key=lambda each: each[1])
            require(is_ordered, "compacted revision differs or regresses", node_id, *neighbors)
        if revision and self._rng.random() < HISTORICAL_READ_PROBABILITY:
            self._check_historical_read(node_id, machine)
            self.stamps.check(node_id, machine)

    def _check_historical_read(self, node_id: str, machine: StateMachine) -> None:
        """Check a read of a random key at a random uncompacted revision."""
        revision = self._rng.randint(machine.compacted, machine.revision)
        key = self._rng.choice([*self.model.keys, b"k0"])
        actual, expected = machine.get_as_of(key, revision), self.model.states[revision].get(key)
        is_same = without_queue_position(actual) == without_queue_position(expected)
        require(is_same, "wrong historical read", node_id, revision, key, actual, expected)
