"""Reads the keys of several prefixes at one revision, and reports when they change."""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from anchor.formats.keys import Keys

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.client import Client, ClientError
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
        digests = {}
        for prefix, keys in self.prefixes.items():
            digest = hashlib.sha256()
            for name, value in sorted(keys.items()):
                digest.update(b"%d %d %b%b" % (len(name), len(value), name, value))
            digests[os.fsdecode(prefix)] = digest.hexdigest()
        return digests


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

    def read(self) -> Input:
        """Return the newest keys that are known. Raises ClientError."""
        for prefix in self.prefixes[len(self._mirrors) :]:
            mirror = self._client.config(
                prefix, on_change=lambda _: self._on_change(), on_error=self._on_error
            )
            self._mirrors.append(mirror)
        if len(self._mirrors) > 1:  # Each is at a revision of its own.
            return read_input(self._client, self.prefixes)
        snapshot = self._mirrors[0].snapshot()
        return Input(snapshot.revision, {self.prefixes[0]: snapshot})

    def close(self) -> None:
        """Stop mirroring."""
        for mirror in self._mirrors:
            mirror.close()
