"""Writes a node's state as an etcd snapshot, in bounded memory.

etcd orders its ``key`` bucket by revision, and anchor orders its state by key. One scan therefore
sorts the keys, without their values, by revision. The file is planned from the sizes in that index,
and the values are read while it is sent.

The snapshot is compacted at its revision: it has each key's current version, and the deletions of
that revision, which a watch that starts there must see. A key's sub-revision is its position in key
order. Sessions become leases. A key with a TTL gets a lease for its remaining time, which it shares
with the keys that expire at about the same time. ``embedded.py`` adds what etcd has no place for.

The index takes about 25 bytes per key plus the key itself, and goes to a temporary file in the data
directory if it is large. If disk space is so low that no history is kept, the restored etcd starts
one revision later.
"""

from __future__ import annotations

import struct
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.snapshot import bbolt_writer, embedded, snapshot_pb2
from anchor.etcd.snapshot.accounts import auth_buckets
from anchor.etcd.snapshot.external_sort import ExternalSort
from anchor.fsm import KEY_PREFIX, Expiry, attached_keys, decode_value
from anchor.fsm.queries import HistorySource
from anchor.security.users import Accounts

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.node.reads.pinned_state import PinnedState

_ENTRY = struct.Struct(">QQI")  # revision, sub-revision, size of the KeyValue; the key follows
_REVISION = struct.Struct(">QcQ")
_TTL_LEASE_BASE = 0x7471 << 48  # plus the TTL in seconds
_TTL_LEASE_STEP = 1 << 40  # added while a session has that number
_TTL_BITS = 10  # TTLs are rounded up to this precision (0.2%), which bounds the number of leases


class SnapshotWriter:
    """Call ``prepare``, read ``chunks``, and ``close``. Raises a NodeError or an OSError."""

    def __init__(self, state: PinnedState) -> None:
        self._state = state
        self._machine = state.machine
        self._index = ExternalSort(state.directory, state.maybe_yield)
        self._leases: dict[int, int] = {}  # TTL in seconds, by ID
        self._ttl_leases: dict[int, int] = {}  # ID, by TTL in seconds
        self._key_count = 0
        self._history = HistorySource(state)
        self._has_last_changes = self._history.has_revision(self._machine.revision)
        self._small_buckets: dict[bytes, list[tuple[bytes, bytes]]] = {}
        self._layout = bbolt_writer.Layout(0, 0)

    def prepare(self) -> int:
        """Index the state, and return the size of the database without its checksum."""
        for session in self._machine.sessions():
            self._leases[Expiry(session=session.id).lease] = _whole_seconds(session.ttl_ms)
            self._state.maybe_yield()
        for stored_key, record in self._state.iterate(KEY_PREFIX):
            key = stored_key[len(KEY_PREFIX) :]
            message = self._key_value(key, record)
            self._index.add(
                _ENTRY.pack(message.mod_revision, self._key_count, message.ByteSize()) + key
            )
            self._key_count += 1
        # If the history lacks the current revision, that is compacted too. etcd then starts at the
        # next one, and a watcher gets an error instead of missing a deletion.
        compacted = self._machine.revision + (not self._has_last_changes)
        accounts = Accounts.load(
            self._machine.access_version, self._machine.access(), self._state.maybe_yield
        )
        self._small_buckets = {
            **{name: [] for name in (b"alarm", b"cluster", b"members", b"members_removed")},
            **auth_buckets(accounts, self._state.maybe_yield),
            b"lease": sorted(self._lease_items()),
            b"meta": [
                (b"consistent_index", self._machine.applied_index.to_bytes(8)),
                (b"finishedCompactRev", _REVISION.pack(compacted, b"_", 0)),
                (b"scheduledCompactRev", _REVISION.pack(compacted, b"_", 0)),
                (b"term", self._machine.applied_term.to_bytes(8)),
            ],
        }
        self._layout = bbolt_writer.plan({**self._other_buckets(), b"key": self._key_sizes()})
        return self._layout.size_bytes

    def chunks(self) -> Iterator[bytes]:
        """Yield the database, and then its SHA-256."""
        digest = sha256()
        buckets = {**self._other_buckets(), b"key": self._key_items()}
        for chunk in bbolt_writer.encode(buckets, self._layout):
            digest.update(chunk)
            yield chunk
            self._state.maybe_yield()
        yield digest.digest()

    def close(self) -> None:
        self._index.close()

    def _other_buckets(self) -> bbolt_writer.Buckets:
        return {**self._small_buckets, **embedded.buckets(self._state.header, self._state)}

    def _key_sizes(self) -> Iterator[tuple[bytes, range | bytes]]:
        for entry in self._index:
            revision, sub_revision, size = _ENTRY.unpack_from(entry)
            yield _REVISION.pack(revision, b"_", sub_revision), range(size)
        yield from self._tombstones()

    def _key_items(self) -> Iterator[tuple[bytes, bytes]]:
        for entry in self._index:
            revision, sub_revision, _ = _ENTRY.unpack_from(entry)
            key = entry[_ENTRY.size :]
            message = self._key_value(key, self._state.get(KEY_PREFIX + key) or b"")
            yield _REVISION.pack(revision, b"_", sub_revision), message.SerializeToString()
        yield from self._tombstones()

    def _key_value(self, key: bytes, record: bytes) -> pb.KeyValue:
        found = decode_value(record)
        return pb.KeyValue(
            key=key,
            create_revision=found.create_revision,
            mod_revision=found.mod_revision,
            version=found.version,
            value=found.value,
            lease=0 if found.expiry is None else self._lease_of(found.expiry),
        )

    def _lease_of(self, expiry: Expiry) -> int:
        if not expiry.ttl_ms:
            return expiry.lease
        machine = self._machine
        seconds = _whole_seconds((machine.expires_at_ms(expiry) or 0) - machine.clock_ms)
        unit = 1 << max(0, seconds.bit_length() - _TTL_BITS)
        seconds = -(-seconds // unit) * unit
        if seconds not in self._ttl_leases:
            lease = _TTL_LEASE_BASE + seconds
            while lease in self._leases:
                lease += _TTL_LEASE_STEP
            self._ttl_leases[seconds], self._leases[lease] = lease, seconds
        return self._ttl_leases[seconds]

    def _lease_items(self) -> Iterator[tuple[bytes, bytes]]:
        for lease, seconds in self._leases.items():
            record = snapshot_pb2.Lease(id=lease, ttl=seconds).SerializeToString()
            yield lease.to_bytes(8, signed=True), record
            self._state.maybe_yield()

    def _tombstones(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the deletions of the current revision."""
        revision, history = self._machine.revision, self._history
        if not self._has_last_changes:
            return
        if session := history.record_of(revision).session:
            keys = attached_keys(history, session)
        else:
            keys = (each.stored_key for each in history.changes_at(revision) if each.is_deletion)
        for sub_revision, stored_key in enumerate(keys, self._key_count):
            message = pb.KeyValue(key=stored_key[len(KEY_PREFIX) :])
            yield _REVISION.pack(revision, b"_", sub_revision) + b"t", message.SerializeToString()
            self._state.maybe_yield()


def _whole_seconds(milliseconds: int) -> int:
    return max(1, -(-milliseconds // 1000))
