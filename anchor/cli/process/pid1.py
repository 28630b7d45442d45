"""A minimal init for running as PID 1, as in a container.

PID 1 inherits every orphan in its PID namespace and must reap them, or they remain as zombies. It
also does not receive signals for which it has no handler, such as SIGTERM while a node starts. So
PID 1 only reaps and forwards signals, and the program runs in its child. That child is an ordinary
process, in which Gunicorn and subprocess wait only for their own children.
"""

from __future__ import annotations

import os
import signal
from typing import NoReturn

_PASSED_ON = {
    signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM,
    signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH,
}  # fmt: skip
_FROM_TERMINAL = {signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH}
_SI_KERNEL = 0x80  # siginfo_t: sent by the kernel, not by a process


def leave_it_to_another() -> None:
    """Fork and return in the child. The parent acts as init and exits with the child's status."""
    # Blocked signals stay pending, even those that PID 1 would otherwise discard.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {*_PASSED_ON, signal.SIGCHLD})
    child = os.fork()
    if child:
        _look_after(child)
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _look_after(child: int) -> NoReturn:
    """Forward signals and reap processes until the child exits."""
    _wait_for_all(child)  # no SIGCHLD is pending for exits before it was blocked
    while True:
        told = signal.sigwaitinfo({*_PASSED_ON, signal.SIGCHLD})
        if told.si_signo == signal.SIGCHLD:
            _wait_for_all(child)
        elif told.si_code != _SI_KERNEL or told.si_signo not in _FROM_TERMINAL:
            os.kill(child, told.si_signo)  # terminal signals already reach the child


def _wait_for_all(child: int) -> None:
    """Reap all exited processes (one SIGCHLD may cover several); exit if the child is one."""
    while True:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)  # the shell convention
        if not ended:
            return
