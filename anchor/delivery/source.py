"""Reads the keys of several prefixes at one revision, and reports when they change."""

from __future__ import annotations

import os
import time
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from anchor.client import Refused
from anchor.conventions.rollouts import digest_of
from anchor.conventions.text import printable
from anchor.formats.keys import Keys

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.client import Client, ClientError, HistoryChange
    from anchor.client.config.blocking import Config


@dataclass(frozen=True)
class Input(Keys):
    """The keys of each prefix at one revision."""

    revision: int
    prefixes: Mapping[bytes, Mapping[bytes, bytes]]
    is_past: bool = field(default=False, compare=False)  # whether it was read from the history

    @cached_property
    def digests(self) -> dict[str, str]:
        """For each prefix, a digest of its names and values."""
        return {os.fsdecode(prefix): digest_of(keys) for prefix, keys in self.prefixes.items()}

    @property
    def empty_prefixes(self) -> set[bytes]:
        """The prefixes that have no keys."""
        return {prefix for prefix, keys in self.prefixes.items() if not keys}


def warn_of_empty(keys: Input, previous: Input | None, warn: Callable[[str], object]) -> None:
    """Name each prefix that is empty at the start, or has become so."""
    known = previous.empty_prefixes if previous else set()
    state = "has lost all its keys" if previous else "has no keys"
    consequence = ", so only the other prefixes give values" if keys.keys else ""
    for prefix in sorted(keys.empty_prefixes - known):
        warn(f"the prefix '{printable(os.fsdecode(prefix), 200)}' {state}{consequence}")


def last_changes(client: Client, prefixes: Sequence[bytes], revision: int) -> list[HistoryChange]:
    """Return each prefix's last retained change up to a revision. Raises ClientError."""
    return [each for prefix in prefixes for each in client.log(prefix, until=revision, limit=1)]


def read_input(client: Client, prefixes: Sequence[bytes], revision: int | None = None) -> Input:
    """Read the prefixes at a revision, or else at the current one. Raises ClientError."""
    found: dict[bytes, Mapping[bytes, bytes]] = {}
    is_past = revision is not None
    for prefix in prefixes:
        items = client.items(prefix, revision=revision)
        found.pop(prefix, None)  # The last mention of a prefix counts.
        found[prefix] = {entry.key[len(prefix) :]: entry.value for entry in items}
        revision = items.revision
    return Input(revision or 0, found, is_past)


class Source:
    """Mirrors the prefixes from the first ``read`` on. The callbacks run in other threads."""

    def __init__(
        self,
        client: Client,
        prefixes: Sequence[bytes],
        on_change: Callable[[], object],
        on_error: Callable[[ClientError], object],
    ) -> None:
        self.prefixes = prefixes
        self._client = client
        self._on_change = on_change
        self._on_error = on_error
        self._mirrors: list[Config[bytes]] = []
        self._last: Input | None = None

    def read(self) -> Input:
        """Return the newest keys that are known. Raises ClientError."""
        for prefix in self.prefixes[len(self._mirrors) :]:
            mirror = self._client.config(
                prefix, on_change=lambda _: self._on_change(), on_error=self._on_error
            )
            self._mirrors.append(mirror)
        snapshots = [mirror.snapshot() for mirror in self._mirrors]
        mirrored = dict(zip(self.prefixes, snapshots, strict=True))
        if len(snapshots) == 1:
            return Input(snapshots[0].revision, mirrored)
        # Each mirror is at a revision of its own, so they only tell whether anything has changed.
        if self._last is None or self._last.prefixes != mirrored:
            self._last = read_input(self._client, self.prefixes)
        return self._last

    def has_changed_within(self, seconds: float) -> bool:
        """Return whether the last change may be this recent, by our clock. Raises ClientError."""
        revision, since = self.read().revision, time.time() - seconds
        try:
            changes = last_changes(self._client, self.prefixes, revision)
        except Refused:
            return True
        return any(each.time and each.time.timestamp() > since for each in changes)

    def close(self) -> None:
        """Stop mirroring."""
        for mirror in self._mirrors:
            mirror.close()
