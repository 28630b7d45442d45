"""Reads and verifies the objects of an archive, and remembers which of them are unusable."""

from __future__ import annotations

import time
from contextlib import closing, contextmanager, suppress
from io import BytesIO
from itertools import islice
from typing import TYPE_CHECKING

from anchor.backup.file_format import BackupError, BackupReader
from anchor.backup.locations import LocationError, Problem, age
from anchor.backup.replay.catalog import (
    LATEST,
    AmbiguousError,
    ArchiveError,
    list_catalogs,
    named,
    point_of,
    selector,
)
from anchor.backup.replay.downloads import (
    MAX_OBJECT_BYTES,
    MAX_OBJECTS,
    ReadAhead,
    RetryingLocation,
)
from anchor.backup.replay.lineage import Lineage, branches, unused_clusters
from anchor.backup.restore import check_protocol
from anchor.backup.segments import MAX_SEGMENT_BYTES, SegmentError, decode_segment
from anchor.backup.timelines import MARKER_SECONDS, cluster_of
from anchor.settings import S3_SCHEME

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence

    from anchor.backup.file_format import BackupHeader
    from anchor.backup.locations import Location
    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.catalog import Catalog, Target
    from anchor.backup.segments import Segment, SegmentName

RUNNING_SECONDS = MARKER_SECONDS + 2  # a running cluster rewrites its marker within this time


class UnusableError(ArchiveError):
    """An object is missing, damaged or foreign, or the key is wrong. Another may replace it."""


class Archive:
    """A location as it was listed once. ``identities`` are the private keys, if it is encrypted.

    ``cluster_id`` selects a cluster or timeline, and ``own_cluster`` is the running one that the
    data is for. Both are a cluster's ID, with ``_N`` for one of its timelines.
    ``on_read`` is called with the size of each chunk read, and ``on_wait`` with the reason for each
    pause. ``catalogs`` replaces the listing. Errors name ``point_option`` for choosing a time.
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
        point_option: str = "--to",
    ) -> None:
        self.is_remote = str(location).startswith(S3_SCHEME)
        self.location = RetryingLocation(location, on_wait) if self.is_remote else location
        self.identities = identities
        self.on_read = on_read
        self._on_wait = on_wait
        self._cluster_id = cluster_id
        self._own_cluster = own_cluster
        self._point_option = point_option
        self._has_waited = False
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

    @property
    def relevant(self) -> list[Catalog]:
        """The selected timelines, except replaced or unused ones that have no data left."""
        current = self._lineage().candidates(self.catalogs, LATEST)
        unused = unused_clusters(self.catalogs)
        expected = [e for e in self.catalogs if (e.segments or e in current) and e not in unused]
        return [each for each in self.catalogs if each.backups or each in expected]

    def choose(self, target: Target, *, onward: bool = False) -> Catalog:
        """Return the timeline that a target belongs to. Raises AmbiguousError.

        With ``onward``, everything after the target is asked for too.
        """
        self.read_ordinary_revisions()
        self._ignore_unused()
        if not self.restorable:
            names = ", ".join(each.cluster for each in self.catalogs)
            raise ArchiveError(f"{self.location}: cluster {names} has no full backup to start from")
        lineage = self._lineage()
        chosen = self._only_candidate(lineage, target, onward=onward)
        if self._await_markers(lineage, chosen, target):
            return self.choose(target, onward=onward)
        self._check_ordinary_backups(chosen, target)
        if others := [each for each in self.restorable if each is not chosen]:
            names = ", ".join(selector(each, self.all_catalogs) for each in others)
            self.warn(f"cluster {chosen.cluster} is used; --cluster-id selects another: {names}")
        return chosen

    def read_ordinary_revisions(self) -> None:
        """Complete the catalogs with the revisions that relate clusters without segments."""
        for each in self.all_catalogs if len(self.all_catalogs) > 1 else ():
            ends = {*each.ordinary_backups[:1], *each.ordinary_backups[-1:]}
            each.ordinary_revisions = [h.revision or 0 for h in map(self.header, ends) if h]

    def _ignore_unused(self) -> None:
        """Drop the unused clusters, unless one is asked for or is the running one."""
        unused = unused_clusters(self.all_catalogs)
        for cluster_id in filter(None, (self._cluster_id, cluster_of(self._own_cluster))):
            unused = [each for each in unused if not named([each], cluster_id)]
        for each in unused:
            self.warn(f"cluster {each.cluster} is ignored, because its backups have no keys")
        self._select([each for each in self.all_catalogs if each not in unused])

    def _lineage(self) -> Lineage:
        return Lineage(self.all_catalogs, time.time() * 1000)

    @property
    def _own(self) -> str:
        """The running cluster, unless the location lacks it or ``cluster_id`` overrides it."""
        is_selected = "_" not in self._cluster_id and named(
            self.catalogs, cluster_of(self._own_cluster)
        )
        return self._own_cluster if is_selected else ""

    def _only_candidate(self, lineage: Lineage, target: Target, *, onward: bool) -> Catalog:
        fitting = found = lineage.candidates(self.catalogs, target)
        if self._own:
            found = lineage.for_cluster(fitting, target, self._own)
        if onward and len(found) == 1:
            found = [*found, *(c for c in lineage.successors(found[0]) if c in self.catalogs)]
        if not found:
            problem = f"{target} is not known to be in the history of the running cluster"
            found = [*fitting, *named(self.catalogs, self._own)]
        elif len(found) > 1:
            is_one = len({cluster_of(each.cluster) for each in found}) == 1
            subject = f"the range from {target}" if onward else target
            problem = f"{subject} may mean {len(found)} {'timelines' if is_one else 'clusters'}"
        elif not found[0].backups:
            problem = f"{target} is in cluster {found[0].cluster}, which has no full backup"
        else:
            return found[0]
        if not any(each.backups for each in found):
            found = [*found, *self.restorable]
        choices = {selector(c, self.all_catalogs): c for c in self.catalogs if c in found}
        raise AmbiguousError(f"{self.location}: {problem}", "--cluster-id", choices)

    def _await_markers(self, lineage: Lineage, chosen: Catalog, target: Target) -> bool:
        """Give the predecessors of a timeline that has just begun time to show that they still run.

        Return whether the location was listed again.
        """
        if self._has_waited or target.revision is not None or "_" in self._own:
            return False
        own, now_ms, left = chosen.marker, time.time() * 1000, {}
        for each in self.catalogs:
            if each.marker and lineage.follows(chosen, each):
                age_ms = now_ms - each.marker.written_ms
                if own and own.others:  # any one of the clocks may be wrong
                    age_ms = max(
                        own.written_ms - own.started_ms, min(age_ms, now_ms - own.started_ms)
                    )
                if age_ms < RUNNING_SECONDS * 1000:
                    left[each.cluster] = RUNNING_SECONDS - max(0, age_ms) / 1000
        if not left:
            return False
        seconds, self._has_waited = max(left.values()), True
        self._on_wait(
            f"waiting {seconds:.0f} s to see whether cluster {', '.join(left)} still runs"
        )
        time.sleep(seconds)
        self.list_again()
        return True

    def _check_ordinary_backups(self, catalog: Catalog, target: Target) -> None:
        """Raise AmbiguousError unless the ordinary backups continue each other in time order.

        The exact time of a backup selects it.
        """
        times_us = {point_of(each).time_ms * 1000 for each in catalog.ordinary_backups}
        if (
            not catalog.ordinary_backups
            or target.revision is not None
            or target.time_us in times_us
        ):
            return
        headers = {
            each: header for each in catalog.ordinary_backups if (header := self.header(each))
        }
        if len(choices := branches(catalog, headers, target, time.time() * 1000)) > 1:
            problem = (
                f"{self.location}: {target} may mean {len(choices)} states, because cluster "
                f"{catalog.cluster} was cloned or rolled back, or its clock was wrong"
            )
            raise AmbiguousError(problem, self._point_option, choices)

    def header(self, backup: FullBackup) -> BackupHeader | None:
        """Return a backup's header, or None if the backup is unusable."""
        with suppress(UnusableError), self.open_backup(backup) as reader:
            return reader.header
        return None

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
