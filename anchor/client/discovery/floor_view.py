"""The view of a service with ``min_healthy``, as far as it is the same in both clients.

The mirrors of the instances and of their records only tell when to read a new listing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.follower import RETRY_SECONDS
from anchor.client.config.mirror import sleep
from anchor.client.core.backoff import jittered
from anchor.client.discovery.handles import BaseService, ConfigT
from anchor.client.discovery.listing import read_listing
from anchor.client.discovery.manager import log
from anchor.client.errors import ClientError
from anchor.conventions.floor import parse_share
from anchor.conventions.instance_states import state_prefix

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client.core.operations import Operations
    from anchor.client.discovery.listing import Listing
    from anchor.conventions.instances import Instance


class BaseFloorService(BaseService[ConfigT]):
    """A subclass calls ``_load`` once, and ``_refresh`` from ``_report``, one call at a time."""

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
        self._records: ConfigT | None = None
        self._listing: Listing | None = None
        self._listed: tuple[Instance, ...] = ()
        self._read_at = clock()
        self._read_error: ClientError | None = None
        super().__init__(open_config, *arguments)

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The healthy instances and those that the floor keeps, sorted by ID."""
        for mirror in (self._config, self._records):
            if mirror is not None:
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

    def _open_records(self) -> ConfigT:
        return self._open_config(
            state_prefix(self._prefix),
            on_change=self._report,
            on_error=lambda _: None,  # The other mirror reports an outage.
        )

    async def _load(self) -> None:
        started_at = clock()
        listing = await read_listing(self._operations, self._prefix, self._share)
        for message in listing.news_since(self._listing):
            log.warning("%s", message)
        self._listed = self._parse_all(sorted(listing.items()))
        self._listing, self._read_at, self._read_error = listing, started_at, None

    async def _refresh(self) -> object:
        """Load through any error. Return the result of ``on_change`` if instances have changed."""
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
