"""Has a client that waits alone go on at once, before all else that the hub has to do.

What many wait for is gathered: they get their turns one after the other, and their answers are sent
together. Who is alone would only wait for whatever else has arrived, like the second of two
acknowledgements, where the first was enough.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gevent import get_hub, getcurrent

if TYPE_CHECKING:
    from greenlet import greenlet

_is_called_for = False


def go_on(parked: greenlet) -> None:
    """Switch to a greenlet that sleeps; the caller goes on right after it."""
    global _is_called_for  # noqa: PLW0603 - of the hub's one thread
    hub, caller = get_hub(), getcurrent()
    if caller is not hub:
        hub.loop.run_callback(caller.switch)
    _is_called_for = True
    parked.switch()
    _is_called_for = False


def is_called_for() -> bool:
    """Whether who asks was just woken by ``go_on``, and so may have its answer sent at once."""
    global _is_called_for
    was, _is_called_for = _is_called_for, False
    return was
