"""The coroutines of a configuration: the follower, the prober and the callbacks.

The follower loads the keys, and applies each later revision as one step.
"""

from __future__ import annotations

import logging
import math
from functools import partial
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.mirror import STEP_KEYS, secrets_of, sleep, tree_of
from anchor.client.config.snapshot import EMPTY, Changes, ConfigUpdate, TreeBuilder, key_like
from anchor.client.core.backoff import jittered
from anchor.client.core.callbacks import check_callable
from anchor.client.errors import ClientError, Compacted
from anchor.client.history.reader import log_reader

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from anchor.client.config.layers import Layers
    from anchor.client.config.mirror import Mirror
    from anchor.client.config.snapshot import ConfigSnapshot, Tree
    from anchor.client.core.operations import Operations
    from anchor.client.core.watch_resume import ResumingWatch
    from anchor.client.entries import Change, HistoryChange, KeyPage, ListedKey

type Work = Callable[[], Coroutine[Any, Any, None]]

RETRY_SECONDS = 2.0
"""The longest pause after an error. Even a rejected token is retried: its file may be replaced."""

RELOAD_SECONDS = 0.2
"""The longest pause before a reload, which spreads the reloads of many clients."""


async def read_tree(
    operations: Operations[Any], layers: Layers[Any], revision: int | None = None
) -> tuple[Tree, int]:
    """Return the keys of all prefixes, and the revision of the read. Raises ClientError."""
    builder = TreeBuilder(EMPTY)
    for prefix, tag in layers.tags.items():
        reader = operations.item_reader(prefix, revision)
        await reader.start()
        revision = reader.revision
        while (entry := await reader.next()) is not None:  # it yields between pages
            record = entry.value, entry.mod_revision, entry.expires
            builder.put(tag + entry.key[len(prefix) :], record)
    return builder.tree, revision or 0


def _apply(builder: TreeBuilder, name: bytes, change: Change | HistoryChange) -> None:
    if change.entry is None:
        builder.delete(name)
    else:
        builder.put(name, (change.entry.value, change.revision, change.entry.expires))


def updaters(operations: Operations[Any], mirror: Mirror[Any]) -> list[tuple[str, Work]]:
    """Return the coroutine functions that keep a loaded mirror current, with their names."""
    follower: Follower
    if mirror.layers.is_single:
        follower, watches = Follower(operations, mirror), []
    else:
        follower = LayeredFollower(operations, mirror)
        watches = [("config-watch", partial(follower.watch, each)) for each in mirror.layers.tags]
    prober = Prober(operations, mirror, follower)
    return [("config-follower", follower.run), ("config-prober", prober.run), *watches]


class Follower:
    """Keeps a mirror's snapshot in step with the cluster."""

    def __init__(self, operations: Operations[Any], mirror: Mirror[Any]) -> None:
        self.must_reload = mirror.is_unconfirmed
        self._operations = operations
        self._mirror = mirror
        self._watches: dict[bytes, ResumingWatch] = {}

    async def load(self) -> None:
        """Read all keys at the current revision and publish them. Raises ClientError."""
        mirror = self._mirror
        started_at, known_revision = clock(), mirror.snapshot.revision
        tree, revision = await read_tree(self._operations, mirror.layers)
        if revision <= known_revision:
            mirror.rewind(revision, tree)
        else:
            mirror.advance(revision, tree)
        mirror.is_unconfirmed = False
        mirror.record_read(revision, started_at)

    def reload(self) -> None:
        """Make ``run`` drop its watch and load the keys again."""
        self.must_reload = True
        self._close_watches()
        self._mirror.runtime.notify()

    def _close_watches(self) -> None:
        for watch in [*self._watches.values()]:
            watch.close()

    async def run(self) -> None:
        """Follow the changes after ``load``, through any error, until the runtime stops."""
        while True:
            pause_seconds = RELOAD_SECONDS
            try:
                if self.must_reload:
                    await self.load()
                    self.must_reload = False
                await self._follow()
            except Compacted:
                self.must_reload = True
            except ClientError as error:
                self._mirror.record_error(error)
                pause_seconds = RETRY_SECONDS
            await sleep(self._mirror.runtime, jittered(pause_seconds))

    async def _follow(self) -> None:
        """Apply changes until ``reload`` is called. Raises ClientError."""
        mirror = self._mirror
        [prefix] = mirror.layers.tags
        self._watches[prefix] = watch = self._operations.follow_prefix(
            prefix, mirror.snapshot.revision, mirror.record_error, mirror.advance
        )
        try:
            await watch.start()
            builder, count = None, 0
            while not self.must_reload and (change := await watch.next()) is not None:
                builder = builder or TreeBuilder(tree_of(mirror.snapshot))
                _apply(builder, change.key[len(prefix) :], change)
                if not change.more:
                    mirror.advance(change.revision, builder.tree)
                    builder = None
                count += 1
                if count % STEP_KEYS == 0:
                    await mirror.runtime.pause()
        finally:
            del self._watches[prefix]
            watch.disconnect()


class LayeredFollower(Follower):
    """Follows several prefixes. Run ``watch`` for each of them, beside ``run``.

    A watch covers one prefix, and takes seconds to say that a revision has not changed it. So the
    watches only wake the follower, which reads the changes of all prefixes from the history.
    """

    _is_behind = False

    async def load(self) -> None:
        """Also restart the watches, which may be waiting in a history that is lost."""
        await super().load()
        self._close_watches()

    async def watch(self, prefix: bytes) -> None:
        """Wake the follower at each new revision, through any error, until the runtime stops."""
        mirror = self._mirror
        while True:
            await mirror.runtime.wait_until(lambda: not mirror.is_unconfirmed, math.inf)
            pause_seconds = RELOAD_SECONDS
            self._watches[prefix] = watch = self._operations.follow_prefix(
                prefix, mirror.snapshot.revision, mirror.record_error, self._wake
            )
            try:
                await watch.start()
                while (change := await watch.next()) is not None:
                    self._wake(change.revision)
            except Compacted:
                self._wake(math.inf)
            except ClientError as error:
                mirror.record_error(error)
                pause_seconds = RETRY_SECONDS
            finally:
                del self._watches[prefix]
                watch.disconnect()
            await sleep(mirror.runtime, jittered(pause_seconds))

    def _wake(self, revision: float) -> None:
        if revision > self._mirror.snapshot.revision and not self._is_behind:
            self._is_behind = True
            self._mirror.runtime.notify()

    async def _follow(self) -> None:
        mirror, call = self._mirror, self._operations.page_reads(None, None)
        while not self.must_reload:
            self._is_behind = False
            base, builder = mirror.snapshot, None
            revision = await self._operations.revision_at("now")
            for prefix, tag in mirror.layers.tags.items() if revision > base.revision else ():
                selection: dict[str, object] = {"prefix": prefix}
                log = log_reader(call, selection, base.revision, revision, None, values=True)
                while (change := await log.next()) is not None:  # it yields between pages
                    builder = builder or TreeBuilder(tree_of(base))
                    _apply(builder, tag + change.key[len(prefix) :], change)
            mirror.advance(revision, builder.tree if builder else None)
            await mirror.runtime.wait_until(lambda: self._is_behind or self.must_reload, math.inf)


INTERVAL_SECONDS = 2.0
MIN_PAUSE_SECONDS = 0.01  # between two probes, however many callers wait
FEW_KEYS = 100

STUCK_SECONDS = 1.5
"""The follower reloads if it has applied nothing for this long, although keys have changed."""


class Prober:
    """Probes the cluster regularly, and whenever ``wait_for`` requests it.

    Probes are linearizable reads that confirm that a configuration is current. A probe lists the
    prefix, which needs no permission beyond reading it, and so learns the cluster's revision. If
    the mirror is behind that, the missing revisions may have changed only other keys. The watch
    would say so within seconds. To know at once, the probe compares the listed keys and their
    ``mod_revision`` with the mirror, if there are few or if a caller is waiting.

    The comparison also exposes a watch that delivers nothing because its node is silent or cut off,
    and a cluster that was replaced by another. Both make the follower reload, from a node that
    responds.
    """

    def __init__(
        self, operations: Operations[Any], mirror: Mirror[Any], follower: Follower
    ) -> None:
        self._operations = operations
        self._mirror = mirror
        self._follower = follower
        self._outdated: tuple[Tree, float] | None = None  # and when that was first seen

    async def run(self) -> None:
        """Probe until the runtime stops."""
        mirror = self._mirror
        await mirror.runtime.wait_until(lambda: not mirror.is_unconfirmed, math.inf)
        started_at = mirror.confirmed_at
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
                started_at = clock() - jittered(INTERVAL_SECONDS)  # randomizes the next probe
            await sleep(mirror.runtime, MIN_PAUSE_SECONDS)

    async def _probe(self, started_at: float, wanted_revision: int | None) -> None:
        mirror = self._mirror
        snapshot = mirror.snapshot
        tree = tree_of(snapshot)
        pages: dict[bytes, KeyPage] = {}
        revision = 0
        for prefix in mirror.layers.tags:
            page = await self._operations.keys(prefix, limit=FEW_KEYS, revision=revision or None)
            pages[prefix], revision = page, page.revision
            if self._is_other_history(prefix, page, tree, snapshot.revision):
                self._follower.reload()
                return
        is_wanted = wanted_revision is not None and wanted_revision <= revision
        has_few_keys = all(page.next is None for page in pages.values())
        if has_few_keys or (is_wanted and mirror.snapshot.revision < revision):
            if await self._matches(tree, pages):
                self._outdated = None
                mirror.advance(revision, tree)
            elif self._is_stuck(tree):
                self._follower.reload()
                return
        mirror.record_read(revision, started_at)

    def _is_other_history(self, prefix: bytes, page: KeyPage, tree: Tree, revision: int) -> bool:
        """Return whether the page cannot be a later state of the tree, which is at ``revision``."""
        older = (listed for listed in page.entries if listed.mod_revision <= revision)
        return page.revision < revision or not all(self._has(tree, prefix, each) for each in older)

    def _has(self, tree: Tree, prefix: bytes, listed: ListedKey) -> bool:
        name = self._mirror.layers.tags[prefix] + listed.key[len(prefix) :]
        if (record := tree.get(name)) is None:
            return False
        value, mod_revision, _ = record
        return (len(value), mod_revision) == (listed.size_bytes, listed.mod_revision)

    async def _matches(self, tree: Tree, first_pages: dict[bytes, KeyPage]) -> bool:
        """Return whether the listings that start with these pages have exactly the tree's keys."""
        count, pages = 0, [*first_pages.items()]
        while pages:
            prefix, page = pages.pop()
            if not all(self._has(tree, prefix, listed) for listed in page.entries):
                return False
            count += len(page.entries)
            if page.next is not None:
                page = await self._operations.keys(prefix, after=page.next, revision=page.revision)
                pages.append((prefix, page))
        return count == tree.size

    def _is_stuck(self, tree: Tree) -> bool:
        """Record that this tree is outdated; return whether its replacement is overdue."""
        if tree is not tree_of(self._mirror.snapshot):
            self._outdated = None
            return False
        if self._outdated is None or self._outdated[0] is not tree:
            self._outdated = tree, clock()
        return clock() - self._outdated[1] >= STUCK_SECONDS


_log = logging.getLogger("anchor.client")


class Callbacks[K: (str, bytes)]:
    """Calls ``on_change`` and ``on_error``, one call at a time.

    Nothing is queued. When a callback returns, the next call describes the step from the snapshot
    that it was given to the newest one. A slow callback therefore holds one old snapshot at most.
    """

    def __init__(
        self,
        on_change: Callable[[ConfigUpdate[K]], object] | None,
        on_error: Callable[[ClientError], object] | None,
    ) -> None:
        check_callable(on_change, "on_change")
        check_callable(on_error, "on_error")
        self._on_change: Callable[[ConfigUpdate[K]], object] | None = on_change
        self._on_error = on_error
        self._reported: ConfigSnapshot[K]  # set by ``start_at``
        self._reported_error: tuple[type, object] | None = None
        self._reported_rejection: ClientError | None = None

    def start_at(self, snapshot: ConfigSnapshot[K]) -> None:
        """Set the snapshot after which changes are reported. Call it before ``run``."""
        self._reported = snapshot

    async def run(self, mirror: Mirror[K]) -> None:
        """Report until the runtime stops."""

        def has_changed() -> bool:
            return tree_of(mirror.visible) is not tree_of(self._reported)

        def has_other_error() -> bool:
            is_same = _kind(mirror.error) == self._reported_error
            return not is_same or mirror.rejection is not self._reported_rejection

        while True:
            await mirror.runtime.wait_until(lambda: has_changed() or has_other_error(), math.inf)
            await self._report_errors(mirror)
            if has_changed():
                await self._report_change(mirror)

    async def _report_errors(self, mirror: Mirror[K]) -> None:
        error = mirror.error
        is_new, self._reported_error = _kind(error) != self._reported_error, _kind(error)
        if error is not None and is_new:
            await self._report_error(mirror, error)
        previous, self._reported_rejection = self._reported_rejection, mirror.rejection
        if self._reported_rejection and self._reported_rejection is not previous:
            await self._report_error(mirror, self._reported_rejection)

    async def _report_error(self, mirror: Mirror[K], error: ClientError) -> None:
        if self._on_error is None:
            _log.warning("the configuration %r is not being updated: %s", mirror.prefix, error)
        else:
            await _call(mirror, self._on_error, error)

    async def _report_change(self, mirror: Mirror[K]) -> None:
        previous, current = self._reported, mirror.visible
        changed: Changes[K] = Changes()
        changed.secrets = secrets_of(current)
        if self._on_change is not None:
            for part in tree_of(current).changes_since(tree_of(previous)):
                changed.update({key_like(mirror.prefix, key): part[key] for key in part})
                await mirror.runtime.pause()
        self._reported = current
        if changed and self._on_change is not None:
            await _call(mirror, self._on_change, ConfigUpdate(previous, current, changed))


async def _call[K: (str, bytes), T](
    mirror: Mirror[K], callback: Callable[[T], object], argument: T
) -> None:
    if (failure := await mirror.runtime.call(callback, argument)) is not None:
        _log.error("a callback of the configuration %r failed", mirror.prefix, exc_info=failure)


def _kind(error: ClientError | None) -> tuple[type, object] | None:
    """Return what repetitions of an error have in common."""
    return None if error is None else (type(error), getattr(error, "code", None))
