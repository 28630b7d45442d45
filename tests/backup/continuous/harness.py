"""Archivers on real logs, state machines and directories, in virtual time and without processes."""

import json
import logging
from contextlib import ExitStack
from datetime import UTC, datetime
from types import SimpleNamespace

from anchor.backup.continuous import worker
from anchor.backup.continuous.archiver import Archiver
from anchor.backup.continuous.timeline import Peers
from anchor.backup.continuous.uploader import Uploader
from anchor.backup.locations import LocationError, Problem, age
from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.scheduled.failures import BackupFailures
from anchor.backup.scheduled.host import BackupOptions
from anchor.backup.scheduled.location_memory import LocationMemory
from anchor.backup.segments import GapRecord, decode_segment, parse_segment_name
from anchor.fsm import LIMITS_GRACE_SUFFIX, StateMachine, clock_suffix, revisions_suffix
from anchor.fsm.encoding.batches import wall_suffix
from anchor.node.events import Events
from anchor.node.snapshots.snapshots import SnapshotManager, Thresholds
from anchor.raft import Entry, EntryKind
from anchor.system.child_process import WorkerError
from tests.support.fsm.entries import payload, put
from tests.support.storage.builders import configuration, opened

CLUSTER = "c0ffee00" * 4
STEP_SECONDS = 0.2
THRESHOLDS = Thresholds(8, 64 << 10)  # the log is held up to 1 MiB


class Storage(DirectoryLocation):
    """One node's access to a directory. The operations in ``failing`` raise an error."""

    def __init__(self, path):
        super().__init__(path)
        self.failing, self.problem = set(), Problem.DOWN
        self.created = []
        self.listed = self.listings = 0

    def _check(self, operation):
        if operation in self.failing:
            raise LocationError(self.problem, str(self), f"cannot {operation}")

    def create(self, name, chunks):
        self._check("create")
        self._check(name.partition("/")[0])
        if not name.startswith("timelines/"):
            self.created.append(name)
        return super().create(name, chunks)

    def replace(self, name, content):
        self._check("create")
        if "overwrite" in self.failing:
            raise LocationError(Problem.DENIED, str(self), "it cannot overwrite")
        super().replace(name, content)

    def list(self, prefix="", start_after=""):
        self._check("list")
        self.listings += 1
        for each in super().list(prefix, start_after):
            self.listed += 1
            yield each

    def contents(self, prefix):
        return {each.name: b"".join(self.read(each.name)) for each in super().list(prefix)}

    def segments(self):
        stored = self.contents("segments/").items()
        return [decode_segment(parse_segment_name(name), content) for name, content in stored]

    def gap_reasons(self):
        return [GapRecord.decode(content).reason for content in self.contents("gaps/").values()]


class DirectUploader(Uploader):
    """Calls the worker's service in this process."""

    def __init__(self, options, storage):
        super().__init__(options, storage.path)
        self._service = worker.Service(storage, str(storage.path))

    def _call(self, method, arguments, content=None):
        arguments = json.loads(json.dumps(arguments)) + ([b"".join(content)] if content else [])
        try:
            return getattr(self._service, method)(*arguments)
        except LocationError as error:
            raise WorkerError(error.reason, is_denied=error.problem is Problem.DENIED) from None


class FixedEncryption:
    """The recipients of a node that need not ask the other members."""

    def __init__(self, recipients=()):
        self.recipients, self.is_decided = recipients, True

    @property
    def fingerprint(self):
        return age.fingerprint(self.recipients)


class Member:
    """A node without Raft. Its full backups are empty, since an archiver reads only their names."""

    def __init__(self, cluster, node_id, directory, path):
        self.cluster, self.directory, self.storage = cluster, directory, Storage(path)
        self.is_running = self.is_connected = self.takes_backups = True
        self.is_slow = False  # if so, the test applies the entries
        self.events, self.warnings = Events(), []
        self.events.emit = self._emit
        self.messages = []
        directory.bootstrap(CLUSTER, cluster.configuration)
        self.machine = StateMachine(directory.state)
        self.machine.apply(directory.log.entries(1, 1, 1))
        self.raft = SimpleNamespace(
            id=node_id, configuration=cluster.configuration, is_removed=False, last_applied=1
        )
        self.snapshots = SnapshotManager(directory, self.raft, THRESHOLDS, self.events, die=None)
        self.restart()

    def _emit(self, _kind, message, level=logging.INFO, **_fields):
        (self.warnings if level == logging.WARNING else self.messages).append(message)

    def restart(self):
        options = BackupOptions(self.cluster.address or self.storage.path, continuous=True)
        deps = SimpleNamespace(
            backups=options,
            directory=self.directory,
            events=self.events,
            machine=self.machine,
            raft=self.raft,
            snapshot_bytes=THRESHOLDS.size_bytes,
            transport=SimpleNamespace(connected=self.cluster.is_connected),
        )
        clock, self._required_index = self.cluster.clock, 0
        self.failures = BackupFailures(self.events, options.description)
        self.memory = LocationMemory(self.directory, options.address, self.failures, clock)
        self.encryption = FixedEncryption()
        backups = SimpleNamespace(
            encryption=self.encryption,
            require_backup=self._require_backup,
            location_memory=self.memory,
            take_soon=None,
        )
        peers = Peers(self.raft.id, self._is_caught_up, self._is_caught_up, self.cluster.report_of)
        self.uploader = DirectUploader(options, self.storage)
        self.archiver = Archiver(deps, backups, peers, clock, self.uploader)
        self.snapshots.archived_index = self.archiver.held_index

    def _is_caught_up(self):
        return self.is_connected and not self.is_slow

    def _require_backup(self, index):
        self._required_index = index

    def step(self):
        """Do the work of the archiver, and take the backup that it requires."""
        while self.archiver.step():
            pass
        if self._required_index and self.takes_backups and not self.storage.failing:
            self.archiver.prepare_backup(self.machine.applied_index)
            self.take_backup()
            self._required_index = 0

    def take_backup(self):
        position = Position(self.machine.applied_index, self.machine.revision, 1)
        name = backup_name(self.archiver.timeline_id, self.raft.id, datetime.now(UTC), position)
        self.storage.create(name, [])

    def apply(self, entry):
        self.directory.log.append([entry])
        self.machine.apply([entry])
        self.raft.last_applied = entry.index

    def compact(self, *, with_hold=True):
        """Drop as much of the log as allowed. Without the hold, it is as after a snapshot."""
        self.snapshots.archived_index = self.archiver.held_index if with_hold else lambda: 1 << 60
        self.snapshots.shorten_log()

    @property
    def first_index(self):
        return self.directory.log.first_index()

    @property
    def status(self):
        return self.archiver.status()

    @property
    def uploads(self):
        return [name for name in self.storage.created if name.startswith("segments/")]


class Cluster(ExitStack):
    """Members that apply the same entries."""

    def __init__(self, path, count, *, is_shared=True, address="", now=1000.0):
        """With an ``address``, the members take their directory for that location in S3."""
        super().__init__()
        self.now, self.address = now, address
        self.entries, self.states = {}, {}
        ids = [f"node{number + 1}" for number in range(count)]
        self.configuration = configuration(*ids)
        self.members = []
        for node_id in ids:
            location = path / ("archive" if is_shared else f"archive-{node_id}")
            location.mkdir(exist_ok=True)
            directory = self.enter_context(opened(path / node_id, node_id))
            self.members.append(Member(self, node_id, directory, location))
            self.callback(self.members[-1].snapshots.stop, 10)
        self.index = 1

    def clock(self):
        return self.now

    def is_connected(self, node_id):
        return any(m.raft.id == node_id and m.is_running and m.is_connected for m in self.members)

    def report_of(self, node_id):
        member = next(each for each in self.members if each.raft.id == node_id)
        return member.archiver.timeline.report() if self.is_connected(node_id) else {}

    def commit(self, content=b""):
        """Commit an entry, which changes nothing by default."""
        self.index += 1
        stamp = clock_suffix(self.index) + wall_suffix(self.now + self.index / 1000)
        entry = Entry(self.index, 1, EntryKind.COMMAND, content + stamp)
        self.entries[self.index] = entry
        for member in self.members:
            if member.is_running and member.is_connected and not member.is_slow:
                member.apply(entry)
                self.states[self.index] = member.machine.revision, member.machine.digest

    def write(self, count=1, value=b"value"):
        for _ in range(count):
            self.commit(payload([put(b"key", value)], number=self.index))

    def start(self):
        """Enable protocol 5, and allow time for the first backup."""
        self.commit(revisions_suffix(1) + LIMITS_GRACE_SUFFIX)
        self.run(7)

    def run(self, seconds, *, writes=False):
        """Let time pass, optionally with a write in each step. Return the highest lag."""
        lag_seconds = 0
        for _ in range(round(seconds / STEP_SECONDS)):
            self.write(int(writes))
            self.now += STEP_SECONDS
            for member in self.members:
                if member.is_running:
                    member.archiver.poll()
                    lag_seconds = max(lag_seconds, member.archiver.lag_seconds)
                    member.step()
        return lag_seconds

    def archived(self, storage=None):
        """Check all segments against the log, and return the indexes that they have."""
        indexes = set()
        for segment in (storage or self.members[0].storage).segments():
            name = segment.name
            revision, digest = self.states[name.last_index]
            assert segment.entries == [self.entries[entry.index] for entry in segment.entries]
            assert name.start_revision <= self.states[name.first_index - 1][0]
            assert name.end_revision == revision if name.is_exact else name.end_revision <= revision
            assert segment.digest == (digest if name.is_exact else b"")
            indexes.update(entry.index for entry in segment.entries)
        return indexes

    def is_archived_after(self, index=2, storage=None):
        return self.archived(storage) >= set(range(index + 1, self.index + 1))
