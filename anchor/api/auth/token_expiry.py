"""Ends the access of a token's connections and streams when the token expires.

A caller's permissions are cached until the access records change, so a request reads no clock. An
expiry changes no record. Each node therefore refreshes the affected callers on a timer, by its own
wall clock, which also works without a quorum.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from gevent.event import Event

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.security.access_policy import AccessPolicy


class TokenExpiry:
    """A timer for expiries. It runs ``access_change_callbacks``, as a revocation does."""

    def __init__(
        self, access: AccessPolicy, access_change_callbacks: list[Callable[[], None]]
    ) -> None:
        self._access = access
        self._callbacks = access_change_callbacks
        self._has_changed = Event()
        access_change_callbacks.append(self._has_changed.set)

    def run(self) -> None:
        """Expire tokens forever."""
        while True:
            now = time.time()
            self._expire(now)
            self._has_changed.clear()
            accounts = self._access.accounts
            may_expire = accounts.issuers or any(each.expires for each in accounts.tokens.values())
            # Tokens expire at whole seconds. The wall clock may be set during a longer wait.
            self._has_changed.wait(1 - now % 1 if may_expire else None)

    def _expire(self, now: float) -> None:
        access = self._access
        expired = [caller for caller in access.expiring_callers if caller.expires <= now]
        for caller in expired:
            access.expiring_callers.discard(caller)
            access.refresh(caller)
        if expired:
            for callback in self._callbacks:
                callback()
