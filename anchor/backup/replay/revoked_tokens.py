"""Finds the tokens that were revoked after a restored point, so that they stay revoked.

A token never comes back, and removing a user deletes its tokens. A token is therefore revoked if
a later backup lacks it, or if a later entry deletes it. The newest backup stands for everything
before it, gaps included, so only the segments after that backup are read.

Clusters that were restored from this one have the same tokens, so their revocations count too.
Such a cluster also lacks the tokens that were created after the point that it was restored to, so
there a token counts as revoked only if the archive shows that the cluster once had it.

An entry counts even if its compare-and-swap failed, because the node then repeats it.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import chain, takewhile
from operator import attrgetter
from typing import TYPE_CHECKING

from anchor.backup.replay.archive import UnusableError
from anchor.backup.replay.catalog import index_of, point_of
from anchor.fsm import ACCESS_PREFIX, MalformedPayloadError, SetAccess, decode_batch
from anchor.fsm.encoding.records import encode_access
from anchor.raft import EntryKind
from anchor.security.users import ENTERED, TOKEN, TOKEN_ID_DIGITS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog
    from anchor.backup.replay.scratch import ScratchState
    from anchor.raft import Entry


def keep_revoked(archive: Archive, catalog: Catalog, state: ScratchState) -> int:
    """Delete the state's tokens that were revoked later, and return their count."""
    names = set(state.machine.access())
    if not names:
        return 0
    revoked: set[bytes] = set()
    index = state.machine.applied_index  # its entry may have been applied in part
    for backup in _later_backups(catalog, state):
        try:
            later, last_index = _access_names(archive, backup)
        except UnusableError as error:
            archive.warn(f"tokens that were revoked later may be valid again: {error}")
            continue
        if last_index < index:  # only the time in its name is later
            continue
        entered = {TOKEN + name[len(ENTERED) :] for name in later if name.startswith(ENTERED)}
        revoked = ({name for name in names if name.startswith(TOKEN)} | entered) - later
        index = last_index + 1
        break
    if index == state.header.last_included_index:
        index += 1
    revoked.update(_deleted_tokens(archive, catalog, index, warns=True))
    for successor in archive.all_catalogs[archive.all_catalogs.index(catalog) + 1 :]:
        revoked.update(_deleted_tokens(archive, successor, 1, warns=False))
        revoked |= _lost_in_successor(archive, successor, names - revoked)
    changes: dict[bytes, bytes | None] = {}
    for name in revoked:
        changes[ACCESS_PREFIX + name] = None
        if name not in names:  # A node would register it if it is the one in its directory.
            changes[ACCESS_PREFIX + ENTERED + name[len(TOKEN) :]] = encode_access(b"{}")
    state.store.write(changes)
    return len(revoked & names)


def _later_backups(catalog: Catalog, state: ScratchState) -> list[FullBackup]:
    """Return the backups that may be newer than the state, newest first."""
    index, time_ms = state.machine.applied_index, state.point.time_ms
    bases = [each for each in catalog.bases if index_of(each) >= index and each != state.backup]
    ordinary_backups = [
        each for each in catalog.ordinary_backups if point_of(each).time_ms > time_ms
    ]
    if bases:
        newer = [each for each in ordinary_backups if each.started_at > bases[-1].started_at]
        return [*ordinary_backups[: len(ordinary_backups) - len(newer)], *bases, *newer][::-1]
    return ordinary_backups[::-1]


def _lost_in_successor(archive: Archive, successor: Catalog, names: set[bytes]) -> set[bytes]:
    """Return the tokens that a later cluster's backups show as revoked, and warn about others."""
    backups = sorted([*successor.ordinary_backups, *successor.bases], key=attrgetter("started_at"))
    newest = next(_readable_names(archive, reversed(backups)), set())
    if not any(name.startswith((TOKEN, ENTERED)) for name in names & newest):
        return set()  # an unrelated cluster
    absent = {name for name in names - newest if name.startswith(TOKEN)}
    revoked = absent & next(_readable_names(archive, backups), set())
    if doubtful := sorted(absent - revoked):
        listed = ", ".join(name[len(TOKEN) :][:TOKEN_ID_DIGITS].decode() for name in doubtful)
        archive.warn(
            f"the later cluster {successor.cluster} revoked or never had these tokens, which are "
            f"valid again: {listed}; check 'token list'"
        )
    return revoked


def _readable_names(archive: Archive, backups: Iterable[FullBackup]) -> Iterator[set[bytes]]:
    for backup in backups:
        with suppress(UnusableError):
            yield _access_names(archive, backup)[0]


def _access_names(archive: Archive, backup: FullBackup) -> tuple[set[bytes], int]:
    """Return the names of a backup's access records, which sort first, and its last entry."""
    with archive.open_backup(backup) as reader:
        keys = (key for key, _ in chain.from_iterable(reader.batches()))
        access = takewhile(lambda key: key.startswith(ACCESS_PREFIX), keys)
        return {key[len(ACCESS_PREFIX) :] for key in access}, reader.header.last_included_index


def _deleted_tokens(
    archive: Archive, catalog: Catalog, index: int, *, warns: bool
) -> Iterator[bytes]:
    """Yield the tokens that the readable entries from ``index`` on delete."""
    is_complete = True
    while (start := catalog.next_index(index)) is not None:
        segment = archive.segment_with(catalog, start)
        is_complete &= segment is not None and start == index
        if segment is None:
            names = catalog.segments_with(start)
            if not warns and names[0] in archive.undecryptable:  # an unrelated cluster
                return
            index = names[-1].last_index + 1
            continue
        for entry in segment.entries[start - segment.name.first_index :]:
            if entry.kind == EntryKind.COMMAND and TOKEN in entry.payload:
                yield from _deleted_by(entry)
        index = segment.name.last_index + 1
    if warns and not is_complete:
        archive.warn(
            "some later segments are missing or unreadable, so tokens that were revoked in them "
            "are valid again; check 'token list'"
        )


def _deleted_by(entry: Entry) -> list[bytes]:
    try:
        commands = decode_batch(entry.payload).others
    except MalformedPayloadError:
        return []
    changes = (each.changes for each in commands if isinstance(each, SetAccess))
    return [name for name, record in chain(*changes) if name.startswith(TOKEN) and not record]
