"""Stores access records (users, roles and tokens) as opaque bytes.

Requests are authorized when they enter the cluster, never at apply time, where members of
different versions might decide differently. All records share one version number, and an update
is a compare-and-swap on it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.commands import ResultFields, SetAccess, Status
from anchor.fsm.encoding.records import (
    ACCESS_PREFIX,
    ACCESS_VERSION_KEY,
    decode_access,
    decode_access_version,
    encode_access,
    encode_access_version,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.kv import StagedKv
    from anchor.fsm.mvcc.revocations import ReadableStore
    from anchor.fsm.store import StateStore


def read_access_version(store: StateStore) -> int:
    """Return the number of updates to the access records so far."""
    return _decode_version(store.get(ACCESS_VERSION_KEY))


def _decode_version(record: bytes | None) -> int:
    return 0 if record is None else decode_access_version(record)


def access_records(store: ReadableStore) -> dict[bytes, bytes]:
    """Return all access records by name."""
    start = len(ACCESS_PREFIX)
    return {key[start:]: decode_access(record) for key, record in store.iterate(ACCESS_PREFIX)}


def updated_access_records(
    records: Mapping[bytes, bytes], changes: Mapping[bytes, bytes | None]
) -> dict[bytes, bytes]:
    """Return what ``access_records`` would after these changes of the store."""
    updated = dict(records)
    for key, record in changes.items():
        if key.startswith(ACCESS_PREFIX):
            name = key.removeprefix(ACCESS_PREFIX)
            if record is None:
                updated.pop(name, None)
            else:
                updated[name] = decode_access(record)
    return {name: updated[name] for name in sorted(updated)}


def set_access(command: SetAccess, kv: StagedKv, context: EntryContext) -> ResultFields:
    """Update the records, unless their version differs from the one in the command."""
    version = _decode_version(kv.record(ACCESS_VERSION_KEY))
    if command.version != version:
        return Status.CONDITION_FAILED << 1, 0, 0, version, kv.revision, b""
    version += 1
    for name, record in command.changes:
        kv.changes[ACCESS_PREFIX + name] = encode_access(record) if record else None
    kv.changes[ACCESS_VERSION_KEY] = encode_access_version(version)
    context.trace.append(b"x%d " % version)
    return Status.DONE << 1, 0, context.index, version, kv.revision, b""
