"""The replicated state machine: applies committed log entries to an MVCC key-value store.

It is deterministic and performs no I/O of its own. All durable state is in the :class:`StateStore`
passed to it, and the same entries produce the same keys, results and digest on every member.

``machine.py`` has the state machine and ``commands.py`` its inputs. ``apply/`` executes commands,
``mvcc/`` stores the history, ``queries/`` reads it, and ``encoding/`` has the byte formats.

The caller's duties, in order
=============================

1. **Build the entry.** Encode commands with :func:`encode_command` (or the faster functions for
   writes) and combine them with :func:`encode_batch`; a batch must not contain a key twice.
   Validate every batch with :func:`check_batch` *before* proposing or forwarding it, because a
   committed payload that cannot be decoded stops every member. The leader appends
   :func:`clock_suffix`: the machine's ``clock_ms`` after an entry of the leader's term was applied,
   plus the milliseconds elapsed since.
2. **Construct** ``StateMachine(store)``. It resumes from the store's ``applied_index``.
3. **Apply** committed entries (``raft.Entry``) once each and in order from ``applied_index + 1``,
   any number per call; anything else raises :class:`OutOfOrderError`. Data, sessions, origins,
   configuration, digest and applied index reach the store atomically, either on every call or, more
   cheaply, every ``entries_per_write`` entries. In the second case, call ``flush`` before other
   code reads or copies the store. A store that lags is harmless, because the log is replayed.
   ``prepare`` may execute entries before they are committed, without visible effect, which leaves
   ``apply`` little to do. A caller with an event loop calls ``limit_apply`` first.
   Then ``apply`` may return fewer outcomes than entries, or none, and the caller passes the
   remaining entries again.
4. **Treat** :class:`FsmError` **as fatal.** It means that this member cannot apply the log (a
   command from a newer version, or a corrupt payload): stop the node and never skip the entry.
   After any exception the state machine is unchanged, so a call that failed for lack of disk space
   may be retried.
5. **Advance the clock.** When the leader's clock reaches ``earliest_expiry_ms`` and no other batch
   is pending, the leader proposes an empty batch to trigger expiry, and repeats that immediately
   while ``has_more_to_expire``. While ``has_ttls``, it proposes one every second, so that the next
   leader continues from the right time.
   While there are ``revocations``, every member calls ``purge`` between entries.
6. **Respond** to the clients of batches whose ``origin`` is this node. ``replayed`` means that this
   copy of the batch had no effect. If a batch with the same number was applied earlier, its clients
   already have their responses. Otherwise a later batch overtook it, and it was never applied.
7. **Compare** ``digest_at(index)`` with other members periodically. Members whose digests differ at
   the same index have diverged, and the one that differs from the majority must stop.

``get`` costs little more than a store lookup and reflects exactly the applied entries.
``list_keys`` scans a store, or a view of one, in key order. Code that reads a store directly must
do so through :class:`LiveKeys`, which hides the keys of ended sessions
(``mvcc/revocations.py``).

Conditional and exactly-once writes
===================================

A write may carry a :class:`Condition`, which is evaluated at apply time so that all members agree.
It may also carry a :class:`SessionSequence` or an :class:`IdempotencyKey`. Then only its first copy
takes effect, and duplicates get the cached result (``apply/sessions.py``,
``apply/idempotency.py``).

Expiry
======

A key is permanent unless its write has a :class:`Lifetime`: a TTL from the last write, or a session
(etcd's lease) to which it is attached (``apply/expiry.py``). Keys, sessions and idempotency keys
expire by the state machine's clock, which only log entries advance and which never goes back. An
election gives sessions and keys a grace period (``apply/context.py``). ``has_expired`` is true
for a change's previous record only if that change was an expiry.

A session ID whose token is 0 refers to the session by number alone, as etcd clients do. That is
enough to renew it, close it and attach keys to it.

Revisions and history
=====================

Once a leader has appended :func:`revisions_suffix` to a batch, each change has a revision, one
higher than the last. All changes of a :class:`Transaction` share one revision. Old values are kept
until a :class:`Compact` command discards them. ``recent`` caches the newest changes in memory for
watchers. After a restore from backup the log starts with a :class:`BumpRevision`, so that no
revision or ETag ever names two changes (``mvcc/revision_bump.py``). If most disks are full, the
leader may append :func:`no_history_suffix` to a batch, whose changes then discard the history.

Since protocol 5, a batch names the authors of its commands (``attribution.py``), and the leader
appends :func:`wall_suffix`. The history keeps both: see ``queries/``, and
:class:`RevisionTimes` for the revision at a time. Neither affects how a command is executed.

Authorization data
==================

A session keeps the ``owner`` that it was opened with. Access records are stored by name: ``access``
returns them all, and they are unchanged as long as ``access_version`` is. :class:`SetAccess`
updates them with a compare-and-swap on that version. The state machine interprets neither owners
nor access records. Access records are included in snapshots, backups and digests, and have no
revisions. ``SetAccess`` needs the same protocol version as revisions.

Storage format
==============

The state is one ordered key space. Integers are big-endian. Every record starts with a format byte,
and an unknown format is an error.

=====================  =========================================================================
``k`` + key            ``01``, create_index, mod_index, version (8 bytes each), value
                       ``02``, the same numbers, create_revision, mod_revision, value
                       ``03``, like 02 with ttl_ms, since_ms and due_ms before the value
                       ``04``, like 02 with a session ID before the value
                       ``83``, ``84``: in the history, a 03 or 04 record that expired
                       ``fe``, ``ff``: the stub of a large record (``bodies.py``)
``00`` + ...           the body of a large record
``t`` + due_ms         + ``k`` + key: ``01``; the queue of keys with a TTL
``l`` + session ID     + ``k`` + key: ``01``; the keys attached to a session
``o`` + origin         ``01``, number of its last batch, index of that batch's entry
``s`` + session ID     ``02``, result count (1 byte), ttl_ms, used_ms, used_index, sequence,
                       cached results (oldest first)
                       ``03``, like 02 with long results
                       ``04``, like 03 with count and bytes of attached keys before the results
                       ``05``, like 04 with the owner's length (4 bytes) and name after those
                       ``06``, like 05 plus is_lease (1 byte), the client's length (2) and name
``i`` + key digest     ``01``, expires_ms, cached result; ``02``, the same with a long result
``j`` + expires_ms     + key digest: ``01``; the expiry queue of idempotency keys
``mapplied``           ``01``, applied index, applied term, digest (16 bytes)
                       ``03``, like 01 plus clock_ms, grace_ms, number of idempotency keys
                       ``04``, like 03 plus revision, compacted, trimmed, written_bytes
                       ``05``, like 04 plus elected_ms
                       ``06``, like 05 plus time_us, time_clock_ms, run_after
``h`` + revision       one entry's changes, keyed by their last revision (``mvcc/records.py``)
``d`` + key length     (4 bytes), ``k`` + key, 2**64 - 1 - revision: a tombstone
``r`` + session ID     ``01``, revision, is_compacted (1 byte), next key: an unfinished purge
``g`` + revision       + ``k`` + key: the purged record of a key that a large session deleted
``g``, ``ff`` + ...    ``01``, two revisions: a span of the skip index (``mvcc/skip_index.py``)
``mconfiguration``     ``01``, index of its entry, payload of the newest configuration
``a`` + name           ``01``, an access record
``maccess``            ``01``, the access version
=====================  =========================================================================

A cached result is the request's fingerprint (8 bytes), a flags byte (twice the status, plus 1 if
the key existed), create_index, mod_index and version. A long result adds the revision and a
transaction's per-operation counts, preceded by their length (2 bytes).
"""

from __future__ import annotations

from anchor.conventions.revisions import revision_by_clock
from anchor.fsm.apply.batch import (
    EXPIRY_INTERVAL_MS,
    MIN_FAST_DIGEST_BYTES,
    AppliedEntry,
    BatchOutcome,
)
from anchor.fsm.apply.expiry import MAX_ATTACHED
from anchor.fsm.apply.history import records_without_history
from anchor.fsm.attribution import encode_author, encode_authors
from anchor.fsm.commands import (
    ANY_TOKEN,
    BATCH_POSITION_BITS,
    MAX_LEGACY_SESSION_TTL_MS,
    MAX_TTL_MS,
    AbortReason,
    BumpRevision,
    CloseSession,
    Command,
    Compact,
    KeepAlive,
    OpenSession,
    Result,
    SessionResult,
    SetAccess,
    Status,
    Write,
    fingerprint_of,
    idempotency_digest,
    session_id,
)
from anchor.fsm.encoding.batches import (
    FAST_DIGEST_SUFFIX,
    LIMITS_GRACE_SUFFIX,
    UNIQUE_ETAGS_SUFFIX,
    batch_takes_space,
    changes_access,
    check_batch,
    clock_suffix,
    decode_batch,
    encode_batch,
    keys_written,
    may_delay,
    no_history_suffix,
    revisions_suffix,
    wall_suffix,
)
from anchor.fsm.encoding.commands import (
    decode_command,
    decode_write_options,
    encode_command,
    encode_condition,
    encode_write_options,
    lifetime_of_write,
    takes_space,
)
from anchor.fsm.encoding.fast_path import (
    encode_delete,
    encode_idempotency_key,
    encode_lifetime,
    encode_put,
    encode_session_sequence,
    session_of_options,
    write_options_offset,
)
from anchor.fsm.encoding.records import (
    ACCESS_PREFIX,
    KEY_PREFIX,
    Expiry,
    KeyValue,
    decode_value,
    has_expired,
)
from anchor.fsm.encoding.session_records import MAX_CACHED_RESULTS, SessionInfo
from anchor.fsm.errors import FsmError, MalformedPayloadError, MalformedStateError
from anchor.fsm.listing import CommonPrefix, ListedKey, ListQuery, export_entries, list_keys
from anchor.fsm.locks import Lock, LockQueueEntry, list_locks
from anchor.fsm.machine import StateMachine, read_position
from anchor.fsm.mvcc.changed_keys import ChangedKeys
from anchor.fsm.mvcc.records import Change
from anchor.fsm.mvcc.revision_times import RevisionTimes
from anchor.fsm.mvcc.revocations import LiveKeys, PurgeNeededError, attached_keys, load_revocations
from anchor.fsm.mvcc.revoked_changes import RevokedChanges
from anchor.fsm.queries.old_listing import KeysAtRevision
from anchor.fsm.store import StateStore
from anchor.fsm.transaction import (
    FROM_KEY,
    MAX_OPERATIONS,
    MAX_SCANNED_KEYS,
    Comparison,
    DeleteRange,
    InvalidTransactionError,
    KeyRange,
    Operation,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
    accessed_ranges,
    check_transaction,
    decode_counts,
    key_range_of,
    prefix_end,
    written_keys,
)
from anchor.fsm.write_buffer import iterate_with_overlay
from anchor.fsm.write_options import Condition, IdempotencyKey, Lifetime, SessionSequence
