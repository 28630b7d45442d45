"""The simulated witness storage: one record per location, changed by compare-and-swap.

The storage keeps the one promise that the product requires: a swap is atomic, and succeeds only if
the record still has the given tag. Everything else can go wrong. Requests and responses are delayed
or lost, a swap can arrive long after its timeout, and a conflict can be reported although there was
none, or although the swap took effect.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from operator import methodcaller
from typing import TYPE_CHECKING, NamedTuple

from anchor.raft import Witness, WitnessRecord
from tests.simulation.world.identity import CLUSTER_ID
from tests.simulation.world.scheduler import Overridable
from tests.support.raft.invariants import require

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from anchor.raft import WitnessRequest
    from tests.simulation.world.node import Node
    from tests.simulation.world.scheduler import Scheduler
    from tests.simulation.world.trace import Trace

FIRST_LOCATION = "/witness"


class WitnessConditions(NamedTuple):
    """The quality of the storage. The probabilities apply to each request."""

    latency_ms: float = 10.0  # the mean round-trip time
    lost_request: float = 0.0
    lost_response: float = 0.0
    late: float = 0.0  # the request arrives after its timeout
    conflict: float = 0.0  # a swap reports a conflict, whether or not it took effect

    def __str__(self) -> str:
        """Describe the conditions: ``witness requests take 10 ms, 9% are lost``."""
        parts = {
            "are lost": self.lost_request,
            "get no response": self.lost_response,
            "are late": self.late,
            "report a false conflict": self.conflict,
        }
        bad = [f"{probability:.0%} {label}" for label, probability in parts.items() if probability]
        return ", ".join([f"witness requests take {self.latency_ms:g} ms", *bad])


HEALTHY_WITNESS = WitnessConditions()


@dataclass(slots=True)
class Stored:
    """The contents of one location. Only a fault makes ``data`` differ from the newest record."""

    data: bytes | None
    tag: str
    is_intact: bool = True
    rolled_back_to: WitnessRecord | None = None


class WitnessStorage:
    """All locations, and the paths between them and the nodes."""

    def __init__(
        self, agenda: Scheduler, rng: random.Random, trace: Trace, timeout_ms: float
    ) -> None:
        self.conditions = Overridable(HEALTHY_WITNESS)
        self.locations: dict[str, Stored] = {}
        self.records: dict[str, list[WitnessRecord]] = {}  # every version, by witness ID
        self.rolled_back_ids: set[str] = set()
        self.blocked_requests: Counter[str] = Counter()  # the number of active cuts, by node
        self.blocked_responses: Counter[str] = Counter()
        self.on_swap: Callable[[Node, WitnessRecord, WitnessRecord], None] = lambda *_: None
        self._agenda = agenda
        self._rng = rng
        self._trace = trace
        self._timeout_ms = timeout_ms
        self._tags = 0

    # ----------------------------------------------------------------- the operator's access

    def create(self, location: str = FIRST_LOCATION) -> Witness:
        """Write the first record of a new witness, over whatever the location holds."""
        witness = Witness(f"w{len(self.records) + 1}", location)
        record = WitnessRecord(witness.id, CLUSTER_ID)
        self.records[witness.id] = [record]
        self.locations[location] = Stored(record.encode(), self._new_tag())
        return witness

    def overwrite(
        self, location: str, data: bytes | None, rolled_back_to: WitnessRecord | None = None
    ) -> None:
        """Replace or delete a record, outside of the protocol."""
        if rolled_back_to is not None:
            self.rolled_back_ids.add(rolled_back_to.witness_id)
        self.locations[location] = Stored(
            data, self._new_tag(), is_intact=False, rolled_back_to=rolled_back_to
        )

    def newest(self, witness: Witness) -> WitnessRecord:
        """Return the last record that was written for a witness, even if it is lost now."""
        return self.records[witness.id][-1]

    def is_intact(self, witness: Witness) -> bool:
        """Return whether the witness's location holds its newest record."""
        stored = self.locations[witness.location]
        return stored.is_intact and stored.data == self.newest(witness).encode()

    def heal(self) -> None:
        """Make the storage fast and reachable. A lost record stays lost."""
        self.conditions = Overridable(HEALTHY_WITNESS)
        self.blocked_requests.clear()
        self.blocked_responses.clear()

    def _new_tag(self) -> str:
        self._tags += 1
        return str(self._tags)

    # ----------------------------------------------------------------- the nodes' access

    def access(self, node: Node, request: WitnessRequest) -> None:
        """Send a node's request to the storage."""
        conditions, draw = self.conditions.current, self._rng.random
        self._trace.count("witness: read" if request.data is None else "witness: swap")
        if self.blocked_requests[node.id] > 0 or draw() < conditions.lost_request:
            self._fail(node, node.start_count, request)
            return
        delay_ms = self._one_way_ms()
        if draw() < conditions.late:
            delay_ms += self._timeout_ms * (1 + draw())
        node.swaps_in_flight += request.data is not None
        self._agenda.after(delay_ms, self._arrive, node, node.start_count, request, delay_ms)

    def _one_way_ms(self) -> float:
        return self.conditions.current.latency_ms * (0.4 + 0.2 * self._rng.random())

    def _arrive(self, node: Node, start: int, request: WitnessRequest, delay_ms: float) -> None:
        stored, number = self.locations[request.witness.location], request.number
        if request.data is not None:
            node.swaps_in_flight -= 1
            is_swapped = self._swap(node, request, is_late=delay_ms > self._timeout_ms)
            respond = methodcaller("on_swapped", number, is_swapped)
        elif stored.rolled_back_to is None or can_detect(node, stored.rolled_back_to):
            respond = methodcaller("on_read", number, stored.data, stored.tag)
        else:
            # Nothing protects a member that joins after a rollback, so it must not see the record.
            self._fail(node, start, request)
            return
        is_lost = self._rng.random() < self.conditions.current.lost_response
        if is_lost or self.blocked_responses[node.id] > 0:
            self._trace.count("witness: response lost")
            self._fail(node, start, request)
        else:
            self._agenda.after(self._one_way_ms(), node.on_witness_response, start, respond)

    def _swap(self, node: Node, request: WitnessRequest, *, is_late: bool) -> bool:
        """Execute a swap, and return the result to report."""
        assert request.data is not None
        witness, stored = request.witness, self.locations[request.witness.location]
        is_conflict = self._rng.random() < self.conditions.current.conflict
        takes_effect = request.tag == stored.tag and not (is_conflict and self._rng.random() < 0.5)
        if is_late:
            self._trace.count(f"witness: late swap {'applied' if takes_effect else 'rejected'}")
        if not takes_effect:
            self._trace.count("witness: conflict")
            return False
        require(self.is_intact(witness), "wrote to an untrusted record", node.id, stored)
        before, record = self.newest(witness), WitnessRecord.decode(request.data)
        self.records[witness.id].append(record)
        self.locations[witness.location] = Stored(request.data, self._new_tag())
        self.on_swap(node, before, record)
        return not is_conflict

    def _fail(self, node: Node, start: int, request: WitnessRequest) -> None:
        """Report an error, as for a broken connection, or leave the request to time out."""
        if self._rng.random() < 0.5:
            respond = methodcaller("on_error", request.number, "connection reset")
            self._agenda.after(self._one_way_ms(), node.on_witness_response, start, respond)


def can_detect(node: Node, old: WitnessRecord) -> bool:
    """Return whether a node has stored a newer version of this record."""
    seen, _ = node.disk.witness_memory
    return seen is not None and seen.witness_id == old.witness_id and seen.version > old.version
