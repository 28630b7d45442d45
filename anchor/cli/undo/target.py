"""The state that ``revert`` returns a prefix to, and how it differs from the cluster's keys."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.client.history.changes import Difference

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.client import Entry


@dataclass(frozen=True, slots=True)
class Target:
    """The keys of a prefix at ``revision``, from a source other than the cluster's history.

    ``entries`` are in key order and include the keys that expire. They are read once, before the
    preview. Only ``key``, ``value``, ``expires`` and ``create_revision`` are used.
    """

    revision: int
    entries: Iterable[Entry]


def differences(old: Iterable[Entry], new: Iterable[Entry]) -> Iterator[Difference]:
    """Merge two listings in key order, and yield the keys whose value or expiry differs."""
    olds, news = iter(old), iter(new)
    before, after = next(olds, None), next(news, None)
    while before is not None or after is not None:
        if before is not None and (after is None or before.key < after.key):
            yield Difference(before.key, before, None)
            before = next(olds, None)
        elif after is not None and (before is None or after.key < before.key):
            yield Difference(after.key, None, after)
            after = next(news, None)
        elif before is not None and after is not None:
            if (before.value, before.expires) != (after.value, after.expires):
                yield Difference(after.key, before, after)
            before, after = next(olds, None), next(news, None)
