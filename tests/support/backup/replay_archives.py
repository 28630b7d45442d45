"""Builds archives with the real state machine and writers, but without a cluster."""

from dataclasses import replace
from datetime import UTC, datetime

from anchor.backup.file_format import encode_backup
from anchor.backup.file_writer import backup_header
from anchor.backup.locations import age, open_location
from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.replay import Archive, Target, state_at
from anchor.backup.restore import InitialMember
from anchor.backup.segment_writer import ArchiveWriter
from anchor.backup.segments import GapRecord
from anchor.fsm import SetAccess, Write
from anchor.fsm.mvcc.clock_runs import to_ms
from anchor.storage.log.stable import Identity
from tests.support.fsm.random_log import START_SECONDS, Original, backup_records

MEMBER = InitialMember("new", "127.0.0.1:1", "127.0.0.1:2", "c" * 32)


class Archived(Original):
    """A cluster that writes backups and segments when the test says so."""

    def __init__(self, path, cluster_id="a" * 32, recipients=(), seconds=START_SECONDS, store=None):
        super().__init__(store, seconds)
        self.path, self.cluster_id, self.recipients = path, cluster_id, recipients
        path.mkdir(exist_ok=True)
        self.location = open_location(path)
        self.writer = ArchiveWriter(self.location, cluster_id, recipients)
        self.cut = self.position()

    def position(self):
        return len(self.log), self.machine.revision

    def now(self):
        return Target(time_us=int(self.seconds * 1_000_000))

    def put(self, value, key=b"k", **options):
        self.execute(Write(key, b"%d" % value), **options)

    def set_access(self, **records):
        changes = tuple((name.replace("_", "/").encode(), each) for name, each in records.items())
        self.execute(SetAccess(self.machine.access_version, changes))

    def backup(self, *, continuous=True, records=None, node_id="old", requires_tls=None):
        machine = self.machine
        header = backup_header(self.store, Identity("old", 1, self.cluster_id), "", "test")
        header = replace(header, requires_tls=requires_tls)
        position = Position(machine.applied_index, machine.revision, to_ms(self.now().time_us))
        name = backup_name(
            self.cluster_id,
            node_id,
            datetime.fromtimestamp(self.seconds, UTC),
            position if continuous else None,
            encrypted=bool(self.recipients),
        )
        content = encode_backup(header, records or backup_records(self.store).items())
        self.location.create(name, age.encrypt(content, self.recipients))
        return self.path / name

    def segment(self, since=None, digest=None):
        """Archive the entries since the last segment, or since a position; return the last file."""
        count, revision = since or self.cut
        before = set(self.path.glob("segments/*/*/*/*"))
        digest = self.machine.digest if digest is None else digest
        self.writer.write_entries(self.log[count:], revision, self.machine.revision, digest)
        self.cut = self.position()
        return max(set(self.path.glob("segments/*/*/*/*")) - before)

    def gap(self):
        self.cut = self.position()
        record = GapRecord("the storage was down", "old", "", self.machine.revision)
        self.writer.write_gap(len(self.log), record)

    def fill(self, values):
        """Put two values for each segment, a second apart; return the segments."""
        segments = []
        for position, value in enumerate(values):
            self.put(value)
            if position % 2:
                segments.append(self.segment())
        return segments


def value_at(path, target=Target(), identities=(), **options):  # noqa: B008
    with state_at(Archive(open_location(path), identities, **options), target) as state:
        found = state.machine.get(b"k")
        return found and int(found.value)


def at(seconds):
    """Return a time. An archive starts at 1 s, and ``fill`` puts the value n at n seconds."""
    return Target(time_us=round((START_SECONDS + seconds) * 1_000_000))


def alter(path):
    content = bytearray(path.read_bytes())
    content[-40] ^= 1
    path.write_bytes(content)
