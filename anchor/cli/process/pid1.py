"""Being process 1, as in a container, without what that asks of a program.

Process 1 inherits every orphan in its PID namespace and has to wait for each, or it stays there as
a zombie; and a signal that it does not handle is not delivered at all, such as SIGTERM while a node
is starting. So process 1 does nothing but that. The program itself runs as its child: an ordinary
process, in which Gunicorn and subprocess can wait for their own children and for no others.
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
    """Return in a child of this process, which stays behind and ends as the child does."""
    # Blocked signals wait for us, also those that would be dropped otherwise.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {*_PASSED_ON, signal.SIGCHLD})
    child = os.fork()
    if child:
        _look_after(child)
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _look_after(child: int) -> NoReturn:
    """Pass signals on and wait for whoever ends, until that is the child."""
    _wait_for_all(child)  # of those who ended before SIGCHLD was blocked, nothing will be heard
    while True:
        told = signal.sigwaitinfo({*_PASSED_ON, signal.SIGCHLD})
        if told.si_signo == signal.SIGCHLD:
            _wait_for_all(child)
        elif told.si_code != _SI_KERNEL or told.si_signo not in _FROM_TERMINAL:
            os.kill(child, told.si_signo)  # what a terminal sends has reached the child too


def _wait_for_all(child: int) -> None:
    """Take note of all that have ended: one SIGCHLD may stand for several."""
    while True:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)  # as shells say it
        if not ended:
            return
