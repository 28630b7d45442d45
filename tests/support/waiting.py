"""The polling loop of all tests. It needs only the standard library, for the smoke test's sake."""

from __future__ import annotations

import time
from collections.abc import Callable

READY_SECONDS = 240.0  # only a hang exceeds this, however busy the machine is
POLL_SECONDS = 0.05  # polling three nodes costs a few ms of CPU
MAX_POLL_SECONDS = 0.15


def eventually[T](
    description: str,
    poll: Callable[[], T | None],
    seconds: float = READY_SECONDS,
    poll_seconds: float | None = None,
    sleep: Callable[[float], object] | None = None,
) -> T:
    """Poll until the result is truthy and return it. Fail the test after ``seconds``.

    Without ``poll_seconds``, a long wait polls less often, which delays it by at most 5%.
    """
    started = time.monotonic()
    while True:
        waited = time.monotonic() - started  # before the poll, so that a slow poll gets another
        if result := poll():
            return result
        if waited > seconds:
            raise AssertionError(f"timed out after {seconds} s waiting until: {description}")
        usual = min(max(POLL_SECONDS, waited / 20), MAX_POLL_SECONDS)
        (sleep or time.sleep)(usual if poll_seconds is None else poll_seconds)


def run_until[T](poll: Callable[[], T | None], seconds: float = 60.0) -> T:
    """Call ``eventually`` for a condition that the greenlets of this thread bring about."""
    import gevent  # noqa: PLC0415 - see the module's docstring

    return eventually("the greenlets meet the condition", poll, seconds, 0.001, gevent.sleep)
