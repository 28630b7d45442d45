"""Converts between etcd's permissions and anchor's, for the Auth service and for snapshots."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.fsm import FROM_KEY, prefix_end
from anchor.security.permissions import (
    ALL_KEYS,
    Permissions,
    is_single_key,
    prefix_range,
    single_key_range,
)

if TYPE_CHECKING:
    from anchor.fsm import KeyRange

ROOT = "root"
_MIN_KEY = b"\0"
_Permission = pb.Permission


def permission_range(key: bytes, range_end: bytes) -> KeyRange:
    """Return the key range of a permission. Raises an EtcdError unless it is a key or prefix."""
    if not range_end:
        if not key:
            raise server_error(Code.INVALID_ARGUMENT, "permission not given")
        return single_key_range(key)
    if range_end == FROM_KEY and key in {b"", _MIN_KEY}:
        return ALL_KEYS
    if range_end != prefix_end(key) or range_end == FROM_KEY:
        message = "a permission must cover one key or one prefix; other ranges are not supported"
        raise EtcdError(Code.INVALID_ARGUMENT, message)
    return prefix_range(key)


def to_permissions(granted: Permissions) -> list[pb.Permission]:
    """Return etcd's permissions for the keys of a role."""
    if granted.administers:
        granted = Permissions((ALL_KEYS,), (ALL_KEYS,))
    key_ranges = dict.fromkeys((*granted.reads, *granted.writes))
    return [_to_permission(key_range, granted) for key_range in key_ranges]


def _to_permission(key_range: KeyRange, granted: Permissions) -> pb.Permission:
    is_read, is_written = key_range in granted.reads, key_range in granted.writes
    kind = _Permission.READWRITE if is_read and is_written else _Permission.READ
    kind = kind if is_read else _Permission.WRITE
    if is_single_key(key_range):
        return pb.Permission(permType=kind, key=key_range[0])
    return pb.Permission(
        permType=kind, key=key_range[0] or _MIN_KEY, range_end=key_range[1] or FROM_KEY
    )
