"""Logs the state changes of a link, one line per change.

Each failure reason is logged once per outage, even if two reasons alternate. Two reasons are
expected for a while and are not warnings: the member is stopping, or it is still joining.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from anchor.http2.grpc_status import STOPPING
from anchor.transport.peer_auth import JOIN_SECONDS, NO_CLUSTER

if TYPE_CHECKING:
    from collections.abc import Callable

_LOGGER = logging.getLogger("anchor.transport")
_LOG_INTERVAL_SECONDS = 10.0  # minimum interval between lines about the same outage
_MAX_REASONS = 16
_NO_DIGITS = {ord(digit): None for digit in "0123456789"}


class LinkLog:
    """Decides which changes of a connection are worth a line, and at which level."""

    def __init__(
        self, member_id: str, address: str, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._id = member_id
        self._peer = f"{member_id} at {address}"
        self._clock = clock
        self._is_connected = False  # according to the last line logged
        self._logged_reasons: set[str] = (
            set()
        )  # reasons logged in this outage, without their digits
        self._logged_at = 0.0
        self._joining_since: float | None = None

    def connected(self) -> None:
        level = logging.DEBUG if self._is_connected else logging.INFO
        _LOGGER.log(level, "connected to %s", self._peer)
        self._is_connected = True
        self._logged_reasons.clear()
        self._joining_since = None

    def failed(self, reason: str) -> None:
        """Record a failed attempt or a broken connection."""
        now = self._clock()
        overdue = False
        if not reason.endswith(NO_CLUSTER):
            self._joining_since = None
        elif not (overdue := self._is_overdue(now)):
            return
        if self._is_connected:
            self._log_failure(now, reason, logging.WARNING, "lost %s: %s")
        elif self._should_log(now, reason):
            level = logging.WARNING if overdue else logging.INFO
            self._log_failure(now, reason, level, "cannot reach %s: %s")

    def _is_overdue(self, now: float) -> bool:
        """Return whether the member has been joining for unusually long."""
        if self._joining_since is None:
            self._joining_since = now
            _LOGGER.debug("%s is %s", self._peer, NO_CLUSTER)
        return now - self._joining_since > JOIN_SECONDS

    def _should_log(self, now: float, reason: str) -> bool:
        if not self._logged_reasons:
            return True
        return (
            reason.translate(_NO_DIGITS) not in self._logged_reasons
            and len(self._logged_reasons) < _MAX_REASONS
            and now > self._logged_at + _LOG_INTERVAL_SECONDS
        )

    def _log_failure(self, now: float, reason: str, level: int, template: str) -> None:
        self._is_connected = False
        self._logged_reasons.add(reason.translate(_NO_DIGITS))
        self._logged_at = now
        if reason == STOPPING:
            _LOGGER.info("%s is stopping", self._id)
        else:
            _LOGGER.log(level, template, self._peer, reason)
