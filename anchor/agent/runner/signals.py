"""Receives signals on behalf of a child, also as a minimal init for PID 1 in a container.

PID 1 inherits every orphan in its PID namespace and must reap them, or they remain as zombies. It
also does not receive signals for which it has no handler, such as SIGTERM while a node starts. So
PID 1 only reaps and forwards signals, and the program runs in its child. That child is an
ordinary process, in which Gunicorn and subprocess wait only for their own children.
"""

from __future__ import annotations

import os

from anchor.agent.runner.reaper import FORWARDED_SIGNALS, TERMINATION_SIGNALS, take_over_variables

TYPE_CHECKING = False  # ``typing`` and ``signal`` are slow to import
if TYPE_CHECKING:
    import signal
    from collections.abc import Iterable
    from typing import NoReturn
else:
    import _signal as signal

_TERMINAL_SIGNALS = {signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH}
_SI_KERNEL = 0x80  # siginfo_t: sent by the kernel, not by a process


def fork_init() -> None:
    """Fork and return in the child. The parent acts as init and exits with the child's status."""
    # Blocked signals stay pending, even those that PID 1 would otherwise discard.
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {*FORWARDED_SIGNALS, signal.SIGCHLD})
    child = os.fork()
    if child:
        _run_init(child)
    take_over_variables(os.environb, os.getppid())
    signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def _run_init(child: int) -> NoReturn:
    """Forward signals and reap processes until the child exits."""
    _reap(child)  # no SIGCHLD is pending for exits before it was blocked
    while True:
        number, is_from_terminal = wait_for_signal({*FORWARDED_SIGNALS, signal.SIGCHLD})
        if number == signal.SIGCHLD:
            _reap(child)
        elif not is_from_terminal:
            os.kill(child, number)


def wait_for_signal(numbers: Iterable[int]) -> tuple[int, bool]:
    """Return the next of these blocked signals, and whether a terminal sent it to our group."""
    if not hasattr(signal, "sigwaitinfo"):  # macOS does not tell the sender
        number = signal.sigwait(numbers)
        return number, number in _TERMINAL_SIGNALS
    info = signal.sigwaitinfo(numbers)
    return info.si_signo, info.si_code == _SI_KERNEL and info.si_signo in _TERMINAL_SIGNALS


def drop_signals() -> None:
    """Survive the signals that are meant for a command, until it replaces this process."""
    for number in FORWARDED_SIGNALS:
        if number not in TERMINATION_SIGNALS and signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda _number, _frame: None)  # It would inherit SIG_IGN.


def _reap(child: int) -> None:
    """Reap all exited processes (one SIGCHLD may cover several); exit if the child is one."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)  # the shell convention
        if not pid:
            return
