"""Confirms with linearizable reads that a configuration is current.

A probe lists the prefix, which needs no permission beyond reading it, and so learns the cluster's
revision. If the mirror is behind that, the missing revisions may have changed only other keys. The
watch would say so within five seconds. To know at once, the probe compares the listed keys and
their ``mod_revision`` with the mirror, if there are few or if a caller is waiting.

The comparison also exposes a watch that delivers nothing because its node is silent or cut off, and
a cluster that was replaced by another. Both make the follower reload, from a node that responds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.mirror import tree_of
from anchor.client.config.runtime import sleep
from anchor.client.errors import ClientError, Compacted

if TYPE_CHECKING:
    from anchor.client.config.follower import Follower
    from anchor.client.config.mirror import Mirror
    from anchor.client.config.tree import Tree
    from anchor.client.core.operations import Operations
    from anchor.client.entries import KeyPage, ListedKey

INTERVAL_SECONDS = 2.0
MIN_PAUSE_SECONDS = 0.01  # between two probes, however many callers wait
FEW_KEYS = 100

STUCK_SECONDS = 1.5
"""The follower reloads if it has applied nothing for this long, although keys have changed."""


class Prober:
    """Probes the cluster regularly, and whenever ``wait_for`` requests it."""

    def __init__(
        self, operations: Operations[Any], mirror: Mirror[Any], follower: Follower
    ) -> None:
        self._operations = operations
        self._mirror = mirror
        self._follower = follower
        self._outdated: tuple[Tree, float] | None = None  # and when that was first seen

    async def run(self) -> None:
        """Probe until the runtime stops."""
        mirror, started_at = self._mirror, self._mirror.confirmed_at
        while True:
            await mirror.runtime.wait_until(
                lambda: mirror.wanted_revision is not None, started_at + INTERVAL_SECONDS - clock()
            )
            started_at = clock()
            try:
                await self._probe(started_at, mirror.take_wanted_revision())
            except Compacted:
                pass  # between two pages; the next probe reads a newer revision
            except ClientError as error:
                mirror.record_error(error)
            await sleep(mirror.runtime, MIN_PAUSE_SECONDS)

    async def _probe(self, started_at: float, wanted_revision: int | None) -> None:
        mirror = self._mirror
        snapshot = mirror.snapshot
        tree = tree_of(snapshot)
        page = await self._operations.keys(mirror.raw_prefix, limit=FEW_KEYS)
        if self._is_other_history(page, tree, snapshot.revision):
            self._follower.reload()
            return
        is_wanted = wanted_revision is not None and wanted_revision <= page.revision
        if page.next is None or (is_wanted and mirror.snapshot.revision < page.revision):
            if await self._matches(tree, page):
                self._outdated = None
                mirror.advance(page.revision, tree)
            elif self._is_stuck(tree):
                self._follower.reload()
                return
        mirror.record_read(page.revision, started_at)

    def _is_other_history(self, page: KeyPage, tree: Tree, revision: int) -> bool:
        """Return whether the page cannot be a later state of the tree, which is at ``revision``."""
        older = (listed for listed in page.entries if listed.mod_revision <= revision)
        return page.revision < revision or not all(self._has(tree, listed) for listed in older)

    def _has(self, tree: Tree, listed: ListedKey) -> bool:
        value, mod_revision = tree.get(listed.key[len(self._mirror.raw_prefix) :]) or (b"", None)
        return (len(value), mod_revision) == (listed.size_bytes, listed.mod_revision)

    async def _matches(self, tree: Tree, page: KeyPage) -> bool:
        """Return whether the listing that starts with this page has exactly the tree's keys."""
        prefix, revision, count = self._mirror.raw_prefix, page.revision, 0
        while True:
            if not all(self._has(tree, listed) for listed in page.entries):
                return False
            count += len(page.entries)
            if page.next is None:
                return count == tree.size
            page = await self._operations.keys(prefix, after=page.next, revision=revision)

    def _is_stuck(self, tree: Tree) -> bool:
        """Record that this tree is outdated; return whether its replacement is overdue."""
        if tree is not tree_of(self._mirror.snapshot):
            self._outdated = None
            return False
        if self._outdated is None or self._outdated[0] is not tree:
            self._outdated = tree, clock()
        return clock() - self._outdated[1] >= STUCK_SECONDS
