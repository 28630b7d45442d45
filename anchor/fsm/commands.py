"""What a log entry may ask of the state machine, and what comes of it."""

from __future__ import annotations

import struct
from enum import IntEnum
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias
from zlib import crc32

from anchor.fsm.transaction import Transaction

if TYPE_CHECKING:
    from collections.abc import Callable

PLACE_BITS = 20
"""A session's number is where it was opened: the entry's index, and its place in the batch.

Unless it was given another.
"""

PLACES = 1 << PLACE_BITS

SESSIONS_MAX = 100_000
"""They lie in memory."""

TTL_MS_MAX = 86_400_000
"""Of a session, while there may be members that know no revisions."""
KEY_TTL_MS_MAX = 9_000_000_000_000
"""Of a key that ends by itself, and of a session else: what etcd's leases may last."""

OWNER_BYTES_MAX = 255

SESSION_ID_BYTES = 16
NUMBER_BYTES = 8  # of these
ANY_TOKEN = 0
"""No session has it. It stands for any: whoever knows a session's number alone says this."""

_SESSION_ID = struct.Struct(">QQ")

named: Callable[[type[Any], tuple[Any, ...]], Any] = tuple.__new__
"""Makes a NamedTuple of a tuple as its ``_make`` does, in half the time."""


class Condition(NamedTuple):
    """How a key has to be for a write of it to happen; every part that is set has to hold."""

    mod_indexes: tuple[int, ...] = ()  # one of these is its mod_index
    absent: bool = False
    present: bool = False

    def holds(self, mod_index: int) -> bool:
        """Whether it holds for a key with this mod_index, 0 for one that is not there."""
        if self.mod_indexes and mod_index not in self.mod_indexes:
            return False
        return not (self.absent and mod_index) and not (self.present and not mod_index)


class InSession(NamedTuple):
    """A write of a session (thesis §6.3): applied once for each sequence number, in their order.

    The session is named by its id. So many answers are ``kept`` from then on, the one to this write
    included: at least 1, at most ANSWERS_KEPT. The ``fingerprint`` tells one request from another.
    """

    session: bytes
    sequence: int
    kept: int
    fingerprint: int


class ByKey(NamedTuple):
    """A write that is applied once for each key, of which this is the digest (16 bytes).

    If the same request is remembered by the ``other_digest``, it was applied too: keys are not
    called the same before a cluster knows its users, and after.
    """

    digest: bytes
    fingerprint: int
    other_digest: bytes = b""


class Ends(NamedTuple):
    """When a key ends: ``ttl_ms`` after it was written last, or with the session of this id.

    An id with ANY_TOKEN will do.
    """

    ttl_ms: int = 0
    session: bytes = b""


class Write(NamedTuple):
    """``key`` shall have ``value``, or not be there if that is None. It stays, unless it ends."""

    key: bytes
    value: bytes | None
    condition: Condition | None = None
    once: InSession | ByKey | None = None
    ends: Ends | None = None


WriteFields: TypeAlias = (
    "tuple[bytes, bytes | None, Condition | None, InSession | ByKey | Ends | None]"
)
"""The same without names, which take longer to make: so writes travel inside the machine.

All but those that happen once to a key that ends.
"""


def named_write(fields: WriteFields) -> Write:
    """Give the fields their names."""
    key, value, condition, once = fields
    if isinstance(once, Ends):
        return Write(key, value, condition, None, once)
    return Write(key, value, condition, once)


class OpenSession(NamedTuple):
    """Let there be one more session. Over the maximum, the one unused for longest makes room.

    None that holds keys does: if all do, this one is IMPOSSIBLE. It has the ``number`` that it is
    given, or is REUSED if another one has it; 0: its place in the log. The ``owner`` is only kept:
    whoever lets requests in judges by it.
    """

    ttl_ms: int
    token: int
    max_sessions: int
    number: int = 0
    owner: bytes = b""  # a user's name; empty: nobody's


class KeepAlive(NamedTuple):
    """The session is still used."""

    session: int
    token: int = ANY_TOKEN


class CloseSession(NamedTuple):
    """The session is not needed any more."""

    session: int
    token: int = ANY_TOKEN


class Compact(NamedTuple):
    """Forget what was before ``revision``, and changes that are beyond the limits; 0 is none.

    A change is beyond them when it is older than ``kept_ms`` and so many others came after it, or
    when all that came since take ``kept_bytes``.
    """

    revision: int = 0
    kept_ms: int = 0
    kept_revisions: int = 0
    kept_bytes: int = 0


class Leap(NamedTuple):
    """The state is an older one: the past is forgotten, and revisions go on unseen.

    ``by_clock`` says where: :mod:`anchor.fsm.mvcc.revision_bump`.
    """

    by_clock: int


class SetAccess(NamedTuple):
    """Set access records, if nobody has since there was this ``version`` of them; b"" removes one.

    Each is a name and what it says. All are set, or none: then the condition has failed. The
    result's ``version`` is the one there is now.
    """

    version: int
    changes: tuple[tuple[bytes, bytes], ...]


Command: TypeAlias = (
    Write | OpenSession | KeepAlive | CloseSession | Transaction | Compact | Leap | SetAccess
)


class Status(IntEnum):
    """What became of a command. Whatever is not DONE changed no key.

    Only the first two are answers that are remembered; the others leave no trace at all. The
    numbers stand in records: they stay, below 8.
    """

    DONE = 0
    CONDITION_FAILED = 1
    NO_SESSION = 2  # it has ended, or there never was one with this number and token
    SEQUENCE_GAP = 3  # an earlier write of the session is missing
    SEQUENCE_FORGOTTEN = 4  # applied, and its answer was acknowledged or is too old
    REUSED = 5  # the sequence number, or the key, was another request's; or the session's number
    TOO_MANY_KEYS = 6  # are remembered already
    IMPOSSIBLE = 7  # ``version`` is one of Impossible


class Impossible(IntEnum):
    """Why nothing of a transaction was done, or of a write of a key that ends."""

    NO_VALUE = 1  # a key that shall keep its value has none
    TOO_LARGE = 2  # it would look at, or delete, more than one command may
    FUTURE_REVISION = 3  # it reads what is not there yet
    COMPACTED = 4  # it reads what is forgotten
    NO_SESSION = 5  # a key shall end with one that has ended, or never was
    SESSION_FULL = 6  # a session would hold more keys, or more in them, than one may


class Result(NamedTuple):
    """What one write did. ``existed``: the key had a value before.

    ``create_index`` and ``version`` are the key's own now; both are 0 once it is deleted. If the
    condition failed, all four say how the key was, 0 if it was not there. ``replayed``: this copy
    of the write did nothing, and the answer is that of the first.

    ``revision`` is that of the change, or of the state if there was none; 0 if none are counted.
    Of a transaction ``existed`` says that all comparisons held, and ``counts`` what each operation
    did: see ``decode_counts``.
    """

    existed: bool
    create_index: int
    mod_index: int
    version: int
    status: Status = Status.DONE
    replayed: bool = False
    revision: int = 0
    counts: bytes = b""


ResultFields: TypeAlias = tuple[int, int, int, int, int, bytes]
"""The same as numbers: twice the status, plus EXISTED if it did and REPLAYED if it was; the others.

Sessions remember hundreds of thousands of them. Python's collector passes over tuples of nothing
but numbers; with a ``Status`` in each, it would hold everything else up for longer than an election
takes.
"""

EXISTED, REPLAYED = 1, 16
_FLAGS = {
    status << 1 | existed | replayed: (existed > 0, status, replayed > 0)
    for status in Status
    for existed in (0, EXISTED)
    for replayed in (0, REPLAYED)
}


def result_of(did: ResultFields) -> Result:
    """Give the numbers their names."""
    flags, create_index, mod_index, version, revision, counts = did
    existed, status, replayed = _FLAGS[flags]
    fields = (existed, create_index, mod_index, version, status, replayed, revision, counts)
    result: Result = named(Result, fields)
    return result


class SessionResult(NamedTuple):
    """What a command about a session did: its number and how long it lives unused, or a status."""

    number: int
    ttl_ms: int
    status: Status = Status.DONE


fingerprint_of: Callable[[bytes], int] = crc32
"""Gives a serialized write's fingerprint, 32 bits: a client that sends another is told so.

It guards against mistakes, not against malice, and is taken of every write of a session.
"""


def session_id(number: int, token: int = ANY_TOKEN) -> bytes:
    """What a session is called, 16 bytes: its number, and what makes it hard to guess."""
    return _SESSION_ID.pack(number, token)


def digest_of_key(idempotency_key: bytes) -> bytes:
    """Digest of what a client calls its request, 16 bytes."""
    return blake2b(idempotency_key, digest_size=16).digest()
