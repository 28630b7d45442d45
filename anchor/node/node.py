"""A node: the greenlets that turn a replica's decisions into acts.

Who does what
=============

=============  ==================================================================================
owner          has the replica work whenever there is something to do
persist        waits for each sync of the log, and has what depends on it sent
ticker         turns the clock into ticks; ends requests whose time is up
scrub          reads everything on the disk, slowly, to find damage before it is needed
snapshots      takes a snapshot when one is due, and drops the log before it
steward        as leader: promotes learners that have caught up, compares digests
dead           as leader: removes members that nobody has heard of for long, if it shall
membership     until this node is in a cluster: asks its peers to be let in, or founds one; later,
               while no leader is heard: finds out whether this node was removed meanwhile
moving         tells the others where this node is, if the configuration does not say so
old copy       asks the others whether this disk has forgotten what it promised
archivist      has a backup made when one is due, and it is this node's turn
=============  ==================================================================================

Everything runs on the hub's one thread, and calls into the replica are short: nothing takes a lock.
A message and a finished sync let the replica work at once; ``_work`` is never entered twice, and
whoever comes while it runs has only added to what it does.

Whatever no retry can mend (a failed fsync, corruption, diverged state, a broken invariant) ends in
``fatal``: one line, and the node stops rather than serve what it cannot vouch for.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol

import gevent

from anchor.node.backups.scheduler import BackupScheduler
from anchor.node.batching.idle_flush import IdleFlushPolicy
from anchor.node.batching.policy import QUIET_SECONDS, GroupCommitPolicy
from anchor.node.batching.wan_pipelining import IntervalPolicy, WanPipelining, share_a_machine
from anchor.node.bootstrap.stale_directory import StaleDirectoryMonitor
from anchor.node.diskspace.manager import DiskSpaceManager
from anchor.node.diskspace.storage_load import DirectoryLoad
from anchor.node.log_sync import LogSyncer
from anchor.node.membership.membership import Membership
from anchor.node.membership.protocol_version import unsupported_protocol_message
from anchor.node.monitoring.apply_stall import ApplyStall
from anchor.node.monitoring.health import Check, run_checks
from anchor.node.monitoring.metrics import Family, figures_of
from anchor.node.monitoring.stats import NodeStats
from anchor.node.monitoring.status import build_status
from anchor.node.monitoring.timeout_advice import TimeoutAdvisor
from anchor.node.requests.batched import Together
from anchor.node.requests.blocking import Serving
from anchor.node.requests.forwarding import Forwarding
from anchor.node.snapshots.sending import SnapshotSender
from anchor.node.snapshots.snapshots import SnapshotManager
from anchor.node.sync import Signal, Timer, Waiter, answered, hurry_if_alone
from anchor.node.watch.fan_out import WatchHub
from anchor.node.watch.leader_loss import LeaderLossGuard
from anchor.raft import InstallSnapshot, InvalidMessage
from anchor.replica.batch_policy import ImmediatePolicy
from anchor.replica.errors import NodeError, Removed, Stopping, WrongCluster
from anchor.replica.leader_clock import SESSIONS_PROTOCOL
from anchor.replica.replica import Replica
from anchor.settings import DISK_FULL_EXIT_CODE, HISTORY_PROTOCOL
from anchor.storage import DiskFullError, StorageError
from anchor.system import aligned_timers, allocator
from anchor.system.yielding import yield_to_loop

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.fsm import Expiry
    from anchor.node.dependencies import NodeDependencies
    from anchor.raft import Configuration, Entry, Message, Ready
    from anchor.replica.writes import Batch

_log = logging.getLogger("anchor.node")

TICKS_PER_HEARTBEAT = 5
SWEEP_SECONDS = 0.2  # how often deadlines are looked at
SCRUB_SECONDS = 0.2  # how often a slice is read
SCRUB_PAUSE_SECONDS = 10.0  # when all of it was: little is read as fast as this


clock: Callable[[], float] = time.monotonic
"""Seconds of a clock that no one sets and that goes on while the machine sleeps.

Where the machine has no such clock, a sleeping machine is a paused process and no more.
"""
if hasattr(time, "CLOCK_BOOTTIME"):
    clock = partial(time.clock_gettime, time.CLOCK_BOOTTIME)


class Fatal(Protocol):
    """What is called when a node must stop by itself: with a line, and the process's status."""

    def __call__(self, message: str, status: int = 1) -> None:
        """Say the line, and end with the status."""


class Node:
    """One running member of a cluster."""

    greenlets_answered = 0  # so far

    def __init__(self, parts: NodeDependencies, fatal: Fatal) -> None:
        self._parts = parts
        self._fatal = fatal
        self._transport = parts.transport
        self._machine = parts.machine
        self.raft = parts.raft
        self._wake = Signal()
        alarm = Timer(QUIET_SECONDS, self._wake.set)
        paces = (
            IntervalPolicy(GroupCommitPolicy(alarm.set), alarm.set),
            IntervalPolicy(GroupCommitPolicy(alarm.set), alarm.set),
            IntervalPolicy(ImmediatePolicy(), alarm.set),
        )
        self.replica = Replica(
            parts.raft,
            parts.directory.log,
            parts.machine,
            self,
            origin=parts.origin,
            tick_ms=parts.tick_seconds * 1000,
            wall_clock=time.time,
            policies=(
                IdleFlushPolicy(paces[0], self._wake.set),
                IdleFlushPolicy(paces[1], self._wake.set),
                paces[2],
            ),
            history=parts.history,
            load=DirectoryLoad(parts.directory),
        )
        self._distance = WanPipelining(self.replica, parts.transport, paces)
        self.forwarding = Forwarding(
            self.replica, parts.transport, lambda: self.space.needs_cleanup
        )
        self.membership = Membership(self, parts)
        self._disk = LogSyncer(parts.directory.log.sync, parts.directory.log)
        self.snapshots = SnapshotManager(
            parts.directory, parts.raft, parts.thresholds, parts.events, die=self.die_of
        )
        self.snapshots.before_taking = parts.machine.flush
        self.watches = WatchHub(parts.machine)
        self.access_records = parts.machine
        self.when_rights_change: list[Callable[[], None]] = []  # all of these are called
        self._access_version = parts.machine.access_version
        self._out_of_touch = LeaderLossGuard(
            self.watches, parts.raft, parts.election_timeout_seconds
        )
        self.apply_stall = ApplyStall(
            self.replica, parts.election_timeout_seconds, self._stall_changed
        )
        self._shortage = DiskSpaceManager(
            parts,
            self.replica.writes,
            self.snapshots,
            self.membership.leader_transfer,
            partial(gevent.spawn, self._guard),
        )
        self.space = self._shortage.space
        parts.receptions.run_exclusive = self.snapshots.run_exclusive
        self._sender = SnapshotSender(
            parts.transport,
            self.snapshots,
            self,
            parts.snapshot_rate,
        )
        self._ticks_done = 0
        self._next_sweep = 0.0
        self._beat_seconds = parts.tick_seconds * parts.raft.options.heartbeat_ticks
        # So that each beat falls into the middle of a tick, and always so many after the last.
        self._started = clock() - aligned_timers.since(self._beat_seconds) - parts.tick_seconds / 2
        self._greenlets: list[gevent.Greenlet[..., None]] = []
        self.events = parts.events
        self.vitals = NodeStats(
            self.replica, parts.transport, parts.events, parts.election_timeout_seconds
        )
        # What clients ask, as an ``api.store.Store`` has it; each request saves a call this way.
        self._serving = serving = Serving(self, parts, self.vitals.requests)
        self.write, self.write_all, self.read = serving.write, serving.write_all, serving.read
        self.keys, self.entries, self.backup = serving.keys, serving.entries, serving.backup
        self.locks, self.between = serving.locks, serving.between
        self.keys_of_session = serving.keys_of_session
        self.transact, self.read_as_of = serving.transact, serving.read_as_of
        self.together = Together(self, parts, serving, self.vitals.requests)
        machine = parts.machine
        self.remembers, self.get_as_of = machine.can_read, machine.get_as_of
        self.deleted_before, self.get_first = machine.last_deletion, machine.get_first
        self.history_bytes, self.replaced_at = machine.history_bytes, machine.replaced_at
        self.session, self.sessions = machine.session, machine.sessions
        self.election_timeout_seconds = parts.election_timeout_seconds
        self.timeouts = TimeoutAdvisor(
            parts.raft,
            parts.transport,
            parts.events,
            round(parts.election_timeout_seconds * 1000),
        )
        self.archivist = BackupScheduler(self, parts)
        self._working = False
        self.serves_one = False  # client: nobody else was answered together with it
        self._stopping = self._dead = False

    # ----------------------------------------------------------------- life

    def start(self) -> None:
        """Begin to take part. The transport must have been started."""
        self._shortage.poll()
        configuration = self.raft.configuration
        self.configuration_changed(configuration)
        if configuration.voters == {self.raft.id} and not configuration.voters_outgoing:
            self.raft.campaign()  # nobody else could: no need to wait for silence
        membership = self.membership
        loops = [self._own, self._persist, self._tick, self._scrub, self.snapshots.run]
        old_copy = StaleDirectoryMonitor(self._parts, self.die, membership.single_node.check_peers)
        loops += [
            membership.run_maintenance,
            membership.dead_members.run,
            membership.join_and_monitor,
            membership.addresses.run,
            old_copy.run,
            self.archivist.run,
            allocator.trim_periodically,
        ]
        self._greenlets = [gevent.spawn(self._guard, loop) for loop in loops]
        self.vitals.stalls.start()
        self.events.emit("node", self._how_it_starts(), version=self._parts.version)
        self._wake.set()

    def _how_it_starts(self) -> str:
        runs, last_index = f"runs version {self._parts.version}", self.raft.last_log_index
        if not last_index:
            return f"{runs}, and has no log yet"
        return (
            f"{runs}, in term {self.raft.term}, with entries {self.first_log_index} to {last_index}"
        )

    def stop(self, grace_seconds: float = 3.0) -> None:
        """Hand over if leading, let what is under way finish, and end. Idempotent."""
        if self._stopping:
            return
        deadline = time.monotonic() + grace_seconds
        if not self._dead:
            self.membership.leader_transfer.transfer_to_best(grace_seconds / 2)
            while len(self.replica.writes) and time.monotonic() < deadline:
                gevent.sleep(0.01)
        self._stopping = True
        self.vitals.stalls.stop()
        self._fail_all("the node is stopping; nothing was done")
        gevent.killall(self._greenlets, timeout=1)
        self._sender.stop()
        self._transport.stop(0.3)
        self._serving.stop(timeout_seconds=0.5)
        with suppress(gevent.Timeout), gevent.Timeout(1):
            self._parts.receptions.discard()
        if self.snapshots.stop(timeout_seconds=2.0) and self._disk.stop(timeout_seconds=1.0):
            with suppress(StorageError):  # then the log replays it
                self._machine.flush()
            self._parts.directory.close()
        else:
            _log.warning("its disk does not answer; leaves without closing its files")

    def is_busy(self) -> bool:
        """Whether clients wait for writes."""
        return len(self.replica.writes) > 0

    def _fail_all(self, why: str) -> None:
        self.watches.cancel_all(Stopping(why))
        self.replica.writes.fail_all(Stopping, why)
        self.replica.reads.fail_all(Stopping, why)
        self.forwarding.renewals.abandon()
        self.space.release_waiters()  # who waited there finds out why

    def die(self, message: str, status: int = 1) -> None:
        """Stop taking part at once, because something is wrong that no retry can mend."""
        if self._dead or self._stopping:
            return
        self._dead = True
        self.snapshots.halt()
        self._fail_all(f"the node stopped: {message}")
        self._fatal(message, status)

    def die_of(self, error: Exception) -> None:
        """Stop because of this error.

        RocksDB goes on after a full disk only if it is opened anew: then let the process be.
        """
        status = DISK_FULL_EXIT_CODE if isinstance(error, DiskFullError) else 1
        self.die(f"{error}" or type(error).__name__, status)

    def _guard(self, loop: Callable[[], None]) -> None:
        try:
            loop()
        except Exception as error:  # noqa: BLE001 - whatever it is, the node must not limp on
            if not isinstance(error, NodeError):
                _log.debug("fatal", exc_info=True)
            self.die_of(error)

    # ----------------------------------------------------------------- the greenlets

    def _own(self) -> None:
        while not self._dead:
            self._wake.wait()
            while self._work():
                yield_to_loop()

    def _work(self) -> bool:
        """Let the replica do what it can in one turn, never from inside itself; True for more.

        Whoever was answered alone goes on at once, and the caller after it.
        """
        has_more = self._work_quietly()
        if answered:
            self.serves_one = len(answered) == 1
            self.greenlets_answered += len(answered)
            hurry_if_alone()
        return has_more

    def _work_quietly(self) -> bool:
        """Do the same, and leave it to the hub to let the others go on."""
        if self._working or self._dead:
            return False
        self._working = True
        try:
            return self.replica.work()
        finally:
            self._working = False
            if self._machine.access_version != self._access_version:
                self._access_version = self._machine.access_version
                for call in self.when_rights_change:
                    call()
            if self._machine.revision != self.watches.revision:
                self.watches.changed()

    def _persist(self) -> None:
        while not self._dead:
            seconds = self._disk.wait()
            number = self.replica.end_sync()  # first: others wait for what it promises
            self.written(())
            self.snapshots.on_synced(number)
            if self._work():
                self._wake.set()
            self.vitals.syncs.record(seconds)

    def _tick(self) -> None:
        while not self._dead:
            pause_seconds = min(aligned_timers.until(self._beat_seconds), self._patience_seconds())
            due = time.monotonic() + pause_seconds
            gevent.sleep(pause_seconds)
            late_seconds = max(0.0, time.monotonic() - due)
            self.vitals.timer_fired(late_seconds)
            self._distance.record_timer_lag(late_seconds)
            self.catch_up_with_time()
            if time.monotonic() >= self._next_sweep:
                self._next_sweep = time.monotonic() + SWEEP_SECONDS / 2
                self._sweep()
            # Not left to the owner: with a thousand clients it wakes too late for a heartbeat.
            if self._work():
                self._wake.set()

    def _patience_seconds(self) -> float:
        """How long this member waits for a leader before it campaigns, unless one speaks."""
        return max(1, self.raft.ticks_until_election) * self._parts.tick_seconds

    def catch_up_with_time(self) -> None:
        """Tell the core how late it is; after a pause, before anything that trusts the lease."""
        due = int((clock() - self._started) / self._parts.tick_seconds)
        if due > self._ticks_done:
            self.replica.tick(due - self._ticks_done)
            self._ticks_done = due

    def _sweep(self) -> None:
        if self.vitals.sweep():
            self.timeouts.poll(lacks_leader=self.vitals.elections.lacks_leader())
            self.replica.trusts_leases = self.timeouts.leases_are_safe
            self._distance.update()
        self._shortage.poll()
        self.replica.sweep(time.monotonic())
        self.watches.sweep()
        self.raft.set_eager(self.watches.has_subscribers)
        self.forwarding.renewals.sweep(time.monotonic())
        self.apply_stall.update(self.vitals.leader_commit_index)
        self._out_of_touch.poll(self.apply_stall.reason)

    def _stall_changed(self, reason: str) -> None:
        if reason:
            self.events.emit("node", reason, logging.WARNING)
        else:
            self.events.emit("node", "this node applies committed entries again")

    def _scrub(self) -> None:
        """Read everything on the disk, a slice at a time, to find damage before it is needed."""
        again_at = 0.0
        while True:
            gevent.sleep(aligned_timers.until(SCRUB_SECONDS))
            self._parts.receptions.discard_if_overtaken(self.raft.last_applied)
            if time.monotonic() >= again_at and self.snapshots.scrub():
                again_at = time.monotonic() + SCRUB_PAUSE_SECONDS

    # ----------------------------------------------------------------- what others ask

    @property
    def is_serving(self) -> bool:
        """Whether this node is of use to clients."""
        return not (self._stopping or self._dead or self.raft.is_removed)

    def check_serving(self) -> None:
        """Raise a NodeError if this node is no longer of use to clients."""
        if self._stopping or self._dead:
            raise Stopping("the node is stopping; nothing was done")
        if self.raft.is_removed:
            raise Removed("this node was removed from its cluster")

    def check_cluster(self) -> None:
        """Raise WrongCluster if clients should ask another one; stale reads are told all the same.

        They are honest in any case, and may save what was written here.
        """
        if reason := self.membership.single_node.reason:
            raise WrongCluster(reason)

    def await_applied(self, index: int, deadline: float) -> None:
        """Sleep until the state machine has applied this much; raises a NodeError."""
        waiter = Waiter(deadline)
        self.replica.await_applied(waiter, index)
        self._wake.set()
        waiter.wait()

    def wake(self) -> None:
        """Have the replica work soon."""
        self._wake.set()

    def attend(self) -> None:
        """Have the replica work for a client that has asked for something.

        At once for one that is alone, else soon: then for all who ask in this turn of the hub.
        """
        if not self.serves_one:
            self._wake.set()
            return
        try:
            if self._work_quietly():  # this greenlet may be thrown something while it sleeps
                self._wake.set()
        except Exception as error:  # noqa: BLE001 - as in ``receive``
            self.die_of(error)

    @property
    def applied_index(self) -> int:
        """How far the state machine has got."""
        return self._machine.applied_index

    @property
    def session_count(self) -> int:
        return self._machine.session_count

    @property
    def speaks_sessions(self) -> bool:
        """Whether all members know of sessions, idempotency keys and conditions."""
        return self.raft.cluster_supports(SESSIONS_PROTOCOL)

    @property
    def speaks_history(self) -> bool:
        """Whether all members know of revisions, transactions and the past."""
        return self.raft.cluster_supports(HISTORY_PROTOCOL)

    @property
    def revision(self) -> int:
        """That of the last change applied here; 0 while they are not counted."""
        return self._machine.revision

    @property
    def compacted(self) -> int:
        """The oldest revision that can be read."""
        return self._machine.compacted

    def seconds_left(self, ending: Expiry) -> float:
        """Say in about how many seconds a key that has this ends, if nobody does anything."""
        end_ms = self._machine.expires_at_ms(ending) or 0
        return max(0.0, end_ms - self.replica.clock.estimated_ms()) / 1000

    @property
    def cluster_id(self) -> str:
        """Empty until this node is in a cluster."""
        return self.membership.cluster_id

    @property
    def member_id(self) -> str:
        """What this node is called."""
        return self.raft.id

    @property
    def leader_id(self) -> str | None:
        """Who leads, as far as this node knows."""
        return self.raft.leader_id

    @property
    def term(self) -> int:
        return self.raft.term

    @property
    def first_log_index(self) -> int:
        """The first entry the log still holds."""
        return self._parts.directory.log.first_index()

    @property
    def digest(self) -> bytes:
        """The state machine's running digest, at ``applied_index``."""
        return self._machine.digest

    def status(self) -> dict[str, object]:
        """A JSON-ready object: see :mod:`anchor.node.monitoring.status`."""
        return build_status(self, self._transport, self._parts.version)

    def health(self) -> list[Check]:
        """Whether it is fit to serve, and why not: see :mod:`anchor.node.monitoring.health`."""
        return run_checks(self)

    def figures(self) -> list[Family]:
        """All that is measured here: see :mod:`anchor.node.monitoring.metrics`."""
        return figures_of(self, self._parts)

    @property
    def uptime_seconds(self) -> float:
        """How long this node has been running."""
        return clock() - self._started

    # ----------------------------------------------------------------- replica.Outside

    def written(self, entries: Sequence[Entry]) -> None:
        """Begin to make the log durable, unless that is under way already."""
        if self.replica.begin_sync():
            self._disk.begin()
        if entries:
            self._machine.commits.written(entries[0].index, entries[-1].index)

    def send(self, messages: Sequence[Message]) -> None:
        """Send the core's messages; a snapshot takes a way of its own."""
        if InstallSnapshot in map(type, messages):
            for message in messages:
                if isinstance(message, InstallSnapshot):
                    self._sender.send(message)
            messages = [m for m in messages if not isinstance(m, InstallSnapshot)]
        self._transport.send(messages)
        self.vitals.round_trips.sent(messages)

    def forward_writes(self, leader_id: str, batches: Sequence[Batch]) -> None:
        self.forwarding.forward_writes(leader_id, batches)

    def forward_read(self, leader_id: str, number: int, *, lease: bool) -> None:
        self.forwarding.forward_read(leader_id, number, lease=lease)

    def configuration_changed(self, configuration: Configuration) -> None:
        """Let the transport speak to whoever is a member now."""
        if (why := unsupported_protocol_message(configuration)) is not None:
            self.die(why)
        self.membership.configuration_changed(configuration)
        self.raft.set_sparing(share_a_machine(configuration))

    def role_changed(self) -> None:
        self.vitals.role_changed()

    def install(self, ready: Ready) -> None:
        """Put a leader's snapshot in the place of this node's state; its files are here already."""
        assert ready.snapshot is not None  # noqa: S101 - narrows the type
        request = ready.snapshot
        directory = self._parts.directory
        directory.switch(self._parts.receptions.take(request.snapshot), ready.hard_state)
        self._machine.load(directory.state)
        self.snapshots.on_installed(ready.number)
        self.vitals.installed_snapshots += 1
        index = request.snapshot.last_included_index
        self.events.emit(
            "snapshot",
            f"was behind the log of {request.sender}: has the state as of entry {index} now",
            last_included_index=index,
        )

    # ----------------------------------------------------------------- what listener.py brings

    def receive(self, message: Message) -> None:
        """Take in another member's message. Raises InvalidMessage for what none may say."""
        if self._dead or self.space.is_exhausted:
            return  # an answer may be a promise, and none could be kept
        self.vitals.round_trips.received(message)
        try:
            # First what passed until then: it must not count for what begins with this message.
            self.catch_up_with_time()
            self.replica.receive(message)
            # Not left to the owner: others would come first, and a quorum waits for this.
            if self._work():
                self._wake.set()
        except InvalidMessage:
            raise
        except Exception as error:  # noqa: BLE001 - a broken core must not go on
            self.die_of(error)

    def disconnected(self, member_id: str) -> None:
        """The stream to this member broke."""
        self.vitals.round_trips.disconnected(member_id)
        self.raft.disconnected(member_id)
        self._wake.set()
