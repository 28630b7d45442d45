"""The commands that a log entry may contain, and their results."""

from __future__ import annotations

import struct
from enum import IntEnum
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple
from zlib import crc32

from anchor.fsm.transaction import Transaction
from anchor.fsm.write_options import Condition, Dedup, Lifetime

if TYPE_CHECKING:
    from collections.abc import Callable

BATCH_POSITION_BITS = 20
"""A derived session number is the entry's index, followed by this many bits of batch position."""

RANDOM_NUMBER_BIT = 1 << 62
"""Set in random session numbers. It keeps them above all derived ones, and positive as an int64."""

MAX_BATCH_COMMANDS = 1 << BATCH_POSITION_BITS

MAX_SESSIONS = 100_000
"""The highest limit on sessions, which are all kept in memory. Its reserve comes on top."""

MAX_LEGACY_SESSION_TTL_MS = 86_400_000
"""The maximum session TTL while the cluster protocol predates revisions."""
MAX_TTL_MS = 9_000_000_000_000
"""The maximum TTL of a key or session otherwise. It equals etcd's maximum lease TTL."""

MAX_OWNER_BYTES = 255
MAX_CLIENT_BYTES = 512

SESSION_ID_BYTES = 16
NUMBER_BYTES = 8  # the session number, at the start of the ID
ANY_TOKEN = 0
"""A wildcard token that no session has, for clients that know only the session number."""

_SESSION_ID = struct.Struct(">QQ")


class Write(NamedTuple):
    """A put, or a delete if ``value`` is None. Without a lifetime the key is permanent."""

    key: bytes
    value: bytes | None
    condition: Condition | None = None
    dedup: Dedup | None = None
    lifetime: Lifetime | None = None


type WriteFields = tuple[bytes, bytes | None, Condition | None, Dedup | Lifetime | None]
"""A Write as a plain tuple, which is faster to create. The state machine uses it internally.

It cannot represent a write that is both deduplicated and expiring.
"""


def write_from_fields(fields: WriteFields) -> Write:
    """Convert plain fields to a Write."""
    key, value, condition, dedup = fields
    if isinstance(dedup, Lifetime):
        return Write(key, value, condition, None, dedup)
    return Write(key, value, condition, dedup)


class OpenSession(NamedTuple):
    """Creates a session, or gives ABORTED if ``max_sessions`` leaves no room for it.

    The session is counted for ``client`` (``apply/session_limit.py``). A ``number`` that is in use
    gives REUSED, and 0 derives the number from the log position. ``owner`` is only stored, for the
    API layer to authorize requests with.
    """

    ttl_ms: int
    token: int
    max_sessions: int
    number: int = 0
    owner: bytes = b""  # a user name, or empty
    client: str = ""  # see ``client_limits.client_name``


def random_session_number(random_bytes: bytes) -> int:
    """Return the session number for 8 random bytes. Unlike a derived one, it is never reused."""
    return RANDOM_NUMBER_BIT | int.from_bytes(random_bytes, "big") % RANDOM_NUMBER_BIT


class KeepAlive(NamedTuple):
    """Restarts a session's TTL."""

    session: int
    token: int = ANY_TOKEN


class CloseSession(NamedTuple):
    """Closes a session and deletes its attached keys."""

    session: int
    token: int = ANY_TOKEN


class Compact(NamedTuple):
    """Compacts the history before ``revision`` and beyond the retention limits. 0 disables each.

    A change exceeds the limits when it is older than ``kept_ms`` and at least ``kept_revisions``
    behind, or when the history from it onwards is larger than ``kept_bytes``. From protocol 5
    on, the limits remove nothing after ``revision``: see ``StateMachine.resolve_limits``.
    """

    revision: int = 0
    kept_ms: int = 0
    kept_revisions: int = 0
    kept_bytes: int = 0


class BumpRevision(NamedTuple):
    """Compacts all history and jumps to an unused revision, after older state was restored.

    ``by_clock`` is the proposed revision: see :mod:`anchor.fsm.mvcc.revision_bump`.
    """

    by_clock: int


class SetAccess(NamedTuple):
    """Updates access records atomically if their version is still ``version``.

    Each change is a name and a record; an empty record deletes the name. On a version mismatch the
    status is CONDITION_FAILED. The result's ``version`` is the current one.
    """

    version: int
    changes: tuple[tuple[bytes, bytes], ...]


SessionCommand = OpenSession | KeepAlive | CloseSession
Command = Write | Transaction | SessionCommand | Compact | BumpRevision | SetAccess


class Status(IntEnum):
    """The status of a command. Only DONE can have changed a key.

    DONE, CONDITION_FAILED and ABORTED results are cached for deduplication; the others leave no
    trace. The numbers are stored in records, so they must not change and must be below 8.
    """

    DONE = 0
    CONDITION_FAILED = 1
    NO_SESSION = 2  # it has expired, or no session had this number and token
    SEQUENCE_GAP = 3  # an earlier write of the session is missing
    SEQUENCE_TOO_OLD = 4  # applied earlier, but its result is no longer cached
    REUSED = 5  # another request used this sequence number, idempotency key or session number
    TOO_MANY_KEYS = 6  # the limit on idempotency keys is reached
    ABORTED = 7  # see ``Result.abort_reason``


class AbortReason(IntEnum):
    """Why a transaction, or a put of an expiring key, was aborted."""

    NO_VALUE = 1  # a put keeps the value or lifetime of a key that does not exist
    TOO_LARGE = 2  # it would scan or delete more than one command may
    FUTURE_REVISION = 3  # it reads a future revision
    COMPACTED = 4  # it reads a compacted revision
    NO_SESSION = 5  # a key's session does not exist
    SESSION_FULL = 6  # a session would exceed its limit on attached keys or bytes


class Result(NamedTuple):
    """The result of a write or transaction.

    ``existed`` is whether the key had a value before. ``create_index`` and ``version`` describe the
    key afterwards, and are 0 after a delete. If the condition failed, the first four fields
    describe the unchanged key (0 if absent). ``replayed`` marks a duplicate that received the
    cached result.

    ``revision`` is that of the change, or the current one if nothing changed; 0 if revisions are
    disabled. For a transaction, ``existed`` is whether all comparisons held, and ``counts`` has the
    per-operation results (see ``decode_counts``).
    """

    existed: bool
    create_index: int
    mod_index: int
    version: int
    status: Status = Status.DONE
    replayed: bool = False
    revision: int = 0
    counts: bytes = b""

    @property
    def abort_reason(self) -> AbortReason | None:
        """Why the command was aborted, or None if it was not. It is stored in ``version``."""
        return AbortReason(self.version) if self.status is Status.ABORTED else None


type ResultFields = tuple[int, int, int, int, int, bytes]
"""A Result as a plain tuple: flags, create_index, mod_index, version, revision and counts.

The flags are twice the status, plus EXISTED and REPLAYED. Sessions cache hundreds of thousands of
results. The garbage collector stops tracking tuples of plain numbers; with a ``Status`` in each, a
collection would pause the node for longer than an election takes.
"""
RESULT_FLAGS: Final = 0
RESULT_VERSION: Final = 3
RESULT_REVISION: Final = 4

EXISTED, REPLAYED = 1, 16
_FLAGS = {
    status << 1 | existed | replayed: (existed > 0, status, replayed > 0)
    for status in Status
    for existed in (0, EXISTED)
    for replayed in (0, REPLAYED)
}


def result_from_fields(raw: ResultFields) -> Result:
    """Convert plain fields to a Result."""
    flags, create_index, mod_index, version, revision, counts = raw
    existed, status, replayed = _FLAGS[flags]
    return Result(existed, create_index, mod_index, version, status, replayed, revision, counts)


class SessionResult(NamedTuple):
    """The result of a session command: the session's number and TTL, or an error status."""

    number: int
    ttl_ms: int
    status: Status = Status.DONE
    revision: int = 0  # the store's revision right after the session was opened or closed


fingerprint_of: Callable[[bytes], int] = crc32
"""Returns a 32-bit fingerprint of an encoded write, to detect a retry with different content.

It guards against mistakes, not attacks, and must be fast because every write in a session needs
one.
"""


def session_id(number: int, token: int = ANY_TOKEN) -> bytes:
    """Return the 16-byte session ID: the number, then the token that makes it hard to guess."""
    return _SESSION_ID.pack(number, token)


def idempotency_digest(idempotency_key: bytes) -> bytes:
    """Return the 16-byte digest of an idempotency key."""
    return blake2b(idempotency_key, digest_size=16).digest()
