"""The main loop, which connects a live dashboard to a terminal."""

from __future__ import annotations

import select
import signal
import sys
from typing import TYPE_CHECKING, NoReturn

from anchor.tui.terminal import Click

if TYPE_CHECKING:
    from anchor.tui.live import LiveDashboard
    from anchor.tui.terminal import Terminal

GATHER_SECONDS = 0.06
"""All members are polled together, so results that arrive within this time share one frame."""

IDLE_SECONDS = 1.0
SOON_SECONDS = 0.25
"""The redraw interval while something is known to have changed but is not shown yet."""

_ENDS = (signal.SIGTERM, signal.SIGHUP)


def run(live: LiveDashboard, terminal: Terminal) -> None:
    """Show the dashboard until the user quits, and restore the terminal however it ends."""
    previous = {number: signal.signal(number, _leave) for number in _ENDS}
    live.inbox.listen_to_signals()
    try:
        with live, terminal:
            while not live.dashboard.has_ended:
                _turn(live, terminal)
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def _turn(live: LiveDashboard, terminal: Terminal) -> None:
    """Draw a frame, wait for input or results, and process them."""
    terminal.follow_size()
    terminal.draw(live.dashboard.draw(*terminal.size))
    seconds = SOON_SECONDS if live.dashboard.is_behind else IDLE_SECONDS
    if live.inbox.wait(sys.stdin.fileno(), seconds):
        raise SystemExit(1)  # the terminal is gone
    if not _take_input(live, terminal):
        select.select([sys.stdin], [], [], GATHER_SECONDS)
        _take_input(live, terminal)
    live.take_news()


def _take_input(live: LiveDashboard, terminal: Terminal) -> bool:
    found = False
    for event in terminal.input():
        found = True
        if isinstance(event, Click):
            live.dashboard.click(event.x, event.y)
        else:
            live.dashboard.press(event)
    return found


def _leave(number: int, _frame: object) -> NoReturn:
    """Exit by raising SystemExit, so that the terminal is restored."""
    for each in _ENDS:
        signal.signal(each, signal.SIG_IGN)
    raise SystemExit(128 + number)
