"""What an application sees of its lock, and how it learns of a loss.

A ``with`` block that did not hold its lock throughout never ends normally and unnoticed: it raises
LockLost, unless the program has released the lock, ``lost`` has returned True, or ``on_lost`` was
called. A block that did hold it raises only if the cluster cannot confirm that in time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.client.core.callbacks import check_callable
from anchor.client.http.arguments import to_wait

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from anchor.client.core.lock_protocol import LockProtocol
    from anchor.client.errors import LockLost
    from anchor.client.transactions import Condition

_ADVICE = (
    "To handle a loss, catch LockLost, test `lost` in the block, or pass on_lost. "
    "If the block deletes the lock's own prefix, keep that data below another prefix."
)


class Held:
    """The state of a lock, shared by the blocking and the asyncio ``Lock``."""

    def __init__(
        self, holding: LockProtocol, wait: float | None, on_lost: Callable[[], object] | None
    ) -> None:
        check_callable(on_lost, "on_lost")
        self._protocol = holding
        self._wait = to_wait(wait)
        self._on_lost = on_lost
        self._reports_loss = True
        # Each acquisition has a new token, so these say nothing about the next one.
        self._noticed_token = self._logged_token = 0

    @property
    def token(self) -> int:
        """The fencing token; 0 while the lock is not held."""
        return self._protocol.token

    @property
    def lost(self) -> bool:
        """Whether another client may hold the lock now or soon. If so, stop the guarded work."""
        token = self.token
        if is_lost := not self._protocol.seconds_left:
            self._noticed_token = token
        return is_lost

    @property
    def seconds_left(self) -> float:
        """How long the lock is guaranteed to remain exclusive, even without further renewals."""
        return self._protocol.seconds_left

    @property
    def condition(self) -> Condition:
        """A condition that is true while the lock is held: ``txn(if_=[lock.condition], …)``."""
        return self._protocol.condition

    @property
    def grace_seconds(self) -> float:
        """The time left to stop the guarded work after the lock is lost."""
        return self._protocol.grace_seconds

    async def _renew_until_lost(self, is_released: Callable[[float], Awaitable[bool]]) -> bool:
        """Return False after the release. After a loss, the caller must call ``on_lost``."""
        token = self.token
        if await self._protocol.keep_alive(is_released):
            return False
        self._log_once(token, self._protocol.describe_loss())
        if self._on_lost is not None:
            self._noticed_token = token
        return True

    async def _release(self, *, ends_normally: bool) -> None:
        """Release the lock, and log a loss. Raises LockLost only if a block ``ends_normally``."""
        token = self.token
        must_raise = ends_normally and token != self._noticed_token
        checks = self._reports_loss and (must_raise or token != self._logged_token)
        if loss := await self._protocol.release(checks=checks, needs_proof=must_raise):
            self._log_once(token, loss)
            if must_raise:
                loss.add_note(_ADVICE)
                raise loss

    def _log_once(self, token: int, loss: LockLost) -> None:
        if self._reports_loss and token != self._logged_token:
            import logging  # noqa: PLC0415 - it would slow down every import of the client

            self._logged_token = token
            logging.getLogger("anchor.client").warning("%s", loss)
