"""Resets inherited process state that could keep a node from starting or stopping.

It also ends the process without the interpreter's cleanup.
"""

from __future__ import annotations

import atexit
import os
import sys

TYPE_CHECKING = False  # ``typing`` and ``signal`` are slow to import
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal

_STANDARD_STREAMS = {0: "stdin", 1: "stdout", 2: "stderr"}

# Prefixes of variables that would override how the node configures its libraries. Hosts and images
# set them for other programs that use the same libraries.
_LIBRARY_VARIABLES = (
    "FALCON_", "GEVENT", "GUNICORN_", "LIBEV_", "PROMETHEUS_", "PROTOCOL_BUFFERS_",
    "prometheus_multiproc_dir",
    "FORWARDED_ALLOW_IPS",  # Gunicorn would refuse to start with a host name in it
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


def skip_cleanup(exit_code: int) -> None:
    """Make the process exit with this code right after Python's ``atexit`` hooks.

    Freeing all objects takes a twelfth of a short command's time. C's ``exit`` also lets OpenSSL
    free its global state, and a daemon thread that is inside OpenSSL at that moment crashes the
    process. Such threads may wait for a node, so they cannot be joined.
    """

    def finish() -> None:
        atexit.unregister(finish)
        atexit._run_exitfuncs()  # noqa: SLF001 - the hooks that were registered earlier
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        finally:
            os._exit(exit_code)

    atexit.register(finish)
