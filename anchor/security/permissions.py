"""Read and write permissions on key ranges. This module is pure.

A grant is a key range (:data:`anchor.fsm.Span`): a single key or a prefix. Adjacent grants are
merged, so a user who may read ``a`` to ``m`` and ``m`` to ``z`` may list ``a`` to ``z``. A
requested range must lie entirely within the grants; it is never trimmed to fit.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.frozen import frozen
from anchor.fsm import prefix_end, span_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.fsm import Span

ALL_KEYS: Span = (b"", None)


def span_of_key(key: bytes) -> Span:
    """Return the range that contains only this key."""
    return key, key + b"\0"


def span_of_prefix(prefix: bytes) -> Span:
    """Return the range of all keys with this prefix."""
    return span_of(prefix, prefix_end(prefix))


def is_single_key(span: Span) -> bool:
    """Return whether the range contains exactly one key."""
    return span[1] == span[0] + b"\0"


def add_up(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Merge overlapping and adjacent ranges, and return them in order."""
    joined: list[Span] = []
    for start, end in sorted(spans, key=lambda span: span[0]):
        if end is not None and end <= start:
            continue  # an empty range
        if joined:
            first, last = joined[-1]
            if last is None:
                break
            if start <= last:
                joined[-1] = first, None if end is None else max(last, end)
                continue
        joined.append((start, end))
    return tuple(joined)


def has_span(spans: tuple[Span, ...], asked: Span) -> bool:
    """Return whether one of these merged ranges contains ``requested``; False if that is empty."""
    start, end = asked
    if end is not None and end <= start:
        return False
    for first, last in spans:
        if first <= start and (last is None or (end is not None and end <= last)):
            return True
    return False


def has_key(spans: tuple[Span, ...], key: bytes) -> bool:
    """Return whether one of these ranges contains the key."""
    for first, last in spans:  # noqa: SIM110 - hot path; faster than any()
        if first <= key and (last is None or key < last):
            return True
    return False


@frozen
class Rights:
    """What a user may do. The field names are stored in the access records.

    Build effective permissions with :func:`combine_permissions`, which gives administrators
    everything.
    """

    reads: tuple[Span, ...] = ()
    writes: tuple[Span, ...] = ()
    sees_state: bool = False
    administers: bool = False

    def may_read(self, span: Span) -> bool:
        """Return whether all keys in the range may be read."""
        return has_span(self.reads, span)

    def may_write(self, span: Span) -> bool:
        """Return whether all keys in the range may be written and deleted."""
        return has_span(self.writes, span)

    def prefixes(self) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
        """Return the readable and the writable prefixes, as tuples for ``bytes.startswith``."""
        return _prefixes_among(self.reads), _prefixes_among(self.writes)


def _prefixes_among(spans: tuple[Span, ...]) -> tuple[bytes, ...]:
    return tuple(span[0] for span in spans if span == span_of_prefix(span[0]))


NO_RIGHTS = Rights()
ALL_RIGHTS = Rights((ALL_KEYS,), (ALL_KEYS,), sees_state=True, administers=True)


def rights_of(grants: Iterable[Rights]) -> Rights:
    """Return the union of several grants. An administrator gets all permissions."""
    grants = list(grants)
    if any(each.administers for each in grants):
        return ALL_RIGHTS
    return Rights(
        add_up(span for each in grants for span in each.reads),
        add_up(span for each in grants for span in each.writes),
        any(each.sees_state for each in grants),
    )
