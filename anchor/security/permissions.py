"""What a user may do with which keys. Pure: spans of keys, and whether one lies in them.

A grant is a span (:data:`anchor.fsm.Span`): a single key, or all that begin alike. Several that
touch add up, so whoever may read ``a`` to ``m`` and ``m`` to ``z`` may list ``a`` to ``z``. What is
asked for has to lie in what is granted as a whole: nothing is cut to fit.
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
    """Give the span that has this key alone."""
    return key, key + b"\0"


def span_of_prefix(prefix: bytes) -> Span:
    """Give the span of all keys that begin so."""
    return span_of(prefix, prefix_end(prefix))


def is_single_key(span: Span) -> bool:
    """Whether it has one key alone, and is no prefix."""
    return span[1] == span[0] + b"\0"


def add_up(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Give the fewest spans that have the same keys, in order."""
    joined: list[Span] = []
    for start, end in sorted(spans, key=lambda span: span[0]):
        if end is not None and end <= start:
            continue  # it has no key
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
    """Whether one of these, which were added up, has all of it. What has no key lies nowhere."""
    start, end = asked
    if end is not None and end <= start:
        return False
    for first, last in spans:
        if first <= start and (last is None or (end is not None and end <= last)):
            return True
    return False


def has_key(spans: tuple[Span, ...], key: bytes) -> bool:
    """Whether one of these has a key."""
    for first, last in spans:  # noqa: SIM110 - this is asked with each request
        if first <= key and (last is None or key < last):
            return True
    return False


@frozen
class Rights:
    """What somebody may do. Whoever administers may do anything: make them by :func:`rights_of`."""

    reads: tuple[Span, ...] = ()
    writes: tuple[Span, ...] = ()
    sees_state: bool = False
    administers: bool = False

    def may_read(self, span: Span) -> bool:
        """Whether all of these keys may be read."""
        return has_span(self.reads, span)

    def may_write(self, span: Span) -> bool:
        """Whether all of these keys may be written, and deleted."""
        return has_span(self.writes, span)

    def prefixes(self) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
        """Give the prefixes that may be read, and written: ``startswith`` looks at all at once."""
        return _prefixes_among(self.reads), _prefixes_among(self.writes)


def _prefixes_among(spans: tuple[Span, ...]) -> tuple[bytes, ...]:
    return tuple(span[0] for span in spans if span == span_of_prefix(span[0]))


NO_RIGHTS = Rights()
ALL_RIGHTS = Rights((ALL_KEYS,), (ALL_KEYS,), sees_state=True, administers=True)


def rights_of(grants: Iterable[Rights]) -> Rights:
    """Add up what is granted in several places."""
    grants = list(grants)
    if any(each.administers for each in grants):
        return ALL_RIGHTS
    return Rights(
        add_up(span for each in grants for span in each.reads),
        add_up(span for each in grants for span in each.writes),
        any(each.sees_state for each in grants),
    )
