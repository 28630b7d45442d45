"""Converts an etcd snapshot to the state machine's records (:mod:`anchor.fsm`).

The result looks like a restored backup whose only log entry wrote every key: it has no history, and
is compacted at the snapshot's revision. Memory grows with the leases, users and roles, which a node
also keeps in memory, but not with the keys:

1. All changes are written to the store in revision order, which leaves each key's latest one.
2. A scan of the store then attaches the remaining keys to their leases.
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING

from anchor.etcd.snapshot.summary import KeyStatistics
from anchor.fsm import KEY_PREFIX, Expiry, session_id
from anchor.fsm.bodies import body_key
from anchor.fsm.encoding import records, session_records
from anchor.fsm.encoding.session_records import NO_KEYS, AttachedKeys, Session

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from anchor.etcd.etcd_pb2 import KeyValue
    from anchor.etcd.snapshot.reader import SnapshotReader
    from anchor.fsm import StateStore

INDEX = TERM = 1
"""The log position of the state."""
DIGEST = bytes(records.DIGEST_BYTES)

_BATCH_BYTES = 1 << 20
_RECORD_OVERHEAD_BYTES = 100

_Record = tuple[bytes, bytes | None]


class StateWriter:
    """Writes a snapshot to an empty store. ``keys`` is complete after ``write``.

    ``mod_index`` is every key's ETag, until the key is written again.
    """

    def __init__(
        self,
        reader: SnapshotReader,
        revision: int,
        mod_index: int,
        access_records: Mapping[bytes, bytes],
        configuration: bytes,
    ) -> None:
        self._reader = reader
        self._revision = revision
        self._mod_index = mod_index
        self._access_records = access_records
        self._configuration = configuration
        self._session_ids: dict[int, bytes] = {}  # by lease ID
        self._attached: dict[bytes, AttachedKeys] = {}
        self.keys = KeyStatistics()

    def write(self, store: StateStore) -> None:
        """Write all records. Raises SnapshotError, or the store's errors. Blocking."""
        self._session_ids = {
            lease.id: session_id(lease.id % 2**64, secrets.randbits(64) or 1)
            for lease in self._reader.leases()
        }
        _write_in_batches(store, self._key_records())
        _write_in_batches(store, self._attach_keys(store))
        _write_in_batches(store, self._other_records())

    def _key_records(self) -> Iterator[_Record]:
        for change in self._reader.changes():
            record = None if change.is_deletion else self._encode_key(change.record)
            yield KEY_PREFIX + change.record.key, record

    def _encode_key(self, key: KeyValue) -> bytes:
        index = self._mod_index
        numbers = index, index, key.version, key.create_revision, key.mod_revision
        header = records.pack_header_with_revisions(records.FORMAT_WITH_REVISIONS, *numbers)
        if not key.lease:
            return header + key.value
        # Most missing leases were revoked, and a later change deletes their keys.
        full_id = self._session_ids.get(key.lease) or session_id(key.lease % 2**64)
        return records.with_expiry(header + key.value, Expiry(session=full_id))

    def _attach_keys(self, store: StateStore) -> Iterator[_Record]:
        keys = self.keys
        for stored_key, record in store.iterate(KEY_PREFIX):
            value_bytes = len(record) - records.header_bytes(record)
            keys.count += 1
            keys.max_value_bytes = max(keys.max_value_bytes, value_bytes)
            full_id = records.session_of(record)
            if not full_id:
                continue
            if Expiry(session=full_id).lease in self._session_ids:
                count, size_bytes = self._attached.get(full_id, NO_KEYS)
                self._attached[full_id] = AttachedKeys(count + 1, size_bytes + len(record))
                yield records.ATTACHED_PREFIX + full_id + stored_key, bytes((records.FORMAT,))
            else:
                keys.without_lease += 1
                yield stored_key, records.permanent_header(record) + records.value_of(record)

    def _other_records(self) -> Iterator[_Record]:
        # The clock starts late enough for every lease to have been renewed in the past.
        leases = self._reader.leases
        clock_ms = max((_elapsed_ms(each.ttl, each.remaining_ttl) for each in leases()), default=0)
        for lease in leases():
            full_id = self._session_ids[lease.id]
            used_ms = clock_ms - _elapsed_ms(lease.ttl, lease.remaining_ttl)
            session = Session(lease.ttl * 1000, used_ms, INDEX)
            attached = self._attached.get(full_id, NO_KEYS)
            yield records.SESSION_PREFIX + full_id, session_records.encode(session, attached)
        for name, record in self._access_records.items():
            yield records.ACCESS_PREFIX + name, records.encode_access(record)
        if self._access_records:
            yield records.ACCESS_VERSION_KEY, records.encode_access_version(1)
        yield records.CONFIGURATION_KEY, records.encode_configuration(INDEX, self._configuration)
        applied = records.AppliedState(
            INDEX,
            TERM,
            DIGEST,
            clock_ms,
            revision=self._revision,
            compacted=self._revision,
            trimmed=self._revision,
            elected_ms=1,  # the first election must not restart the TTLs
        )
        yield records.APPLIED_KEY, records.encode_applied(applied)


def _elapsed_ms(ttl: int, remaining_ttl: int) -> int:
    """Return how much of a lease's TTL is known to have passed."""
    return (ttl - remaining_ttl) * 1000 if 0 < remaining_ttl < ttl else 0


def _write_in_batches(store: StateStore, changes: Iterable[_Record]) -> None:
    batch: dict[bytes, bytes | None] = {}
    size_bytes = 0
    for key, record in changes:
        batch[key] = record
        size_bytes += _RECORD_OVERHEAD_BYTES + len(key) + len(record or b"")
        if size_bytes >= _BATCH_BYTES:
            _replace(store, batch)
            batch, size_bytes = {}, 0
    _replace(store, batch)


def _replace(store: StateStore, changes: dict[bytes, bytes | None]) -> None:
    """Write the changes, and delete the large values that they replace."""
    keys = [key for key in changes if key.startswith(KEY_PREFIX)]
    replaced = zip(keys, store.peek_many(keys), strict=True)
    names = [body_key(key, old) for key, old in replaced if isinstance(old, records.Stub)]
    store.write(dict.fromkeys(names) | changes)
