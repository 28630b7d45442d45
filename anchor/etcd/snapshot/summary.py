"""Validates a whole snapshot and counts what it holds, in bounded memory."""

from __future__ import annotations

from dataclasses import dataclass

from anchor.etcd.snapshot.reader import OversizedKeys, SnapshotReader

KEYS_PER_PASS = 500_000  # about 60 MB


@dataclass(frozen=True, slots=True)
class Summary:
    """The revision of a valid snapshot, and the numbers of its records."""

    revision: int
    changes: int
    leases: int
    users: int
    roles: int
    is_auth_enabled: bool


@dataclass(slots=True)
class KeyStatistics:
    """Describes the live keys of a snapshot."""

    count: int = 0
    without_lease: int = 0  # keys that name a lease that the snapshot lacks; they are permanent
    max_value_bytes: int = 0


def summarize(reader: SnapshotReader) -> Summary:
    """Read every record. Raises SnapshotError unless all of them can be restored."""
    revision, changes, oversized = 1, 0, OversizedKeys()
    for change in reader.changes():
        revision, changes = change.revision, changes + 1
        oversized.add(change)
    oversized.check()
    return Summary(
        max(revision, reader.compacted_revision()),
        changes,
        sum(1 for _ in reader.leases()),
        sum(1 for _ in reader.users()),
        sum(1 for _ in reader.roles()),
        reader.is_auth_enabled(),
    )


def counting_passes(summary: Summary) -> int:
    """Return how often ``count_keys`` reads the changes."""
    return summary.changes // KEYS_PER_PASS + 1


def count_keys(reader: SnapshotReader, summary: Summary) -> KeyStatistics:
    """Count the live keys by their 64-bit hashes, a part of the hash range in each pass."""
    passes, keys = counting_passes(summary), KeyStatistics()
    leases = {lease.id for lease in reader.leases()}
    for part in range(passes):
        value_bytes: dict[int, int] = {}
        without_lease: set[int] = set()
        for change in reader.changes():
            record = change.record
            key_hash = hash(record.key)
            if key_hash % passes != part:
                continue
            without_lease.discard(key_hash)
            if change.is_deletion:
                value_bytes.pop(key_hash, None)
                continue
            value_bytes[key_hash] = len(record.value)
            if record.lease and record.lease not in leases:
                without_lease.add(key_hash)
        keys.count += len(value_bytes)
        keys.without_lease += len(without_lease)
        keys.max_value_bytes = max(keys.max_value_bytes, max(value_bytes.values(), default=0))
    return keys
