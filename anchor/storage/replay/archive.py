"""Reads and verifies the objects of an archive, and remembers which of them are unusable."""

from __future__ import annotations

from contextlib import closing, contextmanager
from io import BytesIO
from itertools import islice
from typing import TYPE_CHECKING

from anchor.settings import S3_SCHEME
from anchor.storage.archive.segments import MAX_SEGMENT_BYTES, SegmentError, decode_segment
from anchor.storage.backup.file_format import BackupError
from anchor.storage.backup.reader import BackupReader
from anchor.storage.backup.restore import check_protocol
from anchor.storage.locations import LocationError, Problem, age
from anchor.storage.replay.catalog import (
    ArchiveError,
    candidates,
    describe_periods,
    list_catalogs,
    named,
)
from anchor.storage.replay.read_ahead import MAX_OBJECT_BYTES, MAX_OBJECTS, ReadAhead

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence

    from anchor.storage.archive.segment_names import SegmentName
    from anchor.storage.archive.segments import Segment
    from anchor.storage.locations import Location
    from anchor.storage.locations.backups import FullBackup
    from anchor.storage.replay.catalog import Catalog, Target


class UnusableError(ArchiveError):
    """An object is missing, damaged or foreign, or the key is wrong. Another may replace it."""


class Archive:
    """A location as it was listed once. ``identities`` are the private keys, if it is encrypted.

    ``cluster_id`` selects a cluster. ``on_read`` is called with the size of each chunk read.
    """

    def __init__(
        self,
        location: Location,
        identities: Sequence[object] = (),
        *,
        cluster_id: str = "",
        on_read: Callable[[int], object] = int,
    ) -> None:
        self.location = location
        self.identities = identities
        self.on_read = on_read
        self.all_catalogs = list_catalogs(location)
        self.catalogs = named(self.all_catalogs, cluster_id)
        # The problem with each unusable object, by the name of a backup or a SegmentName.
        self.unusable: dict[object, str] = {}
        self.undecryptable: set[object] = set()  # those of them that need another key
        self.intact: set[SegmentName] = set()  # the segments whose checksums were right
        self.warnings: list[str] = []
        self._last_segment: Segment | None = None
        self._source = ReadAhead(location)
        self._is_remote = str(location).startswith(S3_SCHEME)
        if not self.all_catalogs:
            raise ArchiveError(
                f"{location}: holds no backups named anchor-CLUSTER-TIME-NODE.backup; give the "
                "location of --backup-to, or the file of a single backup"
            )
        if not self.catalogs:
            clusters = ", ".join(each.cluster for each in self.all_catalogs)
            raise ArchiveError(f"{location}: has no cluster {cluster_id}, only {clusters}")

    @property
    def restorable(self) -> list[Catalog]:
        """The selected clusters that have a full backup."""
        return [each for each in self.catalogs if each.bases or each.singles]

    def choose(self, target: Target) -> Catalog:
        """Return the cluster that a target belongs to."""
        if not self.restorable:
            raise ArchiveError(f"{self.location}: has segments, but no full backup to start from")
        found = candidates(self.restorable, target)
        if len(found) > 1:
            raise ArchiveError(
                f"{self.location}: {target} may mean {len(found)} clusters; choose one with "
                f"--cluster-id; the archive has {describe_periods(found)}"
            )
        for each in self.catalogs:
            if not each.bases and not each.singles:
                self.warn(f"cluster {each.cluster} is ignored, because it has no full backup")
        if others := [each.cluster for each in self.restorable if each is not found[0]]:
            self.warn(
                f"cluster {found[0].cluster} is used; --cluster-id selects another: "
                + ", ".join(others)
            )
        return found[0]

    def warn(self, message: str) -> None:
        """Add a line to ``warnings``, once."""
        if message not in self.warnings:
            self.warnings.append(message)

    @contextmanager
    def open_backup(self, backup: FullBackup) -> Iterator[BackupReader]:
        """Open a backup. It and its reader raise UnusableError."""
        with self._checking(backup.name), closing(self._chunks(backup.name)) as chunks:
            reader = BackupReader(_reader_of(chunks), backup.name)
            check_protocol(reader)
            header, position = reader.header, backup.position
            if not header.cluster_id.startswith(backup.cluster):
                raise BackupError(f"{backup.name}: it is from cluster {header.cluster_id}")
            if position is not None and position.index != header.last_included_index:
                raise BackupError(f"{backup.name}: it ends at another entry than its name says")
            yield reader

    def segment_with(self, catalog: Catalog, index: int, cluster_id: str = "") -> Segment | None:
        """Return an intact segment that has this entry, or None."""
        for name in catalog.segments_with(index):
            if (segment := self.read_segment(name, cluster_id)) is not None:
                if self._is_remote and _is_small(segment):
                    self._source.expect(map(str, islice(catalog.following(name), MAX_OBJECTS)))
                return segment
        return None

    def read_segment(self, name: SegmentName, cluster_id: str = "") -> Segment | None:
        """Return a segment, or None if it is unusable. ``cluster_id`` is the full one, if known."""
        if name in self.unusable:
            return None
        segment = self._last_segment
        try:
            with self._checking(name):
                if segment is None or segment.name != name:
                    segment = self._last_segment = decode_segment(name, self._content(name))
                if not segment.cluster_id.startswith(cluster_id or name.cluster):
                    raise SegmentError(f"{name}: it is from cluster {segment.cluster_id}")
        except UnusableError:
            return None
        self.intact.add(name)
        return segment

    def _content(self, name: SegmentName) -> bytes:
        content = bytearray()
        with closing(self._chunks(str(name))) as chunks:
            for chunk in chunks:
                content += chunk
                if len(content) > MAX_SEGMENT_BYTES:
                    raise SegmentError(f"{name}: it is larger than any segment")
        return bytes(content)

    def _chunks(self, name: str) -> Generator[bytes]:
        with (
            closing(self._source.read(name)) as stored,
            closing(age.decrypt(stored, self.identities)) as chunks,
        ):
            for chunk in chunks:
                self.on_read(len(chunk))
                yield chunk

    @contextmanager
    def _checking(self, name: object) -> Iterator[None]:
        """Turn the faults of one object into UnusableError. A failure of the storage passes."""
        try:
            yield
        except (BackupError, SegmentError) as error:
            problem = str(error)
        except age.DecryptionError as error:
            problem = f"{name}: {error}"
            if isinstance(error, age.WrongKeyError):
                self.undecryptable.add(name)
        except LocationError as error:
            if error.problem is not Problem.MISSING:
                raise
            problem = f"{name}: it was deleted while the archive was read"
        else:
            return
        self.unusable[name] = problem
        raise UnusableError(problem)


def _is_small(segment: Segment) -> bool:
    return sum(entry.size_bytes for entry in segment.entries) < MAX_OBJECT_BYTES


def _reader_of(chunks: Iterator[bytes]) -> Callable[[int], bytes]:
    unread = BytesIO()

    def read(size: int) -> bytes:
        nonlocal unread
        if not (data := unread.read(size)):
            unread = BytesIO(next(filter(None, chunks), b""))
            data = unread.read(size)
        return data

    return read
