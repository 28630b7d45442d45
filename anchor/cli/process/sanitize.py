"""Puts in order what a process was given by whoever started it.

None of it was meant for us, and each of it has kept a node from starting, or from stopping.
"""

from __future__ import annotations

import os
import signal
import sys

_STANDARD_STREAMS = {0: "stdin", 1: "stdout", 2: "stderr"}

# Libraries of a node read these, and were told by its own code what to do. They come from hosts
# and images on which other programs use the same libraries.
_OF_LIBRARIES = (
    "FALCON_", "GEVENT", "GUNICORN_", "LIBEV_", "PROMETHEUS_", "PROTOCOL_BUFFERS_",
    "prometheus_multiproc_dir",
    "LISTEN_FDS", "LISTEN_PID",  # sockets from systemd, which Gunicorn would serve instead of ours
    "PURE_PYTHON",  # a tenth of the speed
    "WEB_CONCURRENCY",
)  # fmt: skip


def put_in_order() -> None:
    """Open the standard streams that are closed, and hear all signals."""
    for number, name in _STANDARD_STREAMS.items():
        try:
            os.fstat(number)
        except OSError:
            # Else the next file to be opened, a database's perhaps, would get what we print.
            os.open(os.devnull, os.O_RDWR)  # the lowest free number, so this one
            setattr(sys, name, open(number, "r+" if number else "r", closefd=False))  # noqa: SIM115 - for good
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # else nobody learns how children end
    if os.getpid() != 1 and signal.getsignal(signal.SIGINT) == signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # no traceback until something is carried out


def shield_libraries() -> None:
    """Let nothing that was meant for another program decide how a node's libraries work."""
    for name in list(os.environ):
        if name.startswith(_OF_LIBRARIES):
            del os.environ[name]
    try:
        os.getcwd()  # noqa: PTH109 - what Gunicorn does
    except OSError:  # it was deleted; so whatever a node was told to use is a whole path
        os.chdir("/")
