"""The changes of the past as records: one for each entry that changed something.

A record names what changed, with the revisions, and has what was there before. What a change made
of a key is found where it is now, or in the next change of that key. So each value is kept once,
as long as anybody may ask for it, and a write costs one record more, which many writes share.

A second kind of record, empty, says when a key was deleted: no other would lead to what it was.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.fsm.encoding.records import CHANGES_PREFIX, DELETION_PREFIX, FORMAT
from anchor.fsm.errors import MalformedStateError

if TYPE_CHECKING:
    from collections.abc import Sequence

Change: TypeAlias = "tuple[int, bytes, bytes | None, bytes | None]"
"""Its revision, the key as the store has it, and that key's records after and before."""

_HEADER = struct.Struct(">BQQQI")  # format, the fields of About, how many changes
_HEADER_OF_ONE = struct.Struct(">BQQQIIII")  # with all numbers there are
_REVISION = struct.Struct(">Q")
_DELETION_HEAD = struct.Struct(">cI")  # the prefix, the size of the stored key
_NUMBERS = 3  # for each change, of 4 bytes: see ``encode_changes``


class PastChange(NamedTuple):
    """A change as its record has it."""

    revision: int
    stored_key: bytes
    is_deletion: bool
    previous: bytes | None


KeyChanges: TypeAlias = "dict[bytes, list[PastChange]]"
"""Changes of each key, in order."""


def next_of(changes: KeyChanges, stored_key: bytes, revision: int) -> PastChange | None:
    """Give the first change of a key after a revision; None if it is not among these."""
    for change in changes.get(stored_key, ()):
        if change.revision > revision:
            return change
    return None


class About(NamedTuple):
    """When changes were made, by the state machine's clock, and with which revision they begin.

    Of all records of changes that there ever were, so many bytes came before this one.
    """

    clock_ms: int
    bytes_before: int
    first_revision: int


def changes_key(revision: int) -> bytes:
    """Give the key of an entry's changes: the revision of the last. The first behind it has it."""
    return CHANGES_PREFIX + _REVISION.pack(revision)


def last_revision_of(key: bytes) -> int:
    """Read such a key."""
    revision: int = _REVISION.unpack_from(key, len(CHANGES_PREFIX))[0]
    return revision


def deletion_key(stored_key: bytes, revision: int) -> bytes:
    """Give the key that says that this one was deleted. The latest comes first."""
    head = _DELETION_HEAD.pack(DELETION_PREFIX, len(stored_key))
    return head + stored_key + _REVISION.pack(2**64 - 1 - revision)


def deletions_of(stored_key: bytes) -> bytes:
    """Give what the keys of all deletions of this one begin with, and no others."""
    return _DELETION_HEAD.pack(DELETION_PREFIX, len(stored_key)) + stored_key


def deleted_at(key: bytes) -> int:
    """Read the key of a deletion."""
    return 2**64 - 1 - int.from_bytes(key[-8:], "big")


def encode_changes(clock_ms: int, bytes_before: int, happened: Sequence[Change]) -> bytes:
    """Write the record of some changes, in order.

    Numbers first, those of one kind together: the sizes of the keys; the sizes of what was there
    before, plus 1 if there was anything; how far each revision is from the first, twice, plus 1 for
    a deletion.
    """
    if len(happened) == 1:  # as where one client writes, and this is a part of what that costs
        ((revision, key, after, old),) = happened
        sizes = len(key), 0 if old is None else len(old) + 1, after is None
        head = _HEADER_OF_ONE.pack(FORMAT, clock_ms, bytes_before, revision, 1, *sizes)
        return b"".join((head, key, old or b""))
    revisions, keys, afters, previous = zip(*happened, strict=True)
    first = revisions[0]
    numbers = [*map(len, keys)]
    numbers += [0 if old is None else len(old) + 1 for old in previous]
    numbers += [(revision - first) * 2 for revision in revisions]
    if None in afters:
        at = 2 * len(happened)
        numbers[at:] = [n + (after is None) for n, after in zip(numbers[at:], afters, strict=True)]
    head = _HEADER.pack(FORMAT, clock_ms, bytes_before, first, len(happened))
    encoded = struct.pack(f">{len(numbers)}I", *numbers)
    return b"".join((head, encoded, *keys, *filter(None, previous)))


def encode_no_changes(clock_ms: int, bytes_before: int, revision: int) -> bytes:
    """Write that nothing changed at a revision: whoever begins there misses nothing."""
    return _HEADER.pack(FORMAT, clock_ms, bytes_before, revision, 0)


def read_about(record: bytes) -> About:
    """Read what a record says of itself, and none of its changes."""
    return About(*_read_header(record)[:3])


def decode_changes(record: bytes, *, with_previous: bool = True) -> list[PastChange]:
    """Read the changes; raises MalformedStateError.

    Without ``with_previous`` the replaced records, which may be megabytes, are returned empty.
    """
    _, _, first, count = _read_header(record)
    keys_at = _HEADER.size + 4 * _NUMBERS * count
    if len(record) < keys_at:
        raise MalformedStateError(f"a record of {count} changes ends among them")
    numbers = struct.unpack_from(f">{_NUMBERS * count}I", record, _HEADER.size)
    previous_at = keys_at + sum(numbers[:count])
    changes: list[PastChange] = []
    for key_bytes, previous_bytes, revision in zip(
        numbers[:count], numbers[count : 2 * count], numbers[2 * count :], strict=True
    ):
        previous: bytes | None = None
        if previous_bytes:
            end = previous_at + previous_bytes - 1
            previous, previous_at = record[previous_at:end] if with_previous else b"", end
        key = record[keys_at : keys_at + key_bytes]
        keys_at += key_bytes
        changes.append(PastChange(first + revision // 2, key, revision % 2 == 1, previous))
    if previous_at != len(record):
        raise MalformedStateError(f"a record of {count} changes has {len(record)} bytes")
    return changes


def _read_header(record: bytes) -> tuple[int, int, int, int]:
    if len(record) < _HEADER.size or record[0] != FORMAT:
        raise MalformedStateError(f"a record of changes of format {record[:1].hex()}")
    _, clock_ms, bytes_before, first, count = _HEADER.unpack_from(record)
    return clock_ms, bytes_before, first, count
