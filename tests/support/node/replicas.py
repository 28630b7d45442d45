"""Three replicas in one thread, without greenlets. The test drives every step."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.fsm import (
    BatchOutcome,
    KeepAlive,
    OpenSession,
    SessionResult,
    SetAccess,
    StateMachine,
    Status,
    encode_command,
    encode_delete,
    encode_put,
)
from anchor.raft import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Member,
    Message,
    NoSpace,
    Options,
    Raft,
    Ready,
    RejectedError,
    SnapshotMetadata,
)
from anchor.replica.auth_revision import StaleAuthRevisionError, oldest_auth_revision
from anchor.replica.errors import DiskFull, NodeError, PermissionsChanged
from anchor.replica.replica import Replica
from anchor.replica.writes import PendingBatch
from tests.support.storage.memory_log import MemoryLog

IDS = ("n1", "n2", "n3")
TICK_MS = 20
WALL_CLOCK_SECONDS = 1_800_000_000.0
ELECTION_TICKS = Options().election_timeout_ticks


class Client:
    """A waiter that records its outcomes."""

    def __init__(self, deadline: float = 10.0) -> None:
        self.deadline = deadline
        self.outcomes: list[object] = []

    def resolve(self, outcome: object) -> None:
        self.outcomes.append(outcome)

    @property
    def error(self) -> NodeError:
        """The only outcome, which must be an error."""
        (outcome,) = self.outcomes
        assert isinstance(outcome, NodeError)
        return outcome


class DictStore:
    """A state store backed by a dict."""

    def __init__(self) -> None:
        self.records: dict[bytes, bytes] = {}

    def get(self, key: bytes) -> bytes | None:
        return self.records.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        return [self.get(key) for key in keys]

    peek, peek_many = get, get_many

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        for key, record in changes.items():
            if record is None:
                self.records.pop(key, None)
            else:
                self.records[key] = record

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        records = sorted(self.records.items())
        return ((k, v) for k, v in records if k.startswith(prefix) and k >= start)

    def scan(self, start: bytes, **_options: bool) -> Iterator[tuple[bytes, bytes]]:
        return self.iterate(b"", start)


class Load:
    """The load on a member's storage, as a test sets it."""

    def __init__(self) -> None:
        self.level = 0.0
        self.sizes: dict[bytes, int] = {}

    def backlog(self) -> float:
        return self.level

    def replaced_bytes(self, key: bytes) -> int:
        return self.sizes.get(key, 0)


class FakeHost:
    """A replica's host, on a network that the test can partition."""

    def __init__(self, world: World, member_id: str) -> None:
        self._world = world
        self._id = member_id
        self.role_changes = 0

    def catch_up_with_time(self) -> None:
        """Do nothing, because only ``World.tick`` advances time."""

    def written(self, _entries: Sequence[Entry]) -> None:
        """Start a sync at once for ``prompt_disks``, which the test then ends."""
        if self._id in self._world.prompt_disks:
            self._world.replicas[self._id].begin_sync()

    def send(self, messages: Sequence[Message]) -> None:
        self._world.wire.extend(messages)

    def forward_writes(self, leader_id: str, batches: Sequence[PendingBatch]) -> None:
        self._world.forwarded.append((self._id, leader_id, list(batches)))

    def forward_read(self, leader_id: str, number: int, *, lease: bool) -> None:
        term = self._world.replicas[self._id].raft.term
        self._world.read_requests.append((self._id, leader_id, number, lease, term))

    def configuration_changed(self, configuration: Configuration) -> None:
        """Do nothing."""

    def role_changed(self) -> None:
        self.role_changes += 1

    def install(self, ready: Ready) -> None:
        """Fail; tests that compact the log replace this method."""
        raise AssertionError(ready)


class World:
    """Three replicas and the network between them."""

    def __init__(self, protocol_version: int = NEWEST_PROTOCOL) -> None:
        configuration = Configuration(
            members={i: Member(i, f"{i}:1") for i in IDS},
            voters=frozenset(IDS),
            protocol_version=protocol_version,
        )
        first = Entry(1, 1, EntryKind.CONFIGURATION, configuration.encode())
        self.wire: deque[Message] = deque()
        self.forwarded: deque[tuple[str, str, list[PendingBatch]]] = deque()
        self.read_requests: deque[tuple[str, str, int, bool, int]] = deque()
        self.cut: set[str] = set()
        self.slow_disks: set[str] = set()
        self.prompt_disks: set[str] = set()
        self.stores = {i: DictStore() for i in IDS}
        self.logs = {i: MemoryLog() for i in IDS}
        self.loads = {i: Load() for i in IDS}
        self.hosts = {i: FakeHost(self, i) for i in IDS}
        self.replicas: dict[str, Replica] = {}
        for number, member_id in enumerate(IDS):
            log = self.logs[member_id]
            log.append([first], HardState(1))
            log.sync()
            options = Options(max_log_cache_bytes=0)
            raft = Raft(member_id, log, options, random.Random(number))
            self.replicas[member_id] = Replica(
                raft,
                log,
                StateMachine(self.stores[member_id]),
                self.hosts[member_id],
                origin=number + 1,
                tick_ms=TICK_MS,
                wall_clock=lambda: WALL_CLOCK_SECONDS,
                load=self.loads[member_id],
            )

    def run(self) -> None:
        """Run until nothing more can happen, without advancing time."""
        busy = True
        while busy:
            for replica in self.replicas.values():
                while replica.work():
                    pass
            busy = self._sync() | self._deliver() | self._forward() | self._serve_reads()

    def tick(self, ticks: int = 1) -> None:
        """Advance time for all members that are not cut off."""
        for _ in range(ticks):
            for member_id, replica in self.replicas.items():
                if member_id not in self.cut:
                    replica.tick(1)
            self.run()

    def compact(self, member_id: str) -> None:
        """Drop all applied entries from a member's log."""
        replica, log = self.replicas[member_id], self.logs[member_id]
        machine, raft = replica.machine, replica.raft
        log.record_snapshot(
            SnapshotMetadata(
                machine.applied_index,
                machine.applied_term,
                raft.committed_configuration,
                machine.configuration_index,
            )
        )
        log.drop_prefix(machine.applied_index)

    def elect(self, member_id: str) -> Replica:
        """Make this member the leader."""
        self.tick(2 * Options().election_timeout_ticks)  # some member becomes the leader
        leader = self.leader()
        if leader.raft.id != member_id:
            leader.raft.transfer_leadership(member_id)
            self.run()
        assert self.leader().raft.id == member_id
        return self.replicas[member_id]

    def leader(self) -> Replica:
        """Return the leader with the highest term among the members that are not cut off."""
        leading = [
            replica
            for member_id, replica in self.replicas.items()
            if member_id not in self.cut and replica.raft.leader_id == member_id
        ]
        return max(leading, key=lambda replica: replica.raft.term)

    def _sync(self) -> bool:
        synced = False
        for member_id, replica in self.replicas.items():
            if member_id not in self.slow_disks and replica.begin_sync():
                replica.end_sync()
                synced = True
        return synced

    def _deliver(self) -> bool:
        delivered = bool(self.wire)
        while self.wire:
            message = self.wire.popleft()
            recipient = self.replicas.get(message.recipient)
            if recipient is not None and not self.cut & {message.sender, message.recipient}:
                recipient.receive(message)
        return delivered

    def _forward(self) -> bool:
        moved = bool(self.forwarded)
        while self.forwarded:
            sender, leader_id, batches = self.forwarded.popleft()
            if self.cut & {sender, leader_id}:
                continue
            try:
                leader = self.replicas[leader_id]
                leader.propose_for(
                    sender, [b.payload for b in batches], oldest_auth_revision(batches)
                )
            except RejectedError as error:
                is_full = isinstance(error, NoSpace) and not error.is_local
                rejection: NodeError | None = DiskFull(str(error)) if is_full else None
                if isinstance(error, StaleAuthRevisionError):
                    rejection = PermissionsChanged(str(error))
                self.replicas[sender].writes_rejected(batches, rejection)
        return moved

    def _serve_reads(self) -> bool:
        moved = bool(self.read_requests)
        while self.read_requests:
            sender, leader_id, number, lease, term = self.read_requests.popleft()
            if self.cut & {sender, leader_id}:
                continue
            requester = self.replicas[sender]

            def respond(
                index: int | None, requester: Replica = requester, number: int = number
            ) -> None:
                if index is None:
                    requester.read_aborted(number)
                else:
                    requester.read_confirmed(number, index)

            self.replicas[leader_id].read_index_for(sender, respond, lease=lease, term=term)
        return moved


def delete(replica: Replica, key: bytes) -> Client:
    """Submit a deletion to this replica."""
    client = Client(deadline=1e9)
    replica.write(encode_delete(key), key, client)
    return client


def put(replica: Replica, key: bytes, value: bytes = b"v") -> Client:
    """Submit a put to this replica."""
    client = Client(deadline=1e9)
    replica.write(encode_put(key, value), key, client)
    return client


def submit(world: World, via: str, command: OpenSession | KeepAlive) -> SessionResult:
    """Submit a session command and return its result."""
    client = Client(1e9)
    world.replicas[via].write(encode_command(command), None, client)
    world.run()
    (result,) = client.outcomes
    assert isinstance(result, SessionResult)
    return result


def raise_to_base(leader: Replica) -> None:
    """Propose the base protocol, as the first leader does after an upgrade with a full stop."""
    raft = leader.raft
    raft.propose_configuration(replace(raft.configuration, protocol_version=BASE_PROTOCOL))


def converged(world: World) -> bool:
    """Return whether all state machines converge to the same state."""
    world.tick(10)
    machines = [replica.machine for replica in world.replicas.values()]
    return len({(machine.applied_index, machine.digest) for machine in machines}) == 1


def elected(via: str = "n1") -> tuple[World, Replica]:
    """Return a cluster and its leader."""
    world = World()
    return world, world.elect(via)


def done(batch: PendingBatch) -> BatchOutcome:
    """Return the outcome of an applied batch."""
    return BatchOutcome(
        7, batch.number, [(0, 1, 1, 1, 0, b"")] * len(batch.commands), replayed=False
    )


def change_permissions(replica: Replica, version: int) -> Client:
    """Submit a permission change through this member."""
    client = Client(deadline=1e9)
    change = SetAccess(version, ((b"user/u", b"%d" % version),))
    replica.write(encode_command(change), None, client)
    return client


def world_with_permissions() -> World:
    """Return a cluster whose members have access records."""
    world = World()
    world.elect("n1")
    put(world.replicas["n1"], b"first")  # this enables revisions
    world.run()
    client = change_permissions(world.replicas["n1"], 0)
    world.run()
    world.tick(10)
    assert getattr(client.outcomes[0], "status", None) is Status.DONE
    assert {replica.machine.access_version for replica in world.replicas.values()} == {1}
    return world
