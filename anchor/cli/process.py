"""Prepares this process to run a node, whatever started it."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False  # ``typing`` and ``signal`` are slow to import
if TYPE_CHECKING:
    import signal
    from collections.abc import Iterable
    from typing import NoReturn
else:
    import _signal as signal

# --------------------------------------------------------------------- sanitize
# Resets inherited process state that could keep a node from starting or stopping.

_STANDARD_STREAMS = {0: "stdin", 1: "stdout", 2: "stderr"}

# Prefixes of variables that would override how the node configures its libraries. Hosts and images
# set them for other programs that use the same libraries.
_LIBRARY_VARIABLES = (
    "FALCON_", "GEVENT", "GUNICORN_", "LIBEV_", "PROMETHEUS_", "PROTOCOL_BUFFERS_",
    "prometheus_multiproc_dir",
    "LISTEN_FDS", "LISTEN_PID",  # Gunicorn would serve systemd's sockets instead of ours
    "PURE_PYTHON",  # makes gevent ten times slower
    "WEB_CONCURRENCY",
)  # fmt: skip


def reset_streams_and_signals() -> None:
    """Reopen closed standard streams, and reset the signal mask and handlers."""
    for number, name in _STANDARD_STREAMS.items():
        try:
            os.fstat(number)
        except OSError:
            # Otherwise the next file opened, possibly the database, would receive our output.
            os.open(os.devnull, os.O_RDWR)  # takes the lowest free descriptor, which is this one
            os.set_inheritable(number, True)
            setattr(sys, name, open(number, "r+" if number else "r", closefd=False))  # noqa: SIM115 - stays open
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # otherwise children's exit codes are lost
    if os.getpid() != 1 and signal.getsignal(signal.SIGINT) == signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # no traceback on Ctrl-C during imports


def clean_environment() -> None:
    """Remove library variables meant for other programs, and leave a deleted working directory."""
    for name in list(os.environ):
        if name.startswith(_LIBRARY_VARIABLES):
            del os.environ[name]
    try:
        os.getcwd()  # noqa: PTH109 - the same call as Gunicorn's
    except OSError:  # the directory was deleted, so only absolute paths can work anyway
        os.chdir("/")


# --------------------------------------------------------------------- pid1
# A minimal init for running as PID 1, as in a container.
#
# PID 1 inherits every orphan in its PID namespace and must reap them, or they remain as zombies. It
# also does not receive signals for which it has no handler, such as SIGTERM while a node starts. So
# PID 1 only reaps and forwards signals, and the program runs in its child. That child is an
# ordinary process, in which Gunicorn and subprocess wait only for their own children.

FORWARDED_SIGNALS = {
    signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM,
    signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH,
}  # fmt: skip
_TERMINAL_SIGNALS = {signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH}
_SI_KERNEL = 0x80  # siginfo_t: sent by the kernel, not by a process


def fork_init() -> None:
    """Fork and return in the child. The parent acts as init and exits with the child's status."""
    # Blocked signals stay pending, even those that PID 1 would otherwise discard.
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {*FORWARDED_SIGNALS, signal.SIGCHLD})
    child = os.fork()
    if child:
        _run_init(child)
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


def _reap(child: int) -> None:
    """Reap all exited processes (one SIGCHLD may cover several); exit if the child is one."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)  # the shell convention
        if not pid:
            return
