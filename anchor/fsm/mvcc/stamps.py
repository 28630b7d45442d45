"""The trailer of a history record, which has the time and the authors of its changes.

It consists of the batch's authors as they were in the log (:mod:`anchor.fsm.attribution`), the
positions of the commands that changed nothing (4 bytes each), and a ``_FOOTER``. A command makes at
most one revision, so those positions are enough to find the command of each revision. Revisions
before the first command are expiries.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.attribution import Stamp, decode_author, decode_authors
from anchor.fsm.commands import NUMBER_BYTES
from anchor.fsm.errors import MalformedPayloadError, MalformedStateError
from anchor.fsm.mvcc.clock_runs import to_ms

if TYPE_CHECKING:
    from collections.abc import Sequence

# The RecordTimes, the number of revisions from the first command's to the record's last, the size
# of the authors, and the number of commands that changed nothing.
_FOOTER = struct.Struct(">QQQIII")
_pack_footer = _FOOTER.pack


class RecordTimes(NamedTuple):
    """The time of a record's changes, and that of the revision before them (0 if unknown).

    Its run (:mod:`anchor.fsm.mvcc.clock_runs`) consists of the revisions after ``run_after``.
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
