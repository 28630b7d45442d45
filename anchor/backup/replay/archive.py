"""Reads and verifies the objects of an archive, and remembers which of them are unusable."""

from __future__ import annotations

import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from io import BytesIO
from itertools import islice
from typing import TYPE_CHECKING

from anchor.backup.file_format import BackupError, BackupReader
from anchor.backup.locations import LocationError, Problem, age
from anchor.backup.replay.catalog import (
    AmbiguousError,
    ArchiveError,
    candidates,
    families,
    list_catalogs,
    mark_of,
    named,
)
from anchor.backup.restore import check_protocol
from anchor.backup.segments import MAX_SEGMENT_BYTES, SegmentError, decode_segment
from anchor.backup.timelines import MARKER_SECONDS, cluster_of, read_marker
from anchor.settings import S3_SCHEME

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator, Sequence

    from anchor.backup.locations import Location, StoredObject
    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.catalog import Catalog, Target
    from anchor.backup.segments import Segment, SegmentName

RUNNING_SECONDS = MARKER_SECONDS + 2  # a running cluster rewrites its marker within this time


class UnusableError(ArchiveError):
    """An object is missing, damaged or foreign, or the key is wrong. Another may replace it."""


class Archive:
    """A location as it was listed once. ``identities`` are the private keys, if it is encrypted.

    ``cluster_id`` selects a cluster or timeline, and ``own_cluster`` is preferred without it.
    ``on_read`` is called with the size of each chunk read, and ``on_wait`` with the reason for each
    pause. ``catalogs`` replaces the listing.
    """

    def __init__(  # noqa: PLR0913 - all but one have defaults
        self,
        location: Location,
        identities: Sequence[object] = (),
        *,
        cluster_id: str = "",
        own_cluster: str = "",
        on_read: Callable[[int], object] = int,
        on_wait: Callable[[str], object] = str,
        catalogs: Sequence[Catalog] = (),
    ) -> None:
        self.is_remote = str(location).startswith(S3_SCHEME)
        self.location = RetryingLocation(location, on_wait) if self.is_remote else location
        self.identities = identities
        self.on_read = on_read
        self._on_wait = on_wait
        self._cluster_id = cluster_id
        self._own_cluster = "" if cluster_id else own_cluster
        # The problem with each unusable object, by the name of a backup or a SegmentName.
        self.unusable: dict[object, str] = {}
        self.undecryptable: set[object] = set()  # those of them that need another key
        self.deleted: set[object] = set()  # and those that were listed, but no longer exist
        self.intact: set[SegmentName] = set()  # the segments whose checksums were right
        self.warnings: list[str] = []
        self._last_segment: Segment | None = None
        self._source = ReadAhead(location, self.location)
        self._select(catalogs or list_catalogs(self.location))

    def list_again(self) -> None:
        """Replace the catalogs, because retention has deleted some of their objects."""
        self.deleted.clear()
        self._select(list_catalogs(self.location))

    def _select(self, catalogs: Sequence[Catalog]) -> None:
        location, cluster_id = self.location, self._cluster_id
        self.all_catalogs = [*catalogs]
        self.catalogs = named(catalogs, cluster_id)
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
        return [each for each in self.catalogs if each.backups]

    def choose(self, target: Target) -> Catalog:
        """Return the timeline that a target belongs to. Raises AmbiguousError."""
        if not self.restorable:
            raise ArchiveError(f"{self.location}: has segments, but no full backup to start from")
        found = self._candidates(target)
        if len(found) == 1 and self._await_markers(found[0], target):
            found = self._candidates(target)
        if len(found) > 1:
            raise AmbiguousError(self.location, target, found)
        for each in self.catalogs:
            if not each.backups:
                self.warn(f"cluster {each.cluster} is ignored, because it has no full backup")
        if others := [each.cluster for each in self.restorable if each is not found[0]]:
            self.warn(
                f"cluster {found[0].cluster} is used; --cluster-id selects another: "
                + ", ".join(others)
            )
        return found[0]

    def _candidates(self, target: Target) -> list[Catalog]:
        family = families(
            [each for each in self.all_catalogs if each.backups], self._first_revision
        )
        return candidates(self.restorable, target, family, self._own_cluster)

    def _first_revision(self, catalog: Catalog) -> int:
        """Return the first revision of a timeline, or 0 if it is unknown."""
        oldest = min(catalog.backups, key=lambda each: mark_of(each).time_ms)
        if oldest.position is not None:
            started = [catalog.marker.start_revision] if catalog.marker else []
            return min([oldest.position.revision, *started])
        with suppress(UnusableError), self.open_backup(oldest) as reader:
            return reader.header.revision or 0
        return 0

    def _await_markers(self, chosen: Catalog, target: Target) -> bool:
        """Find out whether the clusters that seem to have ended just now still run.

        Return whether any marker was read again.
        """
        now = time.time()
        recent = {
            each: min(RUNNING_SECONDS, each.marker.written_ms / 1000 + RUNNING_SECONDS - now)
            for each in self.restorable[: self.restorable.index(chosen)]
            if each.marker and each.marker.written_ms / 1000 + RUNNING_SECONDS > now
        }
        if not recent or target.revision is not None or self._own_cluster:
            return False
        seconds, names = max(recent.values()), ", ".join(each.cluster for each in recent)
        self._on_wait(f"waiting {seconds:.0f} s to see whether cluster {names} still runs")
        time.sleep(seconds)
        for each in recent:
            each.marker = read_marker(self.location, each.cluster) or each.marker
        return True

    def warn(self, message: str) -> None:
        """Add a line to ``warnings``, once."""
        if message not in self.warnings:
            self.warnings.append(message)

    @contextmanager
    def open_backup(self, backup: FullBackup) -> Iterator[BackupReader]:
        """Open a backup. It and its reader raise UnusableError."""
        with self.checking(backup.name), closing(self._chunks(backup.name)) as chunks:
            reader = BackupReader(_reader_of(chunks), backup.name)
            check_protocol(reader)
            header, position = reader.header, backup.position
            if not header.cluster_id.startswith(cluster_of(backup.cluster)):
                raise BackupError(f"{backup.name}: it is from cluster {header.cluster_id}")
            if position is not None and position.index != header.last_included_index:
                raise BackupError(f"{backup.name}: it ends at another entry than its name says")
            yield reader

    def segment_with(self, catalog: Catalog, index: int, cluster_id: str = "") -> Segment | None:
        """Return an intact segment that has this entry, or None."""
        for name in catalog.segments_with(index):
            if (segment := self.read_segment(name, cluster_id)) is not None:
                if self.is_remote and _is_small(segment):
                    self._source.expect(map(str, islice(catalog.following(name), MAX_OBJECTS)))
                return segment
        return None

    def read_segment(self, name: SegmentName, cluster_id: str = "") -> Segment | None:
        """Return a segment, or None if it is unusable. ``cluster_id`` is the full one, if known."""
        if name in self.unusable:
            return None
        segment = self._last_segment
        try:
            with self.checking(name):
                if segment is None or segment.name != name:
                    segment = self._last_segment = decode_segment(name, self._content(name))
                if not segment.cluster_id.startswith(cluster_id or cluster_of(name.cluster)):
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
    def checking(self, name: object) -> Iterator[None]:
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
            self.deleted.add(name)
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


# --------------------------------------------------------------------- read ahead
# Downloads the next small segments while the current one is applied.
#
# Six hours of changes can have 10,800 segments, so without this the latency of S3 would decide how
# long a restore takes.

MAX_OBJECTS, MAX_OBJECT_BYTES = 8, 1 << 20


class ReadAhead:
    """Reads a location. If an early download fails, ``read`` repeats it and raises its error."""

    def __init__(self, location: Location, retrying: Location | None = None) -> None:
        """Only ``read`` uses ``retrying``, because a thread that waits would delay the exit."""
        self._location = location
        self._retrying = retrying or location
        self._pool = ThreadPoolExecutor(MAX_OBJECTS)
        self._downloads: dict[str, Future[bytes | None]] = {}

    def expect(self, names: Iterable[str]) -> None:
        """Start downloading up to ``MAX_OBJECTS`` objects, and forget all others."""
        earlier, self._downloads = self._downloads, {}
        for name in names:
            download = earlier.pop(name, None)
            self._downloads[name] = download or self._pool.submit(self._download, name)
        for download in earlier.values():
            download.cancel()

    def read(self, name: str) -> Generator[bytes]:
        """Yield an object's content, as the location does."""
        download = self._downloads.pop(name, None)
        if download is not None and (content := download.result()):
            yield content
        else:
            yield from self._retrying.read(name)

    def _download(self, name: str) -> bytes | None:
        content = bytearray()
        with suppress(LocationError), closing(self._location.read(name)) as chunks:
            for chunk in chunks:
                content += chunk
                if len(content) > MAX_OBJECT_BYTES:
                    return None
            return bytes(content)
        return None


# --------------------------------------------------------------------- retries
# Lets a reader outlast a busy or briefly unreachable S3 server.

MAX_SECONDS = 300.0  # without any progress
FIRST_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.5, 15.0


class RetryingLocation:
    """A :class:`~anchor.backup.locations.Location` whose reads and listings resume after errors.

    A server that has never responded is not waited for, because its address is probably wrong.
    ``on_retry`` gets one line before each pause.
    """

    def __init__(self, location: Location, on_retry: Callable[[str], object]) -> None:
        self._location = location
        self._on_retry = on_retry
        self._has_responded = False
        self._paused_seconds = 0.0  # since the last progress

    def __str__(self) -> str:
        return str(self._location)

    def read(self, name: str) -> Generator[bytes]:
        done_bytes = 0
        while True:
            position = 0
            try:
                for chunk in self._location.read(name):
                    position += len(chunk)
                    if position > done_bytes:
                        rest, done_bytes = chunk[done_bytes - position :], position
                        self._note_progress()
                        yield rest
            except LocationError as error:
                self._pause(error)
            else:
                return

    def list(self, prefix: str = "", start_after: str = "") -> Generator[StoredObject]:
        while True:
            try:
                for stored in self._location.list(prefix, start_after):
                    start_after = stored.name
                    self._note_progress()
                    yield stored
            except LocationError as error:
                self._pause(error)
            else:
                self._note_progress()
                return

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        return self._location.create(name, chunks)

    def replace(self, name: str, content: bytes) -> None:
        self._location.replace(name, content)

    def delete(self, *names: str) -> None:
        self._location.delete(*names)

    def _note_progress(self) -> None:
        self._has_responded, self._paused_seconds = True, 0.0

    def _pause(self, error: LocationError) -> None:
        """Wait before the next attempt, or raise the error."""
        is_transient = error.problem is Problem.DOWN and (error.is_busy or self._has_responded)
        left_seconds = MAX_SECONDS - self._paused_seconds
        if not is_transient or left_seconds <= 0:
            raise error
        seconds = min(MAX_PAUSE_SECONDS, FIRST_PAUSE_SECONDS + self._paused_seconds)
        self._on_retry(f"{error}; retrying in {seconds:g} s, for up to {left_seconds:.0f} s")
        time.sleep(seconds)
        self._paused_seconds += seconds
