"""The format of the history: one record per log entry that changed a key.

A record lists the changed keys with their revisions and previous records. The value that a change
wrote is the key's current value, or the previous record of its next change. Each value is thus
stored once, and history adds only one record per entry, shared by all of its writes. A large entry
may have several records, each with whole revisions. Since protocol 7 a large previous record may be
a stub (:mod:`anchor.fsm.bodies`), and the history record then lists the bodies that it refers to.

A tombstone is an empty record whose key gives the revision of a deletion. Without it, nothing would
lead from a deleted key to its history.

The end of a large session has a record of its own, which names the session and lists no changes
(:mod:`anchor.fsm.mvcc.revocations`).

The first byte of a record is its format, which says what follows the header::

    1   header | changes
    2   header | session ID
    3   header | changes                 | trailer      since protocol 5
    4   header | session ID              | trailer      since protocol 5
    5   header | changes    | references                since protocol 7
    6   header | changes    | references | trailer      since protocol 7

    header       format | clock_ms | bytes_before | first revision | number of changes
    changes      key sizes | previous sizes | revision offsets | keys | previous records
    references   names of the bodies | their sizes | _REFERENCES_FOOTER
    trailer      authors | positions of the idle commands | _FOOTER

The changes are read from the front. The trailer and the references are read from the back, because
their footers give their sizes.

The references list the bodies of a record's stubs, so that trimming need not decode its changes.

A record's trailer has the time and the authors of its changes. It consists of the batch's authors
as they were in the log (:mod:`anchor.fsm.attribution`), the positions of the commands that changed
nothing (4 bytes each), and a ``_FOOTER``. A command makes at most one revision, so those positions
are enough to find the command of each revision. Revisions before the first command are expiries.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_right
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from anchor.fsm.attribution import Stamp, decode_author, decode_authors
from anchor.fsm.bodies import STUB_FORMAT, body_key, decode_stub, encode_stub
from anchor.fsm.commands import NUMBER_BYTES, SESSION_ID_BYTES
from anchor.fsm.encoding.records import (
    FORMAT,
    HISTORY_PREFIX,
    MOD_REVISION,
    TOMBSTONE_PREFIX,
    Stub,
    unpack_header,
)
from anchor.fsm.errors import MalformedPayloadError, MalformedStateError
from anchor.fsm.mvcc.clock_runs import to_ms

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

type Change = tuple[int, bytes, bytes | None, bytes | None]
"""A revision, a stored key, and the key's records after and before the change."""
CHANGE_REVISION: Final = 0
CHANGE_KEY: Final = 1

type _Layout = tuple[int, int, Sequence[int], Sequence[int], Sequence[int]]

_HEADER = struct.Struct(">BQQQI")  # format, the fields of HistoryHeader, change count
_HEADER_OF_ONE = struct.Struct(">BQQQIIII")  # the header and the three numbers of a single change
_REVISION = struct.Struct(">Q")
_TOMBSTONE_HEAD = struct.Struct(">cI")  # the prefix, the size of the stored key
_PLAIN, _REVOCATION = FORMAT, 2  # the formats, as in the diagram above
_STAMPED, _STAMPED_REVOCATION = 3, 4
_REFERRING, _STAMPED_REFERRING = 5, 6
_FORMATS = frozenset(range(_PLAIN, _STAMPED_REFERRING + 1))
_WITH_SESSION = _REVOCATION, _STAMPED_REVOCATION
_WITH_TRAILER = _STAMPED, _STAMPED_REVOCATION, _STAMPED_REFERRING
_IS_LITTLE_ENDIAN = struct.pack("=H", 1)[0] == 1
_LOWEST_BIT = bytes(number % 2 for number in range(256))
_NUMBERS_PER_CHANGE = 3  # 4-byte numbers per change: see ``encode_changes``


class StoredChange(NamedTuple):
    """A change as stored in the history, without the new value. ``previous`` may be a Stub."""

    revision: int
    stored_key: bytes
    is_deletion: bool
    previous: bytes | None


def mod_revision_of(record: bytes) -> int:
    """Return the revision of the change that wrote a value record."""
    return unpack_header(record)[MOD_REVISION]


class HistoryHeader(NamedTuple):
    """The header of a history record.

    ``clock_ms`` is the state machine's time of the changes. ``bytes_before`` is the total size of
    all history records ever written before this one.
    """

    clock_ms: int
    bytes_before: int
    first_revision: int


def history_key(revision: int) -> bytes:
    """Return the key of the history record whose last change has ``revision``.

    A seek to the key of any revision therefore finds the record that contains it.
    """
    return HISTORY_PREFIX + _REVISION.pack(revision)


def last_revision_of(key: bytes) -> int:
    """Return the revision in the key of a history record."""
    revision: int = _REVISION.unpack_from(key, len(HISTORY_PREFIX))[0]
    return revision


def tombstone_key(stored_key: bytes, revision: int) -> bytes:
    """Return the key of a tombstone. A key's newest tombstone sorts first."""
    head = _TOMBSTONE_HEAD.pack(TOMBSTONE_PREFIX, len(stored_key))
    return head + stored_key + _REVISION.pack(2**64 - 1 - revision)


def tombstone_prefix(stored_key: bytes) -> bytes:
    """Return the prefix of all tombstones of exactly this key."""
    return _TOMBSTONE_HEAD.pack(TOMBSTONE_PREFIX, len(stored_key)) + stored_key


def tombstoned_key(prefix: bytes) -> bytes:
    """Return the stored key of a ``tombstone_prefix``."""
    return prefix[_TOMBSTONE_HEAD.size :]


def tombstone_revision(key: bytes) -> int:
    """Return the revision in the key of a tombstone."""
    return 2**64 - 1 - int.from_bytes(key[-8:], "big")


def encode_changes(
    clock_ms: int,
    bytes_before: int,
    events: Sequence[Change],
    trailer: bytes = b"",
    *,
    has_stubs: bool = False,
) -> bytes:
    """Encode one entry's changes as a history record.

    After the header come three arrays: the key lengths; the previous records' lengths plus 1, or 0
    if there was none; and twice each revision's offset from the first, plus 1 for a deletion. The
    keys and the previous records follow. ``HistoryHeader`` explains the first two arguments.
    """
    number = _STAMPED if trailer else _PLAIN
    if has_stubs:
        number = _STAMPED_REFERRING if trailer else _REFERRING
        events, references = _encode_stubs(events)
        trailer = references + trailer
    if len(events) == 1:  # fast path for a single client, where this cost is measurable
        ((revision, key, after, old),) = events
        sizes = len(key), 0 if old is None else len(old) + 1, after is None
        head = _HEADER_OF_ONE.pack(number, clock_ms, bytes_before, revision, 1, *sizes)
        return b"".join((head, key, old or b"", trailer))
    revisions, keys, afters, previous = zip(*events, strict=True)
    first = revisions[0]
    numbers = [*map(len, keys)]
    numbers += [0 if old is None else len(old) + 1 for old in previous]
    numbers += [(revision - first) * 2 for revision in revisions]
    if None in afters:
        at = 2 * len(events)
        numbers[at:] = [n + (after is None) for n, after in zip(numbers[at:], afters, strict=True)]
    head = _HEADER.pack(number, clock_ms, bytes_before, first, len(events))
    encoded = struct.pack(f">{len(numbers)}I", *numbers)
    return b"".join((head, encoded, *keys, *filter(None, previous), trailer))


def encode_no_changes(clock_ms: int, bytes_before: int, revision: int) -> bytes:
    """Encode an empty record, which shows that a watch from ``revision`` misses nothing."""
    return _HEADER.pack(_PLAIN, clock_ms, bytes_before, revision, 0)


def encode_revocation(
    clock_ms: int, bytes_before: int, revision: int, session: bytes, trailer: bytes = b""
) -> bytes:
    """Encode the record of a revision that deleted all keys of a large session."""
    number = _STAMPED_REVOCATION if trailer else _REVOCATION
    return _HEADER.pack(number, clock_ms, bytes_before, revision, 0) + session + trailer


def revoked_session(record: bytes) -> bytes:
    """Return the session ID in the output of ``encode_revocation``; ``b""`` for other records."""
    is_revocation = record and record[0] in _WITH_SESSION
    return record[_HEADER.size : _HEADER.size + SESSION_ID_BYTES] if is_revocation else b""


def times_of(record: bytes) -> RecordTimes | None:
    """Return the times of a history record, or None if it has none."""
    return decode_times(record) if record[0] in _WITH_TRAILER else None


def stamp_trailer(record: bytes) -> bytes:
    """Return the end of a history record that ``Stamps`` decodes, or ``b""`` if it has none."""
    return record[_end_of_changes(record) :]


def decode_history_header(record: bytes) -> HistoryHeader:
    """Decode only the header of a history record."""
    return HistoryHeader(*_read_header(record)[:3])


def head_of(record: bytes) -> bytes:
    """Return as much of a record as ``decode_history_header`` and ``revoked_session`` read."""
    return record[: _HEADER.size + SESSION_ID_BYTES]


def has_deletions(record: bytes) -> bool:
    """Return whether a history record lists a deletion, without decoding its changes."""
    _, _, _, count = _read_header(record)
    lowest_bytes = record[_HEADER.size + 8 * count + 3 : _HEADER.size + 12 * count : 4]
    return 1 in lowest_bytes.translate(_LOWEST_BIT)


def decode_changes(record: bytes, *, with_previous: bool = True) -> list[StoredChange]:
    """Decode the changes of a history record. Raises MalformedStateError.

    Without ``with_previous`` the replaced records, which may be megabytes, are returned empty.
    """
    return [*iterate_changes(record, with_previous=with_previous)]


def iterate_changes(record: bytes, *, with_previous: bool) -> Iterator[StoredChange]:
    """Like ``decode_changes``, one change at a time. Only the call itself checks the record."""
    _, keys_at, key_sizes, previous_sizes, _ = layout = decode_layout(record)
    end = keys_at + sum(key_sizes) + sum(previous_sizes) - len(key_sizes) + previous_sizes.count(0)
    references_at, _, _ = _locate_references(record)
    if end + (SESSION_ID_BYTES if record[0] in _WITH_SESSION else 0) != references_at:
        raise MalformedStateError(f"a record of {len(key_sizes)} changes has {len(record)} bytes")
    return _changes_of(record, layout, with_previous=with_previous)


def _changes_of(record: bytes, layout: _Layout, *, with_previous: bool) -> Iterator[StoredChange]:
    first, keys_at, key_sizes, previous_sizes, revisions = layout
    previous_at = keys_at + sum(key_sizes)
    for key_bytes, previous_bytes, revision in zip(
        key_sizes, previous_sizes, revisions, strict=True
    ):
        previous: bytes | None = None
        if previous_bytes:
            end = previous_at + previous_bytes - 1
            previous = decode_previous(record[previous_at:end]) if with_previous else b""
            previous_at = end
        key = record[keys_at : keys_at + key_bytes]
        keys_at += key_bytes
        yield StoredChange(first + revision // 2, key, revision % 2 == 1, previous)


def single_change(record: bytes) -> tuple[bytes, int] | None:
    """Return the stored key of a record's only change, or None if it has not exactly one.

    The key comes with its net deletions: 1, or 0 for an update, or -1 for a creation. Locks write
    such records, and ``tests.benchmarks.history --locks`` measures a pass over them.
    """
    keys_at = _HEADER_OF_ONE.size
    if len(record) < keys_at:
        return None
    number, _, _, _, count, key_bytes, previous_bytes, offset = _HEADER_OF_ONE.unpack_from(record)
    if count != 1 or number not in _FORMATS:
        return None
    return record[keys_at : keys_at + key_bytes], offset % 2 - (not previous_bytes)


def single_previous(record: bytes) -> bytes | None:
    """Return the previous record of a ``single_change``, which may be a Stub, or None."""
    _, _, _, _, _, key_bytes, previous_bytes, _ = _HEADER_OF_ONE.unpack_from(record)
    start = _HEADER_OF_ONE.size + key_bytes
    return decode_previous(record[start : start + previous_bytes - 1]) if previous_bytes else None


def decode_previous(stored: bytes) -> bytes:
    """Return a previous record, given its bytes in a history record."""
    return decode_stub(stored) if stored and stored[0] == STUB_FORMAT else stored


def _end_of_changes(record: bytes) -> int:
    """Return the offset of the trailer, or the size of a record without one."""
    return len(record) - (trailer_bytes(record) if record[0] in _WITH_TRAILER else 0)


def decode_layout(record: bytes) -> _Layout:
    """Return a record's first revision, the offset of its keys, and its three arrays.

    ``encode_changes`` describes the arrays. Raises MalformedStateError.
    """
    _, _, first, count = _read_header(record)
    keys_at = _HEADER.size + 4 * _NUMBERS_PER_CHANGE * count
    if len(record) < keys_at:
        raise MalformedStateError(f"a record of {count} changes is truncated")
    numbers = array("I", record[_HEADER.size : keys_at])  # creates no object for each number
    if _IS_LITTLE_ENDIAN:  # pragma: no branch - true on all supported platforms
        numbers.byteswap()
    return first, keys_at, numbers[:count], numbers[count : 2 * count], numbers[2 * count :]


def _read_header(record: bytes) -> tuple[int, int, int, int]:
    if len(record) < _HEADER.size or record[0] not in _FORMATS:
        raise MalformedStateError(f"invalid history record of format {record[:1].hex()}")
    _, clock_ms, bytes_before, first, count = _HEADER.unpack_from(record)
    return clock_ms, bytes_before, first, count


_REFERENCES_FOOTER = struct.Struct(">qI")  # the bytes that the stubs save, and their number


def _encode_stubs(events: Sequence[Change]) -> tuple[list[Change], bytes]:
    """Return the changes with their stubs encoded, and the references to their bodies."""
    encoded: list[Change] = []
    names: list[bytes] = []
    saved_bytes = 0
    for event in events:
        revision, stored_key, after, previous = event
        if isinstance(previous, Stub):
            stored = encode_stub(previous)
            saved_bytes += len(previous) - len(stored)
            names.append(body_key(stored_key, previous))
            encoded.append((revision, stored_key, after, stored))
        else:
            encoded.append(event)
    sizes = struct.pack(f">{len(names)}I", *map(len, names))
    return encoded, b"".join((*names, sizes, _REFERENCES_FOOTER.pack(saved_bytes, len(names))))


def _has_references(record: bytes) -> bool:
    return record[0] >= _REFERRING


def _locate_references(record: bytes) -> tuple[int, Sequence[int], int]:
    """Return the offset of the references, the sizes of the names, and the bytes saved."""
    end = _end_of_changes(record)
    if not _has_references(record):
        return end, (), 0
    end -= _REFERENCES_FOOTER.size
    try:
        saved_bytes, count = _REFERENCES_FOOTER.unpack_from(record, end)
        sizes = struct.unpack_from(f">{count}I", record, end - 4 * count)
    except struct.error:
        raise MalformedStateError("the references of a history record are truncated") from None
    return end - 4 * count - sum(sizes), sizes, saved_bytes


def referenced_bodies(record: bytes) -> list[bytes]:
    """Return the names of the bodies that a history record refers to."""
    if not _has_references(record):
        return []
    start, sizes, _ = _locate_references(record)
    return [record[begin:end] for begin, end in pairwise(accumulate(sizes, initial=start))]


def whole_bytes(record: bytes) -> int:
    """Return the size that a history record would have without stubs, as on every member."""
    if not _has_references(record):
        return len(record)
    start, _, saved_bytes = _locate_references(record)
    return start + saved_bytes + len(record) - _end_of_changes(record)


# The RecordTimes, the number of revisions from the first command's to the record's last, the size
# of the authors, and the number of commands that changed nothing.
_FOOTER = struct.Struct(">QQQIII")
_pack_footer = _FOOTER.pack


class RecordTimes(NamedTuple):
    """The time of a record's changes, and that of the revision before them (0 if unknown).

    Its run (``clock_runs.py``) consists of the revisions after ``run_after``.
    """

    time_us: int
    previous_us: int
    run_after: int


def encode_trailer(
    times: tuple[int, int, int], command_revisions: int, authors: bytes, idle: Sequence[int]
) -> bytes:
    """Encode a trailer. ``idle`` has the positions of the commands that changed nothing."""
    footer = _pack_footer(*times, command_revisions, len(authors), len(idle))
    return authors + struct.pack(f">{len(idle)}I", *idle) + footer if idle else authors + footer


def trailer_bytes(record: bytes) -> int:
    """Return the size of the trailer of a record that has one."""
    *_, author_bytes, idle_count = _footer(record)
    return author_bytes + 4 * idle_count + _FOOTER.size


def decode_times(record: bytes) -> RecordTimes:
    """Return the times of a record that has a trailer."""
    return RecordTimes(*_footer(record)[:3])


def _footer(record: bytes) -> tuple[int, ...]:
    if len(record) < _FOOTER.size:
        raise MalformedStateError(f"a history record is truncated at {len(record)} bytes")
    return _FOOTER.unpack_from(record, len(record) - _FOOTER.size)


def expiry_author(session: bytes) -> str:
    """Return the author of an expiry: the lease with this session ID, or the key's own TTL."""
    return f"lease {int.from_bytes(session[:NUMBER_BYTES], 'big'):016x}" if session else "ttl"


class Stamps:
    """The decoded trailer of the record whose last revision is ``last``."""

    __slots__ = ("_first_command", "_made_before", "_positions", "_tags", "_time_ms")

    def __init__(self, record: bytes, last: int) -> None:
        time_us, _, _, command_revisions, author_bytes, idle_count = _footer(record)
        self._time_ms = to_ms(time_us)
        self._first_command = last + 1 - command_revisions
        idle_at = len(record) - _FOOTER.size - 4 * idle_count
        idle = struct.unpack_from(f">{idle_count}I", record, idle_at)
        # How many revisions the commands before each idle one have made.
        self._made_before = [position - count for count, position in enumerate(idle)]
        try:
            self._tags, self._positions = decode_authors(record[idle_at - author_bytes : idle_at])
        except MalformedPayloadError as error:
            raise MalformedStateError(f"the history record of revision {last}: {error}") from None

    def is_expiry(self, revision: int) -> bool:
        """Return whether a revision of the record was made by expiry rather than by a command."""
        return revision < self._first_command

    def of_expiry(self, session: bytes) -> Stamp:
        """Return the stamp of an expiry of this session, or of a key with a TTL if it is empty."""
        return Stamp(self._time_ms, expiry_author(session))

    def of_command(self, revision: int) -> Stamp:
        """Return the stamp of a revision that a command made."""
        made = revision - self._first_command
        command = made + bisect_right(self._made_before, made)
        tag = self._tags[self._positions[command] if self._positions else 0]
        return Stamp(self._time_ms, *decode_author(tag))
