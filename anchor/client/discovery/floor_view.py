"""The view of a service with ``min_healthy``, as far as it is the same in both clients.

The mirrors of the instances, their records and the other services only tell when to read again.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.follower import RETRY_SECONDS
from anchor.client.config.mirror import ConfigView, sleep
from anchor.client.core.backoff import jittered
from anchor.client.discovery.handles import BaseService
from anchor.client.discovery.listing import if_permitted, read_listing
from anchor.client.discovery.manager import log
from anchor.client.errors import ClientError
from anchor.conventions.floor import parse_share
from anchor.conventions.instance_states import state_prefix

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client.config.snapshot import ConfigUpdate
    from anchor.client.core.operations import Operations
    from anchor.client.discovery.listing import Listing
    from anchor.conventions.instances import Instance


class BaseFloorService[ConfigT: ConfigView[bytes]](BaseService[ConfigT]):
    """A subclass calls ``_start`` once, and ``_refresh`` from ``_report``, one call at a time."""

    def __init__(
        self,
        operations: Operations[Any],
        min_healthy: float | str,
        open_config: Callable[..., ConfigT],
        *arguments: Any,  # noqa: ANN401 - those of ``BaseService``
    ) -> None:
        try:
            self._share = parse_share(min_healthy)
        except ValueError as error:
            raise ValueError(f"min_healthy {error} or 0.5, not {min_healthy!r}") from None
        self._operations, self._open_config = operations, open_config
        self._mirrors: dict[bytes, ConfigT] = {}  # by prefix, besides that of the instances
        self._listing: Listing | None = None
        self._listed: tuple[Instance, ...] = ()
        self._read_at = clock()
        self._read_error: ClientError | None = None
        super().__init__(open_config, *arguments)

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The healthy instances and those that the floor keeps, sorted by ID."""
        for mirror in (self._config, *self._mirrors.values()):
            mirror.snapshot()  # notices a fork, and starts any threads that were deferred
        return self._listed

    @property
    def staleness(self) -> float:
        """An upper bound, in seconds, on the age of any change that is not visible yet."""
        mirrored = self._config.staleness
        is_current = self._listing is not None and self._listing.stored == self._config.snapshot()
        return mirrored if is_current and not self._read_error else clock() - self._read_at

    @property
    def error(self) -> ClientError | None:
        """Why updates are interrupted, or None."""
        return self._config.error or self._read_error

    @property
    def _is_closed(self) -> bool:
        return self._config._current_mirror().is_closed  # noqa: SLF001 - not for applications

    async def _add_mirror(self, prefix: bytes, mirror: ConfigT) -> None:
        """Load a new mirror and put it into ``_mirrors``, so that it is closed with the view."""
        raise NotImplementedError

    def _report(self, update: ConfigUpdate[bytes] | None, other: bytes | None = None) -> object:
        """Handle an update of this service, or of the ``other`` prefix."""
        raise NotImplementedError

    async def _watch(self, prefix: bytes, on_change: Callable[..., object]) -> None:
        # The mirror of the instances reports an outage.
        mirror = self._open_config(prefix, on_change=on_change, on_error=lambda _: None)
        await self._add_mirror(prefix, mirror)

    async def _start(self) -> None:
        with if_permitted():
            await self._watch(state_prefix(self._prefix), self._report)
        await self._load()

    def _survivor_revision(self) -> int | None:
        """Return the revision for the first listing, if the view starts without a quorum."""
        configs = self._config, *self._mirrors.values()
        if self._listing is None and any(each.staleness == math.inf for each in configs):
            return max(each.revision for each in configs)
        return None

    async def _load(self) -> None:
        started_at = clock()
        while True:
            operations = self._operations
            if revision := self._survivor_revision():
                operations, started_at = operations.with_consistency("stale"), -math.inf
            listing = await read_listing(operations, self._prefix, self._share, revision)
            if not (unwatched := listing.other_prefixes - {self._prefix, *self._mirrors}):
                break
            for prefix in unwatched:  # It may have changed meanwhile, so the read is repeated.
                await self._watch(prefix, partial(self._report, other=prefix))
        for message in listing.news_since(self._listing):
            log.warning("%s", message)
        self._listed = self._parse_all(sorted(listing.items()))
        self._listing, self._read_at, self._read_error = listing, started_at, None

    async def _refresh(self, update: ConfigUpdate[bytes] | None, other: bytes | None) -> object:
        """Load through any error. Return the result of ``on_change`` if instances have changed."""
        listing = self._listing
        if listing is None:  # The start has failed.
            return None
        if update and other is not None and not listing.depends_on(other, update):
            return None
        mirror, before = self._config._current_mirror(), self._listed  # noqa: SLF001 - not for applications
        while not mirror.is_closed:
            try:
                await self._load()
                break
            except ClientError as error:
                self._read_error = error
            await sleep(mirror.runtime, jittered(RETRY_SECONDS))
        if self._on_change is None or mirror.is_closed or self._listed == before:
            return None
        return self._on_change(self._listed)
