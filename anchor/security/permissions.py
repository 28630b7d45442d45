"""Read and write permissions on key ranges. This module is pure.

A grant is a key range (:data:`anchor.fsm.KeyRange`): a single key or a prefix. Adjacent grants are
merged, so a user who may read ``a`` to ``m`` and ``m`` to ``z`` may list ``a`` to ``z``. A
requested range must lie entirely within the grants; it is never trimmed to fit.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.fsm import key_range_of, prefix_end

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.fsm import KeyRange

ALL_KEYS: KeyRange = (b"", None)


def single_key_range(key: bytes) -> KeyRange:
    """Return the range that contains only this key."""
    return key, key + b"\0"


def prefix_range(prefix: bytes) -> KeyRange:
    """Return the range of all keys with this prefix."""
    return key_range_of(prefix, prefix_end(prefix))


def is_single_key(key_range: KeyRange) -> bool:
    """Return whether the range contains exactly one key."""
    return key_range[1] == key_range[0] + b"\0"


def merge_ranges(key_ranges: Iterable[KeyRange]) -> tuple[KeyRange, ...]:
    """Merge overlapping and adjacent ranges, and return them in order."""
    merged: list[KeyRange] = []
    for start, end in sorted(key_ranges, key=lambda key_range: key_range[0]):
        if end is not None and end <= start:
            continue  # an empty range
        if merged:
            first, last = merged[-1]
            if last is None:
                break
            if start <= last:
                merged[-1] = first, None if end is None else max(last, end)
                continue
        merged.append((start, end))
    return tuple(merged)


def intersect_ranges(left: Iterable[KeyRange], right: tuple[KeyRange, ...]) -> tuple[KeyRange, ...]:
    """Return the merged ranges of the keys that are in both sets of ranges."""
    return merge_ranges(
        (max(start, first), last if end is None else end if last is None else min(end, last))
        for start, end in left
        for first, last in right
    )


def contains_range(key_ranges: tuple[KeyRange, ...], requested: KeyRange) -> bool:
    """Return whether one of these merged ranges contains ``requested``; False if that is empty."""
    start, end = requested
    if end is not None and end <= start:
        return False
    for first, last in key_ranges:
        if first <= start and (last is None or (end is not None and end <= last)):
            return True
    return False


def contains_key(key_ranges: tuple[KeyRange, ...], key: bytes) -> bool:
    """Return whether one of these ranges contains the key."""
    for first, last in key_ranges:  # noqa: SIM110 - hot path; faster than any()
        if first <= key and (last is None or key < last):
            return True
    return False


@dataclass(frozen=True, slots=True)
class Permissions:
    """What a user may do. The field names are stored in the access records.

    Build effective permissions with :func:`combine_permissions`, which gives administrators
    everything.
    """

    reads: tuple[KeyRange, ...] = ()
    writes: tuple[KeyRange, ...] = ()
    sees_state: bool = False
    administers: bool = False
    compacts: bool = False

    def may_read(self, key_range: KeyRange) -> bool:
        """Return whether all keys in the range may be read."""
        return self.administers or _allows(self.reads, key_range)

    def may_write(self, key_range: KeyRange) -> bool:
        """Return whether all keys in the range may be written and deleted."""
        return self.administers or _allows(self.writes, key_range)

    def prefixes(self) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
        """Return the readable and the writable prefixes, as tuples for ``bytes.startswith``."""
        return _prefixes_among(self.reads), _prefixes_among(self.writes)


def _allows(grants: tuple[KeyRange, ...], requested: KeyRange) -> bool:
    """As in etcd, an empty range needs the permission for the key at which it starts."""
    start, end = requested
    if end is not None and end <= start:
        return contains_key(grants, start)
    return contains_range(grants, requested)


def _prefixes_among(key_ranges: tuple[KeyRange, ...]) -> tuple[bytes, ...]:
    return tuple(
        key_range[0] for key_range in key_ranges if key_range == prefix_range(key_range[0])
    )


NO_PERMISSIONS = Permissions()
ALL_PERMISSIONS = Permissions(
    (ALL_KEYS,), (ALL_KEYS,), sees_state=True, administers=True, compacts=True
)


def combine_permissions(grants: Iterable[Permissions]) -> Permissions:
    """Return the union of several grants. An administrator gets all permissions."""
    grants = list(grants)
    if any(grant.administers for grant in grants):
        return ALL_PERMISSIONS
    return Permissions(
        merge_ranges(key_range for grant in grants for key_range in grant.reads),
        merge_ranges(key_range for grant in grants for key_range in grant.writes),
        any(grant.sees_state for grant in grants),
        compacts=any(grant.compacts for grant in grants),
    )
