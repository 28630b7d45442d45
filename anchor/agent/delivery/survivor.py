"""``--consistency stale``: the first keys come from one node if the cluster has no quorum.

Only the start differs. All later keys come from a quorum, as without the option.

The node may lag behind what this host has delivered. So the revision of any keys is recorded before
they are delivered, in a hidden file beside the destination or the cache. Content without such a
record may be of any revision, and stays. A rollout keeps no record, because its hosts may change
their content only in turns.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import TYPE_CHECKING

from anchor.agent.delivery.fallback import Cache, last_valid_keys
from anchor.agent.delivery.files import OWN_PREFIX
from anchor.agent.delivery.source import read_input, warn_of_empty, warn_of_floor
from anchor.agent.delivery.target import DeliveryError
from anchor.client import NoLeader, internal
from anchor.client.config import fallback
from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from fractions import Fraction
    from pathlib import Path

    from anchor.agent.delivery.rollout.fleet import Fleet
    from anchor.agent.delivery.source import Input
    from anchor.client import Client


class ContentKeptError(NoLeader):
    """This host has content that may be newer than the survivor's keys."""


class RevisionRecord:
    """The revision of the newest keys that a destination or a cache may have."""

    def __init__(self, beside: Path, prefixes: Sequence[bytes]) -> None:
        path = beside.parent / f"{OWN_PREFIX}{beside.name}.revision"
        self._file = fallback.CacheFile(path, prefixes, "keys")

    def read(self) -> int | None:
        """Return the revision, or None if it is unknown."""
        with contextlib.suppress(OSError, fallback.CacheError):
            return fallback.revision_in(self._file.read()[1])
        return None

    def write(self, revision: int) -> None:
        """Record a revision. If that fails, as on a full disk, the revision becomes unknown."""
        try:
            self._file.write({}, revision=revision)
        except OSError, fallback.CacheError:
            self.remove()

    def remove(self) -> None:
        """Make the revision unknown."""
        with contextlib.suppress(OSError):
            self._file.path.unlink()


@dataclass(kw_only=True)
class Survivor:
    """Reads the keys for a start without a quorum."""

    client: Client
    prefixes: Sequence[bytes]
    warn: Callable[[str], object]
    record: RevisionRecord | None
    has_content: bool
    """Whether an earlier run has left a destination or a cache."""
    min_healthy: Fraction | None = None
    fleet: Fleet | None = None
    """The host's rollout, on a client with stale reads."""
    render: Callable[[Input], object] | None = None
    """If it rejects the newest keys, the history is searched."""
    cache: Cache | None = None
    _keys: Input | None = field(default=None, init=False)
    _recorded: Input | None = field(default=None, init=False)

    def read(self) -> Input | None:
        """Return the keys, or None if there is a quorum. Raises ClientError or DeliveryError."""
        operations = internal.operations_of(self.client)
        if (revision := run_sync(fallback.survivor_revision(operations))) is None:
            return None
        self._keys = self._keys or self._read_at(revision)  # A retry may reach a node that lags.
        return self._keys

    def _read_at(self, revision: int) -> Input:
        if self.has_content:
            self._require_not_behind(revision)
        client = internal.with_consistency(self.client, "stale")
        keys = read_input(client, self.prefixes, revision, self.min_healthy)
        self.remember(keys)
        keys = _proven_keys(self.fleet, keys) if self.fleet else self._valid_keys(client, keys)
        self.warn(fallback.FROM_SURVIVOR.format(keys.revision))
        warn_of_empty(keys, None, self.warn)
        warn_of_floor(keys, None, self.warn)
        return replace(keys, is_past=False)

    def remember(self, keys: Input) -> None:
        """Record the revision of keys that may be delivered next."""
        is_recorded = self._recorded is not None and self._recorded.prefixes == keys.prefixes
        if self.record and not is_recorded:
            self.record.write(keys.revision)
            self._recorded = keys

    def _require_not_behind(self, revision: int) -> None:
        delivered = self.record.read() if self.record else None
        if delivered is None:
            raise ContentKeptError(
                "no leader responds, and this host's file may be newer than the keys of one node, "
                "so it stays; to take those keys, remove the file and start again"
            )
        if revision < delivered:
            raise ContentKeptError(str(fallback.behind_error(revision, delivered)))

    def _valid_keys(self, client: Client, newest: Input) -> Input:
        if self.render is None:
            return newest
        try:
            self.render(newest)
        except DeliveryError as error:
            if (found := last_valid_keys(client, newest, self.render, self.cache)) is None:
                raise
            valid, message = found
            self.warn(f"{error}; {message}")
            return valid
        return newest


def _proven_keys(fleet: Fleet, newest: Input) -> Input:
    """Return keys that have worked on another host, since no host can get a turn to try others."""
    proven = fleet.read_proven()
    digests = {prefix: version.prefixes.get(prefix) for prefix, version in proven.items()}
    revisions = sorted({version.revision for version in proven.values()}, reverse=True)
    for keys in chain([newest], map(fleet.read_earlier_keys, revisions)):
        if keys and digests and digests.items() <= keys.digests.items():
            return keys
    raise NoLeader("no leader responds, and the node that does has no keys that passed the rollout")
