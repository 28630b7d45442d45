"""One simulated node: the product's own parts, and a simulated machine under them.

The core, the state machine, the replica that carries out what the core decides, and the forwarding
are the real ones. Simulated is what :mod:`anchor.node.node` does with greenlets: waking up as time
passes, syncing the log beside everything else, sending, and taking snapshots.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, cast

from anchor.fsm import StateMachine
from anchor.fsm.mvcc.recent_changes import RecentChanges
from anchor.node.batching.wan_pipelining import Distance, Spaced
from anchor.node.bootstrap.single_node import LISTEN_SECONDS, Step
from anchor.node.consistency import Consistency
from anchor.node.membership.promotion import promote
from anchor.node.monitoring.apply_stall import ApplyStall
from anchor.node.requests.forwarding import Forwarding
from anchor.node.snapshots.compaction import Thresholds, place_among
from anchor.node.startup import LEASE_SHARE
from anchor.node.watch.fan_out import Watches
from anchor.node.watch.leader_loss import OutOfTouch
from anchor.raft import (
    Configuration,
    InstallSnapshot,
    Options,
    Raft,
    Role,
    SnapshotMetadata,
)
from anchor.replica.batch_policy import AtOnce
from anchor.replica.errors import NodeError, Removed
from anchor.replica.replica import FORGET_NOTHING, Replica
from anchor.settings import HISTORY_PROTOCOL
from tests.raft.invariants import require
from tests.simulation.agenda import Passing
from tests.simulation.identity import CLUSTER_ID, Identity
from tests.simulation.machine import Machine
from tests.simulation.recalling import Recalling
from tests.simulation.state import Disk

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.fsm import AppliedEntry, BatchOutcome, KeyValue, StateStore
    from anchor.raft import Entry, Message, Ready
    from anchor.replica.writes import Batch, Pending
    from anchor.transport import ForwardRequest, ForwardResponse, Transport
    from tests.simulation.cluster import Cluster
    from tests.simulation.network import Stream

TICK_MS = 50.0
STARTED_AT_SECONDS = 1_800_000_000.0  # the wall clock, with which the world begins
SWEEP_TICKS = 2
ASK_TICKS = 10
TRANSFER_MS = 60.0
MOST_RECENT = 20  # changes
A_LOOK_MS = 0.3  # at a clock, in the midst of something
SURVEYED_MS = 500.0  # after a start it knows how far the others are


def options(election_ticks: int) -> Options:
    """Heartbeats every 100 ms; small windows and caches, so that they matter."""
    return Options(
        election_timeout_ticks=election_ticks,
        heartbeat_ticks=2,
        lease_ticks=int(election_ticks * LEASE_SHARE),
        max_append_bytes=400,
        max_inflight_appends=8,
        max_inflight_bytes=4000,
        max_uncommitted_bytes=20_000,
        max_committed_bytes=1000,
        max_log_cache_bytes=1000,
    )


class WatchedCore(Raft):
    """The core, and somebody who looks at all it hands out."""

    watch: Callable[[Ready], None]

    def ready(self) -> Ready:
        """Show it before anything is done about it."""
        found = super().ready()
        self.watch(found)
        return found


class WatchedMachine(StateMachine):
    """The state machine, and somebody who looks at all it does. It has little in memory."""

    watch: Callable[[Sequence[AppliedEntry], Sequence[BatchOutcome | None]], None]

    def load(self, store: StateStore) -> None:
        """What is not in memory any more is looked for in the store."""
        super().load(store)
        self.recent = RecentChanges(self.revision, MOST_RECENT)

    def apply(self, entries: Sequence[AppliedEntry]) -> list[BatchOutcome | None]:
        """Show what was done before anybody is told."""
        outcomes = super().apply(entries)
        self.watch(entries, outcomes)
        return outcomes


class Node(Machine):
    """One member's process, started and ended many times."""

    disk: Disk
    raft: WatchedCore  # these are of its present life
    replica: Replica
    forwarding: Forwarding
    recalling: Recalling
    watches: Watches

    def __init__(
        self, node_id: str, cluster: Cluster, chance: random.Random, for_leases: random.Random
    ) -> None:
        super().__init__(node_id, cluster.agenda, cluster.trace)
        self.disk = Disk()
        self.identity = Identity(node_id)
        self.sync_ms = Passing(2.0)
        self.snapshot_entries = 1000
        self.history = FORGET_NOTHING
        self._cluster = cluster
        self._chance = chance
        self.random_bytes = for_leases.randbytes
        self._knows_others = True
        self._received: dict[int, dict[bytes, bytes]] = {}  # files of snapshots
        self._clients: dict[Pending, None] = {}
        self._looks = 0

    # ----------------------------------------------------------------- life and death

    def start(self) -> None:
        """Start the process, or start it again, from what is on its disk."""
        if self.up:
            return
        self.turn_on()
        self._ticks_done = self._sweep_at = self._ask_at = 0
        self.has_news = True
        self._committed, self._role = 0, (Role.FOLLOWER, 0)  # as the trace has them
        machine = WatchedMachine(self.disk.state, entries_a_write=1 + self.lives % 6)
        machine.watch = self._see_applied
        self.watches = Watches(machine, self._look_at_clock)
        self._is_telling = False
        first, last = self.disk.first_index(), self.disk.last_index()
        meet = first - 1 <= machine.applied_index <= last  # else the product does not start
        require(meet, "state and log do not meet", self.id, first, machine.applied_index, last)
        self.raft = WatchedCore(
            self.id,
            self.disk,
            self._cluster.options,
            random.Random(self._chance.getrandbits(64)),
            applied_index=machine.applied_index,
            incarnation=self.identity.incarnation,
        )
        self.raft.watch = self._see_ready
        self.raft.set_sparing(self._cluster.is_on_one_machine)
        election_timeout_ms = self._cluster.options.election_timeout_ticks * TICK_MS
        self._out_of_touch = OutOfTouch(
            self.watches, self.raft, election_timeout_ms / 1000, lambda: self.clock_ms() / 1000
        )
        origin = 1 + self._chance.getrandbits(63)
        writes, reads, lease_reads = (
            Spaced(AtOnce(), self._ask_again, lambda: self.clock_ms() / 1000) for _ in range(3)
        )
        self.replica = Replica(
            self.raft,
            self.disk,
            machine,
            self,
            origin=origin,
            tick_ms=TICK_MS,
            wall_clock=lambda: STARTED_AT_SECONDS + self._agenda.now_ms / 1000,
            paces=(writes, reads, lease_reads),
            history=self.history,
        )
        transport = cast("Transport", self)
        self._distance = Distance(self.replica, transport, (writes, reads, lease_reads))
        self.forwarding = Forwarding(self.replica, transport)
        self._apply_stall = ApplyStall(
            self.replica,
            election_timeout_ms / 1000,
            lambda reason: self._trace.count("stalled" if reason else "stall ended"),
            lambda: self.clock_ms() / 1000,
        )
        self.recalling = Recalling(self, self._cluster.nodes)
        if not self.recalling.ask_first():
            return
        self._plan_tick(self.lives)
        configuration = self.raft.configuration
        if configuration.voters == {self.id} and not configuration.voters_outgoing:
            self.raft.campaign()
        self.work()

    def crash(self, keep: int = 0) -> None:
        """Lose power; of the writes that were not durable, the oldest ``keep`` survive."""
        if not self.up:
            return
        self.turn_off()
        self.disk.crash(keep)
        self._cluster.process_ended(self)
        clients, self._clients = self._clients, {}
        for client in clients:
            client.resolve(None)

    def lose_disk(self, *, knows_others: bool = True) -> None:
        """Go on without anything that was on it; only while the process is down.

        Who is told of no others (no ``--peers``) may found a cluster of its own.
        """
        assert not self.up
        self.disk = Disk()
        self.identity.renew(CLUSTER_ID if knows_others else "")
        self._knows_others = knows_others
        self._cluster.forget(self)

    def put_back(self, copy: Disk) -> None:
        """Let an older copy of its disk take its place; only while the process is down."""
        assert not self.up
        self.disk = copy
        self._cluster.forget(self)

    def disown_disk(self) -> None:
        """Stop: its disk has forgotten something, and is nobody's from now on."""
        self._trace.count("old copy noticed")
        self.crash()
        self.disk.is_copy = False
        self.identity.renew()
        self._cluster.forget(self)

    def is_linked_to(self, other: Node) -> bool:
        """Whether it could ask the other one something, and hear the answer."""
        is_cut = self._cluster.network.is_cut
        return not is_cut(self.id, other.id) and not is_cut(other.id, self.id)

    def _found_if_alone(self) -> None:
        has_listened = self.clock_ms() >= LISTEN_SECONDS * 1000
        step = self.identity.next_step(has_listened=has_listened)
        self._knows_others = step is not Step.LISTEN
        if step is Step.FOUND:
            itself = self.identity.member()
            self.raft.found(Configuration({self.id: itself}, frozenset({self.id})))
            self.raft.campaign()

    @property
    def is_leader(self) -> bool:
        """Whether it is up and leads, as far as it knows."""
        return self.up and self.raft.role is Role.LEADER

    def work(self) -> None:
        """Let the replica do all it can, and let the invariants be checked if that was anything."""
        while self.replica.work():
            pass
        if self.replica.machine.revision != self.watches.revision and not self._is_telling:
            self._is_telling = True
            self.after(0.0, self._tell)
        # What is committed may be known before it is handed out, which waits for the own disk.
        if self.raft.log.commit_index != self._committed:
            self._committed, self.has_news = self.raft.log.commit_index, True
            self._trace.committed(self.id, self._committed)
        if self.has_news:
            self.has_news = False
            self._cluster.changed(self)
            role = (self.raft.role, self.raft.term)
            if role != self._role:
                self._role = role
                self._trace.became(self.id, *role)

    def receive(self, number: int, message: Message) -> None:
        """A member's message arrived."""
        self.do(self._hear, number, message)

    def _hear(self, number: int, message: Message) -> None:
        self._trace.received(number, message)
        self.catch_up_with_time()
        self.replica.receive(message)

    def receive_snapshot(
        self, number: int, message: InstallSnapshot, records: dict[bytes, bytes]
    ) -> None:
        """Its files are here, too."""
        self._received = {message.snapshot.last_included_index: records}
        self.receive(number, message)

    # ----------------------------------------------------------------- time

    def _plan_tick(self, life: int) -> None:
        self._agenda.after(TICK_MS / self.rate.now, self._tick, life)

    def _tick(self, life: int) -> None:
        if not self.up or self.lives != life:
            return
        self._plan_tick(life)
        if not self._paused:
            self.catch_up_with_time()
            if not self._knows_others:
                self._found_if_alone()
            if self._ticks_done >= self._sweep_at:
                self._sweep_at = self._ticks_done + SWEEP_TICKS
                self._sweep()
            self.work()

    def catch_up_with_time(self) -> None:
        """Tell the core how late it is."""
        due = int(self.clock_ms() / TICK_MS)
        if due > self._ticks_done:
            elapsed, self._ticks_done = due - self._ticks_done, due
            self.replica.tick(elapsed)

    def has_lease(self) -> bool:
        """Whether it would answer by its lease if it were asked now; who is paused answers none."""
        if self._paused:
            return False
        self.catch_up_with_time()
        return self.raft.lease_valid()

    def _sweep(self) -> None:
        self.replica.sweep(self._clock_ms / 1000)
        self.watches.sweep()
        self.raft.set_eager(self.watches.is_any_here)
        self._apply_stall.update(self.raft.commit_index)
        self._out_of_touch.look(self._apply_stall.reason)
        self._distance.look()
        if len(self.replica.writes._batches_in_round) > 1:
            self._trace.count("rounds overlap")
        if self._ticks_done >= self._ask_at:
            self._ask_at = self._ticks_done + ASK_TICKS
            self.recalling.ask_again()
        if self.raft.role is Role.LEADER and promote(self.raft):
            self._trace.count("promoted")
        if not self.raft.is_removed:
            self._compact_if_due()

    def _ask_again(self) -> None:
        self.after(1.0, lambda: None)

    # ----------------------------------------------------------------- watches

    def _look_at_clock(self) -> float:
        """Give the time in seconds; whoever looks again and again in one turn sees it pass."""
        self._looks += 1
        return (self.clock_ms() + self._looks * A_LOOK_MS) / 1000

    def _tell(self) -> None:
        self._is_telling = False
        self.watches.tell()

    def _see_applied(
        self, entries: Sequence[AppliedEntry], outcomes: Sequence[BatchOutcome | None]
    ) -> None:
        if not self.identity.is_astray:
            self._cluster.chronicle.applied(entries, outcomes)

    # ----------------------------------------------------------------- snapshots

    def _compact_if_due(self) -> None:
        newest = self.disk.snapshot()
        thresholds = Thresholds(self.snapshot_entries, 1 << 30)
        place = place_among(self.id, self.raft.configuration)
        index = newest.last_included_index if newest else 0
        if thresholds.are_passed(place, index, self.replica.machine.applied_index, 0):
            self.compact(thresholds.tail_entries)

    def compact(self, tail: int = 0) -> None:
        """Take a snapshot of the state, and drop the log before it."""
        machine, newest = self.replica.machine, self.disk.snapshot()
        index = newest.last_included_index if newest else 0
        if self.disk.is_switching:
            return
        if machine.applied_index > index and machine.configuration is not None:
            # As applied: what is committed may be newer already.
            metadata = SnapshotMetadata(
                machine.applied_index,
                machine.applied_term,
                Configuration.decode(machine.configuration),
                machine.configuration_index,
            )
            machine.write_out()
            self.disk.take_snapshot(metadata, tail)
            self._trace.count("snapshot taken")

    def _send_snapshot(self, message: InstallSnapshot) -> None:
        """Send the files; whoever sends them hears what became of it."""
        records = self.disk.snapshots.get(message.snapshot.last_included_index)
        recipient = self._cluster.nodes[message.recipient]
        number = self._trace.sent(message)
        life, envelope = self.lives, self.identity.envelope(message)

        def arrive() -> None:
            arrived = (
                records is not None
                and recipient.up
                and not recipient.is_paused
                and not self._cluster.network.is_cut(self.id, recipient.id)
                and recipient.identity.admits(message, envelope)
            )
            if arrived and records is not None:
                self._trace.count("snapshot sent")
                recipient.receive_snapshot(number, message, records)
            else:
                self._trace.lost(number, message)
            if self.up and self.lives == life:
                self.do(lambda: self.raft.snapshot_sent(recipient.id, success=arrived))

        self._agenda.after(TRANSFER_MS * (0.5 + self._chance.random()), arrive)

    # ----------------------------------------------------------------- clients

    def write(self, command: bytes, key: bytes | None, waiter: Pending) -> None:
        """What ``Node.write`` does, without a greenlet that waits."""
        self._gather(waiter, lambda: self.replica.write(command, key, waiter))

    def transact(self, command: bytes, keys: frozenset[bytes] | None, waiter: Pending) -> None:
        """What ``Node.transact`` does, once all members know what a transaction is."""

        def add() -> None:
            if not self.raft.cluster_speaks(HISTORY_PROTOCOL):
                raise NodeError("a member is of a version that does not know this yet")
            self.replica.writes.add_transaction(command, keys, waiter)

        self._gather(waiter, add)

    def _gather(self, waiter: Pending, add: Callable[[], None]) -> None:
        def gather() -> None:
            if self._serves(waiter):
                self._clients[waiter] = None
                try:
                    add()
                except NodeError as error:
                    waiter.resolve(error)

        self.do(gather)

    def read(self, consistency: Consistency, waiter: Pending) -> None:
        """What ``Node.read`` does until it looks the key up."""

        def read() -> None:
            if not self._serves(waiter):
                return
            self._clients[waiter] = None
            lease = consistency is Consistency.LEASE
            if lease and self.raft.role is Role.LEADER:
                self.catch_up_with_time()
            if consistency is Consistency.STALE or (lease and self.replica.lease_covers_now()):
                self._trace.count("read at once")
                waiter.resolve(None)
            else:
                self.replica.read(waiter, lease=lease)

        self.do(read)

    def _serves(self, waiter: Pending) -> bool:
        if self.raft.is_removed:
            waiter.resolve(Removed("this node was removed from its cluster"))
            return False
        return True

    def look_up(self, key: str, committed_index: int) -> KeyValue | None:
        """Read a key for a client that has asked when this much was committed anywhere.

        §8: the state has to have all of that, whether or not the key was written meanwhile.
        """
        machine = self.replica.machine
        is_fresh = machine.applied_index >= committed_index
        require(is_fresh, "a stale read", self.id, machine.applied_index, committed_index)
        return machine.get(key.encode())

    def served(self, waiter: Pending) -> None:
        """This client has its answer."""
        self._clients.pop(waiter, None)

    # ----------------------------------------------------------------- replica.Outside

    def written(self, _entries: Sequence[Entry] = ()) -> None:
        """Begin to sync the log, unless that is under way."""
        self.has_news = True
        if self.replica.begin_sync():
            delay_ms = self.sync_ms.now * (0.5 + self._chance.random())
            covered = len(self.disk.queue)
            self._agenda.after(delay_ms, self._synced, self.lives, covered)

    def _synced(self, life: int, covered: int) -> None:
        """The disk does not care whether the process is paused."""
        if self.up and self.lives == life:
            self.disk.sync(covered)
            self.do(self._end_sync)

    def _end_sync(self) -> None:
        self.has_news = True
        self.replica.end_sync()
        self.written()

    def send(self, messages: Sequence[Message]) -> None:
        """To members."""
        self._cluster.before_send(self, messages)
        for message in messages:
            if isinstance(message, InstallSnapshot):
                self._send_snapshot(message)
            else:
                self._cluster.network.send(message)

    def forward_writes(self, leader_id: str, batches: Sequence[Batch]) -> None:
        """To the leader."""
        self.forwarding.writes(leader_id, batches)

    def forward_read(self, leader_id: str, number: int, *, lease: bool) -> None:
        """To the leader."""
        self.forwarding.read(leader_id, number, lease=lease)

    def configuration_changed(self, configuration: Configuration) -> None:
        """Know who may speak."""
        self.identity.learn(configuration)
        if configuration.is_joint:
            self._trace.count("joint configuration")

    def role_changed(self) -> None:
        """The trace looks by itself."""

    def install(self, ready: Ready) -> None:
        """Take a leader's snapshot in."""
        assert ready.snapshot is not None
        records = self._received[ready.snapshot.snapshot.last_included_index]
        self.replica.machine.load(self.disk.install(ready, records))
        self._trace.count("snapshot installed")

    def _see_ready(self, ready: Ready) -> None:
        self.has_news = True
        self._cluster.ready(self, ready)
        if ready.entries and ready.entries[0].index <= self.disk.last_index():
            self._see_overwritten(ready.entries[0].index)

    def _see_overwritten(self, first_index: int) -> None:
        """Another leader overrules the end of this log."""
        self._trace.count("log overwritten")
        configurations = self.disk.written.configurations
        if configurations and configurations[-1].index >= first_index:
            self._trace.count("configuration undone")

    # ----------------------------------------------------------------- forwarding's transport

    def asked(self, request: ForwardRequest, reply: Callable[[ForwardResponse], None]) -> None:
        """Another node takes this one for the leader."""
        if request.lease:
            self.catch_up_with_time()
        self.forwarding.asked(request, reply)

    def forward(self, leader_id: str) -> Stream:
        """Open a stream to the leader."""
        return self._cluster.network.open_stream(self, leader_id)

    def distance_seconds(self, _member_id: str) -> float:
        """Say how far this member is, once that is known."""
        distance_ms = self._cluster.network.distance_ms
        return 2 * distance_ms / 1000 if distance_ms and self.clock_ms() >= SURVEYED_MS else 0.0

    def refuse(self, member_id: str, why: str) -> None:
        """Nobody forwards what cannot be applied."""
        raise AssertionError(f"{member_id} forwarded what {self.id} refuses: {why}")

    # ----------------------------------------------------------------- views

    def known_configurations(self) -> tuple[Configuration, Configuration]:
        """Those that it might go by: the one in force, and the one that it falls back to."""
        return self.raft.configuration, self.raft.committed_configuration

    @property
    def committed_index(self) -> int:
        """How much is committed anywhere in this world, whether this node knows or not."""
        return self._cluster.committed.last_index

    def status(self) -> str:
        """Say in a line how it is."""
        if not self.up:
            return f"{self.id}: down"
        raft = self.raft
        return (
            f"{self.id}: {'paused ' if self._paused else ''}{raft.role.value} in term {raft.term} "
            f"of {raft.leader_id}, log {self.disk.first_index()}-{raft.last_log_index}, "
            f"committed {raft.commit_index}, applied {self.replica.machine.applied_index}"
        )
