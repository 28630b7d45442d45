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

_FORWARDED_SIGNALS = {
    signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM,
    signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH,
}  # fmt: skip
_TERMINAL_SIGNALS = {signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH}
_SI_KERNEL = 0x80  # siginfo_t: sent by the kernel, not by a process


def fork_init() -> None:
    """Fork and return in the child. The parent acts as init and exits with the child's status."""
    # Blocked signals stay pending, even those that PID 1 would otherwise discard.
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {*_FORWARDED_SIGNALS, signal.SIGCHLD})
    child = os.fork()
    if child:
        _run_init(child)
    signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def _run_init(child: int) -> NoReturn:
    """Forward signals and reap processes until the child exits."""
    _reap(child)  # no SIGCHLD is pending for exits before it was blocked
    while True:
        info = signal.sigwaitinfo({*_FORWARDED_SIGNALS, signal.SIGCHLD})
        if info.si_signo == signal.SIGCHLD:
            _reap(child)
        elif info.si_code != _SI_KERNEL or info.si_signo not in _TERMINAL_SIGNALS:
            os.kill(child, info.si_signo)  # terminal signals already reach the child


def _reap(child: int) -> None:
    """Reap all exited processes (one SIGCHLD may cover several); exit if the child is one."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)  # the shell convention
        if not pid:
            return
