"""Clusters whose members apply the same entries, and archive them to one location."""

import copy
import math
import shutil
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import patch

import pyrage

from anchor.backup.continuous.archiver import Archiver
from anchor.backup.continuous.timeline import Peers
from anchor.backup.file_format import encode_backup
from anchor.backup.file_writer import backup_header
from anchor.backup.locations import LocationError, Problem, age
from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.new_history import new_cluster_entries
from anchor.backup.replay.scratch import ScratchState
from anchor.backup.scheduled.failures import BackupFailures
from anchor.backup.scheduled.host import BackupOptions
from anchor.backup.scheduled.launcher import BackupError
from anchor.backup.scheduled.listing import list_backups, recipients_name
from anchor.backup.scheduled.location_memory import LocationMemory
from anchor.backup.scheduled.recipients import Keys, needed_keys
from anchor.backup.scheduled.retention import delete_unneeded_segments
from anchor.fsm import (
    KEY_PREFIX,
    LIMITS_GRACE_SUFFIX,
    StateMachine,
    clock_suffix,
    encode_batch,
    encode_command,
    revisions_suffix,
)
from anchor.fsm.encoding.batches import wall_suffix
from anchor.fsm.replay import ReplayMachine
from anchor.node.snapshots.snapshots import Thresholds
from anchor.raft import Configuration, Entry, EntryKind, Member, SnapshotMetadata
from anchor.storage.log.stable import Identity
from tests.backup.continuous.harness import DirectUploader, FixedEncryption
from tests.support.fsm.random_log import START_SECONDS, backup_records
from tests.support.fsm.stores import DictStore
from tests.support.storage.memory_log import MemoryLog

THRESHOLDS = Thresholds(8, 100)  # the log is held up to about 25 entries
KEY_BACKUP_SECONDS = 6  # a node may upload and stop before its backup for other recipients is done
IDENTITIES = {
    str(each.to_public()): each for each in (pyrage.x25519.Identity.generate() for _ in "abc")
}
_WALL_CLOCK_USERS = (
    "backup.continuous.archiver",
    "backup.continuous.timeline",
    "backup.replay.archive",
    "backup.restore",
)


def keys_in(store):
    return dict(store.iterate(KEY_PREFIX))


class Log(MemoryLog):
    """A log whose entries all count as 64 bytes."""

    @property
    def sizes(self):
        return self

    def bytes_after(self, index):
        return 64 * (self.last_index() - index)


class Mount(DirectoryLocation):
    """One host's access to the location. A write that fails may have taken effect."""

    def __init__(self, world):
        super().__init__(world.path)
        self._world = world
        self.failure_rate = 0.0

    def _maybe_fail(self, rate=1.0):
        if self._world.rng.random() < rate * self.failure_rate:
            raise LocationError(Problem.DOWN, str(self), "it fails")

    def create(self, name, chunks):
        self._maybe_fail()
        is_new = super().create(name, chunks)
        self._maybe_fail()
        return is_new

    def replace(self, name, content):
        self._maybe_fail()
        super().replace(name, content)
        self._maybe_fail()

    def list(self, prefix="", start_after=""):
        self._maybe_fail(0.3)
        return super().list(prefix, start_after)

    def delete(self, *names):
        self._maybe_fail()
        super().delete(*names)


class Disk:
    """A data directory. ``states`` has the keys at each revision of its history."""

    def __init__(self, path, identity):
        self.path, self.identity = path, identity
        self.log, self.store, self.states = Log(), DictStore(), {}
        self.has_seen_backups = False
        path.mkdir()

    def copy_to(self, path):
        other = Disk(path, self.identity)
        other.log, other.store = copy.deepcopy(self.log), DictStore(dict(self.store.records))
        other.states, other.has_seen_backups = dict(self.states), self.has_seen_backups
        shutil.copytree(self.path, path, dirs_exist_ok=True)
        return other

    def spare_bytes(self):
        return 1 << 40

    def reserve_bytes(self):
        return 0


class Process:
    """A running node: the archiver, and what it needs of the backup scheduler."""

    def __init__(self, node):
        world, cluster = node.cluster.world, node.cluster
        self._node, self._world, self._required_index = node, world, 0
        self._backup_steps = 0
        self.machine = StateMachine(node.disk.store)
        self.options = options = BackupOptions(
            world.path, continuous=True, recipients=world.recipients
        )
        self.encryption = FixedEncryption(world.recipients)
        events = SimpleNamespace(emit=lambda _kind, text, *_, **__: world.note(f"  {node}: {text}"))
        deps = SimpleNamespace(
            backups=options,
            directory=node.disk,
            events=events,
            machine=self.machine,
            raft=SimpleNamespace(id=node.id, configuration=cluster.configuration, is_removed=False),
            snapshot_bytes=THRESHOLDS.size_bytes,
            transport=SimpleNamespace(connected=lambda i: node.peer(i) is not None),
        )
        self.archiver = self._build(deps)

    def _build(self, deps):
        node, clock = self._node, self._world.monotonic
        failures = BackupFailures(deps.events, "the location")
        self.location_memory = LocationMemory(node.disk, "the location", failures, clock)
        peers = Peers(node.id, node.is_current, node.is_current, self._report_of)
        return Archiver(deps, self, peers, clock, DirectUploader(deps.backups, node.mount))

    def _report_of(self, node_id):
        peer = self._node.peer(node_id)
        return peer.process.archiver.timeline.report() if peer else {}

    def require_backup(self, index):
        self._required_index = index

    def take_soon(self):
        raise AssertionError("there is no restore check")

    def step(self):
        if not self._node.cluster.is_continuous:
            return
        with self._world.clock_of(self._node.cluster):
            self.archiver.poll()
            while self.archiver.step():
                pass
        is_for_others = self.archiver.owns_marker and self.keys() not in {Keys.CURRENT, None}
        self._backup_steps = self._backup_steps + 1 if is_for_others else 0
        is_required = 0 < self._required_index <= self.machine.applied_index
        if is_required or self._backup_steps >= KEY_BACKUP_SECONDS:
            self.take_backup()

    def keys(self):
        """Return what the node reports to ``doctor``, or None if it lacks a backup or a marker."""
        node, archiver = self._node, self.archiver
        if not (self._world.has_encrypted and archiver.marker):
            return None
        now = node.cluster.now
        newest = list_backups(node.mount.path, archiver.timeline_id, node.id, now).newest(now)
        return newest and needed_keys(self.encryption.fingerprint, newest, archiver.marker)

    def _prepare_backup(self):
        cluster = self._node.cluster
        if not cluster.is_continuous:
            return cluster.id
        with self._world.clock_of(cluster):
            return self.archiver.prepare_backup(self.machine.applied_index)

    def take_backup(self, keep=100):
        """Return False if the location already has a backup of that name."""
        node, machine, now = self._node, self.machine, self._node.cluster.now
        is_new = True
        with suppress(BackupError, LocationError):
            timeline = self._prepare_backup()
            expired = list_backups(node.mount.path, timeline, node.id, now).expired_names(keep)
            position = Position(machine.applied_index, machine.revision, math.ceil(now * 1000))
            position = position if node.cluster.is_continuous else None
            started_at, recipients = datetime.fromtimestamp(now, UTC), self.options.recipients
            name = backup_name(timeline, node.id, started_at, position, encrypted=bool(recipients))
            record = recipients_name(name, self.encryption.fingerprint)
            if recipients:
                node.mount.replace(record, b"")
            header = backup_header(node.disk.store, node.disk.identity, "", "model")
            content = encode_backup(header, backup_records(node.disk.store).items())
            is_new = node.mount.create(name, age.encrypt(content, recipients))
            self._required_index = 0
            node.mount.delete(*(each for each in expired if each not in {name, record}))
            delete_unneeded_segments(node.mount, timeline, node.id, lambda: None)
        return is_new


class Node:
    """A member with its disk and its mount. ``process`` is None while it is down."""

    def __init__(self, cluster, node_id, disk):
        self.cluster, self.id, self.disk = cluster, node_id, disk
        self.mount, self.process = Mount(cluster.world), None
        self.is_isolated = False

    def __str__(self):
        return f"{self.cluster.id[:8]}/{self.id}"

    def is_current(self):
        return self.process is not None and not self.is_isolated

    def peer(self, node_id):
        others = self.cluster.current if self.is_current() else ()
        return next((each for each in others if each.id == node_id), None)

    def apply(self, entry):
        machine = self.process.machine
        self.disk.log.append([entry])
        machine.apply([entry])
        self.disk.states[machine.revision] = keys_in(self.disk.store)

    def catch_up(self, leader):
        """Apply the leader's entries, or install its state."""
        log, source = self.disk.log, leader.disk.log
        if source.first_index() > log.last_index() + 1:
            self.disk.store.records = dict(leader.disk.store.records)
            self.disk.states = dict(leader.disk.states)
            log.install(leader.metadata())
            self.process.machine.load(self.disk.store)
        for index in range(log.last_index() + 1, source.last_index() + 1):
            self.apply(source.entries(index, index, 1)[0])

    def metadata(self):
        log = self.disk.log
        index = log.last_index()
        return SnapshotMetadata(index, log.term(index), self.cluster.configuration, 1)

    def compact(self):
        log, index = self.disk.log, self.process.archiver.held_index()
        if index >= log.first_index():
            log.record_snapshot(self.metadata())
            log.drop_prefix(index)


class Cluster:
    """The nodes that are running and not isolated commit together. One of them always exists."""

    def __init__(self, world, cluster_id, disks, family):
        self.world, self.id, self.family = world, cluster_id, family
        self.skew_seconds, self.is_continuous = world.skew_seconds, world.is_continuous
        members = {node_id: Member(node_id, f"{node_id}:1") for node_id in disks}
        self.configuration = Configuration(members, frozenset(members), protocol_version=5)
        self.nodes = [Node(self, node_id, disk) for node_id, disk in disks.items()]
        for node in self.nodes:
            node.process = Process(node)

    @property
    def now(self):
        return self.world.now + self.skew_seconds

    @property
    def current(self):
        return [node for node in self.nodes if node.is_current()]

    @property
    def leader(self):
        return max(self.current, key=lambda node: node.disk.log.last_index())

    @property
    def term(self):
        return self.leader.process.machine.applied_term

    def catch_up(self):
        leader = self.leader
        for node in self.current:
            node.catch_up(leader)

    def commit(self, *entries):
        for entry in entries:
            for node in self.current:
                node.apply(entry)

    def append(self, kind, payload, new_terms=0):
        index = self.leader.disk.log.last_index() + 1
        self.commit(Entry(index, self.term + new_terms, kind, payload))

    def execute(self, *commands, suffix=b""):
        self.world.now += 0.003
        stamp = clock_suffix(self.leader.process.machine.clock_ms + 1) + suffix
        batch = encode_batch(0, 0, [*map(encode_command, commands)])
        self.append(EntryKind.COMMAND, batch + stamp + wall_suffix(self.now))

    def elect(self):
        self.append(EntryKind.NOOP, b"", self.world.rng.choice((1, 1, 2)))

    def force(self, used_revision=0):
        """Append what ``recover`` and a restore do."""
        self.catch_up()
        index = self.leader.disk.log.last_index()
        with self.world.clock_of(self):
            entries = new_cluster_entries(index, self.term + 1, self.configuration, used_revision)
        self.commit(*entries)
        self.elect()


class World:
    """The location, the clock and the running clusters."""

    def __init__(self, directory, rng):
        self.rng, self.now = rng, float(START_SECONDS)
        self._directory, self._count = directory, 0
        self.path = directory / "location"
        self.path.mkdir()
        self.clusters, self.events = [], []
        self.recipients, self.has_encrypted = (), False  # for the processes that start from now on
        self.skew_seconds, self.is_continuous = 0, True  # for the clusters that start from now on
        self._host_skew_seconds = 0

    def monotonic(self):
        return self.now

    def time(self):
        return self.now + self._host_skew_seconds

    @contextmanager
    def clock_of(self, cluster):
        """Let ``time`` return the wall clock of a cluster's hosts."""
        before, self._host_skew_seconds = self._host_skew_seconds, cluster.skew_seconds
        try:
            yield
        finally:
            self._host_skew_seconds = before

    def sleep(self, seconds):
        """Let time pass, in steps of a second."""
        for _ in range(math.ceil(seconds)):
            self.now += 1
            for cluster in self.clusters:
                for node in cluster.nodes:
                    if node.process is not None:
                        node.process.step()

    def note(self, text):
        self.events.append(f"{self.now - START_SECONDS:8.3f} {text}")

    def new_path(self):
        self._count += 1
        return self._directory / str(self._count)

    def new_disks(self, size, succeeds=""):
        cluster_id = self.rng.randbytes(16).hex()
        identities = [Identity(f"node{n + 1}", 1, cluster_id) for n in range(size)]
        # Only the restored node knows its predecessor, and it need not sort first.
        chosen = self.rng.randrange(size)
        identities[chosen] = Identity(f"node{chosen + 1}", 1, cluster_id, succeeds=succeeds)
        return cluster_id, {each.node_id: Disk(self.new_path(), each) for each in identities}

    def add(self, cluster_id, disks, family):
        self.clusters.append(cluster := Cluster(self, cluster_id, disks, family))
        return cluster

    def bootstrap(self, size):
        cluster_id, disks = self.new_disks(size)
        cluster = self.add(cluster_id, disks, cluster_id)
        cluster.append(EntryKind.CONFIGURATION, cluster.configuration.encode(), 1)
        cluster.execute(suffix=revisions_suffix(1) + LIMITS_GRACE_SUFFIX)
        return cluster

    @contextmanager
    def patched(self):
        """Replace the wall clock, the temporary database of a replay, and fsync."""
        replacements = {f"anchor.{name}.time": self for name in _WALL_CLOCK_USERS} | {
            "anchor.backup.replay.rebuild.scratch_store": lambda _: nullcontext(DictStore()),
            "os.fsync": lambda _: None,
        }
        with ExitStack() as stack:
            for name, value in replacements.items():
                stack.enter_context(patch(name, value, create=True))
            stack.enter_context(patch.object(ScratchState, "copy", _copy_of_state))
            yield


def _copy_of_state(state):
    return nullcontext(ReplayMachine(DictStore(dict(state.store.records))))
