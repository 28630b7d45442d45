"""The replicated state machine: what the committed log makes of the keys.

Pure: no clock, no chance, no disk of its own. Whatever it keeps, it keeps in the
:class:`StateStore` it is given, and the same entries always leave the same bytes there, on every
member. This page is its manual.

The caller's duties, in order
=============================

1. **Before an entry**: gather commands with :func:`encode_command`, or what is quicker for writes,
   and :func:`encode_batch`; no key twice in one batch. What came
   from elsewhere goes through :func:`check_batch` *before* it is proposed: once committed, a
   payload nobody understands stops every member. The leader that proposes a batch puts its
   :func:`clock_suffix` behind it: milliseconds that pass while it leads, counted on from the
   machine's ``clock_ms`` as it is once an entry of the leader's own term is applied.
2. **Construct** ``StateMachine(store)``. It continues from the store's ``applied_index``.
3. **Apply** committed entries, each once and in order, from ``applied_index + 1`` on: anything else
   is refused (:class:`OutOfOrderError`). As many at a time as there are. Data, sessions, origins,
   configuration, digest and applied index get into the store together or not at all: with each
   call, or with every so many entries (``entries_a_write``), which saves much of the work. Then
   call ``write_out`` before anybody else reads the store, or copies it; a store that is behind is
   no harm by itself, since the log replays what it lacks. ``raft.Entry`` is what ``apply`` wants.
   Who has time before the next entries are committed may ``prepare`` them: it changes nothing that
   anybody sees, and leaves ``apply`` little to do.
   A caller with an event loop sets ``max_apply_bytes`` and ``may_pause``. Then ``apply`` may return
   fewer outcomes than entries, or none, and the caller passes the remaining entries again.
4. **An error is final.** :class:`FsmError` from ``apply`` means that this member cannot follow the
   log (a newer version's command, a damaged payload): stop the node, never skip. Whatever is
   raised, the state machine is as it was before the call; so a call that failed for want of disk
   space may be made again.
5. **Let time pass**: when the leader's clock gets to ``nothing_ends_before_ms`` and no batch
   comes by, it proposes an empty one, so that what has run out ends; and the next one at once
   while the machine ``has_more_to_end``. While it ``has_ttls``, the leader proposes one every
   second, so that the next leader continues from the right time.
6. **Answer** the clients of the batches in which the outcome's ``origin`` is one's own.
   ``replayed`` says that this copy of the batch did nothing. If the same number was seen applied
   before, that was it, and its clients have their answer; if not, a later batch overtook it, and
   it never happened.
7. **Compare** ``digest_at(index)`` with other members' once in a while. Two that differ at the same
   index have diverged, and the one that differs from the majority must stop.

Reads (``get``) cost a store lookup and little else, and see exactly the applied entries.
``list_keys`` looks through a store, or a view of one, in order.

Once, and only if
=================

A write may carry a :class:`Condition`, judged when it is applied, so all members judge alike. It
may be :class:`InSession` or :class:`ByKey`: then only its first copy does anything, and the others
get that one's answer (``anchor.fsm.apply.sessions``, ``anchor.fsm.apply.idempotency``).

What ends
=========

A key stays, unless its write says that it :class:`Ends`: so long after it was written last, or with
a session (``anchor.fsm.apply.expiry``). That, sessions and what is remembered end by the machine's own
clock, which nothing but the log moves, and never back. An election gives sessions and keys a
grace period (``anchor.fsm.apply.lease_grace``). No change but such an end has a ``before`` that ``has_ended``.

A session's number alone, as etcd's clients know it, will do for what keeps it, what ends it and
what ends with it: an id whose token is 0.

Revisions, and the past
=======================

Once a leader has put :func:`revisions_suffix` behind a batch, each change has a revision: one more
than the last, and the same for all changes of a :class:`Transaction`. What a key was is kept until
a :class:`Compact` has it forgotten (``anchor.fsm.mvcc.records``, ``history``, ``past``). ``recent`` has
the newest changes in memory, for those who follow them. Whoever goes back in time, with a backup,
has the log begin with a :class:`Leap`, so that no revision ever names two changes
(``anchor.fsm.mvcc.revision_bump``). While a disk is short, a leader puts :func:`forgetful_suffix` behind its
batches: then nothing is kept of the past.

Who may do what
===============

A session has the ``owner`` that it was opened with, for good; it means nothing here. Access records
are kept under names, and mean nothing either: ``access`` gives all of them, and they are as they
were while ``access_version`` is. :class:`SetAccess` changes some, if nobody else has
meanwhile. They are in snapshots, backups and digests as all else is, and have no revisions. Only
members that know revisions know this command too.

The state, byte for byte
========================

One ordered key space, all integers big-endian:

=====================  =========================================================================
``k`` + key            ``01``, create_index, mod_index, version (8 bytes each), value; or ``02``,
                       the same numbers, create_revision, mod_revision, value; or ``03`` with
                       ttl_ms, since_ms and due_ms before the value, or ``04`` with a session's id
``t`` + due_ms         + ``k`` + key: ``01``, for a key that ends by itself
``l`` + session's id   + ``k`` + key: ``01``, for a key that ends with it
``o`` + origin         ``01``, number of its last batch, index of the entry that held it
``s`` + session's id   ``02``, how many answers it has (1 byte), ttl_ms, used_ms, used_at,
                       sequence; the answers, the oldest first
                       or ``03``, the same with longer answers; or ``04``, with how many keys it
                       holds, and what their records take, before the answers; or ``05``, with
                       the size of its owner's name (4 bytes), and this, behind these
``i`` + key's digest   ``01``, expires_ms, answer; or ``02``, the same with a longer one
``j`` + expires_ms     + key's digest: ``01``
``mapplied``           ``01``, applied index, applied term, digest (16 bytes); or ``03``, the
                       same, clock_ms, grace_ms, number of idempotency keys; or ``04``, all of
                       that, revision, compacted, trimmed, written_bytes; or ``05``, with
                       elected_ms too (``records.Applied``)
``h`` + revision       the changes of an entry, the last of which has it (``mvcc/records.py``)
``d`` + size of key    (4 bytes), ``k`` + key, 2**64 - 1 - revision: when it was deleted
``mconfiguration``     ``01``, index of its entry, the newest configuration's payload
``a`` + name           ``01``, an access record; ``maccess``: ``01``, how often they were changed
=====================  =========================================================================

The past has ``83`` and ``84`` for values whose keys have ended.

An answer is a fingerprint of the request, 8 bytes; twice the status, plus 1 if the key existed, in
1 byte; create_index, mod_index, version. A longer one has the revision too, and what each operation
of a transaction did: how many bytes (2), and these.

Every record starts with its format. One this version does not know is an error, not a guess.

The files
=========

=======================  ===========================================================================
``machine.py``           the state machine itself
``apply/batch.py``             what entries do, worked out before anything is changed
``apply/context.py``           what all parts know of the entry that is being applied
``apply/kv.py``            writes of keys
``apply/txn.py``       transactions; ``transaction.py``: what they ask for
``apply/sessions.py``          sessions, with ``encoding/session_records.py``
``apply/lease_grace.py``             how elections delay the expiry of sessions and keys
``apply/idempotency.py``   idempotency keys
``encoding/cached_results.py``           what is remembered of a write that may be sent again
``commands.py``          what an entry may ask for
``encoding/commands.py``             that as bytes, with ``encoding/transactions.py``; ``encoding/fast_path.py``: usual writes
``encoding/records.py``           what is in the store, as bytes
``store.py``             what the machine needs of a store
``write_buffer.py``         changes on their way there; ``overlay.py``: a store as it will be with them
``listing.py``           which keys there are
``apply/history.py``           what becomes of the past; ``mvcc/records.py``: its records
``mvcc/reader.py``              reads it, with ``mvcc/read_ahead.py``
``mvcc/recent_changes.py``            the newest changes, in memory
``mvcc/revision_bump.py``            where revisions go on after a way back in time
``apply/auth_records.py``            keeps access records
``errors.py``            why a state machine cannot go on
=======================  ===========================================================================
"""

from __future__ import annotations

from anchor.fsm.apply.batch import EXPIRY_MS, ORIGINS_KEPT, AppliedEntry, BatchOutcome, EntryKind
from anchor.fsm.apply.expiry import MOST_HELD
from anchor.fsm.apply.history import without_past
from anchor.fsm.apply.idempotency import KEPT_MS, KEYS_MAX
from anchor.fsm.commands import (
    ANY_TOKEN,
    KEY_TTL_MS_MAX,
    PLACE_BITS,
    REPLAYED,
    SESSIONS_MAX,
    TTL_MS_MAX,
    ByKey,
    CloseSession,
    Command,
    Compact,
    Condition,
    Ends,
    Impossible,
    InSession,
    KeepAlive,
    Leap,
    OpenSession,
    Result,
    ResultFields,
    SessionResult,
    SetAccess,
    Status,
    Write,
    digest_of_key,
    fingerprint_of,
    result_of,
    session_id,
)
from anchor.fsm.encoding.commands import (
    LIMITS_GRACE_SUFFIX,
    batch_takes_space,
    check_batch,
    clock_suffix,
    decode_batch,
    decode_command,
    decode_more,
    encode_batch,
    encode_command,
    encode_condition,
    encode_more,
    encode_once,
    encode_write,
    ends_of_write,
    forgetful_suffix,
    keys_written,
    may_wait,
    revisions_suffix,
    takes_space,
)
from anchor.fsm.encoding.fast_path import (
    encode_by_key,
    encode_delete,
    encode_ends,
    encode_in_session,
    encode_put,
    more_at,
    session_written_in,
)
from anchor.fsm.encoding.records import (
    ACCESS_PREFIX,
    KEY_PREFIX,
    Ending,
    KeyValue,
    decode_value,
    ends,
    has_ended,
)
from anchor.fsm.encoding.session_records import ANSWERS_KEPT, KnownSession
from anchor.fsm.errors import FsmError, MalformedPayloadError, MalformedStateError, OutOfOrderError
from anchor.fsm.listing import CommonPrefix, KeyRange, ListedKey, entries_below, list_keys
from anchor.fsm.locks import Lock, PlaceInLine, list_locks
from anchor.fsm.machine import DIGESTS_KEPT, StateMachine, position_of
from anchor.fsm.mvcc.reader import Past, PastKeys
from anchor.fsm.mvcc.records import Change
from anchor.fsm.mvcc.revision_bump import revision_by_clock
from anchor.fsm.overlay import overlaid
from anchor.fsm.store import StateStore
from anchor.fsm.transaction import (
    ALL_BEHIND,
    MOST_KEYS,
    MOST_OPERATIONS,
    Comparison,
    DeleteRange,
    InvalidTransactionError,
    Operation,
    Range,
    Relation,
    Span,
    Store,
    Target,
    Transaction,
    check_transaction,
    decode_counts,
    keys_of,
    prefix_end,
    span_of,
    spans_of,
)

__all__ = [
    "ACCESS_PREFIX",
    "ALL_BEHIND",
    "ANSWERS_KEPT",
    "ANY_TOKEN",
    "DIGESTS_KEPT",
    "EXPIRY_MS",
    "KEPT_MS",
    "KEYS_MAX",
    "KEY_PREFIX",
    "KEY_TTL_MS_MAX",
    "LIMITS_GRACE_SUFFIX",
    "MOST_HELD",
    "MOST_KEYS",
    "MOST_OPERATIONS",
    "ORIGINS_KEPT",
    "PLACE_BITS",
    "REPLAYED",
    "SESSIONS_MAX",
    "TTL_MS_MAX",
    "AppliedEntry",
    "BatchOutcome",
    "ByKey",
    "Change",
    "CloseSession",
    "Command",
    "CommonPrefix",
    "Compact",
    "Comparison",
    "Condition",
    "DeleteRange",
    "Ending",
    "Ends",
    "EntryKind",
    "FsmError",
    "Impossible",
    "InSession",
    "InvalidTransactionError",
    "KeepAlive",
    "KeyRange",
    "KeyValue",
    "KnownSession",
    "Leap",
    "ListedKey",
    "Lock",
    "MalformedPayloadError",
    "MalformedStateError",
    "OpenSession",
    "Operation",
    "OutOfOrderError",
    "Past",
    "PastKeys",
    "PlaceInLine",
    "Range",
    "Relation",
    "Result",
    "ResultFields",
    "SessionResult",
    "SetAccess",
    "Span",
    "StateMachine",
    "StateStore",
    "Status",
    "Store",
    "Target",
    "Transaction",
    "Write",
    "batch_takes_space",
    "check_batch",
    "check_transaction",
    "clock_suffix",
    "decode_batch",
    "decode_command",
    "decode_counts",
    "decode_more",
    "decode_value",
    "digest_of_key",
    "encode_batch",
    "encode_by_key",
    "encode_command",
    "encode_condition",
    "encode_delete",
    "encode_ends",
    "encode_in_session",
    "encode_more",
    "encode_once",
    "encode_put",
    "encode_write",
    "ends",
    "ends_of_write",
    "entries_below",
    "fingerprint_of",
    "forgetful_suffix",
    "has_ended",
    "keys_of",
    "keys_written",
    "list_keys",
    "list_locks",
    "may_wait",
    "more_at",
    "overlaid",
    "position_of",
    "prefix_end",
    "result_of",
    "revision_by_clock",
    "revisions_suffix",
    "session_id",
    "session_written_in",
    "span_of",
    "spans_of",
    "takes_space",
    "without_past",
]
