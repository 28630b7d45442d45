"""One simulated member: a real core, a simulated disk and a state machine that keeps a digest.

It performs the caller's duties from :mod:`anchor.raft` in order. By default it persists and applies
immediately; with ``auto_persist`` or ``auto_apply`` off, the test decides when.
"""

from __future__ import annotations

import math
import random
import zlib
from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Protocol

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    Message,
    Options,
    Proposed,
    Raft,
    ReadState,
    Ready,
    Role,
    SnapshotMetadata,
    WitnessRequest,
)
from tests.support.raft.disk import SimulatedDisk, Write
from tests.support.raft.network import Network

MAX_READYS = 1000  # more consecutive Readys indicate an endless loop
# These leaders never waive their lease, as in the thesis.
OPTIONS = Options(
    election_timeout_ticks=10, heartbeat_ticks=2, lease_ticks=7, lease_idle_timeouts=math.inf
)


def without_offers(message: Message) -> Message:
    """Return a message as release 0.8.0 sends or decodes it, which has no early commits."""
    if isinstance(message, AppendEntries):
        return replace(message, durable_index=0)
    if isinstance(message, AppendEntriesResponse):
        return replace(message, commit_bound=0)
    return message


@dataclass(frozen=True, slots=True)
class AppliedState:
    """A state machine that keeps only an order-dependent digest of the applied entries."""

    index: int = 0
    term: int = 0
    digest: int = 0
    configuration: Configuration | None = None
    configuration_index: int = 0

    def apply(self, entry: Entry) -> AppliedState:
        """Return the state after ``entry``."""
        assert entry.index == self.index + 1, f"applied {entry.index} after {self.index}"
        seen = b"%d %d %d " % (entry.index, entry.term, entry.kind) + entry.payload
        after = replace(
            self, index=entry.index, term=entry.term, digest=zlib.crc32(seen, self.digest)
        )
        if entry.kind is EntryKind.CONFIGURATION:
            decoded = Configuration.decode(entry.payload)
            after = replace(after, configuration=decoded, configuration_index=entry.index)
        return after

    def metadata(self) -> SnapshotMetadata:
        """Describe a snapshot of this state (§7)."""
        assert self.configuration is not None
        return SnapshotMetadata(self.index, self.term, self.configuration, self.configuration_index)


class Observer(Protocol):
    """Observes a server and raises if an invariant is violated."""

    def before_send(self, server: Server, messages: Sequence[Message]) -> None:
        """Called before ``server`` sends ``messages``."""

    def ready(self, server: Server, ready: Ready) -> None:
        """Called before ``server`` processes ``ready``."""

    def applied(self, server: Server, entry: Entry) -> None:
        """Called after ``server`` has applied ``entry``."""

    def changed(self, server: Server) -> None:
        """Called when ``server`` has finished its work and is idle."""


class FixedRandom(random.Random):
    """A fake generator that always returns the value at ``fraction`` of the range."""

    fraction = 0.5

    def random(self) -> float:
        """Return ``fraction``."""
        return self.fraction

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        """Return the value at ``fraction`` of the range."""
        values = range(start) if stop is None else range(start, stop, step)
        return values[int(self.fraction * len(values))]

    def randint(self, a: int, b: int) -> int:
        """Return the value at ``fraction`` of [a, b]."""
        return self.randrange(a, b + 1)


class Server:
    """A member that can crash, lag and restart."""

    def __init__(
        self,
        member_id: str,
        network: Network,
        disk: SimulatedDisk,
        *,
        options: Options = OPTIONS,
        rng: random.Random | None = None,
        states: dict[int, AppliedState] | None = None,
        observers: Sequence[Observer] = (),
    ) -> None:
        self.id = member_id
        self.network = network
        self.disk = disk
        self.options = options
        self.rng = rng or FixedRandom()
        # shared by all servers, to simulate snapshots
        self.states = {} if states is None else states
        self.observers = observers
        self.incarnation = 0
        self.knows_waivers = True
        self.knows_offers = True
        self.auto_persist = True
        self.auto_apply = True
        self.is_busy = False  # if set, inputs accumulate before the next Ready
        self.start_count = 0
        self.flushed = AppliedState()  # the state machine's durable state
        self.start()

    # Start and crash ---------------------------------------------------------------------

    def start(self) -> None:
        """Start or restart from the disk."""
        self.start_count += 1
        self.up = True
        self.state = self.flushed
        snapshot = self.disk.durable.snapshot
        if snapshot is not None and snapshot.last_included_index > self.state.index:
            self.state = self.states[snapshot.last_included_index]
        self.commands: list[bytes] = []  # applied since the last start
        self.reads: list[ReadState] = []
        self.aborted_reads: list[Hashable] = []
        self.unsent: deque[tuple[int, list[Message]]] = deque()
        self.unapplied: deque[Entry] = deque()
        self.witness_requests: deque[WitnessRequest] = deque()
        self.role_changes = 0
        self.raft = Raft(
            self.id,
            self.disk,
            self.options,
            self.rng,
            applied_index=self.state.index,
            incarnation=self.incarnation,
        )
        self.settle()

    def crash(self, keep: int = 0) -> None:
        """Lose all volatile state and all unsynced writes except the oldest ``keep``."""
        self.up = False
        self.disk.crash(keep)
        self.unsent.clear()
        self.unapplied.clear()

    def downgrade(self) -> None:
        """Restart as release 0.7.0, which never waives its lease and ignores a leader's waiver."""
        self.knows_waivers = self.knows_offers = False
        self.options = replace(self.options, lease_idle_timeouts=math.inf)
        self.crash()
        self.start()

    # Inputs ------------------------------------------------------------------------------

    def tick(self, ticks: int = 1, *, elapsed: int = 1) -> None:
        """Call ``tick(elapsed)`` on the core ``ticks`` times."""
        for _ in range(ticks):
            self.raft.tick(elapsed)
            self.settle()

    def step(self, message: Message) -> None:
        """Receive ``message``. Errors from the core propagate."""
        if isinstance(message, AppendEntries) and not self.knows_waivers:
            message = replace(message, waives_lease=False)
        try:
            self.raft.step(message if self.knows_offers else without_offers(message))
        finally:
            self.settle()

    def campaign(self) -> None:
        """Start a campaign."""
        self.raft.campaign()
        self.settle()

    def propose(self, *payloads: bytes) -> Proposed:
        """Propose commands."""
        proposed = self.raft.propose(payloads)
        self.settle()
        return proposed

    def propose_configuration(self, target: Configuration) -> Proposed:
        """Propose to change the configuration."""
        proposed = self.raft.propose_configuration(target)
        self.settle()
        return proposed

    def read_index(self, context: Hashable) -> None:
        """Request a ReadIndex."""
        self.raft.read_index(context)
        self.settle()

    def notify_on_commit(self, member_id: str, index: int) -> None:
        """Have the core notify ``member_id`` as soon as ``index`` is committed."""
        self.raft.notify_on_commit(member_id, index)
        self.settle()

    def transfer_leadership(self, member_id: str) -> None:
        """Start a leadership transfer to ``member_id``."""
        self.raft.transfer_leadership(member_id)
        self.settle()

    def disconnected(self, member_id: str) -> None:
        """Report a broken stream."""
        self.raft.disconnected(member_id)
        self.settle()

    def snapshot_sent(self, member_id: str, *, success: bool) -> None:
        """Report the result of a snapshot transfer."""
        self.raft.snapshot_sent(member_id, success)
        self.settle()

    # The caller's duties -----------------------------------------------------------------

    def settle(self) -> None:
        """Process Readys until there are none, unless the server is busy."""
        if self.is_busy:
            return
        rounds = 0
        while self.raft.has_ready():
            self._handle(self.raft.ready())
            rounds += 1
            assert rounds < MAX_READYS, f"{self.id} never becomes idle"
        for observer in self.observers:
            observer.changed(self)

    def _handle(self, ready: Ready) -> None:
        for observer in self.observers:
            observer.ready(self, ready)
        snapshot = None if ready.snapshot is None else ready.snapshot.snapshot
        if snapshot is not None:
            self._install(snapshot)
        if ready.must_persist:
            self.disk.write(Write(ready.number, ready.hard_state, ready.entries, snapshot))
            self.unsent.append((ready.number, list(ready.messages_after_persist)))
        else:
            assert not ready.messages_after_persist, "duty 3: nothing to wait for"
            assert ready.hard_state is None
            assert not ready.entries
        self._send(ready.messages)
        self.unapplied.extend(ready.committed)
        self.reads.extend(ready.reads)
        self.aborted_reads.extend(ready.aborted_reads)
        if ready.witness_request is not None:
            self.witness_requests.append(ready.witness_request)
        self.role_changes += ready.role_changed
        if self.auto_persist:
            self._persist(None)
        if self.auto_apply:
            self._apply(None)

    def _install(self, snapshot: SnapshotMetadata) -> None:
        assert snapshot.last_included_index > self.state.index, "a snapshot may not go back"
        self.unapplied.clear()
        self.state = self.states[snapshot.last_included_index]
        self.raft.applied(snapshot.last_included_index)

    def _send(self, messages: Sequence[Message]) -> None:
        for observer in self.observers:
            observer.before_send(self, messages)
        self.network.send(messages if self.knows_offers else [*map(without_offers, messages)])

    def persist(self, count: int | None = None) -> None:
        """Let the disk finish the oldest ``count`` writes, and report them."""
        self._persist(count)
        self.settle()

    def _persist(self, count: int | None) -> None:
        number = self.disk.sync(count)
        if number is None:
            return
        self.raft.persisted(number)
        while self.unsent and self.unsent[0][0] <= number:
            self._send(self.unsent.popleft()[1])

    def apply(self, count: int | None = None) -> None:
        """Let the state machine apply the next ``count`` committed entries, and report it."""
        self._apply(count)
        self.settle()

    def _apply(self, count: int | None) -> None:
        for _ in range(len(self.unapplied) if count is None else min(count, len(self.unapplied))):
            entry = self.unapplied.popleft()
            self.state = self.state.apply(entry)
            self.states.setdefault(entry.index, self.state)
            if entry.kind is EntryKind.COMMAND:
                self.commands.append(entry.payload)
            for observer in self.observers:
                observer.applied(self, entry)
            if not self.unapplied or count is not None:
                self.raft.applied(self.state.index)

    def flush(self) -> None:
        """Make the state machine durable as of now."""
        self.flushed = self.state

    def compact(self, *, tail: int = 0) -> None:
        """Take a snapshot of what is applied and drop the log before it, less ``tail`` entries."""
        self.flush()
        self.disk.compact(self.state.metadata(), tail=tail)

    # Views -------------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        """Whether this server is running and considers itself leader."""
        return self.up and self.raft.role is Role.LEADER

    def log_terms(self) -> list[int]:
        """Return the terms of all entries in the written log, oldest first."""
        return [entry.term for entry in self.disk.written.entries]

    def __str__(self) -> str:
        return str(self.status())

    def status(self) -> dict[str, Any]:
        """Return a short summary for failure messages."""
        if not self.up:
            return {"id": self.id, "role": "down"}
        raft = self.raft
        return {
            "id": self.id,
            "role": raft.role.value,
            "term": raft.term,
            "leader": raft.leader_id,
            "commit": raft.commit_index,
            "last": raft.last_log_index,
            "applied": self.state.index,
        }
