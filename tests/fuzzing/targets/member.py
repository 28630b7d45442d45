"""One Raft member whose peers send arbitrary messages. Its local guarantees must still hold.

Nothing more can be required: Raft trusts its members, so a false leader can replicate false
entries. But the member's log and disk must stay consistent, committed entries must stay committed,
and no message may crash it.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from anchor.raft import (
    AppendEntriesResponse,
    FreeSpace,
    HardState,
    InstallSnapshot,
    InstallSnapshotResponse,
    InvalidMessage,
    Message,
    Progress,
    Raft,
    RejectedError,
)
from tests.fuzzing.mutators.choices import Choices
from tests.fuzzing.mutators.raft_messages import CONFIGURATIONS, FaultyPeer
from tests.fuzzing.target import Target, kind_of, require
from tests.support.raft import invariants
from tests.support.raft.disk import SimulatedDisk
from tests.support.raft.harness import configuration, log_of
from tests.support.raft.network import Network
from tests.support.raft.server import AppliedState, Server

MAX_SENT = 20
TERMS = [1, 1, 2, 2, 3]  # of the initial log
SEEDS = 60


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with random seeds: any bytes are a scenario."""
    rng = random.Random(1)
    yield Target(
        fuzz, [rng.randbytes(rng.choice([20, 100, 300])) for _ in range(SEEDS)], max_bytes=400
    )


def fuzz(data: bytes) -> set[str]:
    """Run a scenario. Declared: InvalidMessage, which must leave the state unchanged."""
    scenario = Scenario(Choices(data))
    while scenario.choices.has_more:
        scenario.step()
    return scenario.labels


class Committed(invariants.CommittedEntries):
    """Committed entries never change. The quorum is not checked, since peers can fake it."""

    def _check_quorum(self, leader: Server, commit: int) -> None:
        term = leader.disk.written.term(commit)
        invariants.require(term == leader.raft.term, "committed by counting an old term", commit)


class Disk(SimulatedDisk):
    """A disk that tracks the maximum length of its log during the last sync."""

    longest = 0

    def sync(self, count: int | None = None) -> int | None:
        """Sync the writes one by one, because a later one may truncate an earlier one."""
        number, self.longest = None, self.durable.last_index
        for _ in list(self.queue)[:count]:
            number = super().sync(1)
            self.longest = max(self.longest, self.durable.last_index)
        return number


class PromisesAreDurable(invariants.DurableBeforeSend):
    """An acknowledged entry is or was durable. Two peers may claim to lead the same term."""

    @staticmethod
    def _holds(
        disk: SimulatedDisk, response: AppendEntriesResponse | InstallSnapshotResponse
    ) -> bool:
        assert isinstance(disk, Disk)
        return max(disk.longest, disk.durable.last_index) >= response.match_index


class NewestConfigurationIsActive(invariants.ConfigurationSafety):
    """The newest configuration in the log is the active one (§6)."""

    def changed(self, server: Server) -> None:
        """Compare the active configuration with the log."""
        active = (server.raft.configuration, server.raft.configuration_index)
        invariants.require(active == self._newest(server), "not the newest configuration", active)


class Scenario:
    """The member, the events that can happen to it, and the outcome labels so far."""

    def __init__(self, choices: Choices) -> None:
        self.choices = choices
        self.labels: set[str] = set()
        self._read_count = 0
        self._persistent_checkers = [
            PromisesAreDurable(),
            invariants.ElectionSafety(),
            invariants.LeaderAppendOnly(),
            invariants.MonotonicState(),
            NewestConfigurationIsActive(),
        ]
        self._disk = _disk(eager=choices.below(2) == 1, is_new=choices.once_in(16))
        self.server = Server("n1", Network(), self._disk, observers=self._checkers())
        self._peer = FaultyPeer(choices, self.server, self.server.network.sent)
        self._events: list[Callable[[], object]] = [
            lambda: self.server.tick(1 + choices.below(12)),
            lambda: self.server.tick(1, elapsed=1 + choices.below(200)),
            lambda: self.server.persist(1 + choices.below(3)),
            lambda: self.server.apply(1 + choices.below(3)),
            self._toggle_automatic_io,
            lambda: self.server.propose(*[b"%d" % choices.below(250)] * choices.below(4)),
            lambda: self.server.propose_configuration(choices.one_of(CONFIGURATIONS)),
            self._read,
            lambda: self.server.transfer_leadership(choices.one_of(["n2", "n3"])),
            lambda: self.server.disconnected(choices.one_of(["n2", "n3"])),
            lambda: self.server.snapshot_sent("n2", success=choices.below(2) == 1),
            lambda: self.server.raft.set_free_space(FreeSpace(choices.below(len(FreeSpace)))),
            self._compact,
            self._crash,
        ]

    def _checkers(self) -> list[invariants.Checker]:
        """Return new checkers. After a restart, faulty peers may dictate other commits."""
        committed = Committed({})
        self._reads = invariants.LinearizableReads(committed)
        return [*self._persistent_checkers, invariants.StateMachineSafety(), committed, self._reads]

    def step(self) -> None:
        """Run one event, usually a faulty message."""
        self._disk.longest = 0  # the previous sync has been acknowledged by now
        if self.choices.below(3):
            self.receive(self._peer.next_message())
            return
        try:
            self.choices.one_of(self._events)()
        except RejectedError as error:
            self.labels.add(kind_of(error))
        del self.server.network.sent[:-MAX_SENT], self.server.network.in_flight[:]

    def receive(self, message: Message) -> None:
        """Deliver a message. Undeclared errors propagate."""
        server = self.server
        _expect_snapshot(server, message)
        role, before = server.raft.role.value, observable_state(server.raft)
        kind = type(message).__name__
        try:
            server.raft.step(message)
        except InvalidMessage as error:
            require(observable_state(server.raft) == before, "a rejected message changed the state")
            self.labels.add(f"{role}, {kind}: {kind_of(error, message.sender)}")
        else:
            server.settle()
            self.labels.add(f"{role}, {kind}: {server.raft.role.value}")

    def _toggle_automatic_io(self) -> None:
        """Switch syncing and applying between automatic and manual."""
        self.server.auto_persist = self.choices.below(2) == 1
        self.server.auto_apply = self.choices.below(2) == 1

    def _read(self) -> None:
        self._read_count += 1
        self._reads.on_request(self.server, self._read_count)
        self.server.read_index(self._read_count)

    def _compact(self) -> None:
        state, disk = self.server.state, self.server.disk
        snapshot = disk.durable.snapshot
        is_newer = snapshot is None or snapshot.last_included_index < state.index
        # Not with unsynced writes, which could include an installed snapshot.
        if is_newer and state.configuration and not disk.queue:
            self.server.compact(tail=self.choices.below(4))

    def _crash(self) -> None:
        self.server.crash(keep=self.choices.below(4))
        self.server.observers = self._checkers()
        self.server.start()


def observable_state(raft: Raft) -> tuple[object, ...]:
    """Return all state that a message could change."""
    slots = [name for name in Progress.__slots__ if name != "_options"]
    elections, log, ready = raft._elections, raft.log, raft._ready
    return (
        (raft.term, raft.voted_for, raft.role, raft.leader_id, raft.is_marked_removed),
        (log.last_index, log.last_term, log.commit_index, log.applying_index, log._next_unwritten),
        (raft.configuration_index, raft.configuration, len(ready.reads)),
        (elections._withholding_ticks, elections._elapsed_ticks, elections._timeout_ticks),
        (
            len(ready.messages),
            len(ready.messages_after_persist),
            len(raft._to_self),
            ready.snapshot,
        ),
        [(i, [str(getattr(p, name)) for name in slots]) for i, p in raft.progress.items()],
    )


def _disk(*, eager: bool, is_new: bool) -> Disk:
    disk = Disk(eager=eager)
    if not is_new:
        for image in (disk.durable, disk.written):
            image.append(log_of(TERMS, configuration(["n1", "n2", "n3"])))
            image.hard_state = HardState(TERMS[-1], None)
    return disk


def _expect_snapshot(server: Server, message: Message) -> None:
    """Provide a snapshot's state before the core gets its message, as the node does."""
    if isinstance(message, InstallSnapshot):
        snapshot = message.snapshot
        index = snapshot.last_included_index
        if index > server.raft.commit_index:
            server.states[index] = AppliedState(
                index,
                snapshot.last_included_term,
                0,
                snapshot.configuration,
                snapshot.configuration_index,
            )
