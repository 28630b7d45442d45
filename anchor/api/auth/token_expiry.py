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

_MAX_WAIT_SECONDS = 1.0  # the wall clock may be set during a wait


class TokenExpiry:
    """A timer for the next expiry. It runs ``access_change_callbacks``, as a revocation does."""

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
            expiries = [token.expires for token in self._access.accounts.tokens.values()]
            if not any(expiries):
                self._has_changed.wait()
                continue
            waits = (expires - now for expires in expiries if expires > now)
            self._has_changed.wait(min([_MAX_WAIT_SECONDS, *waits]))

    def _expire(self, now: float) -> None:
        access = self._access
        tokens = access.accounts.tokens
        expired = [
            caller
            for caller in access.expiring_callers
            if caller.token_hash in tokens and tokens[caller.token_hash].has_expired(now)
        ]
        for caller in expired:
            access.expiring_callers.discard(caller)
            access.refresh(caller)
        if expired:
            for callback in self._callbacks:
                callback()
