"""Loads the keys of a configuration, and applies each later revision as one step."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.mirror import tree_of
from anchor.client.config.runtime import STEP_KEYS, sleep
from anchor.client.config.tree import EMPTY, TreeBuilder
from anchor.client.errors import ClientError, Compacted

if TYPE_CHECKING:
    from anchor.client.config.mirror import Mirror
    from anchor.client.core.operations import Operations
    from anchor.client.core.watch_resume import ResumingWatch

RETRY_SECONDS = 2.0
"""The longest pause after an error. Even a rejected token is retried: its file may be replaced."""

RELOAD_SECONDS = 0.2
"""The longest pause before a reload, which spreads the reloads of many clients."""


class Follower:
    """Keeps a mirror's snapshot in step with the cluster."""

    def __init__(self, operations: Operations[Any], mirror: Mirror[Any]) -> None:
        self.must_reload = False
        self._operations = operations
        self._mirror = mirror
        self._watch: ResumingWatch | None = None

    async def load(self) -> None:
        """Read all keys at the current revision and publish them. Raises ClientError."""
        mirror = self._mirror
        started_at, known_revision = clock(), mirror.snapshot.revision
        reader = self._operations.item_reader(mirror.raw_prefix)
        await reader.start()
        builder = TreeBuilder(EMPTY)
        while (entry := await reader.next()) is not None:  # it yields between pages
            builder.put(entry.key[len(mirror.raw_prefix) :], (entry.value, entry.mod_revision))
        if reader.revision <= known_revision:
            mirror.rewind(reader.revision, builder.tree)
        else:
            mirror.advance(reader.revision, builder.tree)
        mirror.record_read(reader.revision, started_at)

    def reload(self) -> None:
        """Make ``run`` drop its watch and load the keys again."""
        self.must_reload = True
        if (watch := self._watch) is not None:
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
            await sleep(self._mirror.runtime, random.uniform(0, pause_seconds))  # noqa: S311 - jitter

    async def _follow(self) -> None:
        """Apply changes until ``reload`` is called. Raises ClientError."""
        mirror = self._mirror
        self._watch = watch = self._operations.follow_prefix(
            mirror.raw_prefix, mirror.snapshot.revision, mirror.record_error, mirror.advance
        )
        try:
            await watch.start()
            builder, count = None, 0
            while not self.must_reload and (change := await watch.next()) is not None:
                builder = builder or TreeBuilder(tree_of(mirror.snapshot))
                key = change.key[len(mirror.raw_prefix) :]
                if change.entry is None:
                    builder.delete(key)
                else:
                    builder.put(key, (change.entry.value, change.revision))
                if not change.more:
                    mirror.advance(change.revision, builder.tree)
                    builder = None
                count += 1
                if count % STEP_KEYS == 0:
                    await mirror.runtime.pause()
        finally:
            self._watch = None
            watch.disconnect()
