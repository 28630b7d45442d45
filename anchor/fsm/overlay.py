"""Iterates over a store merged with changes that have not been written to it yet."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping


def overlaid(
    iterate: Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]],
    changes: Mapping[bytes, bytes | None],
    prefix: bytes,
    start: bytes,
) -> Iterator[tuple[bytes, bytes]]:
    """Iterate over ``prefix`` from ``start`` as if ``changes`` were applied; None is a deletion."""
    start = max(prefix, start)
    ours = [key for key in changes if key.startswith(prefix) and key >= start]
    if not ours:
        yield from iterate(prefix, start)
        return
    ours.sort(reverse=True)
    for key, record in iterate(prefix, start):
        while ours and ours[-1] < key:
            yield from _changed(changes, ours.pop())
        if ours and ours[-1] == key:
            yield from _changed(changes, ours.pop())
        else:
            yield key, record
    while ours:
        yield from _changed(changes, ours.pop())


def _changed(changes: Mapping[bytes, bytes | None], key: bytes) -> Iterator[tuple[bytes, bytes]]:
    record = changes[key]
    if record is not None:
        yield key, record
