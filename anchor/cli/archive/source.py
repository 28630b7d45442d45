"""An archive as the source of ``log``, ``export`` and ``revert``."""

from __future__ import annotations

import json
import tempfile
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.api.history.documents import change_fields
from anchor.api.kv.ndjson import write_lines
from anchor.cli.archive.opening import open_archive, print_warnings, target_of
from anchor.cli.errors import print_note
from anchor.cli.preflight import StartError
from anchor.cli.progress import Progress
from anchor.client import Entry
from anchor.client.history.changes import logged_change_in
from anchor.fsm import KEY_PREFIX, decode_value, export_entries, prefix_end
from anchor.storage import StorageError
from anchor.storage.errors import translate_os
from anchor.storage.replay import state_at
from anchor.storage.replay.history import read_log

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.cli.history.options import ArchiveOptions
    from anchor.cli.history.source import LogQuery
    from anchor.client import HistoryChange
    from anchor.client.history.points import Point
    from anchor.storage.replay import Archive
    from anchor.storage.replay.scratch import ScratchState

CHUNK_BYTES = 1 << 16


class ArchiveSource:
    """A ``Source``. Its results can be read until ``resources`` is closed."""

    def __init__(self, archive: Archive, resources: ExitStack) -> None:
        self._archive = archive
        self._resources = resources

    def log(self, query: LogQuery) -> Iterable[HistoryChange]:
        """Yield the changes, ordered by revision and key."""
        start = query.prefix
        end = start + b"\0" if query.is_exact else prefix_end(KEY_PREFIX + start)[1:] or None
        since = None if query.since is None else target_of(query.since)
        changes = read_log(
            self._archive,
            (start, end),
            since,
            target_of(query.until),
            with_values=query.with_values,
        )
        documents = map(change_fields, self._resources.enter_context(closing(changes)))
        newest = documents if query.limit is None else _newest(documents, query.limit)
        return map(logged_change_in, newest)

    def export(self, prefix: bytes, at: Point | None) -> Iterator[bytes]:
        """Yield the keys that do not expire as JSON lines."""
        chunk: list[tuple[bytes, bytes]] = []
        size_bytes = 0
        for key, value in export_entries(self._state_at(at).view(), prefix):
            chunk.append((key, value))
            size_bytes += len(key) + len(value)
            if size_bytes >= CHUNK_BYTES:
                yield write_lines(chunk)
                chunk, size_bytes = [], 0
        if chunk:
            yield write_lines(chunk)

    def items(self, prefix: bytes, at: Point | None) -> tuple[int, Iterator[Entry]]:
        """Return the revision at a point, and all keys with this prefix in order."""
        state = self._state_at(at)
        return state.machine.revision, map(_entry_of, state.view().iterate(KEY_PREFIX + prefix))

    def _state_at(self, point: Point | None) -> ScratchState:
        with Progress("replaying") as progress:
            self._archive.on_read = progress.add
            state = self._resources.enter_context(state_at(self._archive, target_of(point)))
        print_warnings(self._archive)
        print_note(f"read from the archive: cluster {state.backup.cluster} as of {state.mark}")
        return state


@contextmanager
def open_archive_source(
    options: ArchiveOptions, subcommand: str, own_cluster: str = ""
) -> Iterator[ArchiveSource]:
    """Yield the source, and delete its temporary data afterwards. Raises StartError."""
    try:
        with open_archive(options, own_cluster=own_cluster) as archive, ExitStack() as resources:
            yield ArchiveSource(archive, resources)
    except StorageError as error:
        raise StartError(f"{subcommand}: {error}") from None


def _entry_of(item: tuple[bytes, bytes]) -> Entry:
    stored = decode_value(item[1])
    return Entry(item[0][len(KEY_PREFIX) :], *stored[:6], expires=stored.expiry is not None)


def _newest(documents: Iterable[dict[str, object]], limit: int) -> Iterator[dict[str, Any]]:
    """Yield the last documents. They wait in a file without a name, so that memory is bounded."""
    try:
        with tempfile.TemporaryFile("w+", encoding="ascii") as spool:
            count = 0
            for document in documents:
                spool.write(json.dumps(document) + "\n")
                count += 1
            spool.seek(0)
            yield from map(json.loads, islice(spool, max(0, count - limit), None))
    except OSError as error:
        raise translate_os(error, Path("TMPDIR")) from None
