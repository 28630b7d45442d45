"""The main loop, which connects a live dashboard to a terminal."""

from __future__ import annotations

import select
import signal
import sys
from functools import partial
from typing import TYPE_CHECKING, NoReturn

from anchor.tui.terminal import Click

if TYPE_CHECKING:
    from anchor.tui.live import Editor, LiveDashboard
    from anchor.tui.terminal import Terminal

COALESCE_SECONDS = 0.06
"""All members are polled together, so results that arrive within this time share one frame."""

IDLE_SECONDS = 1.0
STALE_REDRAW_SECONDS = 0.25
"""The redraw interval while something is known to have changed but is not shown yet."""

_EXIT_SIGNALS = (signal.SIGTERM, signal.SIGHUP)


def run(live: LiveDashboard, terminal: Terminal, editor: Editor) -> None:
    """Show the dashboard until the user quits, and restore the terminal however it ends."""
    previous = {number: signal.signal(number, _exit_on_signal) for number in _EXIT_SIGNALS}
    if callable(on_interrupt := signal.getsignal(signal.SIGINT)):
        stop = partial(on_interrupt, signal.SIGINT, None)
        signal.signal(signal.SIGINT, lambda *_: live.dashboard.interrupt(stop))
        previous[signal.SIGINT] = on_interrupt
    live.queue.listen_to_signals()
    try:
        with live, terminal:
            while not live.dashboard.has_ended:
                _run_once(live, terminal, editor)
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def _run_once(live: LiveDashboard, terminal: Terminal, editor: Editor) -> None:
    """Draw a frame, wait for input or results, and process them."""
    terminal.handle_suspend()
    terminal.handle_resize()
    terminal.draw(live.dashboard.draw(*terminal.size))
    seconds = STALE_REDRAW_SECONDS if live.dashboard.is_stale else IDLE_SECONDS
    if live.queue.wait(sys.stdin.fileno(), seconds):
        raise SystemExit(1)  # the terminal is gone
    if not _process_input(live, terminal):
        select.select([sys.stdin], [], [], COALESCE_SECONDS)
        _process_input(live, terminal)
    if request := live.dashboard.edit_request:
        with terminal.released():
            live.edit(request, editor)
    live.process_messages()


def _process_input(live: LiveDashboard, terminal: Terminal) -> bool:
    has_input = False
    for event in terminal.input():
        has_input = True
        if isinstance(event, Click):
            live.dashboard.click(event.x, event.y)
        else:
            live.dashboard.press(event)
        if live.dashboard.edit_request:
            break  # Further keys must not act on the dashboard.
    return has_input


def _exit_on_signal(number: int, _frame: object) -> NoReturn:
    """Exit by raising SystemExit, so that the terminal is restored."""
    for exit_signal in _EXIT_SIGNALS:
        signal.signal(exit_signal, signal.SIG_IGN)
    raise SystemExit(128 + number)
